//! Which names a trim strands, and which it renews.

use strandline_core::Seq;
use strandline_core::store::Cause;
use strandline_core::store::named::{Checkpoint, State, Stranded, TrimPlan};

use super::{World, assert_fails, checkpoint, failure, finish, name};

fn plan(world: &mut World, first: u64) -> TrimPlan {
    let oldest = world.first();
    finish(TrimPlan::new(world, oldest, Seq::new(first))).unwrap()
}

/// Returns a store with four events, and the name `mailer` in the events 5 and 6.
fn with_mailer(events: &str, place: &Checkpoint) -> World {
    let mut world = World::new(events);
    world.register("mailer", place);
    world
}

#[test]
fn a_trim_of_nothing_and_a_store_without_names_get_no_event() {
    let named = with_mailer("x x x x", &checkpoint(State::Held, 0));
    for (mut world, first) in [(named, 1), (World::new("a a"), 2)] {
        let mut plan = plan(&mut world, first);
        finish(plan.renew(&mut world)).unwrap();
        assert_eq!(world.written(), "");
    }
}

#[test]
fn a_renewal_passes_only_events_that_do_not_match() {
    let cases = [("x x x x", 0, "held 6"), ("x x x x", 4, "held 6"), ("x x a x", 0, "held 2")];
    for (events, through, renewal) in cases {
        let mut world = with_mailer(events, &checkpoint(State::Held, through));
        let mut plan = plan(&mut world, 3);
        assert_eq!(Vec::from_iter(plan.due()), [&name("mailer")]);
        assert_eq!(world.written(), "");

        finish(plan.renew(&mut world)).unwrap();
        assert_eq!(world.written(), format!("{renewal}, all mailer"));
        assert_eq!(plan.renewed(), [name("mailer")]);
        assert_eq!((plan.stranded(), plan.due().count()), (&[][..], 0));
    }
}

#[test]
fn a_name_that_keeps_its_events_needs_no_renewal() {
    for (events, state) in [("a a a x", State::Held), ("x x x x", State::Moved)] {
        let mut world = with_mailer(events, &checkpoint(state, 2));
        let mut plan = plan(&mut world, 3);
        finish(plan.renew(&mut world)).unwrap();
        assert_eq!(world.written(), "all mailer");
        assert_eq!((plan.stranded(), plan.renewed()), (&[][..], &[][..]));
    }
}

#[test]
fn a_name_that_may_lose_a_match_is_stranded() {
    let without_query = Checkpoint { query: None, ..checkpoint(State::Released, 1) };
    let cases = [
        ("a x x x", checkpoint(State::Held, 0), Some(1)),
        ("a a x x", checkpoint(State::Held, 1), Some(2)),
        ("x x x x", checkpoint(State::Moved, 1), None),
        ("x x a x", checkpoint(State::Moved, 1), None),
        ("x x x x", without_query, None),
        ("x x x x", checkpoint(State::Held, 99), None),
    ];
    for (events, place, event) in cases {
        let mut world = with_mailer(events, &place);
        let mut plan = plan(&mut world, 3);
        assert_eq!(plan.stranded(), [Stranded { name: name("mailer"), event: event.map(Seq::new) }]);
        finish(plan.renew(&mut world)).unwrap();
        assert_eq!(world.written(), "all mailer");
    }
}

#[test]
fn a_retired_name_leaves_the_list() {
    let mut world = with_mailer("a a a a", &checkpoint(State::Retired, 0));
    let mut plan = plan(&mut world, 3);
    finish(plan.renew(&mut world)).unwrap();
    assert_eq!(world.written(), "all ");
    assert_eq!(plan.stranded(), []);
}

#[test]
fn a_name_that_changes_before_its_renewal_is_judged_again() {
    let mut world = with_mailer("x x x x", &checkpoint(State::Held, 0));
    let mut plan = plan(&mut world, 3);
    world.put("mailer", &checkpoint(State::Released, 1));
    finish(plan.renew(&mut world)).unwrap();
    assert_eq!(world.written(), "released 7, all mailer");
}

#[test]
fn a_name_that_appears_before_the_list_is_stored_is_in_it() {
    let mut world = with_mailer("x x x x", &checkpoint(State::Held, 0));
    let mut plan = plan(&mut world, 3);
    world.before("append all", |world| world.register("audit", &checkpoint(State::Held, 0)));
    finish(plan.renew(&mut world)).unwrap();
    assert_eq!(world.written(), "held 6, held 9, all mailer audit");
    assert_eq!(plan.renewed(), [name("mailer"), name("audit")]);
}

#[test]
fn a_failed_renewal_stays_due() {
    let mut world = with_mailer("x x x x", &checkpoint(State::Held, 0));
    world.register("audit", &checkpoint(State::Held, 0));
    let mut plan = plan(&mut world, 3);
    world.before("append", |_| {});
    world.fail("append", failure(Cause::Storage));
    assert_fails(finish(plan.renew(&mut world)), Cause::Storage, "injected");
    assert_eq!(Vec::from_iter(plan.due()), [&name("audit")]);

    finish(plan.renew(&mut world)).unwrap();
    assert_eq!(world.written(), "held 8, held 8, all audit mailer");
}
