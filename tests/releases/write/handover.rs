//! Writes two sessions that were handed over: one from its setup, and a trimmed one from a snapshot.

use std::error::Error;

use strandline::session::{OnDoubt, Session, SessionSettings, hand_over, plan_handover};
use strandline::{Config, Directory, Engine, Events, Seq};

/// Counts its commands. The versions differ in their answer to `report`.
pub(crate) struct Counter<const IS_NEW: bool>(u64);

impl<const IS_NEW: bool> Engine for Counter<IS_NEW> {
    const ID: &'static str = if IS_NEW { "counter/2" } else { "counter/1" };
    type Error = std::num::ParseIntError;

    fn start(_: &[u8]) -> Result<Self, Self::Error> {
        Ok(Self(0))
    }

    fn apply(&mut self, _: Seq, command: &[u8], events: &mut Events) {
        self.0 += 1;
        match command {
            b"report" => events.push(Self::ID.as_bytes()),
            _ => events.push(self.0.to_string().as_bytes()),
        }
    }

    fn save(&self, emit: &mut dyn FnMut(&[u8])) {
        emit(self.0.to_string().as_bytes());
    }

    fn restore(&mut self, piece: &[u8]) -> Result<(), Self::Error> {
        self.0 = String::from_utf8_lossy(piece).parse()?;
        Ok(())
    }
}

fn settings(snapshot_every: Option<u64>) -> SessionSettings {
    let small = || Config { segment_bytes: 1_024, preallocate_bytes: 0, ..Config::default() };
    SessionSettings { input: small(), events: small(), snapshot_every, ..SessionSettings::default() }
}

fn main() -> Result<(), Box<dyn Error>> {
    for (name, snapshot_every) in [("handed-over", None), ("handed-over-trimmed", Some(15))] {
        let directory = Directory::open(name)?;
        let session = Session::<Counter<false>>::create_new(&directory, b"", settings(snapshot_every))?;
        for _ in 0..30 {
            session.submit(b"count")?.wait()?;
        }
        while snapshot_every.is_some() && session.snapshots().newest.is_none() {
            std::thread::yield_now();
        }
        session.submit(b"report")?.wait()?;
        session.submit(b"count")?.wait()?;
        session.trim(Seq::LAST)?;
        session.close()?;
        drop(session);

        let plan = plan_handover::<Counter<true>>(&directory, None)?;
        hand_over::<Counter<true>>(&directory, plan.boundary, OnDoubt::Refuse)?;
        let (session, _) = Session::<Counter<true>>::open(&directory, settings(None))?;
        session.submit(b"report")?.wait()?;
        session.close()?;
    }
    Ok(())
}
