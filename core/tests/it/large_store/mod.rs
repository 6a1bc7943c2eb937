//! A journal of many segments, with index files and summaries.

mod blocks;
mod bookkeeping;
mod pinned;
mod places;
mod seeks;
mod summaries;
mod wide;

use std::collections::BTreeMap;

use bytes::Bytes;
use strandline_core::storage::SelectionEnd::{self, Newest, Oldest};
use strandline_core::storage::side::{
    IndexFile, IndexHome, IndexNeed, SideFile, StoredIndex, SummaryId, SummaryRead,
};
use strandline_core::storage::{OwnedDraft, Query, SelectionCursor, SelectionStep};
use strandline_core::{Config, ReadError, ReadRequest, SegmentId, Seq};

use crate::disk::at;
use crate::store::{Store, numbers, uncached};

struct Large {
    store: Store,
    events: Vec<OwnedDraft>,
    files: BTreeMap<(SegmentId, SideFile), Vec<u8>>,
    /// The needs of the last search.
    needs: Vec<IndexNeed>,
    /// Its reads of segments.
    event_reads: Vec<ReadRequest>,
}

fn event(seq: u64) -> OwnedDraft {
    let tags = [format!("request:{seq}"), format!("account:{}", seq % 7)];
    OwnedDraft::new(format!("t{}", seq / 10), format!("/{}", seq / 5), "").tagged(tags)
}

fn request(seq: u64) -> Query {
    Query::tagged(&format!("request:{seq}"))
}

const fn segment(first: u64) -> SegmentId {
    SegmentId(Seq::new(first))
}

/// Returns the hash of a tag in a summary.
fn hash_of(file: &[u8], tag: &str) -> [u8; 5] {
    let key = u64::from_le_bytes(file[24..32].try_into().unwrap());
    let hash = siphasher::sip::SipHasher13::new_with_keys(key, 0).hash(tag.as_bytes());
    *(hash >> 24).to_le_bytes().first_chunk().unwrap()
}

/// Changes each block of a summary after the first, and corrects its checksum as `FORMAT.md` defines it.
fn forge_blocks(file: &mut [u8], mut change: impl FnMut(&mut [u8])) {
    let stamp = crc32c::crc32c(&file[..48]);
    for (number, block) in (0u64..).zip(file.as_chunks_mut::<512>().0).skip(1) {
        let (content, checksum) = block.split_last_chunk_mut().unwrap();
        change(content);
        let place = crc32c::crc32c_append(stamp, &number.to_le_bytes());
        *checksum = crc32c::crc32c_append(place, content).to_le_bytes();
    }
}

impl Large {
    /// Writes this many sealed segments, and a last one.
    fn new(home: IndexHome, sealed: u64, events_each: u64) -> Self {
        Self::with(home, sealed, events_each, event)
    }

    fn with(home: IndexHome, sealed: u64, events_each: u64, event: impl Fn(u64) -> OwnedDraft) -> Self {
        let mut store = Store::with(Config { segment_bytes: 1, ..uncached() }, "");
        store.journal.set_index_home(home);
        let events = Vec::from_iter((1..=(sealed + 1) * events_each).map(event));
        for (second, batch) in (1..).zip(events.chunks(usize::try_from(events_each).unwrap())) {
            store.journal.append_atomic(at(1_000 * second), batch.iter().map(OwnedDraft::as_draft)).unwrap();
            store.run();
        }
        let mut large =
            Self { store, events, files: BTreeMap::new(), needs: Vec::new(), event_reads: Vec::new() };
        large.store_indexes();
        large
    }

    /// Appends an event in a new segment.
    fn append(&mut self, event: OwnedDraft) {
        self.store.journal.append(at(1_000_000), event.as_draft()).unwrap();
        self.store.run();
        self.events.push(event);
        self.store_indexes();
    }

    fn store_indexes(&mut self) {
        let indexes = Vec::from_iter(self.store.view().segments().rev().skip(1).filter_map(StoredIndex::of));
        for index in indexes {
            let bytes = index.encode();
            if let Some(file) = IndexFile::of_bytes(&bytes, self.store.journal.index_home()) {
                self.store.journal.note_index_file(file);
            }
            self.files.insert((index.fingerprint().segment(), SideFile::Index), bytes);
        }
    }

    fn index_of(&self, segment: SegmentId) -> Option<StoredIndex> {
        StoredIndex::decode(&self.files[&(segment, SideFile::Index)].clone().into())
    }

    /// Writes all summaries that are due, and returns the level and the first event of each.
    fn summarise(&mut self, parts: usize) -> Vec<(u8, u64)> {
        let mut written = Vec::new();
        while let Some(builder) = self.store.journal.summary_builder(parts) {
            let builder = builder.with_indexes(|segment| self.index_of(segment.id())).unwrap();
            self.store.journal.forget_summary(builder.id());
            let read = |read: SummaryRead| self.read(read.kind, read.request);
            let (len, blocks) = builder.encode(&read);
            let file = Vec::from_iter(blocks).concat();
            let id = builder.id();
            if let Some(bad) = builder.bad_part() {
                assert!(!self.offer(id, &file), "it lacks entries");
                assert!(self.store.journal.discard_summary(bad));
            } else {
                assert_eq!(len, file.len() as u64);
                assert!(self.offer(id, &file));
                written.push((id.level, id.segment.0.get()));
            }
        }
        written
    }

