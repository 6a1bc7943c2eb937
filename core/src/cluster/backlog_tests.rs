//! The groups that a node forms of the records of another node.

use super::super::{BusMember, BusReplica, LogEnd, LogRecord, MemberStep, Status, encode_event};
use super::*;
use crate::Timestamp;
use crate::storage::EventDraft;

const START: Monotonic = Monotonic::from_millis(0);

fn member() -> BusMember {
    let log = LogEnd { next_command: Seq::new(1), ..LogEnd::default() };
    BusMember::new(BusReplica::new(("a", 1), |_| None, log, Seq::new(1), START))
}

/// Reads a record with one event of `len` bytes.
fn read(member: &mut BusMember, len: usize, change: Option<SubscriptionChange>) {
    let LogEnd { checksum: previous, next_command: first, position, .. } = member.replica.log_end();
    let events = vec![encode_event(EventDraft::new("t", "s", &vec![0; len]), Timestamp::from_millis(0))];
    let changes = change.into_iter().map(|change| change.encode()).collect();
    let record = LogRecord::Events(EventBlock { previous, instance: 2, first, events, changes });
    member.replica.handle_record(START, position.next(), &record.encode()).unwrap();
}

/// Returns the number of records in each step of the next group.
fn group(member: &mut BusMember, now: Monotonic) -> Vec<usize> {
    let len = |step: &GroupStep| match step {
        GroupStep::Changes(records) => records.len(),
        GroupStep::Events(block) => block.events.len(),
    };
    while let Some(step) = member.poll(now) {
        if let MemberStep::Apply(steps) = step {
            return steps.iter().map(len).collect();
        }
    }
    Vec::new()
}

#[test]
fn records_that_arrive_during_a_sync_share_the_next_one() {
    let mut member = member();
    read(&mut member, 1, None);
    assert_eq!(group(&mut member, START), [1, 1]);
    for _ in 1..RECORDS_MAX {
        assert!(member.has_room());
        read(&mut member, 1, Some(SubscriptionChange::nothing()));
        assert!(group(&mut member, START).is_empty());
    }
    assert!(!member.has_room());
    member.handle_applied(START);
    assert_eq!(group(&mut member, START), [1, RECORDS_MAX - 1, RECORDS_MAX - 2]);
}

#[test]
fn a_removal_or_a_long_record_begins_a_new_group() {
    let removal = SubscriptionChange::Removed { name: "x".into() };
    for (len, change) in [(1, Some(removal)), (BLOCK_BYTES / 2, None)] {
        let mut member = member();
        read(&mut member, len, None);
        read(&mut member, len, change);
        read(&mut member, 1, None);
        assert_eq!(group(&mut member, START), [1, 1]);
        member.handle_applied(START);
        assert_eq!(group(&mut member, START), [1, 2, 1]);
    }
}

#[test]
fn a_node_that_is_behind_waits_briefly_for_the_missing_records() {
    for (records, due) in [(1_000, START), (500, START.after(GATHER_FOR))] {
        let mut member = member();
        let ahead = Status { node: "b".into(), journal_end: Seq::new(1_001), ..member.replica.status() };
        member.replica.handle_status(START, &ahead).unwrap();
        for _ in 0..records {
            assert!(group(&mut member, START).is_empty());
            read(&mut member, 1, None);
        }
        assert_eq!(group(&mut member, due), [1, records, records - 1]);
    }
}
