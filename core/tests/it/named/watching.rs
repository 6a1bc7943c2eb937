//! A program waits until a name has caught up.

use strandline_core::Seq;
use strandline_core::storage::Filter;
use strandline_core::store::named::{Checkpoint, Deadline, Host as _, State, wait_caught_up};
use strandline_core::store::{After, Cause, Failure};

use super::{World, assert_fails, checkpoint, failure, finish, mailer};
use crate::store::source;

fn wait(world: &mut World) -> Result<bool, Failure> {
    let settings = world.settings.clone();
    finish(wait_caught_up(world, &settings, 700))
}

#[test]
fn a_name_has_caught_up_when_it_has_passed_the_earlier_matches() {
    let mut world = World::new("a x");
    assert_eq!((wait(&mut world), world.now_ms), (Ok(false), 700));
    assert_eq!(world.calls_of("sleep"), [""; 0]);

    world.before("wait", |world| {
        world.write("a");
        world.register("mailer", &checkpoint(State::Held, 1));
    });
    assert_eq!((wait(&mut world), world.now_ms), (Ok(true), 700));
    assert_eq!(wait(&mut world), Ok(false));
    assert_eq!(world.written(), "");
}

#[test]
fn a_wait_reads_past_any_number_of_events_of_followers() {
    let mut world = World::new("");
    world.settings = mailer(Filter::all().into(), After::START);
    world.register("mailer", &Checkpoint { query: Some(Filter::all().into()), ..checkpoint(State::Held, 0) });
    for _ in 0..12 {
        world.put_payload("audit", &" ".repeat(1 << 18));
    }
    assert_eq!(wait(&mut world), Ok(true));
}

#[test]
fn a_name_that_starts_at_the_end_needs_no_search() {
    let mut world = World::new("a");
    world.settings = mailer(source("a"), After::Number(Seq::new(1)));
    assert_eq!(wait(&mut world), Ok(true));
    assert_eq!(world.calls_of("find work"), [""; 0]);
}

#[test]
fn a_wait_fails_if_no_instance_could_catch_up() {
    let mut world = World::new("a");
    world.settings = mailer(source("a"), After::Number(Seq::new(9)));
    assert_fails(wait(&mut world), Cause::StalePosition, "follower mailer: there is no event 9");

    world.register("mailer", &checkpoint(State::Retired, 0));
    assert_fails(wait(&mut world), Cause::Refused, "an operator has retired the name");

    world.put("mailer", &checkpoint(State::Held, 0));
    world.trim_to(2);
    assert_fails(wait(&mut world), Cause::MissingEvents, "some events after its checkpoint at 0");
}

#[test]
fn a_wait_starts_again_only_after_a_failure_that_a_restore_can_cause() {
    let mut world = World::new("x");
    world.fail("find", failure(Cause::StalePosition));
    assert_eq!(wait(&mut world), Ok(true));
    world.fail("find", failure(Cause::Temporary));
    assert_fails(wait(&mut world), Cause::Temporary, "injected");
}

#[test]
fn a_silent_store_delays_the_result_only_by_three_seconds() {
    let mut world = World::new("a");
    for (call, left_ms) in [("find checkpoint", 3_000), ("wait", 3_700)] {
        world.before(call, move |world| assert_eq!(world.deadline.left_ms(world.now()), Some(left_ms)));
    }
    world.fail("find checkpoint", Deadline::failure());
    assert_eq!(wait(&mut world), Ok(false));
}

#[test]
fn a_long_wait_does_not_look_after_each_checkpoint() {
    let mut world = World::new("a a");
    world.before("find work", |world| world.now_ms += 640);
    world.before("wait", |world| world.register("mailer", &checkpoint(State::Held, 1)));
    world.before("sleep", |world| world.renew(2));
    assert_eq!((wait(&mut world), world.now_ms), (Ok(true), 660));
    assert_eq!(world.calls_of("wait").len(), 1);
}
