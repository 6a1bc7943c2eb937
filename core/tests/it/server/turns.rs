//! The turns that a server keeps between the requests of a decision.

use strandline_core::base::Monotonic;
use strandline_core::remote::KeptTurns;
use strandline_core::storage::decide::{Caller, Turns};
use strandline_core::storage::{CallId, Query};
use strandline_core::store::{Read, Request};

use super::after;
use crate::messages::appending;
use crate::store::source;

const START: Monotonic = Monotonic::from_millis(0);

#[test]
fn a_kept_turn_holds_up_other_requests_for_a_round_trip() {
    let plain = appending(vec![Read { query: source("s"), ..after(0) }]);
    let decision = |id| Request { turn: Some(CallId(id)), ..plain.clone() };
    for (next, ms, waits) in [
        (decision(1), 0, false),
        (decision(2), 251, true),
        (decision(2), 252, false),
        (plain.clone(), 0, true),
    ] {
        let mut kept = KeptTurns::default();
        let mut turns = Turns::default();
        let mut loser = kept.caller_of(&decision(1));
        turns.take(&mut loser, START).unwrap();
        kept.keep(CallId(1), loser, &mut turns, START);
        assert_eq!(turns.take(&mut kept.caller_of(&next), START.after(ms)).is_err(), waits);
    }
}

#[test]
fn kept_turns_may_reach_their_limit_exactly() {
    let queries = Vec::from_iter((1..256).map(|entity| Query::tagged(&entity.to_string())));
    let mut kept = KeptTurns::default();
    for id in 0..=256 {
        let mut caller = Caller::default();
        for query in &queries {
            caller.add(query);
        }
        kept.keep(CallId(id), caller, &mut Turns::default(), START);
    }
    assert_eq!(kept.count(), 256);
}
