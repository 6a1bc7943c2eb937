//! Which events a holder handles, and which checkpoints cover them.

use strandline_core::Seq;
use strandline_core::storage::{Filter, OwnedDraft};
use strandline_core::store::erase::NOTICE_TYPE;
use strandline_core::store::named::{CHECKPOINT_TYPE, Last, NAMES_TYPE, Notice, State};
use strandline_core::store::{After, Cause};

use super::{World, assert_fails, checkpoint, failure, mailer};
use crate::store::source;

fn replying(events: &str) -> World {
    let mut world = World::new(events);
    world.is_replying = true;
    world
}

fn failing(events: &str, seq: u64) -> World {
    let mut world = World::new(events);
    world.results.insert(seq, Last::Failed("no mail".into()));
    world
}

#[test]
fn returned_events_are_stored_with_the_end_of_their_atomic_batch() {
    for page_max in [1, 2, usize::MAX] {
        let mut world = replying("a aa ax a");
        world.page_max = page_max;
        world.run().unwrap();
        assert_eq!(world.handled, [1, 2, 3, 4, 6]);
        assert_eq!(world.written(), "name+held 0, r+held 1, r+r+held 3, r+held 5, r+held 8, released 8");
        assert_eq!(world.calls_of("find any 5.."), [""; 0], "the frame shows that event 6 ends its batch");
    }
}

#[test]
fn a_checkpoint_follows_each_tenth_of_a_second() {
    let mut world = World::new("a a a a a");
    world.handler_ms = 50;
    world.run().unwrap();
    assert_eq!(world.written(), "name+held 0, held 2, held 4, held 7, released 7");
}

#[test]
fn a_slow_search_stores_no_checkpoint_without_work() {
    let mut world = World::new("a");
    world.before("find work", |world| world.now_ms += 500);
    world.run().unwrap();
    assert_eq!(world.written(), "name+held 0, held 3, released 3");
}

#[test]
fn a_long_atomic_batch_shows_progress_but_is_not_passed() {
    let mut world = World::new("a aaaaa");
    world.handler_ms = 125;
    world.run().unwrap();
    assert_eq!(world.handled, [1, 2, 3, 4, 5, 6]);
    assert_eq!(world.written(), "name+held 0, held 1, held 1, held 1, held 8, released 8");
}

#[test]
fn the_patience_is_four_times_the_work_of_a_checkpoint() {
    let mut world = World::new("a");
    world.handler_ms = 600;
    world.run().unwrap();
    assert_eq!(world.patiences(), [1_000, 2_400, 2_400]);
}

#[test]
fn only_a_new_place_lowers_the_patience() {
    let mut world = World::new("aa");
    world.register("mailer", &checkpoint(State::Held, 0));
    world.handler_ms = 250;
    world.run().unwrap();
    assert_eq!(world.written(), "held 0, held 0, held 5, released 5");
    assert_eq!(world.patiences(), [1_000, 2_000, 2_000, 1_000, 1_000]);
}

#[test]
fn a_closed_holder_finishes_its_atomic_batch_and_begins_no_other() {
    let mut world = World::new("aa a");
    world.before("handle 1", |world| world.is_closing = true);
    world.run().unwrap();
    assert_eq!(world.handled, [1, 2]);
    assert_eq!(world.written(), "name+held 0, held 2, released 2");
}

#[test]
fn an_interrupted_handler_passes_only_the_earlier_batches() {
    let mut world = World::new("a aa");
    world.results.insert(3, Last::Interrupted);
    world.run().unwrap();
    assert_eq!(world.written(), "name+held 0, held 1, released 1");
}

#[test]
fn after_a_failure_only_the_failed_event_is_handled_again_but_no_checkpoint_splits_its_batch() {
    let mut world = failing("a aaa", 3);
    world.run().unwrap();
    assert_eq!(world.handled, [1, 2, 3, 3, 4]);
    assert_eq!(world.written(), "name+held 0, failed 1, held 1, held 8, released 8");
    assert_eq!(world.now_ms, 100);
    let failed = Vec::from_iter(world.checkpoints().iter().map(|checkpoint| checkpoint.failed.map(Seq::get)));
    assert_eq!(failed, [None, Some(3), Some(3), None, None]);

    let [(Notice::Error, message)] = &world.log[..] else { panic!("{:?}", world.log) };
    assert!(message.contains("failed on event 3: no mail"), "{message}");
    assert!(message.contains("--move mailer --through 4`"), "{message}");
}

