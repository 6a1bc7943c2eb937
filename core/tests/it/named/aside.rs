//! The pauses between the attempts at an event, and setting it aside.

use strandline_core::storage::OwnedDraft;
use strandline_core::store::named::Last;

use super::World;

fn broken(events: &str, seq: u64, attempts: Option<u32>, limit: Option<usize>) -> World {
    let mut world = World::new(events);
    world.broken = Some(seq);
    world.limit = limit;
    if let Some(attempts) = attempts {
        world.settings = world.settings.clone().set_aside_after(attempts).unwrap();
    }
    world
}

#[test]
fn the_pause_doubles_up_to_a_minute_whatever_the_patience_is() {
    for limit in [None, Some(2)] {
        let mut world = broken("a", 1, Some(13), limit);
        world.run().unwrap();
        let pauses = Vec::from_iter(world.handled_at.windows(2).map(|pair| pair[1] - pair[0]));
        assert_eq!(pauses, [100, 200, 400, 800, 1_600, 3_200, 6_400, 12_800, 25_600, 51_200, 60_000, 60_000]);
    }
}

#[test]
fn the_events_that_set_an_event_aside_take_its_place() {
    for limit in [None, Some(1)] {
        let mut world = broken("a a a", 2, Some(3), limit);
        world.is_replying = true;
        world.run().unwrap();
        assert_eq!(world.set_aside, [(2, "broken".to_owned())]);
        assert_eq!(world.handled.iter().filter(|seq| **seq == 2).count(), 3);
        assert_eq!(world.returned(), ["r", "aside", "r"]);
        assert_eq!(world.checkpoints().pop().unwrap().failed, None);
    }
}

#[test]
fn the_attempts_outlast_a_restart() {
    for limit in [None, Some(2)] {
        let mut world = broken("a", 1, Some(3), limit);
        for _ in 0..3 {
            assert!(world.set_aside.is_empty());
            world.before("handle 1", |world| world.is_closing = true);
            world.run().unwrap();
        }
        assert_eq!((world.handled.len(), world.returned()), (3, vec!["aside".to_owned()]));
    }
}

#[test]
fn if_the_second_function_fails_too_the_attempts_continue() {
    for limit in [None, Some(2)] {
        let mut world = broken("a", 1, Some(1), limit);
        world.next_aside = Some(Last::Failed("no disk".into()));
        world.run().unwrap();
        assert_eq!(world.handled_at, [0, 100]);
        assert!(
            world.log[0].1.contains("broken, and setting it aside has failed too: no disk"),
            "{:?}",
            world.log
        );
        assert_eq!(world.returned(), ["aside"]);
    }
}

#[test]
fn a_result_that_the_store_refuses_is_set_aside_too() {
    for limit in [None, Some(2)] {
        let mut world = broken("a", 9, Some(1), limit);
        world.append_max = 2;
        world.results.insert(1, Last::Returned(vec![OwnedDraft::new("t", "r", ""); 2]));
        world.run().unwrap();
        assert!(world.set_aside[0].1.contains("the store has refused"));
        assert_eq!((&world.handled[..], world.returned()), (&[1][..], vec!["aside".to_owned()]));
    }
}

#[test]
fn refused_events_of_the_second_function_lead_to_another_attempt() {
    let too_long = || Last::Returned(vec![OwnedDraft::new("t", "r", ""); 2]);
    for (limit, pause_ms) in [(None, 100), (Some(2), 200)] {
        let mut world = broken("a", 1, Some(1), limit);
        world.append_max = 2;
        world.next_aside = Some(too_long());
        world.before("append failed", move |world| {
            world.broken = None;
            world.results.insert(1, too_long());
        });
        world.run().unwrap();
        assert_eq!((world.now_ms, world.returned()), (pause_ms, vec!["aside".to_owned()]));
    }
}
