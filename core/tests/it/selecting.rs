//! Selections, and the index that a running journal builds for them, compared with a plain list.

mod cached;

use std::collections::VecDeque;

use bytes::Bytes;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use strandline_core::base::{IoCause, IoFailure, IoOperation};
use strandline_core::storage::{
    Condition, EventDraft, Filter, History, IndexBuilder, LOST_TYPE, SelectionCursor, SelectionEnd,
    SelectionStep, Unmet,
};
use strandline_core::{
    Config, Cursor, CursorStep, EventFraming, Framing, Journal, ReadError, ReadRequest, ReadUpTo, Seq,
};

use crate::disk::{Disk, at, drain, open, small};
use crate::store::open_after_loss;

const SOURCES: [&str; 4] = ["a", "b", "c", "rare"];
const TYPES: [&str; 2] = ["t", "u"];

struct World {
    disk: Disk,
    config: Config,
    journal: Box<Journal<EventFraming>>,
    builder: Option<IndexBuilder>,
    /// The source and type of each event. The first one has the number 1.
    events: Vec<(&'static str, &'static str)>,
}

impl World {
    fn new(config: Config) -> Self {
        let mut disk = Disk::default();
        let (journal, _) = open(&mut disk, config.clone()).unwrap();
        Self { disk, config, journal, builder: None, events: Vec::new() }
    }

    /// Appends events in one commit. Each has a source and a type.
    fn append(&mut self, events: &[(usize, usize)], len: usize, is_atomic: bool) {
        let payload = vec![b'x'; len];
        let draft =
            |(source, kind): &(usize, usize)| EventDraft::new(TYPES[*kind], SOURCES[*source], &payload);
        let drafts: Vec<_> = events.iter().map(draft).collect();
        for batch in drafts.chunks(if is_atomic { drafts.len() } else { 1 }) {
            self.journal.append_atomic(at(1_000), batch.iter().copied()).unwrap();
        }
        self.events.extend(events.iter().map(|(source, kind)| (SOURCES[*source], TYPES[*kind])));
        drain(&mut self.journal, &mut self.disk);
    }

    fn read(&self, request: ReadRequest) -> Result<Bytes, IoFailure> {
        if !self.disk.files.contains_key(&request.segment) {
            return Err(IoFailure::new(IoOperation::Open, IoCause::NotFound));
        }
        Ok(Bytes::copy_from_slice(self.disk.slice(request.segment, request.offset, request.len)))
    }

    /// Takes one step of the build of the index.
    fn build(&mut self) {
        let Some(mut builder) = self.builder.take() else {
            self.builder = self.journal.index_builder();
            return assert!(self.builder.is_none() || self.journal.index_builder().is_none(), "two builders");
        };
        match builder.next_read() {
            Some(request) => {
                builder.handle_read(self.read(request)).unwrap();
                self.builder = Some(builder);
            }
            None => self.journal.add_index(builder),
        }
    }

    fn finish_index(&mut self) {
        for _ in 0..10_000 {
            if self.journal.view().is_indexed() {
                return;
            }
            self.build();
        }
        panic!("the build does not end");
    }

    fn next(&self, cursor: &mut SelectionCursor, end: SelectionEnd) -> Result<Option<u64>, ReadError> {
        for _ in 0..100 {
            match cursor.poll(end) {
                SelectionStep::Event(frame) => {
                    let event = EventFraming::decode(&frame).unwrap();
                    assert_eq!((event.source, event.event_type), self.event(event.seq.get()));
                    return Ok(Some(event.seq.get()));
                }
                SelectionStep::Plan => cursor.plan(end, self.journal.view())?,
                SelectionStep::Read(request) => cursor.handle_read(end, self.read(request)),
                SelectionStep::Index(_) => panic!("the index is in memory"),
                SelectionStep::End => return Ok(None),
            }
        }
        panic!("the selection makes no progress");
    }

    fn event(&self, seq: u64) -> (&'static str, &'static str) {
        self.events[usize::try_from(seq).unwrap() - 1]
    }

