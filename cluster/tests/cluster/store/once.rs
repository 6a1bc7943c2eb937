//! Decisions with the id of a request.

use std::thread;

use strandline::{Filter, OwnedDraft, Query, Seq, StoreError};

use super::places::Place;
use super::{Balances, BankError, numbers, posting, withdrawal};

fn never(_: &i64) -> Result<Vec<OwnedDraft>, StoreError> {
    panic!("the rule has run")
}

#[allow(clippy::unnecessary_wraps, reason = "it is a rule")]
fn deposit(_: &i64) -> Result<Vec<OwnedDraft>, StoreError> {
    Ok(vec![posting("a", 5), posting("b", -5)])
}

pub(super) fn duplicates_in_threads_and_tasks_get_the_same_events(place: &Place) {
    let mut threads = Vec::new();
    let mut tasks = Vec::new();
    for _ in 0..3 {
        let handle = place.handle();
        let balances = Balances::new();
        for id in ["x", "y", "z"] {
            let (store, state) = (handle.clone(), balances.of("a"));
            threads.push(thread::spawn(move || (id, store.decide_once(id, "5", state, deposit))));
            let (store, state) = (handle.clone(), balances.of("a"));
            let task = async move { (id, store.decide_once_async(id, "5", state, deposit).await) };
            tasks.push(place.runtime().spawn(task));
        }
    }
    let store = place.handle();
    let of_threads = threads.into_iter().map(|thread| thread.join().unwrap());
    let of_tasks = tasks.into_iter().map(|task| place.runtime().block_on(task).unwrap());
    for (id, answer) in of_threads.chain(of_tasks) {
        let stored = store.select(Query::tagged(&format!("request:{id}"))).load().unwrap();
        assert_eq!(answer.unwrap(), stored[..]);
        assert_eq!(stored.len(), 2);
    }
}

pub(super) fn a_used_id_is_refused_unless_its_content_is_the_same(place: &Place) {
    let store = place.handle();
    let state = Balances::new().of("a");
    let stored = store.decide_once("new", "5", state.clone(), deposit).unwrap();
    store.append(&[posting("c", 1).tag("request:old").tag("request:new")]).unwrap();
    assert_eq!(store.decide_once("new", "5", state.clone(), never).unwrap(), stored);

    let other = store.decide_once("new", "-5", state.clone(), never).unwrap_err();
    assert!(matches!(other, StoreError::ReusedRequestId { may_be_retry: false, .. }), "{other:?}");
    assert!(!other.is_transient());
    let old = store.decide_once("old", "1", state.clone(), never);
    assert!(matches!(old, Err(StoreError::ReusedRequestId { may_be_retry: true, .. })), "{old:?}");
    assert!(matches!(store.decide_once("", "", state, never), Err(StoreError::Invalid { .. })));
    assert!(!store.append_if(Filter::all(), &[posting("a", 1)]).unwrap_err().is_transient());
}

pub(super) fn a_refusal_and_an_empty_answer_leave_the_id_unused(place: &Place) {
    let store = place.handle();
    let state = Balances::new().of("a");
    let refused = store.decide_once("x", "1", state.clone(), |balance| withdrawal("a", 1, *balance));
    assert!(matches!(refused, Err(BankError::TooLittle(0))), "{refused:?}");
    let nothing = store.decide_once("x", "2", state.clone(), |_| Ok::<_, StoreError>(Vec::new()));
    assert!(nothing.unwrap().is_empty());
    assert_eq!(numbers(&store.decide_once("x", "3", state, deposit).unwrap()), [1, 2]);
}

pub(super) fn a_trimmed_store_needs_a_position(place: &Place) {
    let store = place.handle();
    let balances = Balances::new();
    store.decide_once("old", "", balances.of("a"), deposit).unwrap();
    let recent = store.decide_once("recent", "", balances.of("a"), deposit).unwrap();
    let boundary = store.position(Seq::new(2)).unwrap();
    place.trim_to(Seq::new(3));

    let state = balances.of("a").start_from(5, boundary);
    let unknown = store.decide_once("old", "", state.clone(), never);
    assert!(matches!(unknown, Err(StoreError::MissingEvents { .. })), "{unknown:?}");
    assert_eq!(store.decide_once(("recent", boundary), "", state.clone(), never).unwrap(), recent);
    assert_eq!(numbers(&store.decide_once(("new", boundary), "", state, deposit).unwrap()), [5, 6]);
}
