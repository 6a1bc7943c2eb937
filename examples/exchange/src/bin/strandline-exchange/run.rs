//! `run`: records a session of the exchange.

use std::error::Error;
use std::io::{self, Write};
use std::path::PathBuf;
use std::process::ExitCode;

use clap::Args;
use indicatif::ProgressBar;
use strandline::session::{Session, SessionJournal, SessionSettings};
use strandline::{Config, Directory, Seq};
use strandline_exchange::{Exchange, Workload};

/// Record a session of traders on an exchange.
///
/// Traders submit, change and cancel orders for three instruments from several threads, while a clock opens
/// and closes the market. The exchange answers a command once the command and its events are durable. Check
/// the session with `replay-check DIR`, or print it with `decode DIR --journal events`.
#[derive(Args)]
pub(crate) struct Flags {
    /// Directory of the session; created if it is missing
    #[arg(value_name = "DIR")]
    directory: PathBuf,
    /// Number of commands in the session
    #[arg(long, value_name = "N", default_value_t = Workload::default().commands,
          value_parser = clap::value_parser!(u64).range(Workload::COMMANDS_MIN..=COMMANDS_MAX))]
    commands: u64,
    /// Number of threads that submit the commands of traders
    #[arg(long, value_name = "N", default_value_t = 4, value_parser = clap::value_parser!(u16).range(1..=1_024))]
    producers: u16,
    /// Seed for the traders' decisions
    #[arg(long, value_name = "SEED", default_value_t = Workload::default().seed)]
    seed: u64,
    /// Submit the commands in an order that the seed determines
    ///
    /// The same seed and number of commands then produce the same session, byte for byte, with any number of
    /// producers. To continue an interrupted session, run the same command again.
    #[arg(long)]
    deterministic: bool,
    /// Number of commands between two snapshots of the exchange, so that the session opens quickly
    #[arg(long, value_name = "N")]
    snapshot_every: Option<u64>,
    /// Remove the commands and events before each snapshot from the session; their files stay with the suffix
    /// `.old`
    #[arg(long, requires = "snapshot_every")]
    trim: bool,
    /// Print the number of each answered command on its own line
    #[arg(long)]
    answered: bool,
    /// Make the events again after the files events-*.seg were moved away; submits no commands
    #[arg(long)]
    rebuild_events: bool,
    /// Skip this recorded command for good, and if a salvage has lost it, the earlier lost ones; submits no
    /// commands
    #[arg(long, value_name = "COMMAND")]
    skip: Option<u64>,
}

/// The largest number of commands. It limits the memory for the schedule of the clock.
const COMMANDS_MAX: u64 = 100_000_000;

/// The number of commands after which `--trim` looks for a new snapshot.
const TRIM_EVERY: u64 = 64;

fn settings(flags: &Flags) -> SessionSettings {
    let config = || {
        // Only whole segments are removed, so small ones free space earlier.
        let small = flags.trim.then_some(256 << 10);
        let segment_bytes = small.unwrap_or(Config::default().segment_bytes);
        Config { keeps_old: flags.trim, segment_bytes, ..Config::default() }
    };
    SessionSettings {
        input: config(),
        events: config(),
        snapshot_every: flags.snapshot_every,
        rebuild_events: flags.rebuild_events,
        skip: flags.skip.map(Seq::new),
        ..SessionSettings::default()
    }
}

pub(crate) fn run(flags: &Flags) -> Result<ExitCode, Box<dyn Error>> {
    let directory = Directory::open(&flags.directory)?;
    if flags.rebuild_events || flags.skip.is_some() {
        // Any session can be repaired, but a workload continues only a deterministic and complete one.
        return finish(&Session::open(&directory, settings(flags))?.0);
    }
    let setup = Workload::setup().to_bytes();
    let (session, _) = Session::<Exchange>::open_or_create_with(&directory, &setup, settings(flags))?;
    let Flags { commands, seed, deterministic, .. } = *flags;
    let workload = Workload { commands, producers: flags.producers.into(), seed, deterministic };
    let progress = ProgressBar::new(commands);
    let result = workload.run(&session, |command| {
        if flags.answered {
            // The session continues if nothing reads standard output.
            let mut out = io::stdout().lock();
            let _ = writeln!(out, "{command}").and_then(|()| out.flush());
        }
        progress.inc(1);
        if flags.trim && command.get() % TRIM_EVERY == 0 {
            // No program needs the old events, so all of them can be removed. If this fails because a journal
            // has stopped, the next command reports it.
            let _ = session.trim(Seq::new(u64::MAX));
        }
    });
    progress.finish_and_clear();
    result?;
    finish(&session)
}

/// Closes the session, and prints its size.
fn finish(session: &Session<Exchange>) -> Result<ExitCode, Box<dyn Error>> {
    let [commands, events] = [SessionJournal::Input, SessionJournal::Events]
        .map(|journal| Seq::new(1).until(session.durable_end(journal)));
    session.close()?;
    let mut out = io::stdout().lock();
    writeln!(out, "commands  {commands}\nevents    {events}")?;
    out.flush()?;
    Ok(ExitCode::SUCCESS)
}
