//! The option `checkpoint_every`.

use strandline_core::Seq;
use strandline_core::storage::OwnedDraft;
use strandline_core::store::named::{Checkpoint, Last, Names, State, TrimPlan, list, move_name, retire};
use strandline_core::store::{After, Cause, Failure};

use super::{World, assert_fails, checkpoint, failure, finish, mailer, name};
use crate::disk::at;
use crate::store::source;

fn every(matches: u64, events: &str) -> World {
    let mut world = World::new(events);
    world.settings = world.settings.clone().checkpoint_every(matches).unwrap();
    world.is_replying = true;
    world
}

/// Returns a name that is released after the first event of its batch.
fn stopped_inside(events: &str) -> World {
    let mut world = every(1, events);
    world.before("handle 1", |world| world.is_closing = true);
    world.run().unwrap();
    assert_eq!(world.written(), "name+held 0, r+held 1 inside, released 1 inside");
    world
}

fn reply(bytes: usize) -> OwnedDraft {
    OwnedDraft::new("t", "r", vec![0; bytes])
}

fn move_to(world: &mut World, through: u64) -> Result<(), Failure> {
    finish(move_name(world, &name("mailer"), Some(Seq::new(through)))).map(drop)
}

#[test]
fn a_checkpoint_covers_at_most_so_many_matches_whatever_their_batches_are() {
    for page_max in [1, 2, usize::MAX] {
        let mut world = every(2, "a aaax a a a");
        world.page_max = page_max;
        world.run().unwrap();
        assert_eq!(world.handled, [1, 2, 3, 4, 6, 7, 8]);
        let written = "name+held 0, r+r+held 2 inside, r+r+held 5, r+r+held 7, r+held 10, released 10";
        assert_eq!(world.written(), written);
    }

    let mut world = every(2, "aaaaa");
    world.is_replying = false;
    world.run().unwrap();
    assert_eq!(world.written(), "name+held 0, held 2 inside, held 4 inside, held 7, released 7");
}

#[test]
fn a_full_page_is_not_the_last_one_and_states_its_batches() {
    let mut world = every(100, &"ax ".repeat(1_001));
    world.is_replying = false;
    world.run().unwrap();
    assert_eq!(world.handled.len(), 1_001);
    assert_eq!(world.calls_of("find any 198.."), [""; 0], "the page states the batch of event 199");
}

#[test]
fn a_checkpoint_comes_earlier_after_a_tenth_of_a_second_and_before_the_size_limit() {
    let mut world = every(100, "aaa");
    world.handler_ms = 50;
    world.run().unwrap();
    assert_eq!(world.written(), "name+held 0, r+r+held 2 inside, r+held 5, released 5");

    let mut world = every(100, "aaa");
    let overhead = reply(0).check().unwrap();
    for seq in [1, 2] {
        world.results.insert(seq, Last::Returned(vec![reply(32 * 1_024 - overhead)]));
    }
    world.run().unwrap();
    assert_eq!(world.written(), "name+held 0, r+r+held 2 inside, r+held 5, released 5");
}

#[test]
fn work_continues_at_the_failed_event() {
    let failures: [fn() -> Last; 2] =
        [|| Last::Failed("no mail".into()), || Last::Returned(vec![reply(0).domain(0)])];
    let cases = [
        ("aaaa", 3, "r+r+failed 2 inside, held 2 inside"),
        ("ax aa", 3, "r+failed 2, held 2"),
        ("aaaa", 1, "failed 0, held 0"),
    ];
    for failure in failures {
        for (events, seq, written) in cases {
            let mut world = every(100, events);
            world.results.insert(seq, failure());
            world.run().unwrap();
            let all = world.written();
            assert!(all.starts_with(&format!("name+held 0, {written}, ")), "{all}");
            assert_eq!(world.handled.len(), events.matches('a').count() + 1);
            assert_eq!(all.matches("r+").count(), events.matches('a').count());
            assert!(
                world.log[0].1.ends_with(&format!("--through {seq}` would skip it too")),
                "{:?}",
                world.log
            );
        }
    }
}