#[test]
fn a_slow_failure_raises_the_patience_only_with_progress() {
    for (events, seq, patience_ms) in [("a", 1, 1_000), ("a a", 2, 2_400)] {
        let mut world = failing(events, seq);
        world.before(&format!("handle {seq}"), |world| world.now_ms += 600);
        world.run().unwrap();
        assert_eq!(world.patiences()[1], patience_ms);
    }
}

#[test]
fn the_start_of_a_long_atomic_batch_is_searched_in_pages() {
    let mut world = failing(&format!("a a {} a", "a".repeat(70)), 72);
    world.run().unwrap();
    assert!(world.written().starts_with("name+held 0, failed 2, "));
    let searches =
        ["find work 0..76", "find work 0..72 limit 64 backwards", "find work 0..8 limit 64 backwards"];
    assert_eq!(world.calls_of("find work 0.."), searches);
}

#[test]
fn an_invalid_returned_event_counts_as_a_failure() {
    let reserved = OwnedDraft::new("t", "r", "").tag(&format!("strandline.call:{}", "0".repeat(32)));
    let forged = [CHECKPOINT_TYPE, NAMES_TYPE, NOTICE_TYPE].map(|forged| OwnedDraft::new(forged, "r", "{}"));
    for invalid in [OwnedDraft::new("t", "r", "").domain(0), reserved].into_iter().chain(forged) {
        let mut world = World::new("a");
        world.results.insert(1, Last::Returned(vec![invalid]));
        world.run().unwrap();
        assert_eq!(world.written(), "name+held 0, failed 0, held 0, held 5, released 5");
        assert!(world.log[0].1.contains("it has returned an invalid event"), "{:?}", world.log);
    }
}

#[test]
fn a_refused_batch_is_the_fault_of_the_handler_only_if_it_has_returned_events() {
    for cause in [Cause::Invalid, Cause::TooLong] {
        let mut world = replying("a");
        world.fail("append r+held", failure(cause));
        world.run().unwrap();
        assert_eq!(world.written(), "name+held 0, failed 0, held 0, r+held 5, released 5");

        let mut world = World::new("a");
        world.fail("append held", failure(cause));
        assert_fails(world.run(), cause, "follower mailer: injected");
    }
}

#[test]
fn the_work_before_missing_events_is_stored() {
    let cases = [
        ("a a", "name+held 0, r+held 1, r+held 6, released 6"),
        ("ax a", "name+held 0, r+held 2, r+held 7, released 7"),
        ("aa", "name+held 0, held 0, r+r+held 5, released 5"),
    ];
    for (events, written) in cases {
        let mut world = replying(events);
        world.page_max = 1;
        world.fail("find work 1..", failure(Cause::MissingEvents));
        world.run().unwrap();
        assert_eq!(world.written(), written);
    }
}

#[test]
fn any_other_failure_of_a_search_stores_nothing() {
    let mut world = replying("a a");
    world.page_max = 1;
    world.fail("find work 1..", failure(Cause::Corrupt));
    assert_eq!(world.run().unwrap_err().message, "follower mailer: injected");
    assert_eq!(world.written(), "name+held 0");
}

#[test]
fn a_holder_that_has_lost_its_name_stores_nothing_more() {
    let mut world = replying("a a");
    world.before("append r+held", |world| world.put("mailer", &checkpoint(State::Held, 2)));
    world.run().unwrap();
    assert_eq!(world.handled, [1]);
    assert_eq!(world.written(), "name+held 0");
}

#[test]
fn a_renewal_before_the_handled_events_repeats_no_work() {
    let mut world = replying("x a");
    world.before("append r+held", |world| world.renew(1));
    world.run().unwrap();
    assert_eq!(world.handled, [2]);
    assert_eq!(world.written(), "name+held 0, r+held 4, released 4");
}

#[test]
fn a_renewal_does_not_hide_a_failure() {
    let mut world = failing("a", 1);
    world.before("append failed", |world| world.renew(0));
    world.run().unwrap();
    assert!(world.written().starts_with("name+held 0, failed 0, "));
}

#[test]
fn a_holder_never_moves_back_behind_a_renewal() {
    let mut world = World::new("x a");
    world.results.insert(2, Last::Interrupted);
    world.before("append held 0", |world| world.renew(1));
    world.run().unwrap();
    assert_eq!(world.written(), "name+held 0, released 1");
}

