//! When a journal wants index files, and how it searches an index that is only in its file.

use bytes::Bytes;
use strandline_core::base::Verify;
use strandline_core::storage::SelectionEnd::{Newest, Oldest};
use strandline_core::storage::side::{IndexFile, IndexHome, IndexNeed, SideFile, StoredIndex};
use strandline_core::storage::{
    Condition, EventDraft, Filter, IndexBuilder, Position, ScanOptions, ScanStep, SegmentView,
    SelectionCursor, SelectionStep, Unmet,
};
use strandline_core::store::feed::{FeedStep, Feeds, PartStep};
use strandline_core::{Config, EventFraming, ReadRequest, Scan, SegmentId, Seq, View};

use crate::disk::{at, small};
use crate::store::{EVENT_BYTES, Store, indexed, numbers, source, uncached};

const FIRST: SegmentId = SegmentId(Seq::new(1));

fn first_segment(view: &View<EventFraming>) -> &SegmentView {
    view.segments().next().unwrap()
}

fn first_index(store: &Store) -> StoredIndex {
    StoredIndex::of(first_segment(store.view())).unwrap()
}

fn open_file(file: &[u8]) -> IndexFile {
    IndexFile::open(file, file.len() as u64).unwrap()
}

/// Writes the events into a sealed segment. The first atomic batch then begins another one.
fn sealed(config: Config, events: &str) -> Store {
    let mut store = Store::with(config, events);
    store.write("xx");
    assert_eq!(store.disk.files.len(), 2);
    store
}

fn build(store: &mut Store, mut builder: IndexBuilder) {
    while let Some(read) = builder.next_read() {
        builder.handle_read(Ok(store.read(read))).unwrap();
    }
    store.journal.add_index(builder);
}

/// A journal whose sealed segment has the events `a b a`, and an index file.
struct World {
    store: Store,
    file: Vec<u8>,
    reads: usize,
    rebuilds: usize,
}

impl World {
    fn new(verify: Verify) -> Self {
        let mut store = sealed(Config { verify, ..uncached() }, "a b a");
        let file = first_index(&store).encode();
        store.journal.note_index_file(open_file(&file));
        Self { store, file, reads: 0, rebuilds: 0 }
    }

    fn read(&self, read: ReadRequest) -> Bytes {
        let start = usize::try_from(read.offset).unwrap();
        Bytes::copy_from_slice(&self.file[start..start + read.len])
    }

    fn serve(&mut self, need: IndexNeed) -> Bytes {
        match need {
            IndexNeed::Read(read) => {
                self.reads += 1;
                self.read(read)
            }
            IndexNeed::Rebuild(bad) => {
                self.rebuilds += 1;
                let builder = self.store.journal.rebuilder(bad).unwrap();
                build(&mut self.store, builder);
                Bytes::new()
            }
            IndexNeed::ReadSummary(_) | IndexNeed::DiscardSummary(_) => panic!("there is no summary"),
            IndexNeed::Time(_) => Bytes::new(),
        }
    }

    fn select(&mut self, name: &str) -> Vec<u64> {
        let mut cursor = SelectionCursor::new(source(name), self.store.view());
        let mut frames = Vec::new();
        for _ in 0..100 {
            match cursor.poll(Oldest) {
                SelectionStep::Event(frame) => frames.push(frame),
                SelectionStep::Plan => cursor.plan(Oldest, self.store.journal.view_to_search()).unwrap(),
                SelectionStep::Read(read) => cursor.handle_read(Oldest, Ok(self.store.read(read))),
                SelectionStep::Index(need) => cursor.handle_index(&self.serve(need)),
                SelectionStep::End => return numbers(&frames),
            }
        }
        panic!("the selection does not end");
    }
}

#[test]
fn a_file_replaces_the_index_in_memory_only_with_quick_verification() {
    for (verify, reads_file) in [(Verify::Quick, true), (Verify::Tail, false), (Verify::All, false)] {
        let mut world = World::new(verify);
        assert_eq!(world.select("a"), [1, 3]);
        assert_eq!(world.reads > 0, reads_file, "{verify:?}");
        assert_eq!(world.rebuilds, 0);
    }
}

#[test]
fn a_selection_continues_after_the_rebuild_of_a_corrupt_file() {
    let mut world = World::new(Verify::Quick);
    world.file.fill(0);
    assert_eq!(world.select("a"), [1, 3]);
    assert_eq!(world.rebuilds, 1);
}

