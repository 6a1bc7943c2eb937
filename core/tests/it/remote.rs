//! What a client of a store repeats, and the bounds of a server. `http/tests` and the simulator run both together.

use strandline_core::decide::{Caller, Seen, Turns};
use strandline_core::remote::{
    After, Answer, Append, Attempts, CallId, Cause, Failure, Found, KeptTurns, Nodes, Page, Place, Read,
    Request, ServedStore, Serving, Standing, Step, StoreId, Verdict,
};
use strandline_core::{Filter, Monotonic, OwnedDraft, Position, Query, Seq};

const START: Monotonic = Monotonic::from_millis(0);
const TIMEOUT_MS: u64 = 60_000;

fn decision(id: u128, entities: usize) -> Request {
    let read = |entity| Read::new(Query::tagged(&format!("{id}:{entity}")), After::START);
    let append = Append::new(CallId(id), vec![OwnedDraft::new("t", "s", "")]).unwrap();
    Request {
        append: Some(append),
        turn: Some(CallId(id)),
        ..Request::reading((0..entities).map(read).collect())
    }
}

const fn nodes(count: usize) -> Nodes {
    Nodes { count, preferred: count - 1 }
}

/// Returns the verdict after the last of some failures, with 0 for any pause.
fn verdict(request: &Request, count: usize, failures: &[&Failure], last_at: u64) -> Verdict {
    let mut attempts = Attempts::new(request, nodes(count), TIMEOUT_MS, START);
    let (last, earlier) = failures.split_last().unwrap();
    for failure in earlier {
        assert!(matches!(attempts.note(failure, START, 7), Verdict::Repeat { .. }));
    }
    match attempts.note(last, START.after(last_at), 7) {
        Verdict::Repeat { .. } => Verdict::Repeat { pause_ms: 0 },
        verdict => verdict,
    }
}

#[test]
fn after_a_lost_answer_only_a_lasting_refusal_ends_an_append() {
    let (request, lost) = (decision(1, 1), Failure::uncertain(""));
    let repeat = Verdict::Repeat { pause_ms: 0 };
    let cases = [
        (Cause::Invalid, Verdict::Fail, Verdict::Fail),
        (Cause::StalePosition, Verdict::Fail, Verdict::Fail),
        (Cause::MissingEvents, Verdict::Unconfirmed, Verdict::Unconfirmed),
        (Cause::TooLong, Verdict::Unconfirmed, Verdict::Unconfirmed),
        (Cause::Corrupt, repeat, Verdict::Unconfirmed),
        (Cause::Storage, repeat, Verdict::Unconfirmed),
        (Cause::Refused, repeat, Verdict::Unconfirmed),
        (Cause::Temporary, repeat, Verdict::Unconfirmed),
    ];
    for (cause, in_time, at_the_timeout) in cases {
        let failure = Failure::new(cause, "");
        assert_eq!(verdict(&request, 1, &[&lost, &failure], TIMEOUT_MS - 1), in_time, "{cause:?}");
        assert_eq!(verdict(&request, 1, &[&lost, &failure], TIMEOUT_MS), at_the_timeout, "{cause:?}");
        let alone = if cause == Cause::Temporary { repeat } else { Verdict::Fail };
        assert_eq!(verdict(&request, 1, &[&failure], 0), alone, "{cause:?}");
    }
    let unreached = Failure::new(Cause::Temporary, "");
    assert_eq!(verdict(&request, 1, &[&unreached, &unreached], TIMEOUT_MS), Verdict::Fail);
    assert_eq!(verdict(&Request::reading(Vec::new()), 1, &[&lost, &lost], TIMEOUT_MS), Verdict::Fail);
}

