//! Workloads of sessions. An answer needs two syncs, one for the command and one for its events. A replay
//! check runs all commands again and compares every event.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::error::Error;
use std::fs;
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use strandline::session::{Session, SessionSettings, SessionTicket, replay_check};
use strandline::{Directory, Engine, Events, Seq};

use crate::Figures;
use crate::raw;
use crate::workloads::{Sizes, THREADS, append_in_threads, done, megabytes, per_second};

const COMMAND: [u8; 256] = [0x5a; 256];
const PRODUCERS: usize = 4;
/// The number of unanswered commands of each producer.
const IN_FLIGHT: usize = 64;

/// An engine that emits each command as an event. Its snapshots have 300 MiB.
struct Echo;

impl Engine for Echo {
    const ID: &'static str = "echo/1";
    type Error = Infallible;

    fn start(_: &[u8]) -> Result<Self, Infallible> {
        Ok(Self)
    }

    fn apply(&mut self, _: Seq, command: &[u8], events: &mut Events) {
        events.push(command);
    }

    fn save(&self, emit: &mut dyn FnMut(&[u8])) {
        let piece = vec![0x5a; 32 << 10];
        (0..300 * 32).for_each(|_| emit(&piece));
    }

    fn restore(&mut self, _: &[u8]) -> Result<(), Infallible> {
        Ok(())
    }
}

/// Measures answered commands. The rate is compared with that of sixteen threads that append durable records
/// to a plain journal.
pub(crate) fn answers(root: &Path, sizes: &Sizes) -> Figures {
    let count = sizes.appends * 4;
    let plain = done(append_in_threads(root, count / THREADS));
    let path = root.join("session");
    let ours = done(answered(&path, count / PRODUCERS));
    done(fs::remove_dir_all(path));
    Figures { ours: per_second(count, ours), raw: per_second(count, plain) }
}

/// Measures the events that a replay check compares. The rate is compared with reading the same files.
pub(crate) fn checked(root: &Path, sizes: &Sizes) -> Figures {
    let (count, path) = (sizes.appends * 16, root.join("session"));
    done(answered(&path, count / PRODUCERS));
    let (bytes, raw) = done(raw::read_files(&path));
    let started = Instant::now();
    done(replay_check::<Echo>(&path, |_, _| {}));
    let ours = started.elapsed();
    done(fs::remove_dir_all(path));
    // Half of the bytes are events, and the others are commands.
    let half = megabytes(bytes / 2);
    Figures { ours: per_second(half, ours), raw: per_second(half, raw) }
}

/// Measures the slowest answer during three snapshots, and among as many answers without snapshots.
pub(crate) fn beside_snapshots(root: &Path, _: &Sizes) -> Figures {
    let (ours, count) = slowest_answer(root, Some(100), |session, _| {
        let snapshots = session.snapshots();
        assert_eq!(snapshots.failed, None);
        snapshots.newest >= Some(Seq::new(300))
    });
    let (raw, _) = slowest_answer(root, None, |_, answered| answered == count);
    Figures { ours: per_second(60, ours), raw: per_second(60, raw) }
}

/// Submits commands one by one until `is_done`. Returns the longest time of an answer, and their number.
fn slowest_answer(
    root: &Path,
    snapshot_every: Option<u64>,
    is_done: impl Fn(&Session<Echo>, u64) -> bool,
) -> (Duration, u64) {
    let (path, mut slowest, mut count) = (root.join("session"), Duration::ZERO, 0);
    let settings = SessionSettings { snapshot_every, ..SessionSettings::default() };
    let session = done(Session::create_new(&done(Directory::open(&path)), b"", settings));
    while !is_done(&session, count) {
        let started = Instant::now();
        done(done(session.submit(&COMMAND)).wait());
        (slowest, count) = (slowest.max(started.elapsed()), count + 1);
    }
    done(session.close());
    done(fs::remove_dir_all(path));
    wait_for_discards(root);
    (slowest, count)
}

/// A file system can discard the blocks of deleted files after its next sync, which stalls the disk. The next
/// measurement must not count that stall as a slow answer.
fn wait_for_discards(root: &Path) {
    let file = done(tempfile::tempfile_in(root));
    done(file.sync_all());
    thread::sleep(Duration::from_secs(5));
}

/// Returns the time until all commands are answered.
fn answered(root: &Path, each: usize) -> Result<Duration, Box<dyn Error>> {
    let directory = Directory::open(root)?;
    let session = Session::<Echo>::create_new(&directory, b"", SessionSettings::default())?;
    let started = Instant::now();
    thread::scope(|scope| {
        for _ in 0..PRODUCERS {
            scope.spawn(|| {
                let mut in_flight = VecDeque::new();
                for _ in 0..each {
                    if in_flight.len() == IN_FLIGHT
                        && let Some(oldest) = in_flight.pop_front()
                    {
                        done(SessionTicket::wait(oldest));
                    }
                    in_flight.push_back(done(session.submit(&COMMAND)));
                }
                for ticket in in_flight {
                    done(ticket.wait());
                }
            });
        }
    });
    let elapsed = started.elapsed();
    session.close()?;
    Ok(elapsed)
}
