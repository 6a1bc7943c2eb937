//! A node takes a prompt confirmation of an append as a read of its record. Before a late one, the log may have lost
//! the record, so the node must read it.

use bytes::Bytes;
use strandline_core::base::Monotonic;
use strandline_core::cluster::{
    BusMember, BusReplica, LogEnd, MemberStep, RecordId, Replica, ReplicaError, ReplicaStep, encode_event,
};
use strandline_core::storage::EventDraft;
use strandline_core::{Seq, Timestamp};

const START: LogEnd = LogEnd { position: Seq::new(1), checksum: 7, epoch: 0, next_command: Seq::new(1) };
const APPENDED: Seq = Seq::new(2);
const SENT: Monotonic = Monotonic::from_millis(10_000);

/// The delay of a confirmation in milliseconds, and the position of the node after it.
const CASES: [(u64, Seq); 4] =
    [(0, APPENDED), (300, APPENDED), (301, START.position), (1_800, START.position)];

fn bus_node(name: &str) -> BusMember {
    BusMember::new(BusReplica::new((name, 1), |_| None, START, START.next_command, Monotonic::default()))
}

fn append_event(node: &mut BusMember, payload: &[u8]) -> (RecordId, Vec<Bytes>) {
    node.publish(encode_event(EventDraft::new("t", "s", payload), Timestamp::from_millis(0)));
    loop {
        if let MemberStep::Append(after, records) = node.poll(SENT).unwrap() {
            return (after, records);
        }
    }
}

fn poll_append(node: &mut Replica) -> (RecordId, Vec<Bytes>) {
    loop {
        if let ReplicaStep::Append { after, records } = node.poll(SENT).unwrap() {
            return (after, records);
        }
    }
}

#[test]
fn a_bus_reads_an_event_whose_confirmation_is_late() {
    for (delay, position) in CASES {
        let mut member = bus_node("a");
        let (after, records) = append_event(&mut member, b"");
        let node = &mut member.replica;
        node.handle_appended(SENT.after(delay), (after, &records), &Ok(())).unwrap();
        assert_eq!(node.log_end().position, position, "after {delay} ms");

        node.handle_record(SENT.after(delay), APPENDED, &records[0]).unwrap();
        assert_eq!(node.log_end().next_command, Seq::new(2));
        assert!(!node.appends());
    }
}

#[test]
fn a_session_reads_a_record_whose_confirmation_is_late() {
    for (delay, position) in CASES {
        let mut node = Replica::new("a", 1, START, START.next_command, Monotonic::default());
        let (after, records) = poll_append(&mut node);
        node.handle_appended(SENT.after(delay), (after, &records), &Ok(())).unwrap();
        assert_eq!(node.log_end().position, position, "after {delay} ms");
        assert_eq!(node.reads(), position != APPENDED);

        node.handle_record(SENT.after(delay), APPENDED, &records[0]).unwrap();
        assert!(node.leads());
    }
}

#[test]
fn a_node_notices_that_its_confirmed_record_was_replaced() {
    let mut first = bus_node("a");
    let (after, lost) = append_event(&mut first, b"lost");
    first.replica.handle_appended(SENT, (after, &lost), &Ok(())).unwrap();

    // The replacement has one event too, so only the checksum in the next record shows the difference.
    let mut second = bus_node("b");
    let (after, replacement) = append_event(&mut second, b"replacement");
    second.replica.handle_appended(SENT, (after, &replacement), &Ok(())).unwrap();
    let (_, next) = append_event(&mut second, b"next");

    let outcome = first.replica.handle_record(SENT, APPENDED.next(), &next[0]);
    assert!(matches!(outcome, Err(ReplicaError::Lost(APPENDED))), "{outcome:?}");
    assert_eq!(first.replica.log_end().position, APPENDED);
}
