//! The results that a holder keeps, so that it repeats only a failed event.

use strandline_core::storage::OwnedDraft;
use strandline_core::store::Cause;
use strandline_core::store::erase::NOTICE_TYPE;
use strandline_core::store::named::{Last, State};

use super::{World, checkpoint, failure};

fn fail_on(world: &mut World, seq: u64) {
    world.results.insert(seq, Last::Failed("no mail".into()));
}

fn failing(events: &str, seq: u64) -> World {
    let mut world = World::new(events);
    fail_on(&mut world, seq);
    world
}

#[test]
fn the_kept_results_are_stored_with_the_end_of_their_batch() {
    for page_max in [1, 2, usize::MAX] {
        let mut world = failing("aaaaa", 3);
        world.page_max = page_max;
        world.results.insert(2, Last::Returned(vec![OwnedDraft::new("t", "second", "")]));
        world.results.insert(5, Last::Returned(vec![OwnedDraft::new("t", "fifth", "")]));
        world.before("append failed", |world| fail_on(world, 3));
        world.before("append failed", |world| fail_on(world, 4));
        world.run().unwrap();
        assert_eq!(world.handled, [1, 2, 3, 3, 3, 4, 4, 5]);
        let attempts = "failed 0, held 0, ".repeat(3);
        assert_eq!(world.written(), format!("name+held 0, {attempts}second+fifth+held 13, released 13"));
        assert_eq!(world.now_ms, 100 + 200 + 100);
    }
}

#[test]
fn other_instances_wait_for_a_long_pause_only_if_the_holder_keeps_results() {
    for (seq, patience_ms) in [(1, 1_000), (2, 2 * 3_200)] {
        let mut world = failing("aa", seq);
        for _ in 0..5 {
            world.before("append failed", move |world| fail_on(world, seq));
        }
        world.run().unwrap();
        assert_eq!((world.patiences()[11], world.now_ms), (patience_ms, 6_300));
        assert!(world.log[5].1.contains("tries again in 3200 ms"), "{:?}", world.log);
    }
}

#[test]
fn a_slow_store_does_not_delay_the_next_attempt() {
    let mut world = failing("aa", 2);
    world.before("sleep at 0", |world| world.now_ms += 900);
    world.run().unwrap();
    assert_eq!(world.now_ms, 1_000);
}

#[test]
fn of_a_batch_that_is_too_long_only_the_largest_result_is_a_failure() {
    let mut world = World::new("aaa");
    world.is_replying = true;
    world.append_max = 4;
    world.results.insert(2, Last::Returned(vec![OwnedDraft::new("t", "r", ""); 2]));
    world.run().unwrap();
    assert_eq!(world.handled, [1, 2, 3, 2]);
    assert_eq!(world.written(), "name+held 0, failed 0, held 0, r+r+r+held 7, released 7");
}

#[test]
fn a_move_lets_the_handler_get_the_whole_batch_again() {
    let mut world = failing("aa", 2);
    world.before("sleep", |world| {
        let mut moved = checkpoint(State::Moved, 0);
        moved.holder = None;
        world.put("mailer", &moved);
    });
    world.run().unwrap();
    assert_eq!(world.handled, [1, 2, 1, 2]);
}

#[test]
fn no_result_counts_for_an_event_that_a_restore_has_replaced() {
    let mut world = World::new("");
    world.before("wait", |world| world.write("aa"));
    fail_on(&mut world, 4);
    world.before("sleep", |world| {
        world.restore(2);
        world.append(vec![OwnedDraft::new("new", "a", ""); 2]);
    });
    world.run().unwrap();
    assert_eq!(world.handled, [3, 4, 3, 4]);
}

#[test]
fn the_results_outlast_a_trim_of_the_previous_checkpoint() {
    let mut world = World::new("a");
    world.is_replying = true;
    world.fail("append r+held", failure(Cause::MissingEvents));
    world.run().unwrap();
    assert_eq!(world.handled, [1]);
    assert_eq!(world.written(), "name+held 0, r+held 3, released 3");
}

#[test]
fn an_erasure_takes_back_only_the_returned_events_of_its_own_events_and_only_once() {
    let mut world = failing("aaa", 3);
    world.is_replying = true;
    world.page_max = 1;
    world.results.insert(1, Last::Returned(vec![OwnedDraft::new("t", "personal", "")]));
    world.before("sleep", |world| {
        for payload in [r#"{"events":[1]}"#, r#"{"events":[]}"#] {
            world.append(vec![OwnedDraft::new(NOTICE_TYPE, "strandline", payload)]);
        }
        fail_on(world, 3);
    });
    world.run().unwrap();
    assert_eq!(world.handled, [1, 2, 3, 1, 3, 3]);
    assert!(world.written().contains(", r+r+r+held "));
}

#[test]
fn a_search_that_cannot_rule_an_erasure_out_takes_back_all_returned_events() {
    let mut world = failing("aaa", 3);
    world.results.insert(2, Last::Returned(vec![OwnedDraft::new("t", "personal", "")]));
    world.fail("find notice", failure(Cause::MissingEvents));
    world.run().unwrap();
    assert_eq!(world.handled, [1, 2, 3, 2, 3]);
    assert!(world.returned().is_empty());
}
