//! Backups of a bus at random moments, while it publishes, acknowledges and drops old events.

use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::sync_channel;
use std::thread;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use strandline::bus::{BusSettings, EventBus, Received, Retention, SubscribeRequest, Subscriber};
use strandline::maintenance::restore_directory;
use strandline::{Directory, EventDraft, Seq, backup_directory};
use strandline_testkit::wait_until;

/// Returns the number of backups: `STRANDLINE_BACKUPS`, or 20.
fn backups() -> u64 {
    std::env::var("STRANDLINE_BACKUPS").map_or(20, |count| count.parse().unwrap())
}

const EVENT: [u8; 700] = [b'1'; 700];
/// The number of events in each commit of the load.
const COMMIT: usize = 8;

/// Opens a bus that drops old events with almost every new segment, although a subscription needs them.
fn open(path: &Path) -> EventBus {
    let retention = Retention { bytes_max: 2 << 20, compact_above: 1 << 20, age_ms_max: Some(1) };
    let directory = Directory::open(path).unwrap();
    EventBus::open_with(&directory, BusSettings::with_retention(retention)).unwrap().0
}

fn publish(bus: &EventBus, events: usize) -> Seq {
    bus.publish_all(std::iter::repeat_n(EventDraft::new("t", "s", &EVENT), events)).unwrap().unwrap()
}

/// A publisher, and a subscriber that follows it closely, but never acknowledges the newest event.
struct Load {
    billing: Subscriber,
    /// The end of the events that `billing` has received.
    received: Seq,
    /// The last durable acknowledgement.
    acknowledged: AtomicU64,
}

impl Load {
    /// Publishes and acknowledges while `action` runs, but at most `commits` times.
    fn during<T>(&mut self, bus: &EventBus, commits: usize, action: impl FnOnce(&AtomicU64) -> T) -> T {
        let Self { billing, received, acknowledged } = self;
        let (is_over, (sender, published)) = (&AtomicBool::new(false), sync_channel(4));
        thread::scope(|scope| {
            let rounds = (0..commits).take_while(|_| !is_over.load(Ordering::Relaxed));
            scope.spawn(move || rounds.for_each(|_| sender.send(publish(bus, COMMIT)).unwrap()));
            scope.spawn(|| {
                for last in published {
                    while *received <= last {
                        let next = billing.recv(None).unwrap();
                        let Received::Events(batch) = next else { panic!("{next:?} instead of {received}") };
                        *received = batch.end();
                    }
                    billing.acknowledge(last.previous()).unwrap();
                    acknowledged.store(last.previous().get(), Ordering::SeqCst);
                }
            });
            let _stop = Stop(is_over);
            action(acknowledged)
        })
    }
}

/// Ends the load when this guard is dropped, even if a check panics.
struct Stop<'a>(&'a AtomicBool);

impl Drop for Stop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Checks that a subscriber of a restored bus gets each event after its position, or a gap that covers it.
/// Returns the number of events and of gaps.
fn check(bus: &EventBus, name: &str, acknowledged: u64, published: u64) -> (u64, u64) {
    let end = bus.events().durable_end();
    assert!(end.previous().get() >= published, "the backup ends at {end}, but event {published} was durable");
    let status = bus.subscriptions().into_iter().find(|status| status.name.as_deref() == Some(name));
    let mut next = status.unwrap().acknowledged.next();
    assert!(next.get() > acknowledged, "the backup resumes at {next}, but {acknowledged} was acknowledged");
    let (mut events, mut gaps) = (0, 0);
    let mut subscriber = bus.subscribe(SubscribeRequest::durable(name)).unwrap();
    while next < end {
        match subscriber.recv(Some(Duration::ZERO)).unwrap() {
            Received::Events(batch) => {
                for event in batch.events() {
                    assert_eq!(event.seq, next);
                    (next, events) = (next.next(), events + 1);
                }
            }
            Received::Gap(gap) => {
                assert!(gap.from <= next && gap.to >= next, "{gap:?} for {next}");
                (next, gaps) = (gap.resume_after.next(), gaps + 1);
            }
            other => panic!("{other:?} instead of event {next}"),
        }
    }
    (events, gaps)
}

#[test]
fn every_backup_under_load_restores_a_complete_bus() {
    let root = tempfile::tempdir().unwrap();
    let [live, copy] = ["live", "copy"].map(|name| root.path().join(name));
    let bus = open(&live);
    // `archive` never acknowledges anything, and loses its first events before the first backup.
    drop(bus.subscribe(SubscribeRequest::durable("archive")).unwrap());
    while bus.events().first() == Seq::new(1) {
        publish(&bus, 5 * COMMIT);
    }
    let billing = bus.subscribe(SubscribeRequest::durable("billing")).unwrap();
    let mut load = Load { billing, received: bus.events().durable_end(), acknowledged: AtomicU64::new(0) };
    let mut random = StdRng::seed_from_u64(1);
    let (mut events, mut gaps) = (0, 0);
    for round in 0..backups() {
        // Every second backup goes to the same directory as the previous one, so it copies only changed
        // segments.
        if round % 2 == 0 {
            let _ = std::fs::remove_dir_all(&copy);
        }
        // In some rounds, the load ends before `billing` of the backup can miss more events than a replay has.
        let commits = if round % 5 == 0 { 40 } else { usize::MAX };
        let start = Seq::new(bus.events().durable_end().get() + random.random_range(1..200));
        let (acknowledged, published) = load.during(&bus, commits, |acknowledged| {
            wait_until("the load runs", || bus.events().durable_end() >= start);
            let before = (acknowledged.load(Ordering::SeqCst), bus.events().durable_end().previous().get());
            backup_directory(&live, &copy).unwrap();
            before
        });
        let restored = root.path().join(format!("restored-{round}"));
        restore_directory(&copy, &restored, None::<Seq>).unwrap();
        let copy = open(&restored);
        for (name, before) in [("billing", acknowledged), ("archive", 0)] {
            let found = check(&copy, name, before, published);
            (events, gaps) = (events + found.0, gaps + found.1);
        }
        copy.close().unwrap();
        std::fs::remove_dir_all(&restored).unwrap();
    }
    assert!(events > 0 && gaps > 0, "{events} events, {gaps} gaps");
    println!("{} backups restored: {events} events and {gaps} gaps delivered, none missing", backups());
}
