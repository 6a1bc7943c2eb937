//! Tests that run the built binary. Each test has its own directory.
#![allow(clippy::unwrap_used, reason = "a failed `unwrap` fails the test")]

mod access; // The files with the tokens of `serve`, their rotation, and the log.
mod acknowledging; // The position that `sub --durable` leaves at each kind of end.
mod addresses; // The address of a server in the place of a directory.
mod application; // Several plain journals: backups, restores and moves.
mod archiving; // Trims of a journal that a program decides on.
mod backups;
mod batches; // The commands `backup` and `restore`.
mod companions; // Commands that start another program.
mod corrupt; // Helpers that inject faults into journals.
mod crash; // Kills of `record`: no acknowledged event is lost.
mod damage; // Corrupt and foreign files: they are reported and not changed.
mod demo; // The demo: its output, and that it removes its files.
mod doctor; // The command `doctor`: the cause of every kind of fault.
mod dropping; // What `compact` counts as dropped, and the advice of refusals.
mod dumped_tags; // The notations of tags that `import` reads.
mod echo; // An engine for tests that need a session.
mod entities; // The command `sub --tag`.
mod erasure; // The command `erase`.
mod followers; // Named followers: the command `followers`, and `compact` and `import` for them.
mod forced_takeover; // A takeover without servers, for tests that need its permission.
mod forms; // The forms of input, files as arguments, and the advice to continue.
mod hostile; // A server under attack: its memory stays small, and other clients are served.
mod http; // A bus over HTTP: `serve`, `pub` and `sub`.
mod import_order;
mod imported_rows; // The flag `import --data-field`.
mod input; // Bad input: each kind gets one clear error message.
mod links; // The links between Markdown pages.
mod losses;
mod moving; // The commands `export` and `import`, and the selection by time.
mod newer_format; // A segment of a newer format version.
mod old_files; // Files of format version 1, built byte by byte.
#[cfg(unix)]
mod only_bounded; // Only a chosen limit drops the events of a store.
#[cfg(unix)]
mod operations_guide; // The commands of `docs/operations.md`.
mod origins; // The flag `serve --allow-origin`.
#[cfg(unix)]
mod owners; // The owner of a copy that root makes.
mod pipes; // Slow input and signals.
mod places; // Paths: how commands find a journal, and errors of paths and output.
mod positions;
mod processes; // A writer and its readers in separate processes.
mod program; // Helpers that run the binary.
mod publishing; // The batches of `pub`: each line is stored once, and the advice is true.
mod quick; // The flag `--verify` of `cat`, `record` and `import`.
mod quick_backups; // The flag `backup --verify quick`.
mod read_only_backups; // A backup accepts no append until it is restored.
mod readers; // Every reader after a trim, a restore, a salvage and a lost segment.
mod replay; // The command `replay`: missed events, or a gap.
mod reporting; // A loss stays on record, and each result that it affects reports it.
mod round_trip; // Recorded events are read back byte for byte.
mod running; // Commands that change a bus while its server runs.
mod salvage; // The command `salvage`: all valid records survive, and lost ones keep their numbers.
#[cfg(unix)]
mod shell; // Helpers that run the commands of a page.
mod soak; // A long run of a server with many clients.
mod subscribers; // The commands `subscriptions`, `ack` and `compact`.
mod tags; // Tags are printed, selected and copied.
mod text; // The text of users stays text.
mod times; // Times in flags and in imported lines.
mod trimmed_store; // The warnings before and after a store loses its oldest events.
#[cfg(target_os = "linux")]
mod troubleshooting; // The messages and repairs of `docs/troubleshooting.md`.
mod upper_case; // Files whose names are in upper case.
mod wrong_index; // An index file from another copy of its segment.
