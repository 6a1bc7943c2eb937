//! Atomic batches, tags and conditions at one node, with a log that the test controls.

use alloc::format;

use super::super::{
    AppendFailure, EventBlock, Health, JoinError, LogEnd, LogRecord, OwnBus, ReplicaError, Role, batches,
    decode_event, encode_batch, recall,
};
use super::*;

use crate::bus::record::LogPlace;
use crate::bus::{BusConfig, Restore};
use crate::storage::{CallId, DraftError, EventDraft, Filter, OwnedDraft, Query};
use crate::{ReadError, Timestamp};

const FIRST: Seq = Seq::new(1);
const WALL: Timestamp = Timestamp::from_millis(0);

/// A node whose journal is not visible, so each event that it has read must stay unapplied.
struct Node {
    member: BusMember,
    now: Monotonic,
    appending: Option<Bytes>,
    answers: Vec<(Token, Result<Seq, BatchRefused>)>,
}

/// Returns a batch. The name of an event is its identity, and begins with its source. A `#` precedes each tag.
fn batch(events: &str) -> Vec<Bytes> {
    let draft = |event: &str| {
        OwnedDraft::new("t", &event[..1], event.split('#').next().unwrap()).tagged(event.split('#').skip(1))
    };
    let drafts: Vec<_> = events.split(' ').map(draft).collect();
    encode_batch(&drafts.iter().map(OwnedDraft::as_draft).collect::<Vec<_>>(), WALL).unwrap()
}

fn conflict(seq: u64) -> Result<Seq, BatchRefused> {
    Err(BatchRefused::Unmet(Unmet::Conflict { seq: Seq::new(seq) }))
}

impl Node {
    fn new() -> Self {
        let identify = |payload: &[u8]| payload.repeat(8).try_into().ok();
        let (log, now) = (LogEnd { next_command: FIRST, ..LogEnd::default() }, Monotonic::default());
        let member = BusMember::new(BusReplica::new(("a", 1), identify, log, FIRST, now));
        Self { member, now, appending: None, answers: Vec::new() }
    }

    fn publish_if(&mut self, names: &str, after: u64) -> Token {
        let condition = Condition::unchanged(Filter::all().source(&names[..1]), Seq::new(after));
        self.member.publish_batch(batch(names), Some(condition))
    }

    fn publish(&mut self, event: &str) -> Token {
        self.member.publish(batch(event).remove(0))
    }

    /// Returns the events of the record that the node appends, with a bar between batches.
    fn poll(&mut self) -> Option<alloc::string::String> {
        while let Some(lookup) = self.member.poll_lookup() {
            self.member.handle_lookup(lookup);
        }
        while let Some(step) = self.member.poll(self.now) {
            match step {
                MemberStep::Judge => self.member.judge(self.now, &View::empty(FIRST)),
                MemberStep::Append(_, records) => self.appending = records.first().cloned(),
                MemberStep::Repeated(token, number) => self.answers.push((token, Ok(number))),
                MemberStep::Refused(token, refused) => self.answers.push((token, Err(refused))),
                _ => {}
            }
        }
        let Ok(LogRecord::Events(block)) = LogRecord::decode(self.appending.as_ref()?) else { panic!() };
        let name = |event| str::from_utf8(decode_event(event).unwrap().payload).unwrap();
        let names =
            batches(&block.events).map(|batch| batch.iter().map(|it| name(it)).collect::<Vec<_>>().join(" "));
        Some(names.collect::<Vec<_>>().join("|"))
    }

    fn read(&mut self, record: &Bytes) -> Result<(), ReplicaError> {
        self.appending = None;
        self.member.replica.handle_record(self.now, self.member.replica.log_end().position.next(), record)
    }

    fn wins(&mut self) {
        self.read(&self.appending.clone().unwrap()).unwrap();
    }

    fn read_other(&mut self, events: Vec<Bytes>) -> Result<(), ReplicaError> {
        let LogEnd { checksum: previous, next_command: first, .. } = self.member.replica.log_end();
        self.read(
            &LogRecord::Events(EventBlock { previous, instance: 2, first, events, changes: vec![] }).encode(),
        )
    }

    /// Lets the journal reach the end of the log, and returns the answers.
    fn answers_when_stored(&mut self) -> Vec<(Token, Result<Seq, BatchRefused>)> {
        assert_eq!(self.answers, [], "the client could not read the event yet");
        self.member.replica.handle_recorded(FIRST, self.member.replica.log_end().next_command);
        self.poll();
        self.answers.sort_by_key(|(token, _)| *token);
        core::mem::take(&mut self.answers)
    }
}

