//! Long lookups beside short ones.

use std::io;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, RwLock, mpsc};
use std::task::{Context, Waker};
use std::time::Duration;

use strandline_core::storage::{OwnedDraft, Query};
use strandline_core::store::{After, LookedUp, Place, Read, Request};
use strandline_core::{Config, Seq};

use crate::disk::{Disk, DiskFile, DiskLayer, StdDisk};
use crate::event_store::remote::link::block_on;
use crate::{Directory, EventJournal};

const EVENTS: usize = 10_000;
/// A lookup of every second event is long when it reaches this offset.
const LATE_OFFSET: u64 = 4_800_000;

/// Holds the reads of late events while a test has the write lock.
#[derive(Default)]
struct Gate {
    lock: RwLock<()>,
    arrivals: AtomicUsize,
}

struct Gated(StdDisk, Arc<Gate>);

impl DiskLayer for Gated {
    fn below(&self) -> &dyn Disk {
        &self.0
    }

    fn read_at(&self, file: &DiskFile, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        if offset >= LATE_OFFSET {
            self.1.arrivals.fetch_add(1, Ordering::Relaxed);
            drop(self.1.lock.read());
        }
        self.0.read_at(file, offset, buffer)
    }
}

async fn count(journal: EventJournal, limit: usize) -> usize {
    let read = Read { limit: Some(limit), ..Read::new(Query::tagged("0"), After::Number(Seq::ZERO)) };
    let found = journal.look_up_async(Place::Directory, &Arc::new(Request::reading(vec![read])), None).await;
    let Ok(LookedUp::Answer(answer)) = found else { panic!("{found:?}") };
    answer.pages[0].frames.len()
}

#[test]
fn long_lookups_leave_workers_for_short_ones_and_end_with_their_callers() {
    let root = tempfile::tempdir().unwrap();
    let gate = Arc::<Gate>::default();
    let directory = Directory::open_through(root.path(), |disk| Gated(disk, Arc::clone(&gate))).unwrap();
    // With a cache of events, a lookup would become long only later.
    let config =
        Config { index_events: true, verify: crate::Verify::Tail, tail_bytes_max: 0, ..Config::default() };
    let (journal, _) = EventJournal::open_with(&directory, "events", config).unwrap();
    let event = |n: usize| OwnedDraft::new("t", "/", vec![1; n % 2 * 1_000]).tag(&(n % 2).to_string());
    journal.append_tagged(None, &Vec::from_iter((0..EVENTS).map(event))).unwrap();

    for is_abandoned in [true, false] {
        gate.arrivals.store(0, Ordering::Relaxed);
        let held = gate.lock.write().unwrap();
        let mut long = Vec::from_iter((0..6).map(|_| Box::pin(count(journal.clone(), EVENTS))));
        for lookup in &mut long {
            assert!(lookup.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
        }
        let (sender, short) = mpsc::channel();
        let lookup = count(journal.clone(), 3);
        std::thread::spawn(move || sender.send(block_on(lookup)));
        assert_eq!(short.recv_timeout(Duration::from_secs(120)), Ok(3));

        if is_abandoned {
            long.clear();
            drop(held);
            // With both turns, no lookup is still running.
            let workers = &journal.shared().workers;
            let _turns = [(); 2].map(|()| block_on(workers.run_long(|turn| turn)));
            assert!(gate.arrivals.load(Ordering::Relaxed) <= 2);
        } else {
            drop(held);
            assert_eq!(Vec::from_iter(long.into_iter().map(block_on)), [EVENTS / 2; 6]);
        }
    }
}
