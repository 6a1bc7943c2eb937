//! Many feeds in one journal, of which a commit matches only some.

use std::collections::{BTreeMap, BTreeSet};

use strandline_core::base::{Monotonic, SyncPolicy};
use strandline_core::storage::{EventDraft, LOST_TYPE, OwnedDraft, Query};
use strandline_core::store::feed::{FeedId, FeedStep, Feeds, PartStep};
use strandline_core::{Config, Effect, Seq};

use crate::choices::{Choices, matches};
use crate::disk::{at, small};
use crate::store::{Store, indexed, numbers, source, uncached};

/// The waker of each feed is its id.
struct World {
    store: Store,
    feeds: Feeds<FeedId>,
}

impl World {
    fn new(config: Config) -> Self {
        Self { store: Store::with(config, "x"), feeds: Feeds::default() }
    }

    /// Adds a feed that waits at the durable end.
    fn add(&mut self, query: Query) -> FeedId {
        let view = self.store.view();
        let end = self.store.position(view.durable_end().previous().get());
        let id = self.feeds.add((query, end), view, &self.store.history).unwrap();
        self.feeds.wait(id, id);
        id
    }

    fn advance(&mut self) -> Vec<FeedId> {
        let mut woken = Vec::new();
        self.feeds.advance(self.store.view(), false, &mut woken);
        woken
    }

    fn report(&mut self, id: FeedId, now: Monotonic) -> u64 {
        self.feeds.report(id, (self.store.view(), &self.store.history), now).seq().get()
    }

    /// Commits an event that no feed matches. Returns the feeds that are woken for progress, and lets them wait again.
    fn progress_at(&mut self, ms: u64) -> Vec<FeedId> {
        let now = Monotonic::from_millis(ms);
        self.store.write("x");
        let mut woken = self.advance();
        self.feeds.tick(now, &mut woken);
        for id in &woken {
            assert!(matches!(self.feeds.poll(*id, self.store.view(), Some(now)), FeedStep::Progress));
            self.report(*id, now);
            self.feeds.wait(*id, *id);
        }
        woken
    }

    /// Returns the new matches of a feed, and whether it has reached the durable end without an error.
    fn read(&mut self, id: FeedId) -> (Vec<u64>, bool) {
        let view = self.store.view();
        let mut found = Vec::new();
        while let FeedStep::Read(mut part) = self.feeds.poll(id, view, None) {
            loop {
                match part.poll(100) {
                    PartStep::Plan if part.plan(view).is_err() => return (found, false),
                    PartStep::Plan => {}
                    PartStep::Read(read) => part.handle_read(Ok(self.store.read(read))),
                    PartStep::Index(_) => panic!("the index is in memory"),
                    PartStep::Done => break,
                }
            }
            found.extend(numbers(&self.feeds.finish(id, part, view)));
        }
        (found, true)
    }
}

/// The expected state of a feed.
struct Expected {
    query: Query,
    /// The first event that the feed has not passed.
    next: u64,
    is_waiting: bool,
    is_behind: bool,
}

/// Feeds that look at every event.
struct Model {
    world: World,
    choices: Choices,
    /// The written events by their numbers.
    events: BTreeMap<u64, OwnedDraft>,
    feeds: BTreeMap<FeedId, Expected>,
}

fn is_lost(event: &OwnedDraft) -> bool {
    event.as_draft().event_type == LOST_TYPE
}

impl Model {
    fn durable_end(&self) -> u64 {
        self.world.store.view().durable_end().get()
    }

    fn commit(&mut self) {
        let store = &mut self.world.store;
        let first = store.journal.next_seq().get();
        let mut events = Vec::new();
        for _ in 0..=self.choices.below(3) {
            let event =
                if self.choices.below(60) == 0 { EventDraft::lost().into() } else { self.choices.event() };
            store.journal.append(at(1), event.as_draft()).unwrap();
            events.push(event);
        }
        if self.choices.below(8) == 0 {
            store.roll_back();
            return;
        }
        if self.choices.below(2) == 0 {
            store.journal.request_sync();
        }
        store.run();
        self.events.extend((first..).zip(events));
    }

    fn check_wakes(&mut self) {
        let end = self.durable_end();
        let mut expected = Vec::new();
        for (id, feed) in &mut self.feeds {
            let mut new = self.events.range(feed.next..end).map(|(_, event)| event);
            feed.is_behind |= new.any(|event| is_lost(event) || matches(&feed.query, event));
            if !feed.is_behind {
                feed.next = end;
            } else if std::mem::take(&mut feed.is_waiting) {
                expected.push(*id);
            }
        }
        assert_eq!(self.world.advance(), expected);
    }

    fn check_read(&mut self, id: FeedId) {
        let end = self.durable_end();
        let mut feed = self.feeds.remove(&id).unwrap();
        let (found, is_complete) = self.world.read(id);
        let is_trimmed = feed.next < self.world.store.view().first().get();
        let new = self.events.range(feed.next..end);
        let has_lost = new.clone().any(|(_, event)| is_lost(event));
        let readable = new.take_while(|(_, event)| !is_trimmed && !is_lost(event));
        let expected = readable.filter(|(_, event)| matches(&feed.query, event)).map(|(seq, _)| *seq);
        assert_eq!(found, Vec::from_iter(expected));
        assert_eq!(is_complete, !is_trimmed && !has_lost);
        if !is_complete {
            self.world.feeds.remove(id);
            return;
        }
        assert_eq!(self.world.report(id, Monotonic::default()), end - 1);
        if self.choices.below(2) == 0 {
            self.world.feeds.wait(id, id);
            feed.is_waiting = true;
        }
        feed.next = end;
        feed.is_behind = false;
        self.feeds.insert(id, feed);
    }