#[test]
fn a_batch_that_loses_its_place_is_judged_against_the_unrecorded_winner() {
    let mut node = Node::new();
    let [loses, _, repeats] = ["a1 a2", "b1 b2", "c1 c2"].map(|names| node.publish_if(names, 0));
    assert_eq!(node.poll().unwrap(), "a1 a2|b1 b2|c1 c2");
    node.read_other([batch("c1 c2"), batch("a3")].concat()).unwrap();
    assert_eq!(node.poll().unwrap(), "b1 b2");
    assert_eq!(node.answers_when_stored(), [(loses, conflict(3)), (repeats, Ok(FIRST))]);
}

#[test]
fn an_unrecorded_event_does_not_break_a_condition_that_covers_it() {
    let mut node = Node::new();
    node.read_other(batch("a1")).unwrap();
    node.publish_if("a2", 1);
    // Only an older condition makes the node look at the event.
    node.publish_if("b1", 0);
    assert_eq!(node.poll().unwrap(), "a2|b1");
}

#[test]
fn a_conflict_inside_a_record_counts_only_when_the_log_has_the_record() {
    let mut node = Node::new();
    let [_, second, _] = ["a1", "a2", "b1"].map(|names| node.publish_if(names, 0));
    assert_eq!(node.poll().unwrap(), "a1|b1");
    node.read_other(batch("c1")).unwrap();
    assert_eq!(node.poll().unwrap(), "a1|b1");
    node.wins();
    assert_eq!(node.poll(), None);
    assert_eq!(node.answers_when_stored(), [(second, conflict(2))]);
}

#[test]
fn a_number_is_past_the_end_only_after_an_own_append() {
    let mut node = Node::new();
    let [_, future] = [("a2", 1), ("b1", 9)].map(|(names, after)| node.publish_if(names, after));
    assert_eq!(node.poll().unwrap(), "");
    node.read_other(batch("a1")).unwrap();
    assert_eq!((node.poll().unwrap(), &node.answers[..]), ("a2".into(), &[][..]));
    node.wins();
    assert_eq!(node.poll(), None);
    assert_eq!(node.answers, [(future, Err(BatchRefused::Unmet(Unmet::PastEnd { last: Seq::new(2) })))]);
}

#[test]
fn a_batch_with_a_known_or_repeated_event_is_refused() {
    let mut node = Node::new();
    node.read_other(batch("a1 a2 a3")).unwrap();
    for (names, index) in [("b1 a2", 1), ("a1 a3", 0), ("b1 b2 b1", 2)] {
        let token = node.member.publish_batch(batch(names), None);
        assert_eq!(
            (node.poll(), node.answers.pop()),
            (None, Some((token, Err(BatchRefused::Duplicate(index)))))
        );
    }
}

#[test]
fn a_node_that_has_joined_appends_its_first_batch_or_tag_at_once() {
    for (events, expected) in [("a1 a2", "a1 a2"), ("a1#x", "a1")] {
        let mut node = Node::new();
        let mut bus = Restore::new().start(BusConfig::default(), node.now, WALL, &View::empty(FIRST));
        let after = node.member.replica.log_end();
        let joining = Joining {
            lineage: crate::cluster::Lineage::default(),
            after,
            resumes_at: Some(FIRST),
            has_begun: true,
            log_end: FIRST,
            log_start: FIRST,
            began_empty: false,
            is_unproven: false,
        };
        node.member.join(node.now, joining, &mut bus, FIRST);
        _ = if events.contains(' ') { node.publish_if(events, 0) } else { node.publish(events) };
        assert_eq!(node.poll().unwrap(), expected);
    }
}

