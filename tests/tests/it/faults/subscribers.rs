//! Subscribers that stall, retention that drops their events, and the transition from missed to new events.

use std::path::Path;
#[cfg(target_os = "linux")]
use std::process::Command;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use strandline::bus::{
    BusSettings, EVENT_JOURNAL, EventBus, Received, Retention, SubscribeRequest, Subscriber, TrimReason,
};
use strandline::core::{Completion, EventFraming, Output, Timestamp};
use strandline::disk::{StdDisk, recover};
use strandline::tools::files_of;
use strandline::{Directory, EventDraft, JournalName, Performer, ReadStep, ReadUpTo, Seq};
use strandline_testkit::{directory_bytes, wait_until};

const MIB: u64 = 1 << 20;

/// The environment variable with the directory that a child process of these tests opens.
#[cfg(target_os = "linux")]
const CHILD: &str = "STRANDLINE_CHILD_DIRECTORY";

fn draft(payload: &[u8]) -> EventDraft<'_> {
    EventDraft::new("type", "source", payload)
}

fn open(path: &Path, retention: Retention) -> EventBus {
    EventBus::open_with(&Directory::open(path).unwrap(), BusSettings::with_retention(retention)).unwrap().0
}

/// Returns a retention policy that limits only the size.
fn sizes(compact_above: u64, bytes_max: u64) -> Retention {
    Retention { age_ms_max: None, compact_above, bytes_max }
}

/// Receives without waiting.
fn receive(subscription: &mut Subscriber) -> Received {
    subscription.recv(Some(Duration::ZERO)).unwrap()
}

/// Receives all events from `next` up to `end`. Each event must arrive once and in order, or be part of a
/// gap. Returns the number of gaps.
fn follow(subscription: &mut Subscriber, mut next: Seq, end: Seq) -> usize {
    let mut gaps = 0;
    while next < end {
        match subscription.recv(None).unwrap() {
            Received::Events(batch) => {
                for event in batch.events() {
                    assert_eq!(event.seq, next, "an event is missing");
                    next = next.next();
                }
            }
            Received::Gap(gap) => {
                assert_eq!(gap.from, next, "{gap}");
                next = gap.to.next();
                gaps += 1;
            }
            Received::AwaitingAck { sequence } => subscription.acknowledge(sequence).unwrap(),
            other => panic!("{other:?}"),
        }
    }
    assert_eq!(next, end);
    gaps
}

/// Works like [`follow`], and checks that all events that were dropped before are one gap.
#[track_caller]
fn follow_with_one_gap(bus: &EventBus, subscription: &mut Subscriber, next: Seq, end: Seq) {
    let first = bus.events().first();
    let gaps = follow(subscription, next, end);
    // Retention also counts the files that are prepared in the background, so it can drop more at any time.
    bus.compact().unwrap();
    assert!(gaps == 1 || (gaps > 1 && bus.events().first() > first), "{gaps} gaps");
}

/// After a power loss, the file has its old length but contains only zeros.
#[test]
fn fault_011_subscription_records_of_only_zeros_are_refused() {
    let root = tempfile::tempdir().unwrap();
    let bus = open(root.path(), sizes(40 * MIB, 50 * MIB));
    let mut context = bus.subscribe(SubscribeRequest::durable("context")).unwrap();
    for _ in 0..10 {
        bus.publish(draft(b"payload")).unwrap();
    }
    assert_eq!(follow(&mut context, Seq::new(1), Seq::new(11)), 0);
    context.acknowledge(Seq::new(10)).unwrap();
    drop(context);
    bus.close().unwrap();
    drop(bus);
    let records = root.path().join("subscriptions-00000000000000000000.seg");
    let zeros = vec![0; std::fs::read(&records).unwrap().len()];
    std::fs::write(&records, &zeros).unwrap();
    let settings = BusSettings::with_retention(sizes(40 * MIB, 50 * MIB));
    let refused =
        EventBus::open_with(&Directory::open(root.path()).unwrap(), settings).unwrap_err().to_string();
    assert!(
        refused.contains("subscriptions") && refused.contains("segment 00000000000000000000"),
        "{refused}"
    );
    assert_eq!(std::fs::read(&records).unwrap(), zeros, "the file must remain for an analysis");
}