    fn apply(&mut self, op: &Op) {
        match op {
            Op::Append { events, len, is_atomic } => self.append(events, *len, *is_atomic),
            Op::Lose => {
                self.journal.append(at(1_000), EventDraft::lost()).unwrap();
                self.events.push(("strandline", LOST_TYPE));
            }
            Op::Trim(percent) => self.journal.trim_to(Seq::new(self.events.len() as u64 * percent / 100)),
            Op::Reopen => {
                (self.journal, self.builder) = (open(&mut self.disk, self.config.clone()).unwrap().0, None);
            }
            Op::Build => self.build(),
            Op::Select(select) => self.select(select),
        }
        drain(&mut self.journal, &mut self.disk);
    }

    /// Returns what a plain list has in the range: numbers of matching events, and errors.
    fn expected(&self, select: &Select, (after, before): (u64, u64)) -> VecDeque<Result<u64, &'static str>> {
        let first = self.journal.view().first().get();
        let range = after + 1..before.min(self.events.len() as u64 + 1);
        let items = range.filter_map(|seq| match self.event(seq) {
            _ if seq < first => (!select.skips_trimmed).then_some(Err("trimmed")),
            (_, LOST_TYPE) => Some(Err("lost")),
            (source, kind) => select.filter.selects(1, source, kind).then_some(Ok(seq)),
        });
        items.collect()
    }

    fn select(&mut self, select: &Select) {
        let last = self.events.len() as u64;
        let (after, before) = (last * select.after / 100, last * select.before / 100 + 1);
        let mut cursor = SelectionCursor::new(select.filter.clone(), self.journal.view());
        assert_eq!(cursor.last_seen().get(), last);
        cursor.after(Seq::new(after));
        cursor.before(Seq::new(before));
        if select.skips_trimmed {
            cursor.skip_trimmed();
        }
        let mut expected = self.expected(select, (after, before));
        self.append(&[(0, 0)], 1, false);
        self.finish_index();
        if select.after.is_multiple_of(2) {
            self.journal.view_to_search();
        }
        for is_newest in select.ends.iter().cycle() {
            let end = if *is_newest { SelectionEnd::Newest } else { SelectionEnd::Oldest };
            let found = self.next(&mut cursor, end).transpose().map(|found| {
                found.map_err(|error| match error {
                    ReadError::Trimmed { .. } => "trimmed",
                    ReadError::Lost { .. } => "lost",
                    _ => panic!("{error}"),
                })
            });
            assert_eq!(found, if *is_newest { expected.pop_back() } else { expected.pop_front() });
            if !matches!(found, Some(Ok(_))) {
                return assert_eq!(self.next(&mut cursor, end), Ok(None), "the selection has ended");
            }
        }
    }

    /// Changes the last byte of the source of an event.
    fn corrupt(&mut self, seq: u64) {
        let number = |header: &[u8]| {
            header.starts_with(b"PCPJ") && header[5] == 1 && header[14..22] == seq.to_le_bytes()
        };
        for file in self.disk.files.values_mut() {
            if let Some(at) = file.windows(22).position(number) {
                return file[at + 35] ^= 1;
            }
        }
        panic!("event {seq} is not on disk");
    }

    /// Returns the events at one end of a selection, and the error that ends it.
    fn all(&self, mut cursor: SelectionCursor, end: SelectionEnd) -> (Vec<u64>, Option<ReadError>) {
        let mut found = Vec::new();
        loop {
            match self.next(&mut cursor, end) {
                Ok(Some(seq)) => found.push(seq),
                other => return (found, other.err()),
            }
        }
    }

    fn source(&self, source: &str) -> SelectionCursor {
        SelectionCursor::new(Filter::all().source(source), self.journal.view())
    }
}

#[derive(Clone, Debug)]
enum Op {
    Append { events: Vec<(usize, usize)>, len: usize, is_atomic: bool },
    Lose,
    Trim(u64),
    Reopen,
    Build,
    Select(Select),
}

#[derive(Clone, Debug)]
struct Select {
    filter: Filter,
    /// The limits in percent of all events.
    after: u64,
    before: u64,
    skips_trimmed: bool,
    /// Whether each call takes the newest event. The list repeats.
    ends: Vec<bool>,
}

