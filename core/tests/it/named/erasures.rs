//! A holder whose page may have payloads that were erased since.

use strandline_core::storage::OwnedDraft;
use strandline_core::store::Cause;
use strandline_core::store::erase::NOTICE_TYPE;

use super::{World, assert_fails, failure};

fn replying(events: &str) -> World {
    let mut world = World::new(events);
    world.is_replying = true;
    world
}

fn erase(world: &mut World) {
    world.append(vec![OwnedDraft::new(NOTICE_TYPE, "strandline", r#"{"events":[3]}"#)]);
}

#[test]
fn a_notice_makes_a_holder_read_the_rest_of_its_page_again() {
    let mut world = replying("a a a");
    world.before("handle 1", erase);
    world.run().unwrap();
    assert_eq!(world.handled, [1, 2, 3]);
    assert_eq!(world.calls_of("find work")[..2], ["find work 0..6", "find work 1..6"]);
    assert_eq!(world.calls_of("find notice"), ["find notice 5..9 limit 1 backwards"]);
}

#[test]
fn a_long_batch_is_read_again_without_losing_its_returned_events() {
    let mut world = replying("aaa");
    world.handler_ms = 250;
    world.before("handle 1", erase);
    world.run().unwrap();
    assert_eq!(world.handled, [1, 2, 3]);
    assert_eq!(world.calls_of("find work 1.."), ["find work 1..6"]);
    assert!(world.written().contains("r+r+r+held 5"));
}

#[test]
fn only_the_events_of_others_cost_a_search_and_only_a_notice_costs_a_page() {
    let mut world = replying("a a a");
    world.before("handle 2", |world| world.write("x"));
    world.run().unwrap();
    assert_eq!(world.calls_of("find notice").len(), 1);
    assert_eq!(world.calls_of("find work 2.."), [""; 0]);
}

#[test]
fn a_search_that_cannot_rule_a_notice_out_counts_as_one() {
    let mut world = replying("a a");
    world.before("handle 1", |world| world.write("x"));
    world.fail("find notice", failure(Cause::MissingEvents));
    world.run().unwrap();
    assert_eq!(world.calls_of("find work 1..").len(), 1);

    let mut world = replying("a a");
    world.before("handle 1", |world| world.write("x"));
    world.fail("find notice", failure(Cause::Corrupt));
    assert_fails(world.run(), Cause::Corrupt, "injected");
    assert_eq!(world.handled, [1]);
}

#[test]
fn a_slow_search_for_a_notice_does_not_count_as_work() {
    let mut world = World::new("aaa");
    world.before("handle 1", |world| world.now_ms += 250);
    world.before("append held", |world| world.write("x"));
    world.before("find notice", |world| world.now_ms += 250);
    world.run().unwrap();
    assert_eq!(world.written(), "name+held 0, held 0, held 5, released 5");
}

#[test]
fn a_notice_is_found_after_an_append_that_was_repeated_and_refused() {
    let mut world = replying("x a a");
    world.settings = world.settings.clone().checkpoint_every(1).unwrap();
    world.before("handle 2", erase);
    world.before("append r+held", |world| world.renew(1));
    world.fail("append r+held", failure(Cause::TooLong));
    world.run().unwrap();
    assert_eq!(world.calls_of("find work 2..").len(), 1);
}