#[test]
fn a_query_is_judged_against_the_tags_of_unrecorded_events() {
    let from = |source| Query::of(Filter::all().source(source));
    for (query, after, expected) in [
        (Query::tagged("x"), 0, Some(2)),
        (Query::tagged("x"), 2, None),
        (Query::tagged("y").tag("x"), 0, Some(1)),
        (Query::tagged("x").tag("z"), 0, None),
        (Query::tagged("z").or(Query::tagged("y")), 0, Some(3)),
        (Query::tagged("z").or(from("b")), 0, Some(2)),
        (from("b").tag("y"), 0, None),
        (Query::tagged("a"), 0, None),
        (from("x"), 0, None),
        (Query::of(Filter::all().event_type("t")), 0, Some(4)),
        (Query::tagged("x").or(Filter::all().event_type("t")), 0, Some(4)),
        (Query::tagged("x").or(Filter::all().event_type("u")).or(Filter::all().domain(9)), 0, Some(2)),
        (Query::tagged("x").or(Filter::all().event_type("u")), 2, None),
    ] {
        let mut node = Node::new();
        node.read_other(batch("a1#x#y b1#x c1#y d1")).unwrap();
        let token = node
            .member
            .publish_batch(batch("e1"), Some(Condition::unmatched(query.clone(), Seq::new(after))));
        assert_eq!(node.poll().is_none(), expected.is_some(), "{query:?}");
        assert_eq!(node.answers_when_stored(), Vec::from_iter(expected.map(|seq| (token, conflict(seq)))));
    }
}

#[test]
fn a_tagged_event_has_its_own_id_and_only_one_encoding() {
    let events = batch("a1#y#x a1#y#x");
    let golden =
        b"\x0a\0\x10\0\x87\x1c\0\0\0\0\0\0\0\0\0\0\x01\x01\x01\0t\x01\0a\x04\0\x1fy\x1fx\x02\0\0\0a1";
    let with = |range: Range<usize>, bytes: &[u8]| {
        Bytes::from([&golden[..range.start], bytes, &golden[range.end..]].concat())
    };
    assert_eq!(events, [with(17..18, &[1]), with(17..18, &[0])]);
    assert!(decode_event(golden).unwrap().tags.iter().eq(["y", "x"]));

    let read = |events: &[Bytes]| Node::new().read_other(events.to_vec());
    assert!(matches!(read(&events[..1]), Err(ReplicaError::Invalid { .. })));
    let tags = [&b"\0\0"[..], b"\x01\0x"].map(|tags| with(24..30, tags));
    for invalid in tags.into_iter().chain([with(17..18, &[2])]) {
        assert!(matches!(read(&[invalid, events[1].clone()]), Err(ReplicaError::Invalid { .. })));
    }
}

#[test]
fn a_report_states_that_its_node_reads_batches_and_tags() {
    let status = Node::new().member.replica.status();
    let message = Health::new(super::super::Condition::Ready, "").encode_after(&status);
    let features = &message[message.len() - 16..];
    assert_eq!(features, b"\x08\0\x0f\0\x87\x1c\0\0\x03\0\0\0\0\0\0\0");
}

#[test]
fn a_continued_event_has_its_own_id_and_cannot_end_a_record() {
    let events = batch("a1 a1");
    assert_eq!(events[0], &b"\x09\0\x0e\0\x87\x1c\0\0\0\0\0\0\0\0\0\0\x01\x01\0t\x01\0a\x02\0\0\0a1"[..]);
    assert_eq!((events[1][2], &events[1][3..]), (8, &events[0][3..]));
    assert!(matches!(Node::new().read_other(events[..1].to_vec()), Err(ReplicaError::Invalid { .. })));
}

struct Stored(Vec<Bytes>);

impl OwnBus for Stored {
    fn retained(&self) -> Range<Seq> {
        FIRST..Seq::new(self.0.len() as u64 + 1)
    }

    fn read(&self, range: Range<Seq>) -> impl Iterator<Item = Result<(Seq, Bytes), ReadError>> {
        (1..).map(Seq::new).zip(self.0.clone()).filter(move |(number, _)| range.contains(number)).map(Ok)
    }

    fn place(&self) -> (Option<LogPlace>, Seq) {
        (None, FIRST)
    }
}

#[test]
fn no_record_gets_a_part_of_a_batch() {
    let payload = vec![0; 300_000];
    let long = |len| encode_batch(&vec![EventDraft::new("t", "a", &payload); len], WALL);
    assert_eq!(long(0), Err(DraftError::EmptyBatch));
    assert!(matches!(long(4), Err(DraftError::BatchTooLong { max: 921_600, .. })));
    let tagged = OwnedDraft::new("t", "a", &*payload).tagged((0..32).map(|tag| format!("{tag:255}")));
    assert!(long(3).is_ok());
    assert_eq!(
        encode_batch(&[tagged.as_draft(); 3], WALL),
        Err(DraftError::BatchTooLong { len: 924_678, max: 921_600 })
    );
    let pair = long(2).unwrap();
    let mut node = Node::new();
    (0..2).for_each(|_| _ = node.member.publish_batch(pair.clone(), None));
    assert_eq!(node.poll().unwrap().len(), 600_001);

    let stored = Stored([&pair[..], &pair].concat());
    assert_eq!(recall(&stored, stored.retained()).unwrap(), pair);
    // A node that ran alone can have a longer batch.
    let stored = Stored([&pair[..1], &pair[..1], &pair].concat());
    assert!(matches!(recall(&stored, stored.retained()), Err(JoinError::CannotAppend(FIRST, _))));
}