/// Writes an event journal of several segments. All events have the timestamp `at`, as on a machine with a
/// wrong clock.
fn write_at(path: &Path, at: Timestamp, events: usize) {
    let disk = Arc::new(StdDisk::create(path).unwrap());
    let name = JournalName::parse(EVENT_JOURNAL).unwrap();
    let performer = Performer::new(disk.clone(), name.clone());
    let config = strandline::core::Config { segment_bytes: 64 << 10, ..strandline::Config::default() };
    let listing = files_of(&*disk, &name).unwrap().listing;
    let (mut journal, _) = recover::<EventFraming>(&performer, config, listing).unwrap();
    let drain = |journal: &mut strandline::core::Journal<EventFraming>| {
        while let Some(output) = journal.poll_output() {
            if let Output::Effect { id, effect } = output {
                journal.handle_completion(Completion { id, result: performer.perform(&effect) });
            }
        }
    };
    for _ in 0..events {
        journal.append(at, draft(&[b'x'; 1_000])).unwrap();
        drain(&mut journal);
    }
    journal.close();
    drain(&mut journal);
}

/// The clock of the machine was a year ahead, and was then corrected.
#[test]
fn fault_079_segments_from_the_future_are_dropped_by_size_and_age() {
    let root = tempfile::tempdir().unwrap();
    let now = std::time::SystemTime::UNIX_EPOCH.elapsed().unwrap().as_millis();
    let future = Timestamp::from_millis(i64::try_from(now).unwrap() + 365 * 24 * 3_600_000);
    write_at(root.path(), future, 600);
    let hour = Some(3_600_000);
    let bus = open(root.path(), Retention { age_ms_max: hour, ..sizes(MIB, MIB) });
    assert_eq!((bus.events().first(), bus.events().next_seq()), (Seq::new(1), Seq::new(601)));
    for _ in 0..20 {
        bus.publish_all(std::iter::repeat_n(draft(&[b'y'; 1_000]), 100)).unwrap();
        let bytes = directory_bytes(root.path());
        assert!(bytes <= MIB, "{bytes} bytes");
    }
    assert!(bus.events().first() > Seq::new(601), "the events from the future must be dropped first");
    bus.close().unwrap();

    // Retention by age counts from the opening of the journal, and ignores the timestamps.
    let root = tempfile::tempdir().unwrap();
    write_at(root.path(), future, 600);
    let bus = open(root.path(), Retention { age_ms_max: Some(1), ..sizes(MIB / 2, 10 * MIB) });
    assert_eq!(bus.events().first(), Seq::new(1), "opening must not drop events");
    drop(bus.subscribe(SubscribeRequest::durable("absent").after(0)).unwrap());
    bus.publish(draft(b"next")).unwrap();
    wait_until("old events are dropped", || bus.events().view().bytes() <= MIB / 2);
    assert!(bus.dropped_events(TrimReason::Age) > 0);
    bus.close().unwrap();
}