#[test]
fn a_file_with_valid_checksums_is_rebuilt_if_its_offsets_are_outside_of_the_segment() {
    let mut world = World::new(Verify::Quick);
    let field = |at: usize| u32::from_le_bytes(world.file[at..at + 4].try_into().unwrap());
    let stamp = field(8);
    // The offsets follow the head and two other tiers, and begin with their base.
    let base_at = usize::try_from(336 + field(16) + field(24)).unwrap();
    let (content, checksum) = world.file.split_last_chunk_mut().unwrap();
    content[base_at..base_at + 8].copy_from_slice(&1_000_000_u64.to_le_bytes());
    let place = crc32c::crc32c_append(stamp, &0_u64.to_le_bytes());
    *checksum = crc32c::crc32c_append(place, content).to_le_bytes();
    assert!(IndexFile::opening_len(&world.file).is_some(), "the only block is valid");
    assert!(IndexFile::of_bytes(&world.file, IndexHome::TagsInFiles).is_none());

    assert_eq!(world.select("b"), [2]);
    assert_eq!(world.rebuilds, 1);
}

#[test]
fn loaded_tiers_save_all_reads_of_the_file_until_their_memory_is_taken_away() {
    let mut world = World::new(Verify::Quick);
    for _ in 0..3 {
        let mut load = world.store.journal.plan_index_memory(usize::MAX).unwrap();
        load.handle_read(&world.read(load.request())).unwrap();
        world.store.journal.add_tier(load);
    }
    for (bytes_max, reads_file) in [(usize::MAX, false), (0, true)] {
        assert!(world.store.journal.plan_index_memory(bytes_max).is_none());
        assert_eq!(world.select("a"), [1, 3]);
        assert_eq!(world.reads > 0, reads_file);
    }
}

#[test]
fn a_selection_of_an_empty_range_reads_no_file() {
    let mut world = World::new(Verify::Quick);
    let view = world.store.journal.view_to_search();
    for (end, after) in [(Oldest, 1), (Newest, 1), (Oldest, 2), (Newest, 2)] {
        let mut cursor = SelectionCursor::new(source("a"), view);
        cursor.after(Seq::new(after));
        cursor.before(Seq::new(2));
        cursor.plan(end, view).unwrap();
        assert!(matches!(cursor.poll(end), SelectionStep::End));
    }
}

#[test]
fn a_feed_finds_its_matches_in_a_file() {
    let mut world = World::new(Verify::Quick);
    let mut feeds = Feeds::<()>::default();
    let id = feeds.add((source("a"), Position::START), world.store.view(), &world.store.history).unwrap();
    let FeedStep::Read(mut part) = feeds.poll(id, world.store.view(), None) else { panic!("no part") };
    for _ in 0..100 {
        match part.poll(usize::MAX) {
            PartStep::Plan => part.plan(world.store.journal.view_to_search()).unwrap(),
            PartStep::Read(read) => part.handle_read(Ok(world.store.read(read))),
            PartStep::Index(need) => part.handle_index(&world.serve(need)),
            PartStep::Done => break,
        }
    }
    let frames = feeds.finish(id, part, world.store.view());
    assert_eq!(numbers(&frames), [1, 3]);
}

#[test]
fn a_condition_finds_its_newest_conflict_in_a_file() {
    let mut world = World::new(Verify::Quick);
    let copy = world.store.journal.view_to_search().shared_sealed().unwrap().clone();
    for (name, expected) in [("a", Err(Unmet::Conflict { seq: Seq::new(3) })), ("c", Ok(()))] {
        let condition = Condition::unmatched(source(name), Seq::ZERO);
        let searched = condition.searched_in(&copy, |need| Some(world.serve(need))).unwrap().unwrap();
        assert_eq!(searched.check(world.store.view()), expected);
    }
}

#[test]
fn an_event_of_which_the_build_finds_no_byte_fails_a_condition() {
    let mut store = Store::with(small(2), "");
    store.accept("a");
    store.write("a");
    store.write("xx");
    // One event takes the place of both.
    let mut other = Store::with(small(2), "");
    other.journal.append(at(1), EventDraft::new("t", "a", &[0; EVENT_BYTES])).unwrap();
    other.run();
    other.write("xx");
    store.disk.files.get_mut(&FIRST).unwrap().copy_from_slice(&other.disk.files[&FIRST]);
    while let Some(builder) = store.journal.index_builder() {
        build(&mut store, builder);
    }

    let condition = Condition::unchanged(Filter::all().domain(0), Seq::ZERO);
    let view = store.journal.view_to_search();
    let searched = condition.searched_in(view.shared_sealed().unwrap(), |_| None).unwrap().unwrap();
    assert_eq!(searched.check(view), Err(Unmet::Conflict { seq: Seq::new(2) }));
}

