//! Accidents that would fork a cluster without its rules.

use super::takeover::Failure;
use super::*;

fn assert_no_fork(accident: fn(&mut World<'_>) -> Result<(), String>) {
    for is_session in [false, true] {
        let mut trace = Trace::silent();
        let mut world = World::new(1, is_session, &mut trace);
        world.found().unwrap();
        world.run_for(2_000).unwrap();
        assert_eq!(accident(&mut world), Ok(()), "is_session: {is_session}");
    }
}

#[test]
fn a_stale_node_starts_first_after_a_full_stop_and_a_lost_log() {
    assert_no_fork(|world| {
        world.kill(0);
        world.run_for(5_000)?;
        world.blackout();
        world.start(0, 0);
        world.run_for(10_000)?;
        world.heal()
    });
}

#[test]
fn an_old_directory_with_the_same_last_event_returns_after_a_restore() {
    assert_no_fork(|world| {
        world.stop_in_step()?;
        let backup = world.directories[0].copy("a");
        world.directories[2].events.extend(["ann".into(), "tour".into(), "tour".into()]);
        world.lose_log();
        world.directories[0] = backup;
        world.sells = false;
        assert_eq!(world.take_over(0, true)?, Ok(()));
        world.start(0, 0);
        world.run_until_ready(&[0])?;
        // The node appends these events, one to each record.
        for event in ["bob", "tour", "tour"] {
            world.directories[0].events.push(event.into());
            world.run_for(500)?;
        }
        world.acknowledge(0)?;

        world.sells = true;
        world.start(2, 0);
        world.run_for(5_000)?;
        world.heal()
    });
}

#[test]
fn two_nodes_move_to_other_servers_and_one_keeps_the_old_flags() {
    assert_no_fork(|world| {
        world.stop_in_step()?;
        world.start(0, 2);
        world.start(1, 2);
        world.run_for(10_000)?;
        world.start(2, 0);
        world.run_for(10_000)?;
        world.heal()
    });
}

/// Lets the other nodes sell without node 0, and kills them.
fn leave_behind(world: &mut World<'_>) -> Result<(), String> {
    world.run_for(2_500)?;
    world.kill(1);
    world.kill(2);
    world.run_for(5_000)
}

#[test]
fn a_stale_node_starts_first_on_a_restored_log() {
    assert_no_fork(|world| {
        world.kill(0);
        let backup = world.back_up_log();
        leave_behind(world)?;
        world.restore_log(&backup)?;
        world.start(0, 0);
        world.run_for(10_000)?;
        world.heal()
    });
}

#[test]
fn the_log_is_restored_under_a_stale_node_that_keeps_running() {
    assert_no_fork(|world| {
        world.freeze(0, true);
        let backup = world.back_up_log();
        leave_behind(world)?;
        world.restore_log(&backup)?;
        world.freeze(0, false);
        world.run_for(10_000)?;
        world.heal()
    });
}

#[test]
fn a_stale_node_runs_alone_after_the_label_has_vanished() {
    assert_no_fork(|world| {
        world.kill(0);
        world.run_for(5_000)?;
        world.stop_in_step()?;
        world.reset_label(None);
        world.sell_alone(0)?;
        world.heal()
    });
}

#[test]
fn an_older_label_is_written_after_a_takeover() {
    assert_no_fork(|world| {
        world.stop_in_step()?;
        let older = world.back_up_log();
        assert_eq!(world.take_over(1, false)?, Ok(()));
        assert!(world.sell_alone(1)?);
        world.reset_label(Some(&older));
        world.sell_alone(0)?;
        world.heal()
    });
}

#[test]
fn a_killed_node_starts_without_its_servers() {
    assert_no_fork(|world| {
        world.kill(0);
        leave_behind(world)?;
        world.sell_alone(0)?;
        world.heal()
    });
}

#[test]
fn a_stale_node_erases_without_a_takeover() {
    assert_no_fork(|world| {
        world.kill(0);
        leave_behind(world)?;
        world.lose_log();
        world.erase(0)?;
        world.heal()
    });
}

#[test]
fn one_node_gets_a_new_name_without_a_takeover() {
    assert_no_fork(|world| {
        world.stop_in_step()?;
        world.start(0, 1);
        world.run_for(10_000)?;
        world.start(1, 0);
        world.run_for(10_000)?;
        world.heal()
    });
}

#[test]
fn a_takeover_crashes_after_each_of_its_steps() {
    fn crash_after<const STEPS: u32>(world: &mut World<'_>) -> Result<(), String> {
        world.stop_in_step()?;
        world.takeover_steps = Some(STEPS);
        assert_eq!(world.take_over(0, false)?, Err(Failure::Crashed));
        world.sell_alone(0)?;
        world.sell_alone(1).map_err(|fork| format!("after step {STEPS}: {fork}"))?;
        assert_eq!(world.take_over(0, false)?, Ok(()));
        world.heal()
    }
    for accident in [crash_after::<4>, crash_after::<3>, crash_after::<2>, crash_after::<1>] {
        assert_no_fork(accident);
    }
}

#[test]
fn a_directory_behind_the_trimmed_log_forces_a_takeover() {
    assert_no_fork(|world| {
        world.kill(0);
        world.run_for(30_000)?;
        world.trim_log();
        world.stop_in_step()?;
        assert_eq!(world.take_over(1, false)?, Ok(()));
        assert!(world.take_over(0, true)?.is_err());
        world.start(1, 0);
        world.run_until_ready(&[1])?;
        world.heal()
    });
}

#[test]
fn the_node_that_begins_a_log_crashes_before_it_joins() {
    assert_no_fork(|world| {
        world.kill(1);
        world.kill(2);
        world.run_for(5_000)?;
        world.blackout();
        ALL.into_iter().for_each(|node| world.start(node, 0));
        world.run_for(2_000)?;
        let waiting = world.directories[0].clone();
        while world.sites[0].is_lost() {
            world.tick()?;
        }
        world.kill(0);
        world.directories[0] = waiting;
        world.heal()
    });
}

#[test]
fn a_directory_with_the_same_last_event_returns_after_force_on_a_restored_log() {
    assert_no_fork(|world| {
        world.stop_in_step()?;
        let backup = world.back_up_log();
        world.directories[2].events.extend(["ann".into(), "tour".into(), "tour".into()]);
        world.restore_log(&backup)?;
        world.sells = false;
        world.force(&[0])?;
        for event in ["bob", "tour", "tour"] {
            world.directories[0].events.push(event.into());
            world.run_for(500)?;
        }
        world.acknowledge(0)?;
        world.sells = true;
        world.heal()
    });
}

#[test]
fn the_only_seat_crashes_while_it_joins_a_restored_log_that_is_then_lost() {
    assert_no_fork(|world| {
        world.stop_in_step()?;
        world.lose_log();
        world.force(&[0])?;
        let backup = world.back_up_log();
        world.run_for(5_000)?;
        world.kill(0);
        world.restore_log(&backup)?;
        world.start(0, 0);
        while world.processes[0].as_ref().is_some_and(|process| process.follows.is_none()) {
            world.tick()?;
        }
        world.blackout();
        world.heal()
    });
}

#[test]
fn all_members_die_before_they_store_the_seat_of_a_newcomer() {
    assert_no_fork(|world| {
        let old = world.directories[2].clone();
        world.give_copy(2, 0);
        world.start(2, 0);
        while world.processes[2].as_ref().is_some_and(|process| process.follows.is_none()) {
            world.tick()?;
        }
        world.kill(0);
        world.kill(1);
        world.run_for(10_000)?;
        world.blackout();
        world.directories[2] = old;
        world.heal()
    });
}

#[test]
fn a_node_that_has_missed_a_newcomer_learns_its_seat_from_an_answer() {
    assert_no_fork(|world| {
        world.stop_in_step()?;
        world.sells = false;
        world.heal()?;
        world.kill(0);
        let old = world.directories[2].clone();
        world.give_copy(2, 1);
        world.start(2, 0);
        world.run_until_ready(&[1, 2])?;
        world.kill(1);

        // Only the newcomer has these events.
        world.sells = true;
        world.run_for(5_000)?;
        world.blackout();
        world.directories[2] = old;
        world.has_lost_seat = true;
        ALL.into_iter().for_each(|node| world.start(node, 0));
        world.run_for(10_000)?;
        world.heal()
    });
}

#[test]
fn no_episode_forks_or_blocks_the_cluster() {
    for seed in 0..10 {
        assert_eq!(run_life(seed, &mut Trace::silent()), Ok(()), "seed {seed}");
    }
}
