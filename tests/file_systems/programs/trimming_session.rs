//! `trimming-session DIRECTORY` runs or resumes a short session of the sample exchange, and prints the number of each
//! answered command. Its segments are so small that its trims delete several of them.

use std::error::Error;
use std::time::Duration;
use std::{env, thread};

use strandline::session::{Session, SessionJournal, SessionSettings};
use strandline::{Config, Directory, Seq};
use strandline_exchange::{Exchange, Workload};

const SNAPSHOT_EVERY: u64 = 20;

fn main() -> Result<(), Box<dyn Error>> {
    let directory = Directory::open(env::args().nth(1).ok_or("pass a directory")?)?;
    // The producers submit ahead. One large commit could keep the first segment from ever being trimmed.
    let small = Config { segment_bytes: 2_048, commit_bytes_max: 1_024, ..Config::default() };
    let settings = SessionSettings {
        input: small.clone(),
        events: small,
        snapshot_every: Some(SNAPSHOT_EVERY),
        ..SessionSettings::default()
    };
    let setup = Workload::setup().to_bytes();
    let (session, _) = Session::<Exchange>::open_or_create_with(&directory, &setup, settings)?;

    let is_new = session.durable_end(SessionJournal::Input) == Seq::new(1);
    let workload = Workload { commands: 100, producers: 4, seed: 1, deterministic: true };
    workload.run(&session, |command| {
        println!("{command}");
        if command.get() % SNAPSHOT_EVERY == 0 {
            // A snapshot is tested during the next interval. In a resumed session, that can take longer.
            if is_new {
                wait_for_snapshot(&session, command.get().saturating_sub(2 * SNAPSHOT_EVERY));
            }
            // If a journal has stopped, the next command reports it.
            let _ = session.trim(Seq::new(u64::MAX));
        }
    })?;
    Ok(session.close()?)
}

/// Another thread makes the snapshots. Without this wait, a run could end before it can trim anything.
fn wait_for_snapshot(session: &Session<Exchange>, command: u64) {
    loop {
        let snapshots = session.snapshots();
        let has_failed = snapshots.failed.is_some() || session.stopped().is_some();
        if has_failed || snapshots.newest.unwrap_or_default().get() >= command {
            return;
        }
        thread::sleep(Duration::from_millis(1));
    }
}