impl Node {
    fn barrier(&mut self) -> Token {
        self.member.confirm(Seq::LAST).unwrap()
    }

    /// Returns the changes of the record that the node appends.
    fn changes(&mut self) -> Vec<Bytes> {
        self.poll();
        let Ok(LogRecord::Events(block)) = LogRecord::decode(self.appending.as_ref().unwrap()) else {
            panic!()
        };
        block.changes
    }

    /// Returns the roles that the node announces now.
    fn announces(&mut self) -> Vec<Role> {
        let mut roles = Vec::new();
        while let Some(lookup) = self.member.poll_lookup() {
            self.member.handle_lookup(lookup);
        }
        while let Some(step) = self.member.poll(self.now) {
            match step {
                MemberStep::Judge => self.member.judge(self.now, &View::empty(FIRST)),
                MemberStep::Append(_, records) => self.appending = records.first().cloned(),
                MemberStep::Announce(status) => roles.push(status.role),
                _ => {}
            }
        }
        roles
    }

    fn hear_role(&mut self, node: &str, role: Role) {
        let status = Status { node: node.into(), role, ..self.member.replica.status() };
        self.member.replica.handle_status(self.now, &status).unwrap();
    }
}

#[test]
fn reads_share_a_barrier_only_until_it_is_in_a_record() {
    let mut node = Node::new();
    let first = node.barrier();
    assert_eq!(node.barrier(), first);
    assert_eq!(node.changes().len(), 1);
    let second = node.barrier();
    assert_ne!(second, first);
    node.read_other(batch("a1")).unwrap();
    assert_eq!(node.barrier(), second);
    assert_eq!(node.changes().len(), 2);
    node.read_other(batch("a2")).unwrap();
    assert!(node.barrier() > second, "a barrier that has lost its place was sent before");
}

#[test]
fn a_cancelled_barrier_is_not_shared() {
    let mut node = Node::new();
    let cancelled = node.barrier();
    assert!(node.member.cancel(cancelled));
    assert_ne!(node.barrier(), cancelled);
    assert_eq!(node.changes().len(), 1);
}

#[test]
fn a_node_that_reads_the_log_again_does_not_take_an_old_barrier_for_a_new_one() {
    let mut node = Node::new();
    let start = node.member.replica.log_end();
    node.barrier();
    node.poll();
    let old = node.appending.clone().unwrap();
    node.wins();
    node.member.replica.restart(start, FIRST);
    node.barrier();
    node.poll();
    node.read(&old).unwrap();
    assert_eq!(node.changes().len(), 1);
}

#[test]
fn a_node_yields_only_while_another_one_waits() {
    let mut node = Node::new();
    node.hear_role("b", Role::WaitingPeer);
    node.hear_role("c", Role::WaitingPeer);
    node.publish("a1");
    node.poll();
    node.wins();
    node.publish("a2");
    assert_eq!(node.poll(), None);
    node.hear_role("b", Role::Peer);
    assert_eq!(node.poll(), None);
    node.hear_role("c", Role::Peer);
    assert_eq!(node.poll().unwrap(), "a2");
}

#[test]
fn a_node_announces_at_once_that_it_no_longer_waits() {
    let mut node = Node::new();
    node.publish_if("a1", 0);
    node.poll();
    node.read_other(batch("b1")).unwrap();
    assert_eq!(node.announces(), [Role::WaitingPeer]);
    node.wins();
    assert_eq!(node.announces(), [Role::Peer]);

    node.publish_if("c1", 0);
    node.poll();
    node.read_other(batch("c2")).unwrap();
    assert_eq!(node.announces(), [Role::WaitingPeer, Role::Peer], "the batch has a conflict");
}

/// Returns a batch whose last event has the tag of a request to a store.
fn call(events: &str, id: u128) -> Vec<Bytes> {
    batch(&format!("{events}#{}", CallId(id).tag()))
}

impl Node {
    fn publish_call(&mut self, events: &str, id: u128) -> Token {
        let is_new = Condition::unmatched(Query::tagged(&CallId(id).tag()), Seq::ZERO);
        self.member.publish_batch(call(events, id), Some(is_new))
    }
}