    fn step(&mut self) {
        let chosen = self.feeds.keys().nth(self.choices.below(self.feeds.len() + 1)).copied();
        match (self.choices.below(16), chosen) {
            (0, _) => {
                let first = self.durable_end().saturating_sub(self.choices.below(8) as u64);
                self.world.store.journal.trim_to(Seq::new(first));
            }
            (1, Some(id)) => {
                let is_waiting = self.feeds.remove(&id).unwrap().is_waiting;
                assert_eq!(self.world.feeds.remove(id).is_some(), is_waiting);
            }
            (2..=8, Some(id)) => self.check_read(id),
            (9..=11, _) => self.commit(),
            _ => {
                let query = self.choices.query();
                let id = self.world.add(query.clone());
                let next = self.durable_end();
                self.feeds.insert(id, Expected { query, next, is_waiting: true, is_behind: false });
            }
        }
        self.check_wakes();
    }
}

#[test]
fn random_feeds_are_woken_by_their_matches_and_return_all_of_them() {
    for seed in 0..24 {
        let mut choices = Choices::new(seed);
        let sync = [SyncPolicy::Always, SyncPolicy::Never][choices.below(2)];
        let tail_bytes_max = [0, 300, 1 << 20][choices.below(3)];
        let mut world = World::new(Config { sync, tail_bytes_max, segment_bytes: 4_096, ..indexed() });
        world.store.journal.request_sync();
        world.store.run();
        let mut model = Model { world, choices, events: BTreeMap::new(), feeds: BTreeMap::new() };
        (0..300).for_each(|_| model.step());
    }
}

#[test]
fn a_commit_wakes_all_feeds_of_a_journal_without_an_index() {
    let mut world = World::new(small(2));
    let ids = ["a", "b", "c"].map(|name| world.add(source(name)));
    world.store.write("x");
    assert_eq!(world.advance(), ids);
}

#[test]
fn a_match_that_another_call_has_found_first_still_wakes_its_feed() {
    let mut world = World::new(indexed());
    let ids = ["a", "b", "c"].map(|name| world.add(source(name)));
    world.store.write("a");
    world.add(source("a"));
    assert_eq!(world.advance(), ids[..1]);
}

#[test]
fn at_most_100_feeds_are_woken_for_progress_in_200_ms_and_the_oldest_come_first() {
    let mut world = World::new(indexed());
    let ids = Vec::from_iter((0..250).map(|_| world.add(source("a"))));
    assert_eq!(world.progress_at(1_000), ids[..100]);
    assert_eq!(world.feeds.next_deadline(), Some(Monotonic::from_millis(1_200)));
    assert_eq!(world.progress_at(1_199), []);
    assert_eq!(world.progress_at(1_200), ids[100..200]);
    assert_eq!(world.progress_at(1_400), [&ids[200..], &ids[..50]].concat());
}

#[test]
fn the_limit_for_progress_does_not_delay_a_match() {
    let mut world = World::new(indexed());
    (0..300).for_each(|_| _ = world.add(source("a")));
    let id = world.add(source("b"));
    world.progress_at(1_000);
    world.store.write("b");
    assert_eq!(world.advance(), [id]);
}

#[test]
fn new_feeds_do_not_keep_an_old_one_from_its_progress() {
    let mut world = World::new(indexed());
    let old = world.add(source("a"));
    assert_eq!(world.progress_at(1_000), [old]);
    let mut woken = BTreeSet::new();
    for round in 1..=5 {
        (0..100).for_each(|_| _ = world.add(source("a")));
        woken.extend(world.progress_at(1_000 + round * 200));
    }
    assert!(woken.contains(&old));
}

#[test]
fn a_commit_that_is_too_large_for_the_tail_is_not_kept_after_the_search() {
    let store = Store::with(uncached(), "a");
    let is_freed = store.disk.log.iter().rev().find_map(|effect| match effect {
        Effect::Write { data, .. } => Some(data.is_unique()),
        _ => None,
    });
    assert_eq!(is_freed, Some(true));
}

#[test]
fn a_feed_that_begins_to_wait_with_unreported_progress_is_woken_without_another_commit() {
    let mut world = World::new(indexed());
    let id = world.add(source("a"));
    assert_eq!(world.progress_at(1_000), [id]);
    assert_eq!(world.progress_at(1_100), []);
    world.feeds.wait(id, id);
    let mut woken = Vec::new();
    world.feeds.tick(Monotonic::from_millis(1_200), &mut woken);
    assert_eq!(woken, [id]);
}

#[test]
fn a_removed_feed_is_not_woken_for_progress() {
    let mut world = World::new(indexed());
    let removed = world.add(source("a"));
    let kept = world.add(source("a"));
    world.feeds.remove(removed);
    assert_eq!(world.progress_at(1_000), [kept]);
}
