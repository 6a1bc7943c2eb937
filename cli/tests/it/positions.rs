//! A position covers exactly what its reader has taken, on a directory and on a server.

use std::fs;
use std::path::Path;
use std::time::Duration;

use strandline::{
    EventFraming, EventJournal, EventStore, Filter, FollowError, Follower, OwnedDraft, OwnedEvent, Position,
    Query, ReadError, ReadStep, ReadUpTo, Seq, State, States, StoreError,
};

use crate::http::serve;
use crate::program::{Place, files_of};

fn payments() -> Query {
    Query::tagged("account:7")
}

fn pay(place: &Place, amounts: &[u32]) {
    let store = EventStore::open(&place.journal).unwrap();
    for amount in amounts {
        store.append(&[OwnedDraft::new("paid", "/bank", amount.to_string()).tag("account:7")]).unwrap();
    }
    store.close().unwrap();
}

fn count() -> State<u32> {
    let counts = States::new(1, 0, |count, _| {
        *count += 1;
        Ok(())
    });
    counts.of(payments())
}

fn follower(directory: &Path) -> Follower<EventFraming> {
    Follower::open(directory, "event-journal", Seq::new(1), ReadUpTo::Durable).unwrap()
}

fn numbers<'a>(events: impl IntoIterator<Item = &'a OwnedEvent>) -> Vec<u64> {
    events.into_iter().map(|event| event.seq().get()).collect()
}

/// Returns the position of the last event, from each call of a store.
fn positions_from(store: &EventStore) -> Vec<Position> {
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    let loaded = store.select(payments()).load().unwrap().position();
    vec![
        runtime.block_on(store.follow(payments()).next_batch_async()).unwrap().unwrap().position(),
        store.follow(payments()).next_batch(None).unwrap().unwrap().position(),
        store.select(payments()).backwards().limit(1).load().unwrap().position(),
        store.read_state(count()).unwrap().1,
        runtime.block_on(store.read_state_async(count())).unwrap().1,
        store.position(loaded.seq()).unwrap(),
        loaded,
    ]
}

/// Continues after a position in each way of a store.
fn resume_in(store: &EventStore, saved: Position) -> Vec<Result<(), StoreError>> {
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    let scope = || payments().after(saved);
    let unrelated = || Query::tagged("account:8").after(saved);
    let note = [OwnedDraft::new("noted", "/bank", "")];
    vec![
        store.select(scope()).load().map(drop),
        store.follow(scope()).next_batch(Some(Duration::ZERO)).map(drop),
        runtime.block_on(store.follow(scope()).next_batch_async()).map(drop),
        store.read_state(count().start_from(0, saved)).map(drop),
        store.append_if(unrelated(), &note).map(drop),
        runtime.block_on(store.append_if_async(unrelated(), &note)).map(drop),
    ]
}

fn assert_fits_only_the_first(store: &EventStore, shared: Position, replaced: Position) {
    for result in resume_in(store, shared) {
        result.unwrap();
    }
    for (way, result) in resume_in(store, replaced).into_iter().enumerate() {
        assert!(matches!(result, Err(StoreError::StalePosition { .. })), "{way}: {result:?}");
    }
}

#[test]
fn every_call_returns_the_same_position_with_a_digest() {
    let place = Place::new();
    pay(&place, &[1, 2]);
    let mut outside = follower(&place.journal);
    assert!(matches!(outside.next_batch(None), Ok(ReadStep::Records(_))));
    let last = Seq::new(2);
    let mut positions = vec![outside.position(last)];
    assert!(matches!(outside.next_batch(Some(Duration::ZERO)), Ok(ReadStep::TimedOut)));
    positions.push(outside.position(last));

    let journal = EventJournal::open(&place.journal).unwrap();
    positions.push(journal.position(last));
    drop(journal);
    positions.extend(positions_from(&EventStore::open(&place.journal).unwrap()));
    let (_server, address) = serve(&place, "127.0.0.1:0", &[]);
    positions.extend(positions_from(&strandline_http::connect(&address).unwrap()));

    assert!(positions[0].to_string().starts_with("2@v2."), "{}", positions[0]);
    assert_eq!(positions, vec![positions[0]; positions.len()]);
}

#[test]
fn a_position_does_not_fit_an_earlier_plain_copy_that_has_other_events() {
    let place = Place::new();
    pay(&place, &[1]);
    let earlier = files_of(&place.journal);
    pay(&place, &[10, 20]);
    let [shared, replaced] =
        [1, 3].map(|seq| EventJournal::open(&place.journal).unwrap().position(Seq::new(seq)));
    for (name, bytes) in earlier {
        fs::write(place.journal.join(name), bytes).unwrap();
    }
    pay(&place, &[100, 200, 400]);

    let journal = EventJournal::open(&place.journal).unwrap();
    let refusal = ReadError::OtherHistory { position: replaced };
    assert_eq!(journal.resume(replaced), Err(refusal));
    assert_eq!(journal.matching(payments().after(replaced)).next(), Some(Err(refusal)));
    assert_fits_only_the_first(&journal.into(), shared, replaced);

    let mut outside = follower(&place.journal).resume(replaced);
    for _ in 0..2 {
        assert!(matches!(outside.next_batch(None), Err(FollowError::Replaced { .. })));
    }
    assert!(matches!(follower(&place.journal).resume(shared).next_batch(None), Ok(ReadStep::Records(_))));
    let (_server, address) = serve(&place, "127.0.0.1:0", &[]);
    assert_fits_only_the_first(&strandline_http::connect(&address).unwrap(), shared, replaced);
}

#[test]
fn pages_of_any_size_continue_after_the_last_event_that_was_taken() {
    let place = Place::new();
    pay(&place, &[1; 7]);
    let journal = EventJournal::open(&place.journal).unwrap();
    let mut position = Position::START;
    let mut taken = Vec::new();
    for size in [0, 3, 0, 1, 9, 1] {
        let mut selection = journal.matching(payments().after(position));
        taken.extend(selection.by_ref().take(size).map(Result::unwrap));
        position = selection.position();
        assert_eq!(position.seq().get(), taken.len() as u64);
    }
    assert_eq!(numbers(&taken), [1, 2, 3, 4, 5, 6, 7]);

    let mut backwards = journal.matching(payments());
    backwards.next_back().unwrap().unwrap();
    backwards.next_back().unwrap().unwrap();
    assert_eq!(backwards.position(), position);
}

#[test]
fn a_limit_or_an_end_after_the_first_event_also_ends_the_position() {
    let place = Place::new();
    pay(&place, &[1; 5]);
    let store = EventStore::open(&place.journal).unwrap();
    let begun = || {
        let mut selection = store.select(payments());
        selection.next().unwrap().unwrap();
        selection
    };
    for rest in [begun().limit(2), begun().before(Seq::new(4))] {
        let loaded = rest.load().unwrap();
        assert_eq!((numbers(&loaded), loaded.position().seq().get()), (vec![2, 3], 3));
    }
}

#[test]
fn the_feed_of_a_closed_store_ends_although_its_server_is_down() {
    let place = Place::new();
    pay(&place, &[1]);
    let (server, address) = serve(&place, "127.0.0.1:0", &[]);
    let store = strandline_http::connect(&address).unwrap();
    let mut feed = store.follow(Filter::all());
    feed.next_batch(None).unwrap();
    server.kill();
    store.close().unwrap();
    assert!(matches!(feed.next_batch(None), Err(StoreError::Closed)));
}
