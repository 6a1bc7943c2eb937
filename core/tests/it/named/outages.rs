//! An instance whose store fails, or is restored.

use strandline_core::Position;
use strandline_core::store::named::{Notice, Settings, State};
use strandline_core::store::{After, Cause, Failure};

use super::{World, assert_fails, checkpoint, failure};
use crate::store::source;

#[test]
fn each_kind_of_call_outlasts_an_outage() {
    for call in ["find checkpoint", "append name", "find work", "append r+held", "wait"] {
        let mut world = World::new("a");
        world.is_replying = true;
        world.fail(call, failure(Cause::Temporary));
        world.run().unwrap();
        assert_eq!(world.written(), "name+held 0, r+held 3, released 3", "{call}");
        assert_eq!((&world.handled[..], world.now_ms), (&[1][..], 100), "{call}");
    }
}

#[test]
fn an_outage_is_logged_once_a_minute() {
    for (failures, warnings) in [(1, 1), (240, 1), (241, 2)] {
        let mut world = World::new("");
        world.settings = Settings::new("mailer", source("a"), After::START, 30_000).unwrap();
        for _ in 0..failures {
            world.fail("find", failure(Cause::Temporary));
        }
        world.run().unwrap();
        let warning = "follower mailer: it waits for the store, and tries again: injected";
        assert_eq!(world.log, vec![(Notice::Warning, warning.into()); warnings]);
    }
}

#[test]
fn returned_events_are_stored_once_if_the_answer_is_lost() {
    let mut world = World::new("a a");
    world.is_replying = true;
    world.before("append r+held", |world| world.loses_answer = true);
    world.run().unwrap();
    assert_eq!(world.handled, [1, 2]);
    assert_eq!(world.written(), "name+held 0, r+held 1, r+held 4, released 4");
}

#[test]
fn a_close_during_an_append_allows_one_more_attempt() {
    for call in ["append name", "append held"] {
        let mut world = World::new("a");
        world.before(call, |world| {
            world.is_closing = true;
            world.loses_answer = true;
        });
        world.run().unwrap();
        assert_eq!(world.checkpoints().pop().unwrap().state, State::Released);
    }
}

#[test]
fn only_a_closed_holder_reports_an_outage() {
    let mut world = World::new("a");
    world.fail("append released", failure(Cause::Temporary));
    assert_fails(world.run(), Cause::Temporary, "it is closed, but could not release its name");

    let mut world = World::new("a");
    world.fail("find", failure(Cause::Temporary));
    world.before("sleep", |world| world.is_closing = true);
    world.fail("find", failure(Cause::Temporary));
    assert_eq!(world.run(), Ok(()));
}

#[test]
fn a_lasting_failure_ends_an_instance_with_the_words_of_the_store() {
    for call in ["find checkpoint", "find any 0..1", "find any 0..2", "append", "find work", "wait"] {
        let mut world = World::new("a");
        world.fail(call, failure(Cause::Corrupt));
        assert_eq!(world.run(), Err(Failure::new(Cause::Corrupt, "follower mailer: injected")), "{call}");
    }
}

#[test]
fn a_failure_that_a_restore_can_cause_is_final_when_it_repeats() {
    let mut world = World::new("a");
    world.fail("find checkpoint", failure(Cause::StalePosition));
    world.fail("wait", failure(Cause::StalePosition));
    assert_eq!(world.run(), Ok(()));

    world.fail("find checkpoint", failure(Cause::MissingEvents));
    world.fail("find checkpoint", failure(Cause::MissingEvents));
    assert_fails(world.run(), Cause::MissingEvents, "The store reports: injected");
}

#[test]
fn an_instance_looks_again_after_sixteen_different_failures_but_no_more() {
    for (count, is_ok) in [(16, true), (17, false)] {
        let mut world = World::new("a");
        for number in 0..count {
            world.fail("find", Failure::new(Cause::StalePosition, number));
        }
        assert_eq!(world.run().is_ok(), is_ok);
    }
}

#[test]
fn events_that_a_restore_has_replaced_are_not_passed() {
    let mut world = World::new("");
    world.before("wait", |world| world.write("a x"));
    world.before("append held", |world| {
        world.restore(2);
        world.write("x a");
    });
    world.run().unwrap();
    assert_eq!(world.handled, [3, 4]);
}

#[test]
fn an_idle_instance_notices_that_a_restore_has_removed_its_checkpoint() {
    let mut world = World::new("x");
    world.register("mailer", &checkpoint(State::Held, 1));
    world.before("wait", |world| {
        world.restore(0);
        world.write("a x x x");
    });
    world.run().unwrap();
    assert_eq!(world.handled, [1]);
    assert_eq!(world.calls_of("find work")[1], "find work 0..7");
}

#[test]
fn an_instance_looks_again_if_the_store_has_become_shorter() {
    let mut world = World::new("x");
    world.before("find checkpoint 1..", |world| world.next_page = Some(|page| page.end = Position::START));
    world.run().unwrap();
    assert_eq!(world.calls_of("find checkpoint 0..").len(), 2);
    assert_eq!(world.calls_of("find work"), ["find work 0..4"]);
    assert_eq!(world.calls_of("find any 2..4"), [""; 0]);
}

#[test]
fn an_unfinished_search_does_not_make_a_name_new() {
    let mut world = World::new("a");
    world.register("mailer", &checkpoint(State::Released, 1));
    world.next_page = Some(|page| {
        page.frames.clear();
        page.has_more = true;
    });
    assert_fails(world.run(), Cause::Temporary, "the store has ended a search without a result");
    assert_eq!(world.written(), "");
}
