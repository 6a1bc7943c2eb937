//! An operator moves or retires a name.

use strandline_core::Seq;
use strandline_core::store::named::{Checkpoint, State, Steered, move_name, retire};
use strandline_core::store::{Cause, Failure};

use super::{World, assert_fails, checkpoint, failure, finish, name};

fn move_to(world: &mut World, through: Option<u64>) -> Result<Steered, Failure> {
    finish(move_name(world, &name("mailer"), through.map(Seq::new)))
}

fn retire_in(world: &mut World) -> Result<Steered, Failure> {
    finish(retire(world, &name("mailer")))
}

#[test]
fn a_move_without_a_number_keeps_the_place_and_ends_the_hold() {
    let mut world = World::new("a a");
    let failed = Checkpoint { failed: Some(Seq::new(2)), ..checkpoint(State::Failed, 1) };
    world.register("mailer", &failed);
    let Steered { before, after } = move_to(&mut world, None).unwrap();
    assert_eq!(before, Some(failed));
    let landmarks = after.landmarks.clone();
    assert_eq!(after, Checkpoint { holder: None, landmarks, ..checkpoint(State::Moved, 1) });
    assert_eq!(world.written(), "name+moved 1");
    assert_eq!(world.calls[0], "find any 0.. limit 0 backwards");
}

#[test]
fn a_move_beyond_the_previous_checkpoint_is_stored_twice() {
    for (through, written) in [(0, "name+moved 0"), (3, "name+moved 3"), (4, "name+moved 4, moved 4")] {
        let mut world = World::new("a");
        world.register("mailer", &checkpoint(State::Held, 1));
        world.write("a");
        move_to(&mut world, Some(through)).unwrap();
        assert_eq!(world.written(), written);
        assert_eq!(world.calls_of("find any 4.."), [""; 0], "no event follows the last one");
    }
}

#[test]
fn a_move_does_not_repeat_the_checkpoint_of_another_writer() {
    let mut world = World::new("a");
    world.before("find checkpoint 1..", |world| world.put("mailer", &checkpoint(State::Held, 1)));
    move_to(&mut world, Some(1)).unwrap();
    assert_eq!(world.written(), "name+moved 1");
}

#[test]
fn a_command_starts_again_if_the_name_changes_meanwhile() {
    let mut world = World::new("a");
    world.register("mailer", &checkpoint(State::Held, 0));
    world.before("append", |world| world.renew(1));
    retire_in(&mut world).unwrap();
    assert_eq!(world.written(), "retired 1");
}

#[test]
fn an_unknown_name_needs_a_number() {
    let mut world = World::new("a");
    assert_fails(
        move_to(&mut world, None),
        Cause::Invalid,
        "follower mailer: the store has no such follower",
    );
    assert_fails(retire_in(&mut world), Cause::Invalid, "the store has no such follower");
    assert_eq!(world.written(), "");
}

#[test]
fn a_name_without_a_usable_checkpoint_can_be_retired_but_needs_a_number_to_continue() {
    let mut world = World::new("a");
    world.put_payload("mailer", "{}");
    assert_fails(move_to(&mut world, None), Cause::Refused, "its checkpoint, event 2, is unusable");

    for _ in 0..2 {
        retire_in(&mut world).unwrap();
        assert_eq!(world.written(), "retired 0");
    }
    assert_fails(move_to(&mut world, None), Cause::Invalid, "no instance has stored a place for it");

    move_to(&mut world, Some(1)).unwrap();
    assert_eq!(world.written(), "name+moved 1");
}

#[test]
fn a_name_can_start_right_before_the_oldest_event_but_no_earlier() {
    let mut world = World::new("a a a");
    world.trim_to(3);
    assert_fails(
        move_to(&mut world, Some(1)),
        Cause::MissingEvents,
        "the events after 1 were trimmed or lost",
    );
    move_to(&mut world, Some(2)).unwrap();
    world.run().unwrap();
    assert_eq!(world.handled, [3]);
}

#[test]
fn a_failure_of_the_store_does_not_count_as_a_missing_checkpoint() {
    let mut world = World::new("a");
    world.fail("find checkpoint", failure(Cause::Temporary));
    assert_fails(move_to(&mut world, Some(1)), Cause::Temporary, "injected");
    assert_eq!(world.written(), "");
}