fn selects() -> impl Strategy<Value = Select> {
    let all = Filter::all;
    let filters = vec![
        all(),
        all().source("a"),
        all().source("rare"),
        all().source("rare").source("b"),
        all().source("c").event_type("u"),
        all().source("nobody"),
    ];
    let (after, before) = (prop_oneof![Just(0), 0..=100u64], prop_oneof![Just(200), 0..=100u64]);
    let ends = prop::collection::vec(any::<bool>(), 1..4);
    (prop::sample::select(filters), after, before, any::<bool>(), ends).prop_map(
        |(filter, after, before, skips_trimmed, ends)| Select { filter, after, before, skips_trimmed, ends },
    )
}

fn ops() -> impl Strategy<Value = Op> {
    let source = prop_oneof![120 => 0..3usize, 1 => Just(3)];
    let events = prop::collection::vec((source, 0..2usize), 1..90);
    prop_oneof![
        12 => (events, 0..60usize, any::<bool>()).prop_map(|(events, len, is_atomic)| Op::Append { events, len, is_atomic }),
        1 => Just(Op::Lose),
        1 => (0..=110u64).prop_map(Op::Trim),
        2 => Just(Op::Reopen),
        8 => Just(Op::Build),
        4 => selects().prop_map(Op::Select),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig {
        rng_seed: RngSeed::Fixed(1),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn a_selection_equals_a_plain_list_from_both_ends(
        ops in prop::collection::vec(ops(), 1..40),
        segment_bytes in prop_oneof![Just(6_000u64), Just(40_000)],
        tail_bytes_max in prop_oneof![Just(0usize), Just(8_000)],
    ) {
        let mut world = World::new(Config { segment_bytes, tail_bytes_max, ..small(2) });
        for op in &ops {
            world.apply(op);
        }
    }
}

/// Returns a journal without an index. Its 300 events of 1 KB have the sources `a` and `b` in turn.
fn alternating(segment_bytes: u64) -> World {
    let mut world = World::new(Config { segment_bytes, tail_bytes_max: 0, ..small(2) });
    (0..150).for_each(|_| world.append(&[(0, 0), (1, 0)], 1_000, false));
    world
}

#[test]
fn events_that_the_build_cannot_read_fail_selections_and_conditions() {
    let mut world = alternating(1 << 20);
    world.corrupt(100);
    let check = |world: &World, after| {
        Condition::unchanged(Filter::all().source("nobody"), Seq::new(after)).check(world.journal.view())
    };
    world.build();
    assert_eq!(check(&world, 0), Err(Unmet::Unknown { through: Seq::new(300) }), "the build has only begun");
    assert_eq!(world.all(world.source("a"), SelectionEnd::Oldest), (vec![], Some(ReadError::NotIndexed)));
    world.finish_index();
    let (found, error) = world.all(world.source("a"), SelectionEnd::Oldest);
    assert_eq!(found, (1..100).step_by(2).collect::<Vec<_>>());
    let Some(ReadError::Lost { from, to }) = error else { panic!("{error:?}") };
    assert!(from.get() == 100 && to.get() < 165, "the build continues within 64 KiB: {from} to {to}");
    let newer: Vec<_> = (to.get() + 1..=300).rev().filter(|seq| seq % 2 == 1).collect();
    assert_eq!(world.all(world.source("a"), SelectionEnd::Newest), (newer, error));
    assert_eq!((check(&world, 99), check(&world, to.get())), (Err(Unmet::Unknown { through: to }), Ok(())));
}

#[test]
fn corruption_after_the_build_fails_only_the_selections_that_need_the_event() {
    let mut world = alternating(1 << 20);
    world.finish_index();
    world.corrupt(100);
    assert_eq!(world.all(world.source("a"), SelectionEnd::Oldest), ((1..300).step_by(2).collect(), None));
    for (end, count) in [(SelectionEnd::Oldest, 49), (SelectionEnd::Newest, 100)] {
        let (found, error) = world.all(world.source("b"), end);
        assert_eq!(found.len(), count);
        assert!(
            matches!(error, Some(ReadError::Corrupt { expected, .. }) if expected.get() == 100),
            "{error:?}"
        );
    }
    let file = world.disk.last_file();
    file.truncate(file.len() - 500);
    let (found, error) = world.all(world.source("b"), SelectionEnd::Newest);
    assert!(found.is_empty() && matches!(error, Some(ReadError::Shrank { .. })), "{error:?}");
}

#[test]
fn a_trim_during_a_selection_is_an_error_unless_it_is_accepted() {
    for skips_trimmed in [false, true] {
        let mut world = alternating(4_000);
        world.finish_index();
        let mut cursor = world.source("a");
        if skips_trimmed {
            cursor.skip_trimmed();
        }
        assert_eq!(world.next(&mut cursor, SelectionEnd::Oldest), Ok(Some(1)));
        world.apply(&Op::Trim(99));
        let trimmed = ReadError::Trimmed { first: Seq::new(297) };
        let expected = if skips_trimmed { (vec![297, 299], None) } else { (vec![], Some(trimmed)) };
        assert_eq!(world.all(cursor, SelectionEnd::Oldest), expected);
    }
}

#[test]
fn a_start_after_the_end_of_the_journal_is_an_error() {
    let mut world = World::new(Config { index_events: true, ..small(2) });
    let cursors = [1, 2].map(|after| {
        let mut cursor = world.source("a");
        cursor.after(Seq::new(after));
        cursor
    });
    world.append(&[(0, 0)], 1, false);
    let past_end = ReadError::PastEnd { after: Seq::new(2), last: Seq::new(1) };
    assert_eq!(
        cursors.map(|cursor| world.all(cursor, SelectionEnd::Oldest)),
        [(vec![], None), (vec![], Some(past_end))]
    );
}

#[test]
fn a_cursor_does_not_split_atomic_batches() {
    // Batches of 70 KB end between reads, and those of 700 KB are longer than a read.
    for (index_events, len) in [(false, 10_000), (false, 100_000), (true, 10_000), (true, 100_000)] {
        let mut world =
            World::new(Config { index_events, tail_bytes_max: 0, segment_bytes: 1 << 24, ..small(2) });
        (0..10).for_each(|_| world.append(&[(0, 0); 7], len, true));
        let mut cursor = Cursor::<EventFraming>::new(Seq::new(3), ReadUpTo::Durable);
        let (mut numbers, mut bytes) = (Vec::new(), 0);
        loop {
            match cursor.poll(world.journal.view()) {
                CursorStep::Records(batch) => {
                    assert_eq!(batch.end().get() % 7, 1, "{len} bytes, from {}", batch.first());
                    numbers.extend(batch.records().map(|event| event.seq.get()));
                }
                CursorStep::Read(request) => {
                    bytes += request.len;
                    assert!(bytes < 4 * 70 * len, "too many bytes are read again");
                    cursor.handle_read(world.read(request)).unwrap();
                }
                _ => break,
            }
        }
        assert_eq!(numbers, (3..=70).collect::<Vec<_>>());
    }
}

/// The length of each event of [`indexed`].
const EVENT_BYTES: usize = 46;

/// Returns a journal with an index, and with short events of the source `a` in one commit.
fn indexed(events: usize) -> World {
    let mut world = World::new(Config { index_events: true, tail_bytes_max: 0, ..small(2) });
    world.append(&vec![(0, 0); events], 10, false);
    world
}

#[test]
fn limits_also_apply_to_a_selection_that_has_begun() {
    let world = indexed(9);
    let mut cursor = world.source("a");
    assert_eq!(world.next(&mut cursor, SelectionEnd::Oldest), Ok(Some(1)));
    cursor.after(Seq::new(3));
    cursor.before(Seq::new(7));
    assert_eq!(world.all(cursor, SelectionEnd::Oldest), (vec![4, 5, 6], None));
}

#[test]
fn the_position_of_a_selection_is_its_end_only_if_it_has_read_backwards_or_has_ended() {
    use SelectionEnd::{Newest, Oldest};
    let (world, mut history) = (indexed(3), History::default());
    history.branch(1, Seq::ZERO);
    for (ends, taken) in [
        (&[][..], 0),
        (&[Oldest], 1),
        (&[Oldest, Oldest], 2),
        (&[Newest, Newest], 3),
        (&[Newest, Oldest], 1),
        (&[Oldest, Newest], 1),
        (&[Oldest, Newest, Newest, Newest], 3),
    ] {
        let mut cursor = world.source("a");
        for end in ends {
            world.next(&mut cursor, *end).unwrap();
        }
        assert_eq!(cursor.taken_position(&history).seq().get(), taken, "{ends:?}");
    }
}

#[test]
fn the_position_of_a_failed_selection_is_refused() {
    let world = indexed(3);
    let (mut cursor, mut history, last) = (world.source("a"), History::default(), Seq::new(3));
    assert_eq!(world.next(&mut cursor, SelectionEnd::Newest), Ok(Some(3)));
    history.branch(1, Seq::ZERO);
    assert_eq!(history.resume(cursor.taken_position(&history), last), Ok(last));
    cursor.abandon();
    assert!(matches!(
        history.resume(cursor.taken_position(&history), last),
        Err(ReadError::OtherHistory { .. })
    ));
}

#[test]
fn a_selection_tells_a_shorter_file_from_a_wrong_length_and_from_another_event() {
    for change in ["shorter", "length", "other"] {
        let (mut world, expected) = (indexed(2), Seq::new(1));
        let place = world.journal.view().first_match(&Filter::all(), expected, Seq::LAST).unwrap();
        let (segment, offset, start) = (place.segment, place.offset, usize::try_from(place.offset).unwrap());
        let (file, mut error) = (world.disk.last_file(), ReadError::Corrupt { segment, offset, expected });
        match change {
            "length" => file[start + 10] += 1,
            "other" => file.copy_within(start + EVENT_BYTES.., start),
            _ => {
                file.truncate(start + 45);
                error = ReadError::Shrank { segment, end: offset + 45, expected };
            }
        }
        assert_eq!(world.all(world.source("a"), SelectionEnd::Oldest), (vec![], Some(error)), "{change}");
    }
}

#[test]
fn an_unaccepted_loss_fails_every_condition_and_the_selections_that_cover_its_number() {
    let (mut world, from) = (indexed(0), Seq::new(3));
    world.journal = open_after_loss(&mut world.disk, from.get());
    world.append(&[(0, 0); 5], 1, false);
    let condition = Condition::unchanged(Filter::all(), Seq::new(5));
    assert_eq!(condition.check(world.journal.view()), Err(Unmet::Unaccepted { from }));
    for (after, before, expected) in [
        (0, 3, (vec![1, 2], None)),
        (3, 9, (vec![4, 5], None)),
        (2, 4, (vec![], Some(ReadError::Unaccepted { from }))),
    ] {
        let mut cursor = world.source("a");
        cursor.after(Seq::new(after));
        cursor.before(Seq::new(before));
        assert_eq!(world.all(cursor, SelectionEnd::Oldest), expected);
    }
}

#[test]
fn a_trim_of_planned_events_fails_only_a_selection_that_needs_them() {
    let mut world =
        World::new(Config { index_events: true, tail_bytes_max: 0, segment_bytes: 2_000, ..small(2) });
    world.append(&[(0, 0); 4], 1_000, false);
    let [mut strict, mut skipping, mut short] = ["a"; 3].map(|source| world.source(source));
    skipping.skip_trimmed();
    short.before(Seq::new(2));
    for cursor in [&mut strict, &mut skipping, &mut short] {
        assert_eq!(world.next(cursor, SelectionEnd::Oldest), Ok(Some(1)));
    }
    world.apply(&Op::Trim(75));
    let trimmed = Some(ReadError::Trimmed { first: Seq::new(3) });
    assert_eq!(world.all(strict, SelectionEnd::Oldest), (vec![], trimmed));
    assert_eq!(world.all(skipping, SelectionEnd::Oldest), (vec![3, 4], None));
    assert_eq!(short.plan(SelectionEnd::Oldest, world.journal.view()), Ok(()));
    assert_eq!(world.all(world.source("a"), SelectionEnd::Newest), (vec![4, 3], trimmed));
}

#[test]
fn a_failed_read_of_several_events_is_repeated_for_the_first_one() {
    let world = indexed(3);
    let mut cursor = world.source("a");
    assert_eq!(world.next(&mut cursor, SelectionEnd::Oldest), Ok(Some(1)));
    for events in [2, 1] {
        assert!(
            matches!(cursor.poll(SelectionEnd::Oldest), SelectionStep::Read(read) if read.len == events * EVENT_BYTES)
        );
        cursor.handle_read(SelectionEnd::Oldest, Err(IoFailure::new(IoOperation::Read, IoCause::Other)));
    }
    assert!(matches!(world.next(&mut cursor, SelectionEnd::Oldest), Err(ReadError::Failed { .. })));
}

#[test]
fn a_read_ends_before_the_events_that_are_in_memory() {
    let mut world = indexed(2);
    world.config.tail_bytes_max = 1_000;
    world.apply(&Op::Reopen);
    world.append(&[(0, 0)], 10, false);
    let mut cursor = world.source("a");
    assert_eq!(world.next(&mut cursor, SelectionEnd::Oldest), Ok(Some(1)));
    let SelectionStep::Read(read) = cursor.poll(SelectionEnd::Oldest) else { panic!("no read") };
    let newest = world.journal.view().last_match(&Filter::all(), Seq::ZERO, Seq::LAST).unwrap();
    assert_eq!(read.offset + read.len as u64, newest.offset);
}

#[test]
fn plans_and_reads_grow_with_the_events_that_the_caller_has_taken() {
    let world = indexed(80);
    for (end, planned_after, events_read) in [
        (SelectionEnd::Oldest, &[0, 16][..], &[1, 2, 4, 8, 1, 17, 34, 13][..]),
        (SelectionEnd::Newest, &[0, 1, 5, 21], &[1, 2, 2, 6, 10, 22, 37]),
    ] {
        let (mut cursor, mut taken, mut plans, mut reads) = (world.source("a"), 0, Vec::new(), Vec::new());
        for _ in 0..200 {
            match cursor.poll(end) {
                SelectionStep::Event(_) => taken += 1,
                SelectionStep::Plan => {
                    plans.push(taken);
                    cursor.plan(end, world.journal.view()).unwrap();
                }
                SelectionStep::Read(request) => {
                    reads.push(request.len / EVENT_BYTES);
                    cursor.handle_read(end, world.read(request));
                }
                SelectionStep::Index(_) => panic!("the index is in memory"),
                SelectionStep::End => break,
            }
        }
        assert_eq!((taken, &plans[..], &reads[..]), (80, planned_after, events_read));
    }
}

#[test]
fn a_plan_shows_without_a_read_whether_an_event_matches() {
    let world = indexed(1);
    for end in [SelectionEnd::Oldest, SelectionEnd::Newest] {
        for (source, matches) in [("a", true), ("b", false)] {
            let mut cursor = world.source(source);
            cursor.plan(end, world.journal.view()).unwrap();
            assert_eq!((cursor.needs_plan(end), cursor.has_planned()), (false, matches));
        }
        assert!(!indexed(0).source("a").needs_plan(end), "an empty journal needs no plan");
    }
}

#[test]
fn an_event_keeps_the_buffer_of_its_read_only_if_all_events_in_it_match() {
    for (between, is_kept) in [(0, true), (1, false)] {
        let (mut world, end) = (indexed(1), SelectionEnd::Oldest);
        world.append(&[(0, 0), (between, 0), (0, 0)], 10, false);
        let mut cursor = world.source("a");
        assert_eq!(world.next(&mut cursor, end), Ok(Some(1)));
        let SelectionStep::Read(read) = cursor.poll(end) else { panic!("no read") };
        let buffer = world.read(read).unwrap();
        cursor.handle_read(end, Ok(buffer.clone()));
        let SelectionStep::Event(frame) = cursor.poll(end) else { panic!("no event") };
        assert_eq!(buffer.as_ptr_range().contains(&frame.as_ptr()), is_kept);
    }
}

#[test]
fn a_selection_after_the_newest_event_needs_no_plan() {
    let mut cursor = indexed(3).source("a");
    cursor.after(Seq::new(3));
    assert!(!cursor.needs_plan(SelectionEnd::Oldest));
}
