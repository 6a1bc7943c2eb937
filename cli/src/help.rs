//! The examples in `--help` and in the manual pages: one for each command.

use std::io::{self, Write as _};

use clap::{Command, CommandFactory as _};
use strandline::tools::controls_terminal;

use crate::Cli;
use crate::output::terminal::printable;

/// An example of each command.
const EXAMPLES: [(&str, &str); 31] = [
    ("demo", "strandline demo"),
    ("record", "strandline record ./orders --type order < orders.jsonl"),
    ("cat", "strandline cat ./orders --since 1h --type order"),
    ("tail", "strandline tail ./orders --follow"),
    ("stat", "strandline stat ./orders"),
    ("verify", "strandline verify ./orders"),
    ("doctor", "strandline doctor ./orders"),
    ("accept-loss", "strandline accept-loss ./orders"),
    ("salvage", "strandline salvage ./orders --to ./orders.new"),
    ("backup", "strandline backup ./orders --to /mnt/backup/orders"),
    ("restore", "strandline restore /mnt/backup/orders --to ./orders --until 2026-12-31T12:00:00Z"),
    ("export", "strandline export ./orders > orders.jsonl"),
    ("import", "strandline import ./orders --type-field kind --time-field ts old-log.jsonl.gz"),
    ("serve", "strandline serve ./bus --listen 127.0.0.1:7878 --max-size none"),
    ("pub", "strandline pub http://127.0.0.1:7878 --type order < orders.jsonl"),
    ("sub", "strandline sub http://127.0.0.1:7878 --durable billing"),
    ("replay", "strandline replay ./bus --after 4782"),
    ("subscriptions", "strandline subscriptions ./bus"),
    ("ack", "strandline ack ./bus billing 4810"),
    ("followers", "strandline followers ./store --move mailer --through 4810"),
    ("compact", "strandline compact ./bus --max-size 20MiB --dry-run"),
    ("erase", "strandline erase ./store --tag guest:7 --type guest.registered --dry-run"),
    ("compare", "strandline compare ./session --old ./v1 --new ./v2"),
    ("relay", "strandline relay ./bus --to nats://10.0.0.1:4222 --stream orders"),
    ("cluster", "strandline cluster status orders --servers nats://10.0.0.1:4222"),
    ("sim", "strandline sim --seed 7 --smoke"),
    ("exchange", "strandline exchange run ./session --commands 1000"),
    ("replay-check", "strandline replay-check ./session"),
    ("decode", "strandline decode ./session --journal events"),
    ("completions", "strandline completions bash > ~/.local/share/bash-completion/completions/strandline"),
    ("man", "strandline man ~/.local/share/man/man1"),
];

/// Returns the definition of all commands with their examples.
pub(crate) fn command() -> Command {
    EXAMPLES.iter().fold(Cli::command(), |cli, (name, example)| {
        cli.mut_subcommand(name, |command| command.after_help(format!("Example:\n  {example}")))
    })
}

/// Prints an error of the arguments or the help, and ends the process. An error can quote an argument.
pub(crate) fn exit(error: &clap::Error) -> ! {
    let is_plain = |argument: std::ffi::OsString| !argument.to_string_lossy().contains(controls_terminal);
    if !error.use_stderr() || std::env::args_os().all(is_plain) {
        error.exit()
    }
    for line in error.to_string().lines() {
        let _ = writeln!(io::stderr(), "{}", printable(line));
    }
    std::process::exit(error.exit_code())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_command_has_an_example_that_can_be_parsed() {
        let command = command();
        for subcommand in command.get_subcommands().filter(|subcommand| !subcommand.is_hide_set()) {
            let name = subcommand.get_name();
            let example = EXAMPLES.iter().find(|(of, _)| *of == name);
            let Some((_, example)) = example else { panic!("`{name}` has no example") };
            let words = example.split(' ').take_while(|word| !matches!(*word, "<" | ">"));
            let parsed = command.clone().try_get_matches_from(words);
            assert_eq!(parsed.unwrap().subcommand_name(), Some(name));
        }
    }
}