    fn offer(&mut self, id: SummaryId, file: &[u8]) -> bool {
        self.files.insert((id.segment, id.kind()), file.to_vec());
        let head = self.read(id.kind(), id.head().request);
        self.store.journal.add_summary(id, &head, file.len() as u64)
    }

    fn file(&mut self, first: u64, kind: SideFile) -> &mut Vec<u8> {
        self.files.get_mut(&(segment(first), kind)).unwrap()
    }

    fn read(&self, kind: SideFile, read: ReadRequest) -> Bytes {
        let start = usize::try_from(read.offset).unwrap();
        let bytes = self.files[&(read.segment, kind)].get(start..start + read.len);
        Bytes::copy_from_slice(bytes.unwrap_or_default())
    }

    /// Loads this many of the most useful tiers.
    fn load_tiers(&mut self, count: usize) {
        for _ in 0..count {
            let mut load = self.store.journal.plan_index_memory(usize::MAX).unwrap();
            load.handle_read(&self.read(SideFile::Index, load.request())).unwrap();
            self.store.journal.add_tier(load);
        }
    }

    fn serve(&mut self, need: IndexNeed) -> Bytes {
        self.needs.push(need);
        assert!(self.needs.len() < 1_000, "the search does not end");
        match need {
            IndexNeed::Read(read) => return self.read(SideFile::Index, read),
            IndexNeed::ReadSummary(read) => return self.read(read.kind, read.request),
            IndexNeed::DiscardSummary(bad) => assert!(self.store.journal.discard_summary(bad)),
            IndexNeed::Time(_) => {}
            IndexNeed::Rebuild(bad) => {
                let mut builder = self.store.journal.rebuilder(bad).unwrap();
                while let Some(read) = builder.next_read() {
                    builder.handle_read(Ok(self.store.read(read))).unwrap();
                }
                self.store.journal.add_index(builder);
            }
        }
        Bytes::new()
    }

    /// Returns the retained matches, ascending.
    fn select(&mut self, query: &Query, end: SelectionEnd) -> Vec<u64> {
        self.try_select(query, end).unwrap()
    }

    fn try_select(&mut self, query: &Query, end: SelectionEnd) -> Result<Vec<u64>, ReadError> {
        self.frames(self.cursor(query), end).map(|frames| numbers(&frames))
    }

    fn cursor(&self, query: &Query) -> SelectionCursor {
        let mut cursor = SelectionCursor::new(query, self.store.view());
        cursor.skip_trimmed();
        cursor
    }

    fn frames(&mut self, mut cursor: SelectionCursor, end: SelectionEnd) -> Result<Vec<Bytes>, ReadError> {
        self.needs.clear();
        self.event_reads.clear();
        let mut frames = Vec::new();
        for _ in 0..10_000 {
            match cursor.poll(end) {
                SelectionStep::Event(frame) if end == Newest => frames.insert(0, frame),
                SelectionStep::Event(frame) => frames.push(frame),
                SelectionStep::Plan => cursor.plan(end, self.store.journal.view_to_search())?,
                SelectionStep::Read(read) => {
                    self.event_reads.push(read);
                    cursor.handle_read(end, Ok(self.store.read(read)));
                }
                SelectionStep::Index(need) => cursor.handle_index(&self.serve(need)),
                SelectionStep::End => return Ok(frames),
            }
        }
        panic!("the selection does not end");
    }

    /// Returns the retained matches without an index.
    fn scan(&self, query: &Query) -> Vec<u64> {
        let matches = (1..).zip(&self.events).filter(|(seq, event)| {
            let draft = event.as_draft();
            *seq >= self.store.view().first().get()
                && query.selects(draft.domain, draft.source, draft.event_type, draft.tags)
        });
        matches.map(|(seq, _)| seq).collect()
    }

    /// Compares both directions with a scan.
    fn check(&mut self, query: &Query) {
        for end in [Newest, Oldest] {
            assert_eq!(self.select(query, end), self.scan(query), "{query:?} from {end:?}");
        }
    }

    fn summary_reads(&self) -> usize {
        self.needs.iter().filter(|need| matches!(need, IndexNeed::ReadSummary(_))).count()
    }

    /// Returns the first events of the segments whose index files the last search has read, ascending.
    fn visited(&self) -> Vec<u64> {
        let mut visited = Vec::new();
        for need in &self.needs {
            if let IndexNeed::Read(read) = need {
                visited.push(read.segment.0.get());
            }
        }
        visited.sort_unstable();
        visited.dedup();
        visited
    }
}
