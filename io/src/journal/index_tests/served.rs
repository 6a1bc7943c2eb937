//! The same store as a bus.

use std::ops::ControlFlow;

use strandline_core::bus::{EventQuery, Found};

use super::*;
use crate::bus::{BusOpenError, BusSettings, EventBus};

impl Bank {
    fn serve(&self, verify: Verify) -> Result<EventBus, BusOpenError> {
        let mut settings = BusSettings::keep_all();
        settings.events.verify = verify;
        EventBus::open_with(&self.directory(), settings).map(|(bus, _)| bus)
    }

    pub(super) fn remove(&self, extension: &str) {
        for path in self.files(extension) {
            fs::remove_file(path).unwrap();
        }
    }
}

fn query(bus: &EventBus, by: Query) -> Vec<u64> {
    let mut numbers = Vec::new();
    let queried = bus.query_while(
        || true,
        EventQuery::default(),
        by,
        |found| {
            let Found::Event(event) = found else { panic!("{found:?}") };
            numbers.push(event.seq.get());
            ControlFlow::Continue(())
        },
    );
    queried.unwrap();
    numbers
}

#[test]
fn a_bus_leaves_the_tags_of_sealed_segments_in_files_whatever_it_verifies() {
    let bank = Bank::new();
    let faults: [fn(&Bank); 3] = [|_| {}, |bank| bank.remove("index"), Bank::corrupt_indexes];
    for fault in faults {
        for verify in [Verify::All, Verify::Tail, Verify::Quick] {
            fault(&bank);
            let bus = bank.serve(verify).unwrap();
            assert!(bus.events().view().segments().take(2).all(|segment| segment.index_file().is_some()));
            assert_eq!(query(&bus, account()), events_of_account(EVENTS));
            bus.close().unwrap();
        }
    }
}

#[test]
fn a_quick_bus_reads_little_and_counts_without_its_files() {
    let bank = Bank::new();
    let bus = bank.serve(Verify::Quick).unwrap();
    let bytes = bank.take_bytes_read();
    assert!(bytes < 100_000, "{bytes} bytes");
    bus.events().append_tagged(None, &[event(EVENTS + 1)]).unwrap();

    bank.corrupt_indexes();
    let debits = Filter::all().event_type("debited");
    assert_eq!(bus.events().view().count_matches(&debits, Seq::ZERO, Seq::LAST), (EVENTS + 1) / 3);
    assert_eq!(query(&bus, debits.into()), Vec::from_iter((3..=EVENTS + 1).step_by(3)));
    assert_eq!(query(&bus, account()), events_of_account(EVENTS));
}

#[test]
fn the_first_start_reads_the_events_once_and_a_refused_one_leaves_no_index() {
    let bank = Bank::new();
    bank.remove("index");
    let segments = bank.files("seg");
    let sound = fs::read(&segments[1]).unwrap();
    fs::write(&segments[1], [&sound[..5_000], b"?", &sound[5_001..]].concat()).unwrap();
    assert!(bank.serve(Verify::All).is_err());
    assert_eq!(bank.files("index").len(), 0);

    fs::write(&segments[1], sound).unwrap();
    bank.take_bytes_read();
    let _bus = bank.serve(Verify::All).unwrap();
    assert!(bank.take_bytes_read() < 3 * SEGMENT_BYTES + 500_000);
    assert_eq!(bank.files("index").len(), 2);
}

#[test]
fn a_segment_that_continues_after_an_unfinished_rotation_indexes_its_new_events() {
    let bank = Bank::new();
    let starts = [(Verify::All, true), (Verify::All, false), (Verify::Quick, false), (Verify::Tail, true)];
    for (seq, (verify, has_files)) in (EVENTS + 1..).zip(starts) {
        fs::write(bank.root.path().join(format!("event-journal-{seq:020}.seg")), b"").unwrap();
        if !has_files {
            bank.remove("index");
        }
        let bus = bank.serve(verify).unwrap();
        bus.events().append_tagged(None, &[event(seq)]).unwrap();
        assert_eq!(bus.events().view().segments().len(), 3);
        assert_eq!(query(&bus, Query::tagged(&format!("request:{seq}"))), [seq]);
        bus.close().unwrap();
    }
}

#[test]
fn a_query_that_nobody_wants_reads_no_further() {
    let bank = Bank::new();
    let bus = bank.serve(Verify::Quick).unwrap();
    bank.take_bytes_read();
    let is_wanted = || bank.bytes_read.load(Ordering::Relaxed) == 0;
    bus.query_while(is_wanted, EventQuery::default(), account(), |found| panic!("{found:?}")).unwrap();
    assert!(bank.take_bytes_read() <= 1_024);
}
