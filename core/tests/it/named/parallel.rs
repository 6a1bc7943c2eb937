//! Holders that handle several events at once.

use strandline_core::storage::OwnedDraft;
use strandline_core::store::Cause;
use strandline_core::store::erase::NOTICE_TYPE;
use strandline_core::store::named::{Last, State};

use super::{World, assert_fails, checkpoint, failure};

/// Returns a world with this number of events, whose calls take 200 ms each.
fn parallel(events: usize, limit: usize) -> World {
    let mut world = World::new(&"a ".repeat(events));
    world.limit = Some(limit);
    world.handler_ms = 200;
    world
}

fn reply(source: &str) -> Last {
    Last::Returned(vec![OwnedDraft::new("t", source.to_owned(), "")])
}

fn erase(world: &mut World, seq: u64) {
    world.append(vec![OwnedDraft::new(NOTICE_TYPE, "strandline", format!(r#"{{"events":[{seq}]}}"#))]);
}

/// Returns four events that finish together. The results of the first two have 64 KiB.
fn with_large_results() -> World {
    let mut world = parallel(4, 4);
    world.is_replying = true;
    let event = |payload_len: usize| OwnedDraft::new("t", "large", vec![0; payload_len]);
    let large = event(32 * 1_024 - event(0).check().unwrap());
    world.results.extend([1, 2].map(|seq| (seq, Last::Returned(vec![large.clone()]))));
    world
}

#[test]
fn calls_run_in_waves_of_the_limit() {
    let mut world = parallel(100, 32);
    world.is_replying = true;
    world.run().unwrap();
    assert_eq!(world.handled, Vec::from_iter(1..=100));
    assert_eq!((world.now_ms, world.returned().len()), (800, 100));
}

#[test]
fn results_are_stored_in_the_order_of_their_causes() {
    let mut world = parallel(3, 3);
    world.durations.extend([(1, 300), (3, 100)]);
    world.results.extend([(1, reply("one")), (2, reply("two")), (3, reply("three"))]);
    world.run().unwrap();
    assert_eq!(world.written(), "name+held 0, one+two+three+held 5, released 5");
}

#[test]
fn a_checkpoint_does_not_pass_the_newest_event_while_it_runs() {
    let mut world = parallel(1, 2);
    world.is_replying = true;
    world.before("finish", |world| world.write("a"));
    world.run().unwrap();
    assert_eq!(world.written(), "name+held 0, r+held 1, r+held 6, released 6");
}

#[test]
fn a_checkpoint_takes_no_further_result_at_the_size_limit() {
    let mut world = with_large_results();
    world.run().unwrap();
    assert_eq!(world.written(), "name+held 0, large+large+held 2, r+r+held 9, released 9");
}

#[test]
fn only_the_results_that_the_store_has_refused_together_are_stored_one_by_one() {
    let mut world = with_large_results();
    world.fail("append large+large+held", failure(Cause::TooLong));
    world.run().unwrap();
    assert_eq!(world.handled, [1, 2, 3, 4]);
    assert_eq!(world.written(), "name+held 0, large+held 1, large+held 2, r+r+held 10, released 10");
    assert_eq!(world.log, []);
}

#[test]
fn an_event_waits_for_the_stored_result_of_its_key_but_not_for_an_empty_one() {
    for (is_replying, started_at) in [(true, 900), (false, 200)] {
        let mut world = parallel(3, 3);
        world.is_replying = is_replying;
        world.durations.insert(1, 900);
        world.keys.insert(3, Some(2));
        world.run().unwrap();
        assert_eq!(world.handled_at, [0, 0, started_at]);
    }
}

#[test]
fn an_event_without_a_key_is_handled_alone() {
    let mut world = parallel(4, 4);
    world.keys.insert(2, None);
    world.run().unwrap();
    assert_eq!(world.handled_at, [0, 200, 400, 400]);
    assert!(world.log[0].1.contains("event 2 is handled alone"));
}

#[test]
fn a_slow_event_holds_up_the_others_only_when_the_window_is_full() {
    let mut world = parallel(21, 2);
    world.durations.insert(1, 9_000);
    world.run().unwrap();
    assert_eq!(world.handled_at[19..], [18 * 200, 9_000]);
    assert_eq!(world.calls_of("find work").iter().find(|call| call.ends_with("limit 0")), None);
}

#[test]
fn new_events_start_while_an_event_runs_or_pauses() {
    let mut world = parallel(1, 2);
    world.before("finish", |world| world.write("a"));
    world.run().unwrap();
    assert_eq!(world.handled_at, [0, 20]);

    let mut world = parallel(1, 2);
    world.results.insert(1, Last::Failed("no mail".into()));
    world.before("wait", |world| world.write("a"));
    world.run().unwrap();
    assert_eq!((&world.handled[..], &world.handled_at[..]), (&[1, 5, 1][..], &[0, 200, 300][..]));
}

#[test]
fn a_retry_waits_for_a_free_place() {
    let mut world = parallel(2, 1);
    world.results.insert(1, Last::Failed("no mail".into()));
    world.durations.insert(2, 900);
    world.run().unwrap();
    assert_eq!((&world.handled[..], &world.handled_at[..]), (&[1, 2, 1][..], &[0, 200, 1_100][..]));
}

#[test]
fn a_holder_without_events_waits_for_one() {
    let mut world = parallel(0, 2);
    world.run().unwrap();
    assert_eq!(world.calls_of("wait").len(), 1);
}

#[test]
fn a_holder_at_its_limit_or_with_a_full_window_only_reads_its_checkpoint_once_a_tick() {
    for (events, limit) in [(1, 1), (2, 2)] {
        let calls_during = |duration_ms| {
            let mut world = parallel(events, limit);
            world.settings = world.settings.clone().checkpoint_every(2).unwrap();
            world.durations.extend([(1, duration_ms), (2, 0)]);
            world.run().unwrap();
            (world.calls_of("find").len(), world.calls_of("find notice").len())
        };
        let (searches, _) = calls_during(100);
        assert_eq!(calls_during(900), (searches + 8, 0), "limit {limit}");
    }
}

#[test]
fn a_close_completes_the_events_before_the_last_started_one_and_no_others() {
    let mut world = parallel(5, 2);
    world.keys.insert(2, Some(1));
    world.before("finish", |world| world.is_closing = true);
    world.run().unwrap();
    assert_eq!(world.handled, [1, 3, 2]);
    assert_eq!(world.written(), "name+held 0, held 1, held 3, released 3");
}

#[test]
fn a_close_does_not_wait_for_a_failing_event() {
    let mut world = parallel(3, 3);
    world.broken = Some(2);
    world.before("finish", |world| world.is_closing = true);
    world.run().unwrap();
    assert_eq!(world.handled, [1, 2, 3]);
    assert_eq!(world.written(), "name+held 0, failed 1, released 1");
    assert_eq!(world.patiences()[1], 100 + 2 * 1_000, "the retry may first wait for another call");
    assert!(!world.log[0].1.contains("--through"), "that would have skipped the result of event 1");
}

#[test]
fn an_erasure_takes_back_the_result_of_a_finished_or_running_call() {
    let mut world = parallel(3, 3);
    world.durations.extend([(1, 900), (2, 10), (3, 500)]);
    world.results.extend([(2, reply("personal")), (3, reply("personal"))]);
    world.before("finish", |_| {});
    world.before("find checkpoint", |world| [2, 3].into_iter().for_each(|seq| erase(world, seq)));
    world.run().unwrap();
    assert_eq!(world.handled, [1, 2, 3, 2, 3]);
    assert!(world.returned().is_empty());
    assert_eq!(world.calls_of("find any 1..3").len(), 1);
}

#[test]
fn the_notices_of_erasures_are_found_on_all_pages() {
    let mut world = parallel(3, 3);
    world.is_replying = true;
    world.page_max = 1;
    world.durations.extend([(1, 900), (2, 10), (3, 500)]);
    world.before("finish", |_| {});
    world.before("find checkpoint", |world| [2, 3].into_iter().for_each(|seq| erase(world, seq)));
    world.run().unwrap();
    assert_eq!(world.handled, [1, 2, 3, 2, 3]);
}

#[test]
fn an_erasure_repeats_no_call_that_has_returned_nothing() {
    let mut world = parallel(3, 3);
    world.durations.extend([(1, 900), (2, 10), (3, 500)]);
    world.before("finish", |_| {});
    world.before("find checkpoint", |world| [2, 3].into_iter().for_each(|seq| erase(world, seq)));
    world.run().unwrap();
    assert_eq!(world.handled, [1, 2, 3]);
}

#[test]
fn a_lost_answer_or_a_trimmed_checkpoint_repeats_no_call() {
    let mut world = parallel(3, 3);
    world.is_replying = true;
    world.durations.insert(3, 500);
    world.fail("append r+r+held", failure(Cause::MissingEvents));
    world.before("append r+r+r+held", |world| world.loses_answer = true);
    world.run().unwrap();
    assert_eq!((&world.handled[..], world.returned().len()), (&[1, 2, 3][..], 3));
}

/// Returns a world whose first event is in the window when the search for the second one fails.
fn with_failing_search(cause: Cause) -> World {
    let mut world = parallel(2, 2);
    world.is_replying = true;
    world.page_max = 1;
    world.fail("find work 1..", failure(cause));
    world
}

#[test]
fn the_window_before_missing_events_is_stored() {
    let mut world = with_failing_search(Cause::MissingEvents);
    world.run().unwrap();
    assert_eq!(world.written(), "name+held 0, r+held 1, r+held 6, released 6");
}

#[test]
fn any_other_failure_of_a_search_starts_no_call() {
    let mut world = with_failing_search(Cause::Corrupt);
    assert_eq!(world.run().unwrap_err().message, "follower mailer: injected");
    assert!(world.handled.is_empty());
    assert_eq!(world.written(), "name+held 0");
}

#[test]
fn a_holder_that_has_lost_its_name_starts_and_stores_nothing_more() {
    let mut world = parallel(4, 2);
    world.is_replying = true;
    world.before("finish", |world| world.put("mailer", &checkpoint(State::Held, 4)));
    world.run().unwrap();
    assert_eq!(world.handled, [1, 2]);
    assert_eq!(world.written(), "name+held 0");
}

#[test]
fn a_limit_must_fit_into_the_window() {
    for limit in [0, 1_001] {
        assert_fails(parallel(1, limit).run(), Cause::Invalid, "choose from 1 to 1000");
    }
    let mut world = parallel(1, 2);
    world.settings = world.settings.clone().checkpoint_every(1).unwrap();
    assert_fails(world.run(), Cause::Invalid, "leave checkpoint_every out, or choose at least 2");
}
