//! Readers that follow the source `a` in an open journal.

use strandline_core::base::Monotonic;
use strandline_core::storage::Position;
use strandline_core::store::feed::{FeedId, FeedStep, Feeds, Part, PartStep};
use strandline_core::{Config, ReadError, Seq};

use crate::disk::small;
use crate::store::{EVENT_BYTES, Store, indexed, lost, numbers, open_after_loss, source, uncached};

const ALL: usize = usize::MAX;

const fn ms(ms: u64) -> Monotonic {
    Monotonic::from_millis(ms)
}

struct Reader {
    store: Store,
    feeds: Feeds<char>,
    id: FeedId,
}

impl Reader {
    fn new(store: Store, after: u64) -> Self {
        let mut feeds = Feeds::default();
        let id = feeds.add((source("a"), store.position(after)), store.view(), &store.history).unwrap();
        Self { store, feeds, id }
    }

    fn add(&mut self, name: &str, after: Position) -> Result<FeedId, ReadError> {
        self.feeds.add((source(name), after), self.store.view(), &self.store.history)
    }

    fn step(&mut self, now: Option<u64>) -> &'static str {
        match self.feeds.poll(self.id, self.store.view(), now.map(ms)) {
            FeedStep::Read(_) => "read",
            FeedStep::Progress => "progress",
            FeedStep::CaughtUp => "caught up",
        }
    }

    fn read(&mut self, bytes_max: usize) -> Result<Part, ReadError> {
        let view = self.store.view();
        let FeedStep::Read(mut part) = self.feeds.poll(self.id, view, None) else { panic!("no part") };
        for _ in 0..100 {
            match part.poll(bytes_max) {
                PartStep::Plan => part.plan(view)?,
                PartStep::Read(read) => part.handle_read(Ok(self.store.read(read))),
                PartStep::Index(_) => panic!("the index is in memory"),
                PartStep::Done => return Ok(part),
            }
        }
        panic!("the part does not end");
    }

    /// Returns the events of a part, and the position after it.
    fn finish(&mut self, part: Part) -> (Vec<u64>, u64) {
        (numbers(&self.feeds.finish(self.id, part, self.store.view())), self.report(0).seq().get())
    }

    fn next(&mut self, bytes_max: usize) -> Result<(Vec<u64>, u64), ReadError> {
        self.read(bytes_max).map(|part| self.finish(part))
    }

    fn report(&mut self, now: u64) -> Position {
        self.feeds.report(self.id, (self.store.view(), &self.store.history), ms(now))
    }

    fn woken_by(&mut self, events: &str, is_over: bool) -> String {
        let mut woken = Vec::new();
        self.store.write(events);
        self.feeds.advance(self.store.view(), is_over, &mut woken);
        String::from_iter(woken)
    }

    fn woken_at(&mut self, now: u64) -> String {
        let mut woken = Vec::new();
        self.feeds.tick(ms(now), &mut woken);
        String::from_iter(woken)
    }
}

#[test]
fn a_part_ends_with_the_batch_in_which_it_reaches_its_size() {
    for (bytes_max, parts) in [
        (ALL, vec![(vec![1, 2, 3, 5, 7], 8)]),
        (2 * EVENT_BYTES, vec![(vec![1, 2], 2), (vec![3, 5], 6), (vec![7], 8)]),
        (2 * EVENT_BYTES + 1, vec![(vec![1, 2, 3, 5], 6), (vec![7], 8)]),
    ] {
        let mut reader = Reader::new(Store::with(uncached(), "a a abab a b"), 0);
        parts.into_iter().for_each(|part| assert_eq!(reader.next(bytes_max), Ok(part), "{bytes_max}"));
        assert_eq!(reader.step(None), "caught up");
    }
}

#[test]
fn a_new_feed_leaves_the_search_of_existing_events_to_a_part() {
    assert_eq!([1, 2].map(|after| Reader::new(Store::new("a b"), after).step(None)), ["read", "caught up"]);
}

#[test]
fn other_events_that_arrive_during_a_read_are_passed_at_once_if_they_are_in_memory() {
    for (config, new, position, step) in
        [(indexed(), "b", 2, "caught up"), (indexed(), "a", 1, "read"), (uncached(), "b", 1, "read")]
    {
        let mut reader = Reader::new(Store::with(config, "a"), 0);
        let part = reader.read(ALL).unwrap();
        reader.store.write(new);
        assert_eq!((reader.finish(part), reader.step(None)), ((vec![1], position), step));
    }
}

