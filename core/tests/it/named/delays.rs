//! Followers that handle each event some time after its own.

use strandline_core::storage::OwnedDraft;
use strandline_core::store::named::{Names, TrimPlan, list};
use strandline_core::store::{After, Cause};
use strandline_core::{Seq, Timestamp};

use super::{World, assert_fails, finish, mailer};
use crate::store::source;

const DELAY_MS: u64 = 900_000;
const YEAR_MS: u64 = 365 * 86_400_000;

/// Returns a world with one event of the source `a` at each time.
fn delayed(times: &[u64]) -> World {
    let mut world = World::new("");
    world.settings = world.settings.clone().delay(DELAY_MS);
    for time in times {
        world.event_time_ms = *time;
        world.write("a");
    }
    world.event_time_ms = 0;
    world
}

fn close_at_first_wait(world: &mut World) {
    world.before("wait", |world| world.is_closing = true);
    world.run().unwrap();
}

#[test]
fn each_event_is_read_and_handled_when_it_is_due() {
    for limit in [None, Some(4)] {
        let mut world = delayed(&[0, 0, 5_000, 7_000]);
        world.limit = limit;
        world.run().unwrap();
        assert_eq!(world.handled, [1, 2, 3, 4]);
        assert_eq!(world.handled_at, [0, 0, 5_000, 7_000].map(|time| time + DELAY_MS));
        assert_eq!(
            world.calls_of("wait").len(),
            15 + 2 + 1,
            "one look a minute, and one for each later time"
        );
        assert!(world.calls_of("sleep").is_empty());
    }
}

#[test]
fn an_event_that_becomes_due_during_a_call_starts_at_the_next_look() {
    for (stall_ms, started_at) in [(0, 500), (600, 700)] {
        let mut world = delayed(&[0, 500]);
        world.limit = Some(2);
        world.durations.insert(1, 900);
        world.before("finish", move |world| world.now_ms += stall_ms);
        world.run().unwrap();
        assert_eq!(world.handled_at, [DELAY_MS, DELAY_MS + started_at]);
    }
}

#[test]
fn a_close_does_not_wait_and_a_restart_does_not_begin_the_delay_again() {
    let mut world = delayed(&[0]);
    close_at_first_wait(&mut world);
    assert_eq!(world.written(), "name+held 0, released 0");
    world.now_ms = DELAY_MS - 1;
    world.run().unwrap();
    assert_eq!(world.handled_at, [DELAY_MS]);
}

#[test]
fn a_stray_time_counts_from_the_first_wait_even_after_restarts() {
    let mut world = delayed(&[YEAR_MS, 2 * YEAR_MS, 0]);
    world.now_ms = 1_000;
    close_at_first_wait(&mut world);
    world.now_ms = 500_000;
    close_at_first_wait(&mut world);
    world.run().unwrap();
    assert_eq!(world.handled_at, [1_000 + DELAY_MS; 3]);
}

#[test]
fn a_time_that_is_only_a_little_ahead_counts() {
    for ahead_ms in [30_000, 300_000] {
        let mut world = delayed(&[ahead_ms]);
        world.run().unwrap();
        assert_eq!(world.handled_at, [ahead_ms + DELAY_MS]);
    }
}

#[test]
fn an_instance_with_another_delay_is_refused() {
    let mut world = delayed(&[0]);
    close_at_first_wait(&mut world);
    assert!(world.checkpoints().iter().all(|it| it.encode().starts_with(r#"{"version":3,"#)));
    for (ms, text) in [(0, "no delay"), (1, "a delay of 1 ms")] {
        world.settings = mailer(source("a"), After::START).delay(ms);
        assert_fails(
            world.run(),
            Cause::Refused,
            &format!("a delay of 900000 ms, but this program has {text}"),
        );
    }
    assert!(world.handled.is_empty());

    let mut world = World::new("a");
    world.run().unwrap();
    world.settings = world.settings.clone().delay(DELAY_MS);
    assert_fails(world.run(), Cause::Refused, "the name has no delay");
}

#[test]
fn a_waiting_event_is_no_lag_but_a_trim_would_strand_it() {
    let mut world = delayed(&[0, 5_000]);
    close_at_first_wait(&mut world);
    let first = world.first();
    let mut lag_at = |now_ms: u64| {
        let now = Timestamp::from_millis(now_ms.cast_signed());
        let statuses = finish(list(&mut world, &mut Names::default(), first, now)).unwrap();
        statuses[0].pending.map(|pending| (pending.count, pending.since.as_millis().cast_unsigned()))
    };
    assert_eq!(lag_at(DELAY_MS - 1), None);
    assert_eq!(lag_at(DELAY_MS), Some((1, DELAY_MS)));
    assert_eq!(lag_at(YEAR_MS), Some((2, DELAY_MS)));

    let plan = finish(TrimPlan::new(&mut world, first, Seq::new(2))).unwrap();
    assert_eq!(plan.stranded()[0].event, Some(Seq::new(1)));
}

#[test]
fn a_checkpoint_stops_inside_a_batch_whose_next_event_is_not_due() {
    for limit in [None, Some(4)] {
        let mut world = delayed(&[]);
        world.limit = limit;
        let at = |ms| OwnedDraft::new("t", "a", "").at(Timestamp::from_millis(ms));
        world.append(vec![at(0), at(5_000)]);
        world.run().unwrap();
        assert_eq!(world.handled_at, [DELAY_MS, 5_000 + DELAY_MS]);
        assert_eq!(world.written(), "name+held 0, held 1 inside, held 5, released 5");
    }
}

#[test]
fn a_stray_time_does_not_hide_that_no_instance_runs() {
    let mut world = delayed(&[]);
    close_at_first_wait(&mut world);
    for time in [YEAR_MS, 0] {
        world.event_time_ms = time;
        world.write("a");
    }
    let first = world.first();
    let now = Timestamp::from_millis(DELAY_MS.cast_signed());
    let statuses = finish(list(&mut world, &mut Names::default(), first, now)).unwrap();
    assert_eq!(statuses[0].pending.map(|pending| pending.count), Some(1));
}