#[test]
fn fault_085_a_reader_of_a_removed_segment_finishes_it_or_gets_a_gap() {
    const EVENTS: u64 = 400;
    let root = tempfile::tempdir().unwrap();
    let bus = open(root.path(), sizes(2 * MIB, 50 * MIB));
    let payload = [b'x'; 10_000];
    bus.publish_all(std::iter::repeat_n(draft(&payload), 60)).unwrap();
    // `reader` and `follower` have received the first part of the first segment. `late` has received nothing.
    let mut reader = bus.events().reader(Seq::new(1), ReadUpTo::Durable);
    let ReadStep::Records(batch) = reader.next_batch(None).unwrap() else { panic!("expected events") };
    let mut read = batch.end();
    let mut follower = bus.subscribe(SubscribeRequest::default().after(0)).unwrap();
    let Received::Events(batch) = receive(&mut follower) else { panic!("expected events") };
    let followed = batch.end();
    let mut late = bus.subscribe(SubscribeRequest::default().after(0)).unwrap();
    bus.publish_all(std::iter::repeat_n(draft(&payload), 340)).unwrap();
    bus.compact().unwrap();
    let first_segment = root.path().join(format!("{EVENT_JOURNAL}-{:020}.seg", 1));
    wait_until("the first segment is removed", || !first_segment.exists());
    assert!(bus.events().first() > read, "both must still need events of the removed segment");

    follow_with_one_gap(&bus, &mut follower, followed, Seq::new(EVENTS + 1));
    follow_with_one_gap(&bus, &mut late, Seq::new(1), Seq::new(EVENTS + 1));
    while read <= Seq::new(EVENTS) {
        match reader.next_batch(None).unwrap() {
            ReadStep::Records(batch) => {
                for event in batch.records() {
                    assert_eq!(event.seq, read, "an event is missing");
                    read = read.next();
                }
            }
            ReadStep::Trimmed { first } => {
                assert!(first > read, "the new start must be after the last read event");
                read = first;
            }
            other => panic!("{other:?}"),
        }
    }
    bus.close().unwrap();
}

/// Returns the number of files that this process has open in a directory, and the total size of the deleted
/// ones.
#[cfg(target_os = "linux")]
fn open_files(root: &Path) -> (usize, u64) {
    let (mut files, mut hidden) = (0, 0);
    for entry in std::fs::read_dir("/proc/self/fd").unwrap().flatten() {
        let Ok(target) = std::fs::read_link(entry.path()) else { continue };
        if target.starts_with(root) {
            files += 1;
            if target.to_string_lossy().ends_with("(deleted)") {
                hidden += std::fs::metadata(entry.path()).map_or(0, |file| file.len());
            }
        }
    }
    (files, hidden)
}

/// Publishes many times the size that retention allows.
#[cfg(target_os = "linux")]
#[test]
fn fault_087_stalled_subscribers_keep_neither_files_nor_space() {
    const EVENTS: u64 = 5_000;
    let root = tempfile::tempdir().unwrap();
    let root_path = root.path().canonicalize().unwrap();
    let bus = open(&root_path, sizes(MIB / 2, MIB));
    let payload = [b'x'; 1_000];
    bus.publish_all(std::iter::repeat_n(draft(&payload), 200)).unwrap();
    let (without, _) = open_files(&root_path);
    let mut stalled: Vec<_> = (0..10)
        .map(|n| {
            let mut one = bus.subscribe(SubscribeRequest::durable(&format!("stalled {n}")).after(0)).unwrap();
            let Received::Events(batch) = receive(&mut one) else { panic!("expected events") };
            (one, batch.end())
        })
        .collect();
    for _ in 0..(EVENTS - 200) / 100 {
        bus.publish_all(std::iter::repeat_n(draft(&payload), 100)).unwrap();
        let (files, _) = open_files(&root_path);
        // A bus may open a few more files for a short time: a removed segment, a full segment that is being
        // synced, and a file of zeros for the next segment.
        assert!(files <= without + 8, "{files} open files, but {without} without stalled subscribers");
        let bytes = directory_bytes(&root_path);
        assert!(bytes <= MIB, "{bytes} bytes");
    }
    assert!(bus.events().first() > Seq::new(4_000), "most of the 5 MB must be dropped");
    bus.compact().unwrap();
    for (one, next) in &mut stalled {
        follow_with_one_gap(&bus, one, *next, Seq::new(EVENTS + 1));
    }
    bus.close().unwrap();
    let (_, hidden) = open_files(&root_path);
    assert_eq!(hidden, 0, "removed files are still open");
    drop(stalled);
}

/// Returns the peak memory of this process, in bytes.
#[cfg(target_os = "linux")]
fn memory_max() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).unwrap();
    line.trim_end_matches("kB").trim().parse::<u64>().unwrap() << 10
}

