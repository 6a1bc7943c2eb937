//! When an instance claims its name, stands by, and releases the name.

use strandline_core::Seq;
use strandline_core::storage::Position;
use strandline_core::store::named::{Checkpoint, Landmark, LockId, Notice, Settings, State};
use strandline_core::store::{After, Cause};

use super::{World, assert_fails, checkpoint, failure, mailer};
use crate::store::source;

/// Returns a store in which event 1 is pending for another instance.
fn pending_for(state: State) -> World {
    let mut world = World::new("a");
    world.register("mailer", &checkpoint(state, 0));
    world
}

#[test]
fn a_new_name_handles_all_matches_and_makes_no_needless_call() {
    let mut world = World::new("a x a");
    world.run().unwrap();
    let calls = [
        "find checkpoint 0.. limit 1 backwards",
        "find any 0..1 limit 1 backwards",
        "find any 0..2 limit 1 backwards",
        "append name+held 0",
        "find checkpoint 3.. limit 1 backwards",
        "find work 0..6",
        "offer 2",
        "handle 1",
        "handle 3",
        "append held 5",
        "find checkpoint 4.. limit 1 backwards",
        "find work 5..7",
        "wait",
        "find checkpoint 5.. limit 1 backwards",
        "append released 5",
    ];
    assert_eq!(world.calls, calls);
    let holders = Vec::from_iter(world.checkpoints().into_iter().map(|checkpoint| checkpoint.holder));
    assert_eq!(holders, [Some("me".into()), Some("me".into()), None]);
}

#[test]
fn a_holder_of_an_empty_store_handles_the_events_that_arrive_while_it_waits() {
    let mut world = World::new("");
    world.before("wait", |world| world.write("xa"));
    world.run().unwrap();
    assert_eq!(world.handled, [4]);
    assert_eq!(world.written(), "name+held 0, held 4, released 4");
}

#[test]
fn a_released_name_is_claimed_at_once_but_only_for_pending_work() {
    let mut world = World::new("a");
    world.register("mailer", &checkpoint(State::Released, 1));
    world.run().unwrap();
    assert_eq!(world.written(), "");

    world.before("wait", |world| world.write("a"));
    world.run().unwrap();
    assert_eq!(world.written(), "held 1, held 5, released 5");
    assert_eq!((&world.handled[..], world.now_ms), (&[4][..], 0));
    assert_eq!(world.checkpoints()[1].landmarks[0].seq, Seq::new(3));
}

#[test]
fn a_new_name_starts_after_its_position_and_repeats_its_first_checkpoint() {
    let mut world = World::new("a a a");
    world.settings = mailer(source("a"), After::Position(world.position(2)));
    world.run().unwrap();
    assert_eq!(world.handled, [3]);
    assert_eq!(world.written(), "name+held 2, held 2, held 6, released 6");
    let seqs =
        |checkpoint: &Checkpoint| Vec::from_iter(checkpoint.landmarks.iter().map(|mark| mark.seq.get()));
    let landmarks = Vec::from_iter(world.checkpoints().iter().map(seqs));
    assert_eq!(landmarks, [vec![2], vec![5], vec![6, 3], vec![7]]);
}

#[test]
fn a_new_name_refuses_a_start_that_the_store_does_not_have() {
    let foreign: Position = "1@00000000000000ff".parse().unwrap();
    let starts = [
        (After::Position(foreign), Cause::StalePosition, "follower mailer: "),
        (After::Number(Seq::new(4)), Cause::StalePosition, "there is no event 4; the newest one is 3"),
        (After::Number(Seq::new(2)), Cause::Invalid, "start after its last event, which is 3"),
    ];
    for (after, cause, text) in starts {
        let mut world = World::new("a aa");
        world.settings = mailer(source("a"), after);
        assert_fails(world.run(), cause, text);
        assert_eq!(world.written(), "");
    }
}

#[test]
fn a_trimmed_store_starts_no_new_name() {
    let mut world = World::new("a a");
    world.trim_to(2);
    let result = world.run();
    assert_fails(result.clone(), Cause::MissingEvents, "it does not start as a new name");
    assert!(result.unwrap_err().message.ends_with("--through NUMBER`. The store lacks the events before 2"));
}

#[test]
fn of_two_new_instances_the_later_one_stands_by() {
    let mut world = World::new("a");
    world.before("append name", |world| world.register("mailer", &checkpoint(State::Held, 1)));
    world.run().unwrap();
    assert_eq!(world.written(), "");
    assert_eq!(world.handled, [0_u64; 0]);
}

#[test]
fn a_standby_takes_over_after_the_patience_and_doubles_it() {
    let mut world = pending_for(State::Held);
    world.run().unwrap();
    assert_eq!(world.written(), "held 0, held 4, released 4");
    assert_eq!((world.calls_of("sleep").len(), world.now_ms), (10, 1_000));
    assert_eq!(world.patiences(), [1_000, 2_000, 1_000, 1_000]);
    let warning =
        "follower mailer: it takes over from \"other\", because event 1 has been pending for 1000 ms";
    assert_eq!(world.log, [(Notice::Warning, warning.into())]);
}

#[test]
fn the_patience_grows_to_sixteen_times_the_setting() {
    let mut world = World::new("a");
    world.register("mailer", &Checkpoint { patience_ms: 9_000, ..checkpoint(State::Failed, 0) });
    world.run().unwrap();
    assert_eq!((world.now_ms, world.patiences()[1]), (9_000, 16_000));
    let warning =
        "follower mailer: it takes over from \"other\", because event 1 has been pending for 9000 ms";
    assert_eq!(world.log, [(Notice::Warning, warning.into())]);
}

