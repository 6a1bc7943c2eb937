//! The names of a store, with their lag and their problems.

use strandline_core::Seq;
use strandline_core::storage::{Filter, OwnedDraft};
use strandline_core::store::named::{
    CHECKPOINT_TYPE, Checkpoint, NAMES_TYPE, NameList, Names, Pending, State, Status, TrimPlan, list,
};
use strandline_core::store::{Cause, Failure};

use super::{World, assert_fails, checkpoint, failure, finish, name};
use crate::disk::at;

fn statuses(world: &mut World, known: &mut Names) -> Result<Vec<Status>, Failure> {
    let first = world.first();
    finish(list(world, known, first, at(1)))
}

fn names(world: &mut World, known: &mut Names) -> Vec<String> {
    statuses(world, known).unwrap().iter().map(|status| status.name.to_string()).collect()
}

fn only_status(world: &mut World) -> Status {
    let mut all = statuses(world, &mut Names::default()).unwrap();
    assert_eq!(all.len(), 1);
    all.remove(0)
}

fn with_names(followers: &[&str]) -> World {
    let mut world = World::new("");
    for follower in followers {
        world.register(follower, &checkpoint(State::Held, 0));
    }
    world
}

#[test]
fn a_list_is_sorted_and_leaves_out_retired_names() {
    let mut world = with_names(&["c", "b", "a"]);
    world.put("b", &checkpoint(State::Retired, 0));
    assert_eq!(names(&mut world, &mut Names::default()), ["a", "c"]);
    assert_eq!(world.calls_of("find all"), [""; 0]);
}

#[test]
fn the_lag_counts_the_matches_after_the_place_but_no_events_of_followers() {
    for page_max in [1, usize::MAX] {
        let mut world = World::new("a a");
        let all = Checkpoint { query: Some(Filter::all().into()), ..checkpoint(State::Held, 1) };
        world.register("mailer", &all);
        world.write("a a");
        world.page_max = page_max;
        let status = only_status(&mut world);
        assert_eq!(
            status.pending,
            Some(Pending { oldest: Seq::new(2), since: at(1), count: 3, may_be_more: false })
        );
        assert_eq!((status.checkpoint, status.problem), (Some(all), None));
    }
}

#[test]
fn a_page_with_only_events_of_followers_does_not_end_the_count() {
    let mut world = World::new("");
    world.register("mailer", &Checkpoint { query: Some(Filter::all().into()), ..checkpoint(State::Held, 0) });
    world.write("a");
    world.page_max = 1;
    let pending = only_status(&mut world).pending;
    assert_eq!(pending, Some(Pending { oldest: Seq::new(3), since: at(1), count: 1, may_be_more: false }));
}

#[test]
fn the_lag_is_counted_up_to_a_thousand_events() {
    let mut world = World::new(&"a".repeat(1_001));
    world.register("mailer", &checkpoint(State::Held, 0));
    assert_eq!(only_status(&mut world).pending.unwrap().count, 1_000);
    assert_eq!(world.calls_of("find work"), ["find work 0..1004 limit 1000"]);

    world.page_max = 600;
    assert_eq!(only_status(&mut world).pending.unwrap().count, 1_000);
}

#[test]
fn a_name_with_a_problem_is_listed_with_it() {
    let mut world = World::new("a");
    world.register("mailer", &checkpoint(State::Held, 0));
    world.trim_to(2);
    let stranded = only_status(&mut world).problem.unwrap();
    assert!(stranded.message.starts_with("some events after its checkpoint at 0"), "{stranded:?}");

    world.put("mailer", &checkpoint(State::Held, 1));
    world.put_payload("mailer", "{}");
    let status = only_status(&mut world);
    assert_eq!((status.checkpoint, status.problem.unwrap().cause), (None, Cause::Refused));
}

#[test]
fn neither_a_restore_during_the_list_nor_an_outage_is_a_problem_of_a_name() {
    for call in ["find checkpoint", "find work"] {
        let mut world = with_names(&["mailer"]);
        world.fail(call, failure(Cause::StalePosition));
        assert_eq!(only_status(&mut world).problem, None);
        world.fail(call, failure(Cause::Temporary));
        assert_fails(statuses(&mut world, &mut Names::default()), Cause::Temporary, "injected");
    }
}