/// Scans only the events that an index file does not describe.
fn scan_after(store: &Store, file: IndexFile) -> Box<View<EventFraming>> {
    let index_events = Some(indexed().salt_seed);
    let options = ScanOptions { verify: Verify::Quick, index_events, ..ScanOptions::default() };
    let mut step = Scan::start(store.disk.listing(), options);
    if let ScanStep::Read(_, scan) = &mut step {
        scan.add_stored(file);
    }
    loop {
        match step {
            ScanStep::Done(view, _) => return view,
            ScanStep::Read(read, scan) => step = scan.resume(Ok(&store.read(read))),
        }
    }
}

#[test]
fn a_file_that_is_extended_by_later_events_equals_one_that_is_written_at_once() {
    for later in ["a", "c", "a c b"] {
        let mut store = Store::new("b a");
        let earlier = first_index(&store);
        store.write(later);
        let view = scan_after(&store, open_file(&earlier.encode()));
        let extended = earlier.extended_to(first_segment(&view)).unwrap();
        assert_eq!(extended.encode(), first_index(&store).encode(), "{later}");
    }
}

#[test]
fn a_sealed_index_needs_work_until_it_is_packed_and_while_its_file_is_outdated() {
    let mut store = sealed(indexed(), "a");
    assert!(store.journal.has_index_to_tend());
    let packed = first_index(&store);
    assert!(store.journal.take_packed(packed));
    for kind in SideFile::ALL {
        assert!(store.journal.reserve_side_file(FIRST, kind, 9));
    }

    let bytes = first_segment(store.view()).bytes();
    for (described, is_outdated) in [(bytes - 1, true), (bytes, false)] {
        store.journal.note_indexed_bytes(FIRST, described);
        let lacks = |kind| store.journal.without_side_file(kind, 0).next().is_some();
        assert_eq!(store.journal.has_index_to_tend(), is_outdated);
        assert_eq!(lacks(SideFile::Index), is_outdated);
        assert!(!lacks(SideFile::Identities));
    }
}

#[test]
fn the_last_segment_gets_a_file_after_the_close_if_that_saves_enough_bytes() {
    let mut store = Store::new("a b");
    assert!(store.journal.last_to_index(0).is_none());
    store.journal.close();
    store.run();
    let bytes = first_segment(store.view()).bytes();
    store.journal.note_indexed_bytes(FIRST, bytes - 10);
    assert_eq!(store.journal.last_to_index(9).map(SegmentView::id), Some(FIRST));
    assert!(store.journal.last_to_index(10).is_none());
}

#[test]
fn an_empty_last_segment_gets_no_file() {
    let mut store = Store::new("");
    store.journal.close();
    store.run();
    assert!(store.journal.last_to_index(0).is_none());
}

#[test]
fn a_file_opens_from_its_first_block_only_with_its_length_and_without_lost_events() {
    let file = World::new(Verify::Quick).file;
    assert_eq!(IndexFile::opening_len(&file), Some(file.len()));
    assert!(IndexFile::open(&file, file.len() as u64 + 1).is_none());

    let mut store = Store::with(uncached(), "");
    store.journal.append(at(1), EventDraft::lost()).unwrap();
    store.run();
    let lossy = first_index(&store).encode();
    assert!(IndexFile::open(&lossy, lossy.len() as u64).is_none());
}

#[test]
fn a_file_of_other_events_or_after_two_bad_ones_does_not_replace_the_index_in_memory() {
    let mut world = World::new(Verify::Quick);
    let sound = world.file.clone();
    let other = first_index(&sealed(uncached(), "b a b")).encode();
    world.file.fill(0);
    for (file, rebuilds) in [(&other, 1), (&sound, 2), (&sound, 2)] {
        world.select("a");
        world.store.journal.note_index_file(open_file(file));
        assert_eq!(world.select("a"), [1, 3]);
        assert_eq!(world.rebuilds, rebuilds);
    }
}

#[test]
fn copies_that_need_no_index_in_memory_do_not_keep_it_there() {
    let mut store = sealed(Config { verify: Verify::Quick, ..uncached() }, "a b a");
    let view = store.journal.view_to_search();
    let _with_all_events = view.shared_sealed().unwrap().clone();
    let detached = view.detached();
    assert!(detached.shared_sealed().is_none());
    assert_eq!(Vec::from_iter(detached.matching(&source("a"), Seq::ZERO, Seq::LAST)), [1, 3].map(Seq::new));
    store.journal.note_index_file(open_file(&first_index(&store).encode()));
    assert!(first_segment(store.view()).index_file().is_some());
}

#[test]
fn a_condition_needs_no_file_for_the_events_after_it() {
    let mut store = Store::new("b a");
    let earlier = open_file(&first_index(&store).encode());
    store.write("c");
    let view = scan_after(&store, earlier);
    let check = |after| Condition::unmatched(source("a"), Seq::new(after)).check(&view);
    assert_eq!(check(2), Ok(()));
    assert_eq!(check(1), Err(Unmet::Unknown { through: Seq::new(3) }));
}
