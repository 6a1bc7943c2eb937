//! The progress of a client's decision, and the bounds of a server. `http/tests` and the simulator run both together.

use strandline_core::Seq;
use strandline_core::base::Monotonic;
use strandline_core::remote::{DecisionProgress, KeptTurns, ServedStore, Serving, Step};
use strandline_core::storage::decide::{Caller, Seen, Turns};
use strandline_core::storage::{CallId, Filter, OwnedDraft, Position, Query};
use strandline_core::store::{
    After, Append, Cause, Failure, LookedUp, Page, Place, Read, Request, StoreAnswer, StoreId,
};

const START: Monotonic = Monotonic::from_millis(0);

fn decision(id: u128, entities: usize) -> Request {
    let read = |entity| Read::new(Query::tagged(&format!("{id}:{entity}")), After::START);
    let append = Append::new(CallId(id), vec![OwnedDraft::new("t", "s", "")]).unwrap();
    Request {
        append: Some(append),
        turn: Some(CallId(id)),
        ..Request::reading((0..entities).map(read).collect())
    }
}

fn answer(stored: Option<u64>, conflict: Option<u64>) -> StoreAnswer {
    let [stored, conflict] = [stored, conflict].map(|number| number.map(Seq::new));
    StoreAnswer {
        pages: Vec::new(),
        cursor: Position::START,
        is_fresh: true,
        stored,
        conflict,
        has_turn: false,
        store: StoreId::Unknown,
    }
}

#[test]
fn an_answer_must_have_the_outcome_and_the_pages_of_its_request() {
    let [plain, decided] = [decision(1, 0), decision(1, 1)];
    assert!(answer(Some(1), None).fits(&decided));
    assert!(answer(None, Some(1)).fits(&plain));
    assert!(!answer(None, Some(1)).fits(&decided));
    assert!(!answer(None, None).fits(&plain));
    assert!(!answer(Some(1), Some(1)).fits(&plain));
    assert!(!answer(Some(u64::MAX), None).fits(&plain));
    assert!(!answer(None, None).fits(&Request::reading(decided.reads)));
}

#[test]
fn a_decision_may_lose_to_other_nodes_far_more_often_than_on_one_server() {
    for (is_fresh, limit) in [(true, 32), (false, 1_024)] {
        let mut progress = DecisionProgress::new(0);
        for _ in 0..limit {
            assert!(!progress.is_defeated());
            progress.note(&StoreAnswer { is_fresh, ..answer(None, Some(1)) });
        }
        assert!(progress.is_defeated());
    }
}

#[test]
fn kept_turns_are_bounded_by_their_size_and_their_age() {
    let mut kept = KeptTurns::default();
    let mut turns = Turns::default();
    let mut keep = |kept: &mut KeptTurns, id: u128, entities: usize, now: Monotonic| {
        let mut caller = kept.caller_of(&decision(id, entities));
        turns.take(&mut caller, now).unwrap();
        kept.keep(CallId(id), caller, &mut turns, now);
    };
    for id in 0..40 {
        keep(&mut kept, id, 4_000, START);
    }
    assert_eq!(kept.count(), 65_536 / 4_000);
    keep(&mut kept, 39, 4_000, START);
    assert_eq!(kept.count(), 65_536 / 4_000);
    keep(&mut kept, 40, 1, START.after(10_000));
    assert_eq!(kept.count(), 1);
    kept.end(CallId(40), &mut turns, START);
    assert!(turns.is_idle());
}

#[test]
fn a_server_accepts_only_the_clients_of_its_own_store() {
    let [own, other] = ["1", "2"].map(|digit| digit.repeat(16).parse().unwrap());
    let plain = ServedStore { first_history: Some(own), ..ServedStore::default() };
    let former_node = ServedStore { was_node: true, ..plain.clone() };
    let expected = [StoreId::Unknown, StoreId::Directory(own), StoreId::Directory(other), StoreId::Cluster];
    let accepted = |server: &ServedStore, place| expected.map(|id| server.check(place, Some(id)).is_ok());
    assert_eq!(accepted(&plain, Place::Server), [true, true, false, false]);
    assert_eq!(accepted(&former_node, Place::Server), [false; 4]);
    assert_eq!(accepted(&former_node, Place::Node), [true, true, false, true]);
}

#[test]
fn a_failed_lookup_after_a_conflict_is_uncertain_on_a_node() {
    let request = decision(1, 1);
    let trimmed = Failure::new(Cause::MissingEvents, "trimmed");
    for (place, expected) in [(Place::Node, Failure::uncertain("trimmed")), (Place::Server, trimmed.clone())]
    {
        let mut serving = Serving::new(place, START);
        let offer = serving.next_step(&request, Ok(LookedUp::Unmatched(Seq::ZERO)), START);
        assert!(matches!(offer, Step::Append(_)));
        assert_eq!(serving.next_step(&request, Err(trimmed.clone()), START), Step::Refuse(expected));
    }
    let mut before_offer = Serving::new(Place::Node, START);
    assert_eq!(before_offer.next_step(&request, Err(trimmed.clone()), START), Step::Confirm);
    assert_eq!(before_offer.next_step(&request, Err(trimmed.clone()), START), Step::Refuse(trimmed));
}

#[test]
fn the_size_of_a_kept_turn_includes_its_caller_and_each_tag() {
    let queries = Vec::from_iter((0..128).map(|entity| Query::tagged(&entity.to_string()).tag("b")));
    let mut kept = KeptTurns::default();
    let mut turns = Turns::default();
    for id in 0..256 {
        let mut caller = Caller::default();
        for query in &queries {
            caller.add(query);
        }
        kept.keep(CallId(id), caller, &mut turns, START);
    }
    assert_eq!(kept.count(), 65_536 / (1 + 2 * 128));
}

#[test]
fn a_caller_that_returns_with_a_query_for_all_events_leaves_nothing_behind() {
    let mut turns = Turns::default();
    let mut caller = Caller::default();
    for query in [Query::tagged("a").tag("b"), Filter::all().into()] {
        caller.add(&query);
        turns.take(&mut caller, START).unwrap();
    }
    turns.leave(&mut caller, START);
    assert!(turns.is_idle());
}

#[test]
fn the_state_from_a_later_request_is_preferred_even_if_it_ends_earlier() {
    let state = |position: &str, request| {
        let position = position.parse().unwrap();
        let page =
            Page { frames: Vec::new(), position, cursor: position, has_more: false, positions: Vec::new() };
        Seen::after(Position::START).with_page(&page, true, request)
    };
    let original = state("9@1111111111111111", 1);
    let restored = state("5@2222222222222222", 2);
    assert!(restored.is_ahead_of(&original));
    assert!(restored.is_ahead_of(&restored));
    assert!(!original.is_ahead_of(&restored));
}