#[test]
fn the_events_of_a_store_are_never_duplicates() {
    let mut node = Node::new();
    node.read_other(batch("a1 a2")).unwrap();
    for (id, events) in (1..).zip(["a1 a2", "a1", "b1 a2", "c1 c1"]) {
        node.publish_call(events, id);
    }
    assert_eq!(node.poll().unwrap(), "a1 a2|a1|b1 a2|c1 c1");
    node.wins();
    assert_eq!(node.answers_when_stored(), []);

    // Other publishers get the oldest copy, until it is dropped.
    for (first, copy) in [(1, 1), (2, 3), (4, 5)] {
        node.member.replica.handle_recorded(Seq::new(first), Seq::new(10));
        let token = node.publish("a1");
        assert_eq!(node.poll(), None);
        assert_eq!(node.answers.pop(), Some((token, Ok(Seq::new(copy)))));
    }
}

#[test]
fn a_call_tag_without_a_condition_does_not_allow_duplicates() {
    let mut node = Node::new();
    node.read_other(call("a1 a2", 1)).unwrap();
    let token = node.member.publish_batch(call("a1 a2", 1), None);
    assert_eq!(node.poll(), None);
    assert_eq!(node.answers_when_stored(), [(token, Ok(FIRST))]);
}

#[test]
fn a_repeated_call_conflicts_with_its_first_attempt() {
    let mut node = Node::new();
    node.publish_call("a1", 1);
    let repeated = node.publish_call("a1", 1);
    assert_eq!(node.poll().unwrap(), "a1");
    node.wins();
    assert_eq!(node.poll(), None);
    assert_eq!(node.answers_when_stored(), [(repeated, conflict(1))]);
}

#[test]
fn a_call_with_an_unknown_outcome_is_stored_once() {
    for finds_position_again in [false, true] {
        let mut node = Node::new();
        let start = node.member.replica.log_end();
        let token = node.publish_call("a1", 1);
        node.poll();
        let record = node.appending.take().unwrap();
        let unknown = Err(AppendFailure::Unknown("no answer".into()));
        let sent = core::slice::from_ref(&record);
        node.member.replica.handle_appended(node.now, (start.id(), sent), &unknown).unwrap();
        node.now = node.now.after(1_000);
        node.poll();
        assert_eq!(node.appending.as_ref(), Some(&record), "the log has only one place for this record");

        let mut expected = Vec::new();
        if finds_position_again {
            // The node no longer recognises its record, and judges the batch again.
            node.member.replica.restart(start, FIRST);
            expected.push((token, conflict(1)));
        }
        node.read(&record).unwrap();
        assert_eq!(node.poll(), None);
        assert_eq!(node.answers_when_stored(), expected);
    }
}

#[test]
fn batches_keep_their_order_while_their_conditions_are_searched() {
    let mut node = Node::new();
    let [slow, failed] = ["a1", "b1"].map(|name| {
        node.publish_if(name, 0);
        node.member.poll_lookup().unwrap()
    });
    node.publish_if("c1", 0);
    assert_eq!(node.poll(), None);

    node.member.withdraw(failed.token);
    node.member.handle_lookup(slow);
    assert_eq!(node.poll().unwrap(), "a1|c1");
}

#[test]
fn an_event_is_recognised_if_its_identity_moves_to_the_files_during_its_lookup() {
    let mut node = Node::new();
    node.member.handle_older(Seq::ZERO..FIRST);
    let token = node.publish("a1");
    let found_nothing = node.member.poll_lookup().unwrap();

    node.read_other(batch("a1")).unwrap();
    node.member.handle_older(Seq::ZERO..FIRST.next());
    node.member.handle_lookup(found_nothing);
    assert_eq!(node.poll(), None);
    assert_eq!(node.answers, [(token, Ok(FIRST))]);

    // Only the files have it now, and the lookups of this test find nothing there.
    node.publish("a1");
    assert_eq!(node.poll().unwrap(), "a1");
}

#[test]
fn a_call_passes_a_search_and_returns_to_its_place_after_a_lost_append() {
    let mut node = Node::new();
    node.publish_if("a1", 0);
    let slow = node.member.poll_lookup().unwrap();
    node.publish("b1");
    node.publish_call("c1", 1);
    assert_eq!(node.poll().unwrap(), "c1");

    node.read_other(batch("d1")).unwrap();
    node.member.handle_lookup(slow);
    node.now = node.now.after(1_000);
    assert_eq!(node.poll().unwrap(), "a1|b1|c1");
}