#[test]
fn many_lists_are_read_in_pages() {
    let followers = Vec::from_iter((100..170).map(|number| number.to_string()));
    let mut world = with_names(&Vec::from_iter(followers.iter().map(String::as_str)));
    assert_eq!(names(&mut world, &mut Names::default()), followers);
    let searches = ["find names 0..141 limit 64 backwards", "find names 0..13 limit 64 backwards"];
    assert_eq!(world.calls_of("find names"), searches);
}

#[test]
fn a_complete_list_replaces_the_trimmed_ones() {
    let mut world = with_names(&["a"]);
    world.append(vec![NameList { names: vec![name("a")], is_complete: true }.draft()]);
    world.register("b", &checkpoint(State::Held, 2));
    world.trim_to(3);
    assert_eq!(names(&mut world, &mut Names::default()), ["a", "b"]);
    assert_eq!(world.calls_of("find all"), [""; 0]);
}

#[test]
fn without_all_lists_the_names_come_from_the_checkpoints() {
    let mut trimmed = with_names(&["a", "b"]);
    trimmed.trim_to(2);

    let mut malformed = with_names(&["b"]);
    malformed.append(vec![OwnedDraft::new(NAMES_TYPE, "/strandline/followers", "{}")]);
    malformed.put("a", &checkpoint(State::Held, 0));
    malformed.page_max = 1;

    for mut world in [trimmed, malformed] {
        let mut known = Names::default();
        world.fail("find all checkpoints", failure(Cause::Temporary));
        assert_fails(statuses(&mut world, &mut known), Cause::Temporary, "injected");
        assert_eq!(names(&mut world, &mut known), ["a", "b"]);
    }
}

#[test]
fn kept_names_include_one_whose_events_were_all_trimmed() {
    let mut world = with_names(&["a"]);
    let mut known = Names::default();
    assert_eq!(names(&mut world, &mut known), ["a"]);
    world.register("b", &checkpoint(State::Held, 2));
    world.trim_to(3);
    assert_eq!(names(&mut world, &mut known), ["a", "b"]);
}

#[test]
fn kept_names_are_read_again_after_a_restore() {
    let mut world = with_names(&["a"]);
    let mut known = Names::default();
    assert_eq!(names(&mut world, &mut known), ["a"]);
    world.restore(0);
    world.register("b", &checkpoint(State::Held, 0));
    assert_eq!(names(&mut world, &mut known), ["b"]);
    assert_eq!(world.calls_of("find all"), [""; 0]);
}

#[test]
fn kept_names_are_read_again_if_trimmed_events_return() {
    let mut world = with_names(&["a", "b"]);
    world.trim_to(3);
    let mut known = Names::default();
    assert_eq!(names(&mut world, &mut known), ["b"]);
    world.restore(4);
    assert_eq!(names(&mut world, &mut known), ["a", "b"]);
}

#[test]
fn counting_large_events_ends_early_and_says_so() {
    let event = |payload_len: usize| OwnedDraft::new("t", "a", vec![0; payload_len]);
    let overhead = event(0).check().unwrap();
    let survey_of = |events: usize| {
        let mut world = World::new("");
        world.register("mailer", &checkpoint(State::Held, 0));
        for _ in 0..events {
            world.append(vec![event((1 << 18) - overhead)]);
        }
        let first = world.first();
        let listed = finish(list(&mut world, &mut Names::default(), first, at(1)));
        let pending = listed.unwrap().remove(0).pending.unwrap();
        (pending.count, pending.may_be_more)
    };
    assert_eq!([7, 20].map(survey_of), [(7, false), (8, true)]);
}

#[test]
fn counting_also_ends_among_the_events_of_followers_but_the_plan_of_a_trim_does_not() {
    let mut world = World::new("");
    let other = "/strandline/follower/audit";
    let query = Some(Filter::all().event_type(CHECKPOINT_TYPE).source(other).into());
    world.register("mailer", &Checkpoint { query, ..checkpoint(State::Held, 0) });
    let audit = |payload_len: usize| OwnedDraft::new(CHECKPOINT_TYPE, other, vec![0; payload_len]);
    let overhead = audit(0).check().unwrap();
    for _ in 0..12 {
        world.append(vec![audit((1 << 18) - overhead)]);
    }
    let first = world.first();
    let listed = finish(list(&mut world, &mut Names::default(), first, at(1))).unwrap().remove(0);
    let pending = listed.pending.unwrap();
    assert_eq!((pending.oldest.get(), pending.count, pending.may_be_more), (11, 0, true));

    let plan = finish(TrimPlan::new(&mut world, first, Seq::new(14))).unwrap();
    assert_eq!(plan.stranded(), []);
}
