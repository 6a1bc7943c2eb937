//! What a bus remembers besides the positions of its subscribers.

use strandline_core::Seq;
use strandline_core::base::Monotonic;
use strandline_core::bus::SubscribeRequest;
use strandline_core::storage::Filter;

use super::harness::{Harness, Seen, settings};
use crate::disk::{Disk, payloads};

/// Returns the header of a record of a node. `core/schema/` defines the bytes.
fn header(len: u16, template: u16) -> Vec<u8> {
    [len, template, 7301, 2].map(u16::to_le_bytes).concat()
}

#[test]
fn a_node_remembers_a_change_without_its_cluster_until_it_has_shared_it() {
    let changed = [&header(1, 6)[..], b"\x01\x07\0billing"].concat();
    for is_unshared in [false, true] {
        let place = [&header(37, 5)[..], &[0; 28], &[u8::from(is_unshared)], &[0xff; 8]].concat();
        let mut bus = Harness::prepared(Disk::default(), Disk::default(), settings(), 0, |restore| {
            restore.add_record(Seq::ZERO, &changed).unwrap();
            restore.add_record(Seq::new(1), &place).unwrap();
        });

        // After a refused write, the bus records all such changes again.
        bus.bus.handle_refused(Monotonic::default());
        bus.wait(60_000);
        let records = payloads(&bus.records_disk);
        assert_eq!(records.iter().any(|(_, record)| *record == changed), is_unshared);
    }
}

#[test]
fn a_gap_keeps_its_count_when_later_events_that_do_not_match_are_dropped() {
    let mut bus = Harness::new(settings());
    let connection = bus.subscribe(SubscribeRequest::durable("rare").filter(Filter::all().source("rare")));
    bus.publish_as("rare", "type", 1);
    bus.publish(5);
    assert_eq!(bus.receive(connection), [Seen::Event(1), Seen::CaughtUp]);
    bus.trim(3);
    bus.trim(5);
    assert_eq!(bus.named("rare").gap.unwrap().count, Some(1));
}
