//! Stored limits, durable trims and locks, through the public interface.

use std::fs::File;
use std::path::Path;

use strandline::bus::{BusSettings, EventBus, Retention};
use strandline::disk::StdDisk;
use strandline::{Config, Directory, DirectoryError, EventDraft, EventJournal, Seq};
use strandline_sim::disk::{SimDisk, Survivors};

/// An event of about 100 kB.
fn event() -> EventDraft<'static> {
    static PAYLOAD: [u8; 100_000] = [b'7'; 100_000];
    EventDraft::new("t", "s", &PAYLOAD)
}

fn open(path: &Path, settings: BusSettings) -> EventBus {
    EventBus::open_with(&Directory::open(path).unwrap(), settings).unwrap().0
}

/// Publishes one event, and returns the oldest one that is then retained.
fn first_after_publish(bus: &EventBus) -> u64 {
    bus.publish(event()).unwrap();
    bus.compact().unwrap();
    bus.events().first().get()
}

#[test]
fn a_large_plain_journal_loses_events_only_to_a_limit_that_it_was_given() {
    let root = tempfile::tempdir().unwrap();
    let path = &root.path().join("bus");
    EventJournal::open(path).unwrap().append_all([event(); 440]).unwrap();
    assert_eq!(first_after_publish(&EventBus::open(path).unwrap()), 1);
    std::fs::remove_file(path.join("event-journal.manifest")).unwrap();
    assert_eq!(first_after_publish(&open(path, BusSettings::default())), 1);
    strandline::maintenance::restore_directory(path, root.path().join("copy"), None).unwrap();
    assert_eq!(first_after_publish(&EventBus::open(root.path().join("copy")).unwrap()), 1);

    let retention = Retention { compact_above: 40_000_000, ..Retention::default() };
    drop(open(path, BusSettings::with_retention(retention)));
    let bus = EventBus::open(path).unwrap();
    let first = first_after_publish(&bus);
    assert!((43..80).contains(&first), "43 events are too many, but the bus starts with {first}");
    assert!(bus.events().events(Seq::new(first)..).map(|event| event.unwrap().seq().get()).eq(first..=443));
}

#[test]
fn a_flushed_or_reported_trim_survives_a_power_loss_on_a_full_disk() {
    for (version, is_bus) in [(1, false), (2, false), (2, true)] {
        let config = Config { version, preallocate_bytes: 0, idle_mark_ms: u64::MAX, ..Config::default() };
        let open =
            |disk| EventJournal::open_with(&Directory::on(disk), "event-journal", config.clone()).unwrap().0;
        let disk = SimDisk::new(512);
        let settings = BusSettings { events: config.clone(), ..BusSettings::default() };
        let bus = is_bus.then(|| EventBus::open_with(&Directory::on(disk.clone()), settings).unwrap().0);
        let journal = bus.as_ref().map_or_else(|| open(disk.clone()), |bus| bus.events().clone());
        journal.append_all([EventDraft::new("t", "s", b"1"); 9]).unwrap();
        disk.set_capacity(Some(0));
        match &bus {
            Some(bus) => bus.trim_to(Seq::new(5)).unwrap(),
            None => journal.trim_to(Seq::new(5)).map(|()| journal.flush().unwrap()).unwrap(),
        }
        assert_eq!(open(SimDisk::from_state(disk.state().power_loss(Survivors::None))).first(), Seq::new(5));
    }
}

#[test]
fn a_check_of_the_lock_neither_keeps_nor_weakens_it() {
    let root = tempfile::tempdir().unwrap();
    let [reader, writer] = [(); 2].map(|()| StdDisk::open(root.path()).unwrap());
    assert!(!reader.is_locked().unwrap());
    let _lock = writer.try_lock().unwrap();
    assert!(writer.is_locked().unwrap() && reader.is_locked().unwrap());
}

#[test]
fn a_reader_that_was_stopped_during_its_check_admits_one_writer() {
    let root = tempfile::tempdir().unwrap();
    let reader = File::open(root.path()).unwrap();
    reader.lock_shared().unwrap();
    let _writer = Directory::open(root.path()).unwrap();
    assert!(matches!(Directory::open(root.path()), Err(DirectoryError::Locked { .. })));
}

#[test]
fn a_writer_that_shares_only_the_lock_of_the_file_is_noticed() {
    let root = tempfile::tempdir().unwrap();
    let other_machine = File::create(root.path().join(".lock")).unwrap();
    other_machine.lock().unwrap();
    assert!(matches!(Directory::open(root.path()), Err(DirectoryError::Locked { .. })));
}

#[test]
fn a_kept_segment_that_is_copied_back_after_a_kill_is_retained_until_the_next_trim() {
    use strandline::Disk as _;
    use strandline::core::directory::Intent;

    let (disk, name) = (SimDisk::new(512), strandline::JournalName::parse("a").unwrap());
    let config = Config { keeps_old: true, preallocate_bytes: 0, ..Config::default() };
    let segment = name.segment_file(strandline::disk::SegmentId(Seq::new(1)));
    for _ in 0..2 {
        let shared = std::sync::Arc::new(disk.clone()) as _;
        let mut journal = strandline::tools::open_journal::<strandline::EventFraming>(
            &shared,
            &name,
            config.clone(),
            Intent::default(),
        )
        .unwrap();
        journal.core.append(config.opened_at, event()).unwrap();
        journal.drain().unwrap();
        assert_eq!(journal.core.view().first(), Seq::new(1));
        journal.core.trim_to(Seq::new(2));
        journal.drain().unwrap();
        let kept = disk.state().file(&format!("{segment}.old")).unwrap().to_vec();
        disk.write_at(&disk.create(&segment).expect("the segment was removed"), 0, &kept).unwrap();
    }
}

#[test]
fn a_copy_of_hard_links_gets_its_own_lock_and_leaves_that_of_the_original() {
    let root = tempfile::tempdir().unwrap();
    let [original, copy] = ["original", "copy"].map(|name| root.path().join(name));
    drop(Directory::open(&original).unwrap());
    let other_machine = File::open(original.join(".lock")).unwrap();
    other_machine.lock().unwrap();
    std::fs::create_dir(&copy).unwrap();
    std::fs::hard_link(original.join(".lock"), copy.join(".lock")).unwrap();
    assert!(matches!(Directory::open(&original), Err(DirectoryError::Locked { .. })));
    Directory::open(&copy).unwrap();
}