#[test]
fn the_quiet_events_before_a_failure_or_an_interrupt_are_passed() {
    let cases = [(Last::Failed("no mail".into()), "failed"), (Last::Interrupted, "held")];
    for (result, state) in cases {
        let mut world = every(100, "a aaa");
        world.is_replying = false;
        world.results.insert(3, result);
        world.run().unwrap();
        assert!(world.written().starts_with(&format!("name+held 0, {state} 2 inside, ")));
    }
}

#[test]
fn a_group_that_the_store_refuses_is_stored_one_by_one() {
    let mut world = every(100, "aa a");
    world.append_max = 2;
    world.run().unwrap();
    assert_eq!(world.handled, [1, 2, 3]);
    assert_eq!(world.written(), "name+held 0, r+held 1 inside, r+held 2, r+held 5, released 5");
    assert_eq!(world.log, []);
}

#[test]
fn only_the_events_that_the_store_refuses_alone_are_a_failure() {
    let mut world = every(100, "aaa");
    world.append_max = 2;
    world.results.insert(2, Last::Returned(vec![reply(0), reply(0)]));
    world.run().unwrap();
    assert_eq!(world.handled, [1, 2, 3, 2]);
    assert!(world.written().starts_with("name+held 0, r+held 1 inside, failed 1 inside, held 1 inside, "));
    assert!(world.log[0].1.contains("failed on event 2: the store has refused"), "{:?}", world.log);
}

#[test]
fn single_checkpoints_name_a_failed_event_until_they_pass_it() {
    let mut world = every(100, "aaaa");
    world.append_max = 2;
    world.results.insert(3, Last::Failed("no mail".into()));
    world.run().unwrap();
    let through_and_failed = |it: &Checkpoint| (it.through.get(), it.failed.map(Seq::get));
    let stored = Vec::from_iter(world.checkpoints().iter().map(through_and_failed));
    assert_eq!(stored[..5], [(0, None), (1, None), (2, Some(3)), (2, Some(3)), (3, None)]);
}

#[test]
fn a_store_that_fails_between_single_checkpoints_is_no_failure_of_the_handler() {
    let mut world = every(100, "aaa");
    world.append_max = 2;
    world.fail("append r+held 2", failure(Cause::Refused));
    assert_fails(world.run(), Cause::Refused, "injected");
    assert!(world.checkpoints().iter().all(|checkpoint| checkpoint.failed.is_none()));
}

#[test]
fn a_refusal_after_a_renewal_does_not_move_the_name_back() {
    let mut world = every(1, "x a");
    world.before("append r+held", |world| world.renew(1));
    world.fail("append r+held", failure(Cause::TooLong));
    world.fail("append r+held", failure(Cause::TooLong));
    world.run().unwrap();
    assert!(world.written().starts_with("name+held 0, failed 1, "));
}

#[test]
fn the_work_before_missing_events_is_stored_inside_its_batch() {
    let mut world = every(100, "aa");
    world.page_max = 1;
    world.fail("find work 1..", failure(Cause::MissingEvents));
    world.run().unwrap();
    assert_eq!(world.handled, [1, 2]);
    assert!(world.written().starts_with("name+held 0, r+held 1 inside, r+held "));
}

#[test]
fn the_work_before_missing_events_can_end_with_its_batch() {
    let mut world = every(100, "a a");
    world.page_max = 1;
    world.fail("find work 1..", failure(Cause::MissingEvents));
    world.fail("find work 1..2", failure(Cause::MissingEvents));
    world.run().unwrap();
    assert!(world.written().starts_with("name+held 0, r+held 1, r+held "));
}

#[test]
fn an_instance_without_the_option_continues_inside_a_batch_but_splits_no_other() {
    let mut world = stopped_inside("aaa");
    world.settings = mailer(source("a"), After::START);
    world.results.insert(3, Last::Failed("no mail".into()));
    world.run().unwrap();
    assert_eq!(world.handled, [1, 2, 3, 3]);
    assert_eq!(world.written(), "held 1 inside, failed 1 inside, held 1 inside, r+r+held 11, released 11");
    assert!(world.log[0].1.ends_with("unless you set the option `checkpoint_every`"), "{:?}", world.log);
    assert_fails(move_to(&mut world, 2), Cause::Invalid, "Only a name that runs with `checkpoint_every`");
}