/// Publishes much more than a queue could hold, to subscribers that do not receive. The test runs in its own
/// process, because it measures the memory of the process.
#[cfg(target_os = "linux")]
#[test]
fn fault_091_missed_events_take_no_memory() {
    const EVENTS: u64 = 30_000;
    let name = "faults::subscribers::fault_091_missed_events_take_no_memory";
    let Ok(path) = std::env::var(CHILD) else {
        let root = tempfile::tempdir().unwrap();
        let mut child = Command::new(std::env::current_exe().unwrap());
        strandline_testkit::assert_one_test_passes(child.args(["--exact", name]).env(CHILD, root.path()));
        return;
    };
    let bus = open(path.as_ref(), sizes(MIB / 2, MIB));
    let payload = [b'x'; 1_000];
    let publish = |events| bus.publish_all(std::iter::repeat_n(draft(&payload), events)).unwrap();
    publish(100);
    let requests = [
        SubscribeRequest::durable("a").after(0),
        SubscribeRequest::default().after(0),
        SubscribeRequest::default(),
    ];
    let mut stalled = requests.map(|request| bus.subscribe(request).unwrap());
    let taken = [0, 1].map(|n: usize| match receive(&mut stalled[n]) {
        Received::Events(batch) => batch.end(),
        other => panic!("{other:?}"),
    });
    publish(3_000);
    let before = memory_max();
    for _ in 0..EVENTS / 1_000 {
        publish(1_000);
    }
    // Each subscriber has missed 30 MB. The operating system reports memory only roughly, so that the peak
    // may even decrease a little.
    let grown = memory_max().saturating_sub(before);
    assert!(grown < 8 * MIB, "{grown} bytes");
    let end = Seq::new(100 + 3_000 + EVENTS + 1);
    bus.compact().unwrap();
    for (one, next) in stalled.iter_mut().zip([taken[0], taken[1], Seq::new(101)]) {
        follow_with_one_gap(&bus, one, next, end);
    }
    // The durable subscriber continues because it has acknowledged the gap.
    publish(1);
    for one in &mut stalled {
        assert_eq!(follow(one, end, end.next()), 0);
    }
    bus.close().unwrap();
}

/// Two events differ only in their sequence numbers. The first one is replayed. The second one is published
/// before the subscriber acknowledges the first.
#[test]
fn fault_110_equal_events_during_a_replay_are_both_delivered() {
    let root = tempfile::tempdir().unwrap();
    let bus = open(root.path(), Retention::default());
    drop(bus.subscribe(SubscribeRequest::durable("a")).unwrap());
    let same = draft(b"the same");
    let payloads = |received: Received| -> Vec<(u64, Vec<u8>)> {
        let Received::Events(batch) = received else { panic!("{received:?}") };
        batch.events().map(|event| (event.seq.get(), event.payload.to_vec())).collect()
    };
    let expected = |seq: u64| vec![(seq, b"the same".to_vec())];
    bus.publish(same).unwrap();
    let mut durable = bus.subscribe(SubscribeRequest::durable("a")).unwrap();
    let mut other = bus.subscribe(SubscribeRequest::default().after(0)).unwrap();
    assert_eq!(payloads(receive(&mut durable)), expected(1));
    assert_eq!(payloads(receive(&mut other)), expected(1));
    assert!(matches!(receive(&mut durable), Received::AwaitingAck { sequence } if sequence == Seq::new(1)));
    bus.publish(same).unwrap();
    assert!(
        matches!(receive(&mut durable), Received::TimedOut),
        "the next event must wait for the acknowledgement"
    );
    durable.acknowledge(Seq::new(1)).unwrap();
    assert_eq!(payloads(receive(&mut durable)), expected(2));
    assert_eq!(payloads(receive(&mut other)), expected(2));

    // The same while another thread publishes.
    thread::scope(|scope| {
        scope.spawn(|| {
            for _ in 0..500 {
                bus.publish(same).unwrap();
            }
        });
        let mut again = bus.subscribe(SubscribeRequest::durable("a").after(0)).unwrap();
        assert_eq!(follow(&mut again, Seq::new(1), Seq::new(503)), 0);
    });
    bus.close().unwrap();
}
