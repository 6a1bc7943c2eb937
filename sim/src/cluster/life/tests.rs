//! Accidents that would fork a cluster if its nodes had no seats.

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
        world.stop(0);
        world.run_for(5_000)?;
        world.blackout();
        world.start(0, 0);
        world.run_for(10_000)?;
        world.heal(&[])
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
        world.start_first(0);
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
        world.heal(&[2])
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
        world.heal(&[])
    });
}

#[test]
fn no_episode_forks_or_blocks_the_cluster() {
    for seed in 0..10 {
        assert_eq!(run_life(seed, &mut Trace::silent()), Ok(()), "seed {seed}");
    }
}