#[test]
fn a_refusal_stands_when_each_node_was_asked() {
    let request = decision(1, 1);
    for cause in [Cause::StalePosition, Cause::MissingEvents, Cause::Corrupt, Cause::Storage, Cause::Refused]
    {
        assert_eq!(verdict(&request, 3, &[&Failure::new(cause, ""); 3], 0), Verdict::Fail);
    }
    assert_eq!(verdict(&request, 3, &[&Failure::new(Cause::Invalid, "")], 0), Verdict::Fail);

    // A node that is away may have space, but it cannot make a wrong position right.
    let unreached = Failure::new(Cause::Temporary, "");
    for (cause, expected) in
        [(Cause::Storage, Verdict::Repeat { pause_ms: 0 }), (Cause::StalePosition, Verdict::Fail)]
    {
        let refused = Failure::new(cause, "");
        assert_eq!(verdict(&request, 3, &[&refused, &unreached, &refused], 0), expected);
    }
}

#[test]
fn a_position_of_a_directory_waits_for_an_absent_node_until_the_timeout() {
    let after = |position: &str| {
        Request::reading(vec![Read::new(Query::tagged("a"), After::Position(position.parse().unwrap()))])
    };
    let saved = after("5@1111111111111111");
    let stale = &Failure::new(Cause::StalePosition, "");
    let away = &Failure::new(Cause::Temporary, "");
    let repeat = Verdict::Repeat { pause_ms: 0 };
    let two_rounds = [away, stale, stale, away, stale, stale];
    assert_eq!(verdict(&saved, 3, &two_rounds, TIMEOUT_MS - 1), repeat);
    assert_eq!(verdict(&saved, 3, &[away, stale, stale, stale], 0), Verdict::Fail);
    assert_eq!(verdict(&saved, 1, &[stale], 0), Verdict::Fail);

    // The timeout ends with the refusal, unless those nodes have left too.
    assert_eq!(verdict(&saved, 3, &two_rounds[..4], TIMEOUT_MS), repeat);
    assert_eq!(verdict(&saved, 3, &two_rounds[..5], TIMEOUT_MS), Verdict::Fail);
    assert_eq!(verdict(&saved, 3, &[stale, away, away, away], TIMEOUT_MS), Verdict::Fail);

    // Every node can check a digest.
    assert_eq!(verdict(&after("5@c0de111111111111"), 3, &two_rounds[..5], 0), Verdict::Fail);
}

#[test]
fn only_the_node_that_was_silent_can_prove_that_it_has_stored_nothing() {
    let request = decision(1, 1);
    let lost = Failure::uncertain("");
    let unreached = Failure::new(Cause::Temporary, "");
    for cause in [Cause::StalePosition, Cause::Invalid] {
        let refused = Failure::new(cause, "");
        let while_away = [&lost, &refused, &refused, &unreached, &refused];
        assert_eq!(verdict(&request, 3, &while_away, 0), Verdict::Repeat { pause_ms: 0 });
        assert_eq!(verdict(&request, 3, &while_away, TIMEOUT_MS), Verdict::Unconfirmed);
        assert_eq!(verdict(&request, 3, &[&lost, &refused, &refused, &refused], 0), Verdict::Fail);
    }
}

#[test]
fn a_short_timeout_leaves_time_for_each_node_and_a_retry() {
    let request = Request::reading(Vec::new());
    assert_eq!(Attempts::new(&request, nodes(3), 2_000, START).limit_ms(START), 500);
    let mut attempts = Attempts::new(&request, nodes(1), TIMEOUT_MS, START);
    for (now_ms, limit_ms) in [(0, 5_000), (6_000, 10_000), (17_000, 20_000), (38_000, 22_000)] {
        assert_eq!(attempts.limit_ms(START.after(now_ms)), limit_ms);
        // The pause before an attempt is shorter than a second.
        attempts.note(&Failure::uncertain(""), START.after(now_ms + limit_ms + 1_000), 0);
    }
}

fn answer(stored: Option<u64>, conflict: Option<u64>) -> Answer {
    let [stored, conflict] = [stored, conflict].map(|number| number.map(Seq::new));
    Answer {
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
        let mut standing = Standing::new(0);
        for _ in 0..limit {
            assert!(!standing.is_defeated());
            standing.note(&Answer { is_fresh, ..answer(None, Some(1)) });
        }
        assert!(standing.is_defeated());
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
        let offer = serving.next_step(&request, Ok(Found::Unmatched(Seq::ZERO)), START);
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
