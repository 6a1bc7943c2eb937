//! When a server answers, appends, waits or asks its cluster.

use strandline_core::Seq;
use strandline_core::base::Monotonic;
use strandline_core::remote::{Proofs, Serving, Step, Wake};
use strandline_core::storage::{Condition, OwnedDraft, Query};
use strandline_core::store::{Cause, Failure, LookedUp, Place, Read, Request, StoreAnswer};

use super::{Server, after};
use crate::messages::{append, appending};
use crate::store::source;

const START: Monotonic = Monotonic::from_millis(1_000);

fn waiting(wait_ms: u64, read: Read) -> Request {
    Request { wait_ms, ..Request::reading(vec![read]) }
}

/// Returns the step after a lookup among some events, `ms` after the start of the request.
fn step(serving: &mut Serving, request: &Request, events: &str, ms: u64) -> Step {
    let found = Server::new(Place::Server, events).find(request).unwrap();
    serving.next_step(request, Ok(found), START.after(ms))
}

fn answer_of(step: Step) -> StoreAnswer {
    let Step::Answer(answer) = step else { panic!("{step:?} is no answer") };
    answer
}

#[test]
fn only_a_fresh_read_that_does_not_wait_begins_with_a_confirmation_and_only_on_a_node() {
    let read = Request::reading(vec![after(0)]);
    for (request, is_confirmed) in [
        (read.clone(), true),
        (Request { is_fresh: false, ..read }, false),
        (waiting(1, after(0)), false),
        (appending(vec![after(0)]), false),
    ] {
        let mut node = Serving::new(Place::Node, START);
        assert_eq!(node.first_step(&request), is_confirmed.then_some(Step::Confirm));
        assert_eq!(answer_of(step(&mut node, &request, "a", 0)).is_fresh, is_confirmed);

        let mut single = Serving::new(Place::Server, START);
        assert_eq!(single.first_step(&request), None);
        assert!(answer_of(step(&mut single, &request, "a", 0)).is_fresh);
    }
}

#[test]
fn the_condition_of_an_append_covers_its_own_tag_and_all_reads() {
    let own = Query::tagged(&append().id().tag());
    let reads = vec![after(1), Read { query: source("c"), ..after(0) }];
    for (reads, query) in [(Vec::new(), own.clone()), (reads, own.or(source("a")).or(source("c")))] {
        let offer = step(&mut Serving::new(Place::Node, START), &appending(reads), "a b", 0);
        assert_eq!(offer, Step::Append(Condition::unmatched(query, Seq::new(2))));
    }
}

#[test]
fn an_append_with_the_id_of_other_events_is_refused_in_a_way_that_a_server_recognises() {
    let mut server = Server::new(Place::Server, "a");
    server.write(&[OwnedDraft::new("other", "s", "").tag(&append().id().tag())]);
    let request = appending(Vec::new());
    let step =
        Serving::new(Place::Server, START).next_step(&request, Ok(server.find(&request).unwrap()), START);
    let Step::Refuse(failure) = step else { panic!("{step:?} is no refusal") };
    assert_eq!(failure.cause, Cause::Invalid);
    assert!(failure.is_id_in_use() && failure.message.contains("see event 2"), "{failure:?}");
    assert!(!Failure::new(Cause::Invalid, "the batch is empty").is_id_in_use());
}

#[test]
fn a_stored_append_gets_a_fresh_answer_even_if_the_next_lookup_fails() {
    let request = appending(Vec::new());
    let mut serving = Serving::new(Place::Node, START);
    step(&mut serving, &request, "a", 0);
    assert_eq!(serving.stored(), None);
    serving.note_stored(Seq::new(2));
    assert_eq!(serving.stored(), Some(Seq::new(2)));

    let answer = answer_of(serving.next_step(&request, Err(Failure::new(Cause::Storage, "")), START));
    assert_eq!(answer.stored, Some(Seq::new(2)));
    assert!(answer.is_fresh && answer.fits(&request));
}

#[test]
#[should_panic(expected = "a stored append is neither offered again")]
fn a_lookup_that_ignores_the_stored_events_cannot_store_them_twice() {
    let request = appending(Vec::new());
    let mut serving = Serving::new(Place::Server, START);
    step(&mut serving, &request, "", 0);
    serving.note_stored(Seq::new(1));
    serving.next_step(&request, Ok(LookedUp::Unmatched(Seq::new(1))), START);
}

#[test]
fn a_wait_ends_with_a_match_at_once_and_with_other_events_after_200_ms() {
    let next = |wait_ms, events, ms| {
        step(&mut Serving::new(Place::Server, START), &waiting(wait_ms, after(1)), events, ms)
    };
    let wait = |last, on_progress, until_ms| Step::Wait {
        wake: Wake { after: Seq::new(last), query: source("a"), on_progress },
        until: START.after(until_ms),
    };
    assert_eq!(next(50, "a", 0), wait(1, false, 50));
    assert_eq!(next(900, "a b", 199), wait(2, false, 200));
    assert_eq!(next(900, "a", 200), wait(1, true, 900));
    assert_eq!(next(900, "a", 899), wait(1, true, 900));
    // A page that ends before a lost event has no match either, but its client must ask again.
    for (events, ms) in [("a a", 0), ("a b", 200), ("a", 900), ("a b ?", 0)] {
        assert!(matches!(next(900, events, ms), Step::Answer(_)), "{events}");
    }
}

#[test]
fn a_server_that_stops_lets_no_request_wait() {
    let mut serving = Serving::new(Place::Server, START);
    serving.stop_waiting();
    assert!(matches!(step(&mut serving, &waiting(900, after(0)), "", 0), Step::Answer(_)));
}

#[test]
fn a_node_confirms_that_a_fresh_wait_has_missed_no_event() {
    let fresh = waiting(900, after(0));
    let mut serving = Serving::new(Place::Node, START);
    assert_eq!(step(&mut serving, &fresh, "", 900), Step::Confirm);
    assert!(answer_of(step(&mut serving, &fresh, "", 900)).is_fresh);

    let relaxed = Request { is_fresh: false, ..fresh };
    let mut serving = Serving::new(Place::Node, START);
    assert!(!answer_of(step(&mut serving, &relaxed, "", 900)).is_fresh);
}

#[test]
fn a_proof_covers_only_earlier_requests_and_only_for_a_second() {
    let mut proofs = Proofs::default();
    let [slow_proof, earlier, proof, later] = [(); 4].map(|()| proofs.stamp(START));
    assert!(!proofs.covers(earlier, START));

    proofs.note_proven(proof);
    proofs.note_proven(slow_proof);
    assert!(proofs.covers(earlier, START.after(999)));
    assert!(!proofs.covers(earlier, START.after(1_000)));
    assert!(!proofs.covers(later, START));
}
