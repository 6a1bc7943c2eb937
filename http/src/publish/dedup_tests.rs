//! Requests that overlap. The runtime has one thread, so an outcome is recorded only when the test waits.

#[path = "older_tests.rs"]
mod older;

use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderMap, HeaderValue, Uri};
use strandline::bus::{BusSettings, EventBus, Retention};
use strandline::{AppendError, Directory};
use strandline_core::storage::{EventDraft, Filter};
use tempfile::TempDir;

use super::*;
use crate::publish::RequestHead;
use crate::publish::parse::parse;
use crate::server::{ServerSettings, ServerState};

fn events(ids: &[u8]) -> Vec<Incoming> {
    let event = |id| format!(r#"{{"specversion":"1.0","id":"{id}","source":"/a","type":"t"}}"#);
    parsed(ids.iter().map(event))
}

fn parsed(events: impl Iterator<Item = String>) -> Vec<Incoming> {
    let body = format!("[{}]", events.collect::<Vec<_>>().join(","));
    let batch = HeaderValue::from_static("application/cloudevents-batch+json");
    parse(&HeaderMap::from_iter([(CONTENT_TYPE, batch)]), None, body.as_bytes()).unwrap().events
}

fn drafts(events: &[Incoming]) -> Vec<OwnedDraft> {
    events.iter().map(|event| event.draft.clone()).collect()
}

impl Published {
    /// Skips the comparison, because these tests concern only the ids.
    fn assume_duplicates(&self, bus: &EventBus, sought: &mut Sought) {
        sought.note_duplicates(&self.uncompared(bus, sought, 0));
    }
}

/// A bus whose event 1 has the source `/a`.
struct Bus(Arc<Published>, EventBus, #[expect(dead_code, reason = "deleted last")] TempDir);

impl Bus {
    fn new() -> Self {
        let root = TempDir::new().unwrap();
        let directory = Directory::open(root.path()).unwrap();
        // Conditions need a chosen limit. With a small one, all ids are in memory.
        let retention = Retention { age_ms_max: None, compact_above: 20 << 20, bytes_max: 20 << 20 };
        let (bus, _) = EventBus::open_with(&directory, BusSettings::with_retention(retention)).unwrap();
        bus.publish(EventDraft::new("t", "/a", b"0")).unwrap();
        Self(Arc::default(), bus, root)
    }

    fn publish(
        &self,
        events: &[Incoming],
        progress: &mut Progress<EventBus>,
    ) -> Option<BoxFuture<'static, ()>> {
        let mut sought = Sought::new(events);
        self.0.assume_duplicates(&self.1, &mut sought);
        self.0.publish(&self.1, &drafts(events), &sought, progress)
    }

    fn attempt(&self, ids: &[u8], after: u64) -> Attempt {
        let condition = Condition::unchanged(Filter::all().source("/a"), Seq::new(after));
        let events = events(ids);
        self.0.publish_atomic(&self.1, &drafts(&events), &Sought::new(&events), Some(&condition))
    }

    fn submit(&self, ids: &[u8], after: u64) -> Decided {
        let Attempt::Submitted(decided) = self.attempt(ids, after) else { panic!("not submitted") };
        decided
    }

    async fn wait_for_other(&self, ids: &[u8], after: u64) {
        let Attempt::Blocked(other) = self.attempt(ids, after) else { panic!("not blocked") };
        other.await;
    }
}

const CONFLICT: BatchError = BatchError::Append(AppendError::Conflict { seq: Seq::new(1) });

#[tokio::test]
async fn the_repetition_of_a_batch_in_flight_gets_its_numbers() {
    let (bus, numbers) = (Bus::new(), Seq::new(2)..Seq::new(4));
    let first = bus.submit(&[1, 2], 1);
    bus.wait_for_other(&[1, 2], 1).await;
    assert!(
        matches!(bus.attempt(&[1, 2], 1), Attempt::Done(Ok(StoredBatch { numbers: found, is_new: false })) if found == numbers)
    );
    assert_eq!(first.await, Ok(Ok(StoredBatch { numbers, is_new: true })));
}

#[tokio::test]
async fn a_repetition_gets_the_oldest_retained_copy() {
    let (mut bus, event) = (Bus::new(), events(&[1]));
    for _ in 2..=4 {
        bus.1.publish(event[0].draft.as_draft()).unwrap();
    }
    bus.0 = Published::read_back(&bus.1).await.unwrap();
    for first in 2..=5 {
        bus.1.trim_to(Seq::new(first)).unwrap();
        let mut progress = Progress::new(&bus.0);
        assert!(bus.publish(&event, &mut progress).is_none());
        assert_eq!(Vec::from_iter(progress.outcomes().await), [Ok((Seq::new(first), first == 5))]);
    }
    assert_eq!(bus.0.lock().recent.count(), 1);
}

#[tokio::test]
async fn a_batch_does_not_inherit_the_conflict_of_another_with_the_same_ids() {
    let bus = Bus::new();
    let stale = bus.submit(&[1, 2], 0);
    bus.wait_for_other(&[1, 2], 1).await;
    assert_eq!(
        bus.submit(&[1, 2], 1).await,
        Ok(Ok(StoredBatch { numbers: Seq::new(2)..Seq::new(4), is_new: true }))
    );
    assert_eq!(stale.await, Ok(Err(CONFLICT)));
}

#[tokio::test]
async fn a_plain_batch_keeps_its_order_and_does_not_inherit_a_conflict() {
    let (bus, plain) = (Bus::new(), events(&[1, 2, 3]));
    let mut progress = Progress::new(&bus.0);
    let stale = bus.submit(&[2], 0);
    bus.publish(&plain, &mut progress).unwrap().await;
    assert_eq!((progress.receipts.len(), stale.await), (1, Ok(Err(CONFLICT))));
    assert!(bus.publish(&plain, &mut progress).is_none());
    let outcomes = Vec::from_iter(progress.outcomes().await);
    assert_eq!(outcomes, [2, 3, 4].map(|seq| Ok((Seq::new(seq), true))));
}

#[tokio::test]
async fn a_batch_is_refused_once_a_plain_request_has_stored_a_part_of_it() {
    let bus = Bus::new();
    assert!(bus.publish(&events(&[2]), &mut Progress::new(&bus.0)).is_none());
    bus.wait_for_other(&[1, 2], 2).await;
    assert!(matches!(bus.attempt(&[1, 2], 2), Attempt::Done(Err(BatchError::Duplicate { index: 1 }))));
}

#[tokio::test]
async fn the_events_of_a_cancelled_request_are_recorded() {
    let (bus, plain) = (Bus::new(), events(&[1, 2, 1]));
    assert!(bus.publish(&plain, &mut Progress::new(&bus.0)).is_none());
    bus.1.publish(EventDraft::new("t", "/b", b"0")).unwrap();
    tokio::task::yield_now().await;
    assert_eq!(bus.0.stored(&bus.1, &mut Sought::new(&plain[..2])).await, Ok(Some(Seq::new(2)..Seq::new(4))));
    assert_eq!(Backend::last(&bus.1), Seq::new(4), "the repeated event is stored once");
}

#[tokio::test]
async fn a_batch_continues_only_after_the_outcome_of_its_event_in_another_request() {
    let (bus, plain) = (Bus::new(), events(&[1, 2]));
    let [mut progress, mut other] = [(); 2].map(|()| Progress::new(&bus.0));
    assert!(bus.publish(&plain[..1], &mut other).is_none());
    let blocked = bus.publish(&plain, &mut progress).unwrap();
    assert!(progress.receipts.is_empty());
    assert_eq!(other.outcomes().await.next(), Some(Ok((Seq::new(2), true))));
    blocked.await;
    assert!(bus.publish(&plain, &mut progress).is_none());
    let outcomes = Vec::from_iter(progress.outcomes().await);
    assert_eq!(outcomes, [Ok((Seq::new(2), false)), Ok((Seq::new(3), true))]);
}

#[tokio::test]
async fn repetitions_of_an_event_in_flight_get_its_number_without_another_commit() {
    let (bus, batch) = (Bus::new(), events(&[1, 2, 1]));
    let [mut first, mut second] = [(); 2].map(|()| Progress::new(&bus.0));
    assert!(bus.publish(&batch, &mut first).is_none());
    let blocked = bus.publish(&batch[..1], &mut second).unwrap();
    let expected = [(2, true), (3, true), (2, false)].map(|(seq, is_new)| Ok((Seq::new(seq), is_new)));
    assert_eq!(Vec::from_iter(first.outcomes().await), expected);
    blocked.await;
    let uncompared = bus.0.publish(&bus.1, &drafts(&batch[..1]), &Sought::new(&batch[..1]), &mut second);
    assert!(uncompared.is_some() && bus.publish(&batch[..1], &mut second).is_none());
    assert_eq!(Vec::from_iter(second.outcomes().await), expected[2..]);
}

#[tokio::test]
async fn batches_that_wait_for_each_other_continue() {
    let (bus, a, b) = (Bus::new(), events(&[1, 2]), events(&[2, 1]));
    let [mut first, mut second] = [(); 2].map(|()| Progress::new(&bus.0));
    assert!(bus.publish(&a[..1], &mut first).is_none());
    let (for_first, for_second) =
        (bus.publish(&b, &mut second).unwrap(), bus.publish(&a, &mut first).unwrap());
    bus.1.publish(EventDraft::new("t", "/b", b"0")).unwrap();
    let mut waiting = std::pin::pin!(first.wait_for(for_second));
    assert!(waiting.as_mut().now_or_never().is_none());
    assert!(second.wait_for(for_first).now_or_never().is_some() && waiting.now_or_never().is_some());
}

#[tokio::test]
async fn a_request_settles_its_events_while_it_waits_for_another() {
    let mut bus = Bus::new();
    let server = ServerState::new(bus.1.clone(), ServerSettings::default()).await.unwrap();
    bus.0 = Arc::clone(&server.published);
    let mut other = Progress::new(&bus.0);
    assert!(bus.publish(&events(&[2]), &mut other).is_none());
    let kind = (CONTENT_TYPE, HeaderValue::from_static("application/cloudevents-batch+json"));
    let caller = server.gate.tokens.caller(None);
    let head = Box::new(RequestHead { headers: HeaderMap::from_iter([kind]), uri: Uri::default(), caller });
    let body = ["1", "2"]
        .map(|id| serde_json::json!({ "specversion": "1.0", "id": id, "source": "/a", "type": "t" }));
    let body = serde_json::to_vec(&body).unwrap();
    let mut request = std::pin::pin!(crate::publish::publish(&server, head, body.into()));
    assert!(request.as_mut().now_or_never().is_none());
    assert_eq!(bus.1.publish(EventDraft::new("t", "/b", b"0")).unwrap(), Seq::new(4));
    assert!(request.as_mut().now_or_never().is_none());
    assert!(bus.publish(&events(&[2, 1]), &mut other).is_none());
}

#[test]
fn cancelled_repetitions_do_not_pile_up() {
    let mut pending = PendingEvent::default();
    let mut waiting = pending.outcome();
    (0..1_000).for_each(|_| drop(pending.outcome()));
    assert!(pending.waiters.len() < 100);
    assert_eq!(waiting.try_recv(), Err(oneshot::error::TryRecvError::Empty));
}
