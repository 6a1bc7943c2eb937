//! A restored bus whose records of subscriptions are damaged later.

use std::fs;
use std::path::Path;
use std::time::Duration;

use strandline::bus::{EventBus, GapReason, Received, SubscribeRequest};
use strandline::maintenance::restore_directory;
use strandline::tools::{Destination, SalvageSource, accept_faults, known_journals, open_to_read};
use strandline::{Config, Directory, EventDraft, Seq};

const RECORDS: &str = "subscriptions-00000000000000000000.seg";

/// Restores a bus of 10 events up to event 3, and publishes 10 new ones. `ahead` has acknowledged all old events,
/// and `behind` two. Returns the length of the records before the bus has recorded its gaps.
fn restored(root: &Path, to: &Path) -> u64 {
    let bus = EventBus::open(root.join("original")).unwrap();
    bus.publish_all([EventDraft::new("old", "s", b""); 10]).unwrap();
    for (name, after) in [("ahead", 10), ("behind", 2)] {
        bus.subscribe(SubscribeRequest::durable(name).after(after)).unwrap();
    }
    drop(bus);
    restore_directory(root.join("original"), to, Some(Seq::new(4))).unwrap();
    let len = fs::metadata(to.join(RECORDS)).unwrap().len();
    EventBus::open(to).unwrap().publish_all([EventDraft::new("new", "s", b""); 10]).unwrap();
    len
}

/// Returns the next event of a subscriber, or the reason of its gap.
fn next(path: &Path, name: &str) -> Result<u64, GapReason> {
    let bus = EventBus::open(path).unwrap();
    let mut subscriber = bus.subscribe(SubscribeRequest::durable(name)).unwrap();
    match subscriber.recv(Some(Duration::ZERO)).unwrap() {
        Received::Events(batch) => Ok(batch.events().next().unwrap().seq.get()),
        Received::Gap(gap) => Err(gap.reason),
        other => panic!("{other:?}"),
    }
}

#[test]
fn the_gap_for_reused_numbers_returns_after_its_record_was_lost() {
    for way_out in ["open", "accept", "salvage"] {
        let root = tempfile::tempdir().unwrap();
        let mut path = root.path().join("restored");
        let len = usize::try_from(restored(root.path(), &path)).unwrap();
        let mut bytes = fs::read(path.join(RECORDS)).unwrap();
        if way_out == "salvage" {
            let name = len + bytes[len..].windows(5).position(|text| text == b"ahead").unwrap();
            bytes[name..name + 5].fill(b'#');
        } else {
            bytes.truncate(len);
        }
        fs::write(path.join(RECORDS), bytes).unwrap();
        let config = Config::new(7, strandline::timestamp());
        if way_out == "accept" {
            accept_faults(Directory::open(&path).unwrap().disk(), &config).unwrap();
        } else if way_out == "salvage" {
            let from = open_to_read(&path).unwrap();
            path = root.path().join("salvaged");
            let source = SalvageSource::new(from.clone(), known_journals(&*from).unwrap()).unwrap();
            source.copy(&Destination::open(&path, None).unwrap(), &config, &mut |_, _| {}).unwrap();
        }
        assert_eq!(
            [next(&path, "ahead"), next(&path, "behind")],
            [Err(GapReason::PastEnd), Ok(3)],
            "{way_out}"
        );
    }
}

#[test]
fn a_position_that_the_operator_moves_after_a_restore_gets_no_new_gap() {
    let root = tempfile::tempdir().unwrap();
    let path = root.path().join("restored");
    restored(root.path(), &path);
    EventBus::open(&path).unwrap().force_acknowledge("behind", Seq::new(8)).unwrap();
    let again = root.path().join("again");
    restore_directory(&path, &again, None).unwrap();
    drop(EventBus::open(&again).unwrap());
    assert_eq!([next(&path, "behind"), next(&again, "behind")], [Ok(9); 2]);
}