#[test]
fn a_standby_with_a_long_patience_looks_four_times_a_second() {
    let mut world = pending_for(State::Held);
    world.settings = Settings::new("mailer", source("a"), After::START, 30_000).unwrap();
    world.run().unwrap();
    assert_eq!((world.calls_of("sleep").len(), world.now_ms), (4, 1_000));
}

#[test]
fn a_new_checkpoint_restarts_the_patience() {
    let mut world = pending_for(State::Held);
    world.before("sleep at 400", |world| world.renew(0));
    world.run().unwrap();
    assert_eq!(world.now_ms, 1_500);
}

#[test]
fn an_outage_of_the_store_restarts_the_patience() {
    let mut world = pending_for(State::Held);
    world.before("sleep at 400", |_| {});
    world.fail("find", failure(Cause::Temporary));
    world.run().unwrap();
    assert_eq!(world.now_ms, 1_600);
}

#[test]
fn a_closed_standby_leaves_the_name_alone() {
    let mut world = pending_for(State::Held);
    world.before("sleep", |world| world.is_closing = true);
    world.run().unwrap();
    assert_eq!(world.written(), "");
    assert_eq!(world.calls.last().unwrap(), "sleep at 0");
}

#[test]
fn an_instance_that_is_closed_during_its_first_look_claims_nothing() {
    for mut world in [World::new("a"), pending_for(State::Held)] {
        world.before("find", |world| world.is_closing = true);
        world.run().unwrap();
        assert_eq!(world.written(), "");
    }
}

#[test]
fn a_holder_releases_a_name_that_was_renewed_meanwhile() {
    let mut world = World::new("x");
    world.before("append released", |world| world.renew(3));
    world.run().unwrap();
    assert_eq!(world.written(), "name+held 0, released 3");
}

#[test]
fn the_claim_of_a_moved_name_settles_its_query_even_without_work() {
    let places = [
        checkpoint(State::Moved, 1),
        Checkpoint { query: Some(source("b")), ..checkpoint(State::Moved, 1) },
        Checkpoint { query: None, ..checkpoint(State::Released, 1) },
    ];
    for place in places {
        let mut world = World::new("a");
        world.register("mailer", &place);
        world.run().unwrap();
        assert_eq!(world.written(), "held 1, released 1");
        assert_eq!(world.checkpoints()[1].query, Some(source("a")));
    }
}

#[test]
fn an_instance_refuses_a_retired_name_and_another_query() {
    let mut world = pending_for(State::Retired);
    assert_fails(
        world.run(),
        Cause::Refused,
        "continue there with `strandline followers STORE --move mailer`",
    );

    let mut world = pending_for(State::Released);
    world.settings = mailer(source("b"), After::START);
    assert_fails(world.run(), Cause::Refused, r#"but this program has [{"sources":["b"]}]"#);
    assert_eq!(world.written(), "");
}

#[test]
fn an_instance_refuses_a_checkpoint_that_it_cannot_read() {
    let payloads = [("{}", "repair the name with"), (r#"{"version":4}"#, "upgrade this program")];
    for (payload, advice) in payloads {
        let mut world = World::new("a");
        world.put_payload("mailer", payload);
        assert_fails(world.run(), Cause::Refused, advice);
    }
}

#[test]
fn an_instance_refuses_a_checkpoint_whose_events_were_renumbered() {
    let naming = |seq| Checkpoint {
        landmarks: vec![Landmark { seq: Seq::new(seq), checksum: 0 }],
        ..checkpoint(State::Released, 1)
    };
    for renumbered in [checkpoint(State::Released, 3), naming(3), naming(4), naming(1)] {
        let mut world = World::new("a");
        world.register("mailer", &renumbered);
        assert_fails(world.run(), Cause::StalePosition, "its checkpoint, event 3, names other events");
    }

    let mut world = World::new("a");
    world.register("mailer", &naming(1));
    world.trim_to(2);
    assert_eq!(world.run(), Ok(()), "a trimmed landmark proves nothing");
}

#[test]
fn a_trim_of_events_that_a_name_has_not_passed_ends_its_instances() {
    for state in [State::Held, State::Moved] {
        let mut world = pending_for(state);
        world.trim_to(2);
        assert_fails(world.run(), Cause::MissingEvents, "some events after its checkpoint at 0 were trimmed");
        assert_eq!(world.handled, [0_u64; 0]);
    }
}

#[test]
fn only_the_holder_of_an_earlier_lock_is_replaced_at_once() {
    let [old, new] = [1, 2].map(|id| Some(LockId::exclusive(id)));
    let [old_shared, new_shared] = [1, 2].map(|id| Some(LockId::shareable(id)));
    let cases = [
        (old, new, 0),
        (old, new_shared, 0),
        (old_shared, new_shared, 0),
        (old_shared, new, 1_000),
        (new, new, 1_000),
        (old, None, 1_000),
        (None, new, 1_000),
    ];
    for state in [State::Held, State::Failed] {
        for (stated, own, waited_ms) in cases {
            let mut world = World::new("a");
            world.register("mailer", &Checkpoint { lock: stated, ..checkpoint(state, 0) });
            world.lock = own;
            world.run().unwrap();
            assert_eq!((&world.handled[..], world.now_ms), (&[1][..], waited_ms), "{stated:?} {own:?}");
            let locks = Vec::from_iter(world.checkpoints().iter().map(|checkpoint| checkpoint.lock));
            assert_eq!(locks, [stated, own, own, None]);
        }
    }
}
