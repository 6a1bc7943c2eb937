//! `trimming-session DIRECTORY` runs or resumes a short session of the sample exchange, and prints the number of each
//! answered command. Its segments are so small that its trims delete several of them.

use std::env;
use std::error::Error;

use strandline::session::{Session, SessionSettings};
use strandline::{Config, Directory, Seq};
use strandline_exchange::{Exchange, Workload};

fn main() -> Result<(), Box<dyn Error>> {
    let directory = Directory::open(env::args().nth(1).ok_or("pass a directory")?)?;
    let small = Config { segment_bytes: 2_560, ..Config::default() };
    let settings = SessionSettings {
        input: small.clone(),
        events: small,
        snapshot_every: Some(20),
        ..SessionSettings::default()
    };
    let setup = Workload::setup().to_bytes();
    let (session, _) = Session::<Exchange>::open_or_create_with(&directory, &setup, settings)?;

    let no_event = Seq::new(u64::MAX);
    let workload = Workload { commands: 100, producers: 4, seed: 1, deterministic: true };
    workload.run(&session, |command| {
        println!("{command}");
        if command.get() % 10 == 0 {
            // If a journal has stopped, the next command reports it.
            let _ = session.trim(no_event);
        }
    })?;
    session.trim(no_event)?;
    Ok(session.close()?)
}
