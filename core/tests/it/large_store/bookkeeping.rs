//! Queries that hide the bookkeeping of named followers, in each form of the index.

use strandline_core::storage::Filter;
use strandline_core::storage::side::IndexHome::{Files, Memory};
use strandline_core::store::named::{CHECKPOINT_TYPE, NAMES_TYPE};
use strandline_core::{EventFraming, Framing as _};

use super::*;

/// Five atomic batches. `x` has that tag, `c` is a checkpoint, and `n` is a list of names.
const EVENTS: &str = concat!(".xc", ".x.", "xc.", ".xn", "...");

/// Returns the events with indexes in memory, with indexes in files, and with a summary.
fn in_each_form() -> [Large; 3] {
    let draft = |seq| match EVENTS.as_bytes()[usize::try_from(seq).unwrap() - 1] {
        b'x' => event(seq).tag("x"),
        b'c' => OwnedDraft::new(CHECKPOINT_TYPE, "/strandline/follower/a", "{}"),
        b'n' => OwnedDraft::new(NAMES_TYPE, "/strandline/followers", "{}"),
        _ => event(seq),
    };
    let mut forms = [Memory, Files, Files].map(|home| Large::with(home, 4, 3, draft));
    assert_eq!(forms[2].summarise(4), [(1, 1)]);
    forms
}

#[test]
fn a_query_that_hides_bookkeeping_has_all_other_events_and_the_types_that_it_names() {
    let all = Query::of(Filter::all());
    let with_names = all.clone().or(Filter::all().event_type(NAMES_TYPE));
    for mut large in in_each_form() {
        for (query, hidden) in [
            (all.clone(), vec![]),
            (all.clone().hiding_bookkeeping(), vec![3, 8, 12]),
            (with_names.clone().hiding_bookkeeping(), vec![3, 8]),
        ] {
            assert_eq!(large.scan(&query), Vec::from_iter((1..=15).filter(|seq| !hidden.contains(seq))));
            large.check(&query);
        }
    }
}

#[test]
fn a_union_hides_bookkeeping_unless_a_side_that_shows_it_could_match_it_without_its_type() {
    let hiding = Query::tagged("x").hiding_bookkeeping();
    let of_follower = Filter::all().source("/1").source("/strandline/follower/a");
    for (other, hides) in [
        (Query::of(Filter::all()), false),
        (Filter::all().domain(1).into(), false),
        (request(1).or(of_follower), false),
        (Query::of(Filter::all()).hiding_bookkeeping(), true),
        (request(1), true),
        (Filter::all().source("/1").into(), true),
        (Filter::all().event_type(CHECKPOINT_TYPE).into(), true),
    ] {
        for union in [hiding.clone().or(&other), other.clone().or(&hiding)] {
            assert_eq!(union.hides_bookkeeping(), hides, "{other:?}");
        }
    }
    assert!(!request(1).or(request(2)).hides_bookkeeping());
}

#[test]
fn an_event_ends_its_batch_only_if_a_hidden_checkpoint_is_all_that_follows() {
    let tagged = Query::tagged("x");
    let with_checkpoints = tagged.clone().or(Filter::all().event_type(CHECKPOINT_TYPE));
    for mut large in in_each_form() {
        for (query, matches, batch_ends) in [
            (tagged.clone(), vec![2, 5, 7, 11], vec![]),
            (tagged.clone().hiding_bookkeeping(), vec![2, 5, 7, 11], vec![2]),
            (with_checkpoints.clone().hiding_bookkeeping(), vec![2, 3, 5, 7, 8, 11], vec![3]),
        ] {
            for end in [Oldest, Newest] {
                let mut frames = large.frames(large.cursor(&query), end).unwrap();
                assert_eq!(numbers(&frames), matches);
                assert!(large.summary_reads() == 0 || large.visited().is_empty(), "the summary lists them");
                frames.retain(|frame| !EventFraming::continues(frame));
                assert_eq!(numbers(&frames), batch_ends, "{query:?} from {end:?}");
            }
        }
    }
}