#[test]
fn a_feed_is_woken_only_by_a_possible_match_or_by_the_end_of_the_journal() {
    for (config, events, is_over, woken) in [
        (indexed(), "c", false, ""),
        (indexed(), "c a", false, "a"),
        (indexed(), "b", false, "b"),
        (indexed(), "?", false, "ab"),
        (indexed(), "", true, "ab"),
        (small(2), "c", false, "ab"),
        (small(2), "", false, ""),
    ] {
        let mut reader = Reader::new(Store::with(config, "a"), 1);
        let other = reader.add("b", reader.store.position(1)).unwrap();
        reader.feeds.wait(reader.id, 'a');
        reader.feeds.wait(other, 'b');
        assert_eq!(reader.woken_by(events, is_over), woken, "{events}");
    }
}

#[test]
fn a_waker_is_returned_when_it_is_replaced_or_its_feed_is_removed() {
    let Reader { mut feeds, id, .. } = Reader::new(Store::new(""), 0);
    assert_eq!([feeds.wait(id, 'x'), feeds.wait(id, 'y'), feeds.remove(id)], [None, Some('x'), Some('y')]);
}

#[test]
fn progress_without_a_match_is_reported_after_200_ms_or_at_the_end() {
    let mut reader = Reader::new(Store::new(""), 0);
    reader.report(100);
    reader.feeds.wait(reader.id, 'a');
    assert_eq!((reader.step(Some(300)), reader.feeds.next_deadline()), ("caught up", None));
    for (due, now) in [(300, 300), (500, 501)] {
        reader.feeds.wait(reader.id, 'a');
        assert_eq!(reader.woken_by("b", false), "");
        assert_eq!(reader.feeds.next_deadline(), Some(ms(due)));
        let steps = [Some(due - 1), Some(now), None].map(|now| reader.step(now));
        assert_eq!(steps, ["caught up", "progress", "progress"]);
        assert_eq!([due - 1, now].map(|now| reader.woken_at(now)), ["", "a"]);
        assert_eq!(reader.feeds.next_deadline(), None);
        assert_eq!(reader.report(now).seq().next(), reader.store.view().durable_end());
    }
}

#[test]
fn a_trim_fails_a_feed_only_if_it_drops_a_match() {
    let first = Seq::new(3);
    for (events, expected) in [("b b", Ok((vec![3], 3))), ("b a", Err(ReadError::Trimmed { first }))] {
        let mut reader = Reader::new(Store::new(""), 0);
        reader.woken_by(events, false);
        reader.store.write("a");
        reader.store.journal.trim_to(first);
        assert_eq!(reader.next(ALL), expected);
    }
}

#[test]
fn a_feed_returns_the_events_before_a_loss_and_then_fails() {
    let mut reader = Reader::new(Store::new("a b ? a"), 0);
    assert_eq!([reader.next(ALL), reader.next(ALL)], [Ok((vec![1], 2)), Err(lost(3, 3))]);
}

#[test]
#[should_panic = "a feed moves only over a complete part"]
fn a_part_that_has_failed_cannot_move_its_feed() {
    let mut reader = Reader::new(Store::new("? a"), 0);
    let view = reader.store.view();
    let FeedStep::Read(mut part) = reader.feeds.poll(reader.id, view, None) else { panic!("no part") };
    assert!(part.plan(view).is_err() && matches!(part.poll(ALL), PartStep::Done));
    reader.finish(part);
}

#[test]
fn a_feed_starts_only_between_an_unaccepted_loss_and_the_end() {
    let mut store = Store::new("a a a");
    store.journal = open_after_loss(&mut store.disk, 2);
    let (mut reader, [from, last, after]) = (Reader::new(store, 2), [2, 3, 4].map(Seq::new));
    assert_eq!(reader.next(ALL), Ok((vec![3], 3)));
    assert_eq!(reader.add("a", reader.store.position(1)), Err(ReadError::Unaccepted { from }));
    assert_eq!(reader.add("a", reader.store.position(4)), Err(ReadError::PastEnd { after, last }));
}

#[test]
fn the_position_after_event_0_is_refused_because_it_looks_like_the_start() {
    let mut reader = Reader::new(Store::with(Config { first_seq: Some(Seq::ZERO), ..indexed() }, "a a"), 0);
    for (seq, fits) in [(0, false), (1, true)] {
        assert_eq!(reader.next(1), Ok((vec![seq], seq)));
        let position = reader.report(0);
        assert_eq!(reader.add("a", position).err(), (!fits).then_some(ReadError::OtherHistory { position }));
    }
}