#[test]
fn an_operator_can_skip_one_event_of_a_batch() {
    let mut world = stopped_inside("aaa");
    finish(retire(&mut world, &name("mailer"))).unwrap();
    move_to(&mut world, 3).unwrap();
    move_to(&mut world, 2).unwrap();
    assert_eq!(world.written(), "retired 1 inside, name+moved 3, name+moved 2 inside");
    world.run().unwrap();
    assert_eq!(world.handled, [1, 3]);
}

#[test]
fn the_repair_of_a_name_can_return_into_its_batch() {
    let mut world = stopped_inside("aaa");
    world.put_payload("mailer", "{}");
    move_to(&mut world, 1).unwrap();
    assert!(world.written().starts_with("name+moved 1 inside"));
}

#[test]
fn the_repair_of_a_name_without_the_option_splits_no_batch() {
    let mut world = World::new("aaa");
    world.run().unwrap();
    world.put_payload("mailer", "{}");
    assert_fails(move_to(&mut world, 1), Cause::Invalid, "Only a name that runs with `checkpoint_every`");
}

#[test]
fn a_new_name_can_start_inside_a_batch() {
    let mut world = World::new("aa");
    world.settings = mailer(source("a"), After::Number(Seq::new(1))).checkpoint_every(1).unwrap();
    world.run().unwrap();
    assert_eq!(world.handled, [2]);
    assert!(world.written().starts_with("name+held 1 inside, "));
}

#[test]
fn the_rest_of_a_batch_is_pending_and_a_trim_reports_it() {
    let mut world = stopped_inside("aaa");
    let first = world.first();
    let listed = finish(list(&mut world, &mut Names::default(), first, at(1))).unwrap();
    assert_eq!(listed[0].pending.map(|pending| (pending.oldest.get(), pending.count)), Some((2, 2)));
    let plan = finish(TrimPlan::new(&mut world, first, Seq::new(4))).unwrap();
    assert_eq!(plan.stranded()[0].event, Some(Seq::new(2)));
}

#[test]
fn a_renewal_leaves_the_batch_and_keeps_the_option() {
    let mut world = stopped_inside("aax");
    move_to(&mut world, 2).unwrap();
    world.run().unwrap();
    assert!(world.written().ends_with("released 2 inside"));
    let first = world.first();
    let mut plan = finish(TrimPlan::new(&mut world, first, Seq::new(4))).unwrap();
    finish(plan.renew(&mut world)).unwrap();
    assert_eq!(world.written(), "released 12, all mailer");
    move_to(&mut world, 1).unwrap();
}

#[test]
fn only_a_place_inside_a_batch_has_the_second_version() {
    let plain = checkpoint(State::Held, 1);
    let with = |version: u64, value: &str| {
        let members = format!("\"version\":{version},\"checkpoint_every\":{value}");
        Checkpoint::parse(plain.encode().replace("\"version\":1", &members).as_bytes()).unwrap()
    };
    for (version, is_inside_batch) in [(1, false), (2, true)] {
        let parsed = with(version, "7");
        let checkpoint_every = std::num::NonZeroU64::new(7);
        assert_eq!(parsed, Checkpoint { is_inside_batch, checkpoint_every, ..plain.clone() });
        let encoded = parsed.encode();
        assert!(encoded.starts_with(&format!("{{\"version\":{version},")), "{encoded}");
        assert!(encoded.contains("\"checkpoint_every\":7"), "{encoded}");
    }
    for unknown in ["0", "\"often\""] {
        assert_eq!(with(1, unknown).checkpoint_every, None);
    }
}

#[test]
fn the_option_is_at_least_one() {
    let refused = mailer(source("a"), After::START).checkpoint_every(0);
    assert_fails(refused, Cause::Invalid, "follower mailer: checkpoint_every is 0");
}
