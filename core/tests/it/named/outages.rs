//! An instance whose store fails, or is restored.

use strandline_core::storage::Position;
use strandline_core::store::named::{Host as _, Notice, Settings, State};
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
    for call in [
        "find checkpoint",
        "find any 0..1",
        "find any 0..2",
        "append",
        "find work",
        "wait",
        "append released",
    ] {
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

const WRONG_SERVERS: [Cause; 2] = [Cause::Foreign, Cause::Untrusted];

#[test]
fn each_kind_of_call_outlasts_a_wrong_server_once_the_store_was_reached() {
    for cause in WRONG_SERVERS {
        for call in ["append name", "find work", "append r+held", "wait"] {
            let mut world = World::new("a");
            world.is_replying = true;
            world.fail("find", failure(Cause::Storage));
            world.fail(call, failure(cause));
            world.run().unwrap();
            assert_eq!(world.written(), "name+held 0, r+held 3, released 3", "{call}");
            assert!(
                world.log[1].1.ends_with("tries again for up to 15 minutes: injected"),
                "{:?}",
                world.log
            );
        }
    }
}

#[test]
fn a_wrong_server_at_the_start_and_any_refusal_end_an_instance_at_once() {
    let cases = [("find", Cause::Foreign), ("find", Cause::Untrusted), ("append held", Cause::Refused)];
    for (call, cause) in cases {
        let mut world = World::new("a");
        world.fail(call, failure(cause));
        assert_eq!(world.run(), Err(Failure::new(cause, "follower mailer: injected")));
        assert_eq!(world.now_ms, 0);
    }
}

#[test]
fn a_wrong_server_is_final_after_fifteen_minutes_in_a_row() {
    const LIMIT_MS: u64 = 15 * 60_000;
    for cause in WRONG_SERVERS {
        let twice = |waited_ms: u64, between: Option<Cause>, second_call: &str| {
            let mut world = World::new("a");
            world.fail("find work", failure(cause));
            world.before("sleep", move |world| world.now_ms += waited_ms - 100);
            between.into_iter().for_each(|cause| world.fail("find work", failure(cause)));
            world.fail(second_call, failure(cause));
            world.run()
        };
        assert_eq!(twice(LIMIT_MS, None, "find work"), Err(Failure::new(cause, "follower mailer: injected")));
        assert_eq!(twice(LIMIT_MS - 1, None, "find work"), Ok(()));
        assert_eq!(twice(LIMIT_MS, Some(Cause::Temporary), "find work"), Ok(()));
        assert_eq!(twice(LIMIT_MS, None, "append held"), Ok(()));
    }
}

/// Returns the time that the store gets if the follower is closed now.
fn time_after_close(world: &mut World) -> Option<u64> {
    let now = world.now();
    world.is_closing = true;
    world.deadline.note_close(now);
    world.deadline.left_ms(now)
}

#[test]
fn only_a_holder_waits_for_the_store_after_a_close() {
    for (call, left_ms) in [("find checkpoint 0..", 0), ("append name", 15_000), ("wait", 15_000)] {
        let mut world = World::new("a");
        world.before(call, move |world| assert_eq!(time_after_close(world), Some(left_ms), "{call}"));
        world.run().unwrap();
    }
}

#[test]
fn all_calls_after_the_last_event_share_the_time_of_a_close() {
    let mut world = World::new("aa");
    world.handler_ms = 20_000;
    world.before("handle 1", |world| _ = time_after_close(world));
    world.before("handle 2", |_| {});
    world.before("append held", |world| {
        assert_eq!(time_after_close(world), Some(15_000));
        world.now_ms += 14_000;
    });
    world.before("append released", |world| assert_eq!(time_after_close(world), Some(1_000)));
    world.run().unwrap();
}