#[test]
fn returned_events_are_dropped_if_another_checkpoint_has_passed_their_cause() {
    let mut world = replying("a");
    world.before("append r+held", |world| world.renew(1));
    world.run().unwrap();
    assert_eq!(world.written(), "name+held 0, released 1");
}

#[test]
fn the_handler_never_gets_the_events_of_followers() {
    let of_types = |own_type| Filter::all().event_type("t").event_type(own_type);
    for filter in [Filter::all(), of_types(CHECKPOINT_TYPE), of_types(NAMES_TYPE)] {
        let mut world = World::new("a");
        world.register("audit", &checkpoint(State::Held, 0));
        world.write("a");
        world.settings = mailer(filter.into(), After::START);
        world.run().unwrap();
        assert_eq!(world.handled, [1, 4]);
    }
}

#[test]
fn events_that_only_resemble_those_of_followers_are_work() {
    let mut world = World::new("");
    for event_type in [CHECKPOINT_TYPE, NAMES_TYPE] {
        world.append(vec![OwnedDraft::new(event_type, "a", "")]);
    }
    for source in ["/strandline/follower/audit", "/strandline/followers"] {
        world.append(vec![OwnedDraft::new("t", source, "")]);
    }
    world.settings = mailer(source("a").or(Filter::all().event_type("t")), After::START);
    world.run().unwrap();
    assert_eq!(world.handled, [1, 2, 3, 4]);
}

#[test]
fn a_query_that_excludes_the_events_of_followers_is_handled_in_whole_pages() {
    let cases =
        [(Filter::all().event_type("t"), &["offer 70"][..]), (Filter::all(), &["offer 64", "offer 6"])];
    for (filter, offers) in cases {
        let mut world = World::new(&"a ".repeat(70));
        world.settings = mailer(filter.into(), After::START);
        world.run().unwrap();
        assert_eq!(world.calls_of("offer"), offers);
    }
}

#[test]
fn an_idle_holder_neither_reads_nor_passes_the_events_of_other_followers() {
    let mut world = World::new("");
    world.settings = mailer(Filter::all().into(), After::START);
    world.page_max = 1;
    for _ in 0..300 {
        world.put("audit", &checkpoint(State::Held, 0));
    }
    world.before("wait", |world| world.put("audit", &checkpoint(State::Held, 0)));
    world.run().unwrap();
    assert_eq!(world.written(), "name+held 0, released 0");
    assert_eq!(world.calls_of("find any").len(), 3, "two searches check the start, and one looks for work");
    assert_eq!(world.calls_of("wait").len(), 1);
}

#[test]
fn a_returned_event_that_matches_the_query_without_its_type_ends_the_run() {
    for (every, written) in
        [(None, "r+held 1, failed 1, released 1"), (Some(9), "r+r+failed 2 inside, released 2 inside")]
    {
        let mut world = replying("a aa");
        if let Some(matches) = every {
            world.settings = world.settings.clone().checkpoint_every(matches).unwrap();
        }
        world
            .results
            .insert(3, Last::Returned(vec![OwnedDraft::new("t", "r", ""), OwnedDraft::new("mail", "a", "")]));
        assert_fails(
            world.run(),
            Cause::Refused,
            "for event 3, the handler has returned an event of the type \"mail\"",
        );
        assert_eq!(world.handled, [1, 2, 3]);
        assert_eq!(world.written(), format!("name+held 0, {written}"));
        assert_eq!(world.checkpoints().pop().unwrap().failed, Some(Seq::new(3)));

        world.run().unwrap();
        assert_eq!(
            (world.handled.last(), world.now_ms),
            (Some(&3), 0),
            "a corrected handler gets the event at once"
        );
    }
}

#[test]
fn a_returned_event_is_handled_if_the_query_names_its_type() {
    let mut world = World::new("a");
    world.settings = mailer(Filter::all().event_type("t").into(), After::START);
    world.results.insert(1, Last::Returned(vec![OwnedDraft::new("t", "r", "")]));
    world.run().unwrap();
    assert_eq!(world.handled, [1, 4]);
}

#[test]
fn a_name_can_start_after_the_last_visible_event_of_a_batch() {
    let mut world = World::new("");
    let audit = OwnedDraft::new(CHECKPOINT_TYPE, "/strandline/follower/audit", "{}");
    world.append(vec![OwnedDraft::new("t", "a", ""), audit]);
    world.write("a");
    world.settings = mailer(source("a"), After::Number(Seq::new(1)));
    world.run().unwrap();
    assert_eq!(world.handled, [3]);
    assert!(world.written().starts_with("name+held 2, "));
}
