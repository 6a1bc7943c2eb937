//! Positions from a cluster, on a directory.

use std::pin::pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use strandline_core::store::{After, LookedUp, Place, Read, Request};

use crate::event_store::remote::link::block_on;
use crate::raw::DecideError;
use crate::{
    Config, Directory, EventJournal, EventStore, Loaded, OwnedDraft, OwnedEvent, Position, Query, ReadError,
    Seq, State, States, StoreError, Timestamp,
};

fn event(payload: &str) -> OwnedDraft {
    OwnedDraft::new("t", "/s", payload.to_owned()).tag("a").at(Timestamp::from_millis(1))
}

/// Returns a journal without an index, and with an event for each word.
fn journal(payloads: &str) -> EventJournal {
    let config = Config { preallocate_bytes: 0, tail_bytes_max: 0, ..Config::default() };
    let (journal, _) = EventJournal::open_with(&Directory::in_memory(), "j", config).unwrap();
    for payload in payloads.split_whitespace() {
        journal.append_tagged(None, &[event(payload)]).unwrap();
    }
    journal
}

/// Returns the position that a node with these events gives out for the last one.
fn digest_after(payloads: &str) -> Position {
    let request = Request::reading(vec![Read::new(Query::tagged("a"), After::START)]);
    let found = journal(payloads).look_up(Place::Node, &request, None);
    let Ok(LookedUp::Answer(answer)) = found else { panic!("{found:?}") };
    assert!(answer.pages[0].position.to_string().contains("@c0de"));
    answer.pages[0].position
}

/// Returns a state that counts the events after a position.
fn counted_after(position: Position) -> State<usize> {
    let counts = States::new(1, 0, |count, _| {
        *count += 1;
        Ok(())
    });
    counts.of(Query::tagged("a")).start_from(0, position)
}

/// Counts the events after a position in each way. Each call gets a new journal, so none finds an index.
fn count_in_every_way(open: impl Fn() -> EventJournal, position: Position) -> Vec<Result<usize, StoreError>> {
    let store = || EventStore::from(open());
    let scope = || Query::tagged("a").after(position);
    let len = |batch: Option<Loaded>| batch.unwrap().len();
    let read = |error: ReadError| StoreError::from(strandline_core::store::Failure::from(error));
    let decided = |is_task: bool| {
        let mut count = 0;
        let rule = |events: &[OwnedEvent]| {
            count = events.len();
            Ok(Vec::new())
        };
        let journal = open();
        match if is_task {
            block_on(journal.decide_async(scope(), rule))
        } else {
            journal.decide(scope(), rule)
        } {
            Err(DecideError::Read(error)) => Err(read(error)),
            decided => Ok(decided.map(|_| count).unwrap()),
        }
    };

    vec![
        store().select(scope()).load().map(|events| events.len()),
        block_on(store().select(scope()).load_async()).map(|events| events.len()),
        store().follow(scope()).next_batch(Some(Duration::ZERO)).map(len),
        {
            let store = store();
            block_on(store.follow(scope()).next_batch_async()).map(len)
        },
        store().read_state(counted_after(position)).map(|(count, _)| count),
        block_on(store().read_state_async(counted_after(position))).map(|(count, _)| count),
        open()
            .matching(scope())
            .collect::<Result<Vec<OwnedEvent>, _>>()
            .map(|events| events.len())
            .map_err(read),
        decided(false),
        decided(true),
    ]
}

#[test]
fn every_reader_continues_after_the_event_of_a_digest() {
    let position = digest_after("x y");
    for (way, count) in count_in_every_way(|| journal("x y z"), position).into_iter().enumerate() {
        assert_eq!(count.unwrap(), 1, "{way}");
    }
    assert_eq!(journal("x y").resume(position), Ok(Seq::new(2)));
}

#[test]
fn a_feed_checks_its_digest_even_if_each_call_is_cancelled_at_once() {
    let journal = journal("a b c");
    let mut feed = journal.follow(Query::tagged("a").after(digest_after("a b")));
    let mut context = Context::from_waker(Waker::noop());
    strandline_testkit::wait_until("the feed delivers", || {
        match pin!(feed.next_batch_async()).poll(&mut context) {
            Poll::Ready(batch) => {
                assert_eq!(batch.unwrap().unwrap()[0].payload(), b"c");
                true
            }
            Poll::Pending => false,
        }
    });
}

#[test]
fn every_reader_refuses_the_digest_of_another_event() {
    let position = digest_after("x y");
    for payloads in ["", "x", "x other z"] {
        for (way, count) in count_in_every_way(|| journal(payloads), position).into_iter().enumerate() {
            assert!(matches!(count, Err(StoreError::StalePosition { .. })), "{way}: {count:?}");
        }
        assert_eq!(journal(payloads).resume(position), Err(ReadError::OtherHistory { position }));
    }
}

#[test]
fn a_digest_outlasts_a_trim_up_to_its_event_but_not_a_later_one() {
    let position = digest_after("x y");
    let trimmed = |first| {
        let journal = journal("x y z last");
        journal.trim_to(Seq::new(first)).unwrap();
        journal
    };
    for count in count_in_every_way(|| trimmed(3), position) {
        assert_eq!(count.unwrap(), 2);
    }
    for count in count_in_every_way(|| trimmed(4), position) {
        assert!(matches!(count, Err(StoreError::MissingEvents { .. })), "{count:?}");
    }
}

#[test]
fn a_condition_and_a_decision_check_a_digest_before_they_append() {
    let position = digest_after("x y");
    let scope = || Query::tagged("a").after(position);
    let new = [event("new")];
    for is_task in [false, true] {
        let append = |payloads| {
            let store = EventStore::from(journal(payloads));
            if is_task {
                block_on(store.append_if_async(scope(), &new))
            } else {
                store.append_if(scope(), &new)
            }
        };
        assert_eq!(append("x y").unwrap().start, Seq::new(3));
        assert!(matches!(append("x y z"), Err(StoreError::Conflict { .. })));
        assert!(matches!(append("x other"), Err(StoreError::StalePosition { .. })));
    }

    // The check on one journal must not count for another one.
    let state = counted_after(position);
    let decide = |store: &EventStore| store.decide_on(state.clone(), |_| Ok::<_, StoreError>(new.to_vec()));
    let fitting = EventStore::from(journal("x y"));
    assert_eq!([decide(&fitting), decide(&fitting)].map(|stored| stored.unwrap().start.get()), [3, 4]);
    assert_eq!(fitting.read_state(state.clone()).unwrap(), (2, fitting.position(Seq::new(4)).unwrap()));
    assert!(matches!(decide(&journal("x other").into()), Err(StoreError::StalePosition { .. })));
}

#[test]
fn the_calls_that_check_a_digest_can_move_between_threads() {
    fn run(task: impl Future<Output = ()> + Send + 'static) {
        block_on(task);
    }
    let position = digest_after("x");
    let journal = journal("x");
    run(async move {
        let store = EventStore::from(journal.clone());
        let scope = || Query::tagged("a").after(position);
        store.append_if_async(scope(), &[event("y")]).await.unwrap();
        journal.decide_async(scope(), |_| Ok::<_, DecideError>(vec![event("z")])).await.unwrap();
        store.decide_on_async(counted_after(position), |_| Ok::<_, StoreError>(Vec::new())).await.unwrap();
        assert_eq!(store.follow(scope()).next_batch_async().await.unwrap().unwrap().len(), 2);
    });
}
