//! Changes the side files of a bus, and corrects their checksums, so that the changes reach the parsers.

mod in_parts;
mod index_bytes;
mod summaries;

use std::sync::{Arc, LazyLock};

use strandline::core::directory::Intent;
use strandline::core::storage::scrub::Scrubber;
use strandline::core::storage::side::{
    Identity, IdentityFilter, IdentityHead, IndexFile, IndexHome, SideFile, StoredIndex,
};
use strandline::core::storage::{Filter, OwnedDraft, Query};
use strandline::core::{JournalName, SegmentId, View};
use strandline::tools::{
    Identities, Opened, Unshared, open_journal, side_files, store_index, store_last_index,
};
use strandline::{Config, Disk, EventFraming, Seq, Timestamp, Verify};
use strandline_sim::disk::{DiskState, SimDisk};

use index_bytes::{content_of, with_block_checksums};

const EVENTS: u16 = 500;
const SEGMENT: SegmentId = SegmentId(Seq::new(1));

/// A sealed segment with both side files, and the last segment with its index.
static SOUND: LazyLock<DiskState> = LazyLock::new(|| {
    let disk = SimDisk::new(512);
    let mut journal = open(&disk, Verify::Tail);
    for number in (0..EVENTS).step_by(2) {
        let time = Timestamp::from_millis(i64::from(number % 97) * 60);
        let batch = [event(number), event(number + 1)];
        journal
            .core
            .append_atomic(time, batch.iter().map(OwnedDraft::as_draft))
            .expect("the events are valid");
        if number % 50 == 48 {
            journal.drain().expect("the disk works");
        }
    }
    let unshared = Unshared::new(&journal.performer, &mut journal.core);
    let identities = Identities::new(&unshared, identify, 0);
    while store_index(&unshared, 0) || identities.prepare(&unshared).expect("the disk works") {}
    journal.close().expect("the disk works");
    store_last_index(&Unshared::new(&journal.performer, &mut journal.core), 0);
    disk.state()
});

/// Returns the event with the sequence number `number + 1`.
fn event(number: u16) -> OwnedDraft {
    let tags = [(3, "a".into()), (5, "b".into()), (4, format!("n{}", number % 44))];
    let tags =
        tags.into_iter().filter(|(every, _)| number.is_multiple_of(*every)).map(|(_, tag): (_, String)| tag);
    let kind = ["t", "u"][usize::from(number % 2)];
    OwnedDraft::new(kind, format!("/{}", number % 90), number.to_string()).tagged(tags)
}

fn queries() -> [Query; 4] {
    let of_type = Query::of(Filter::all().event_type("u"));
    [
        Query::tagged("a").tag("b"),
        Query::tagged("n8").or(of_type.tag("b")).or(Filter::all().source("/7")),
        Query::tagged("a").tag("absent"),
        Query::tagged("a"),
    ]
}

/// Returns the matches of a query without an index.
fn scan(query: &Query) -> Vec<Seq> {
    static ALL: LazyLock<Vec<OwnedDraft>> = LazyLock::new(|| (0..EVENTS).map(event).collect());
    let is_match = |event: &OwnedDraft| {
        let draft = event.as_draft();
        query.selects(draft.domain, draft.source, draft.event_type, draft.tags)
    };
    (1..).zip(&*ALL).filter(|(_, event)| is_match(event)).map(|(seq, _)| Seq::new(seq)).collect()
}

/// Runs queries with tags. If the index is the sound one, they must find what a full scan finds.
fn check_queries(view: &View<EventFraming>, is_sound: bool) {
    for query in &queries() {
        let scanned = scan(query);
        for range in [Seq::ZERO..Seq::LAST, Seq::new(100)..Seq::new(300)] {
            let found = Vec::from_iter(view.matching(query, range.start, range.end));
            let backwards = Vec::from_iter(view.matching(query, range.start, range.end).rev());
            assert!(found.iter().chain(&backwards).all(|seq| range.contains(seq)));
            let wanted = scanned.iter().filter(|seq| range.contains(seq));
            assert!(!is_sound || (wanted.clone().eq(&found) && wanted.rev().eq(&backwards)), "{query:?}");
        }
    }
}

fn name() -> JournalName {
    JournalName::parse("events").expect("the name is valid")
}

fn identify(payload: &[u8]) -> Option<Identity> {
    [0, 1, 2, 3].map(|seed| crc32c::crc32c_append(seed, payload).to_be_bytes()).as_flattened().try_into().ok()
}

fn open(disk: &SimDisk, verify: Verify) -> Opened<EventFraming> {
    open_with(disk, verify, 16_000)
}

fn open_with(disk: &SimDisk, verify: Verify, segment_bytes: u64) -> Opened<EventFraming> {
    let new = Config::new(1, Timestamp::from_millis(0));
    let config = Config { segment_bytes, preallocate_bytes: 0, index_events: true, verify, ..new };
    open_journal(&(Arc::new(disk.clone()) as _), &name(), config, Intent::default())
        .expect("no side file refuses a journal")
}

/// Each three bytes of the input are an offset and the bits to flip there.
fn changed(sound: &[u8], input: &[u8]) -> Vec<u8> {
    let mut bytes = sound.to_vec();
    for [low, high, bits] in input.as_chunks().0 {
        bytes[usize::from(u16::from_le_bytes([*low, *high])) % sound.len()] ^= bits;
    }
    bytes
}

pub(super) fn run(input: &[u8]) {
    for file in [input.to_vec(), with_block_checksums(input)] {
        _ = IndexFile::opening_len(&file);
        drop(IndexFile::open(&file, file.len() as u64));
        drop(StoredIndex::decode(&file.into()));
    }
    for (segment, kind, _) in side_files(&SimDisk::from_state(SOUND.clone()), &name()) {
        if kind == SideFile::Index {
            let current = content_of(SOUND.file(&kind.name(&name(), segment)).expect("the file is listed"));
            check_index(segment, &current, input);
        }
    }
    drop(Scrubber::<EventFraming>::new(Some(input), 0));
    identities(input);
    summaries::run(input);
}

/// Changes the content of one index file, and searches the journal in each way that uses this file.
fn check_index(segment: SegmentId, sound: &[u8], input: &[u8]) {
    let content = changed(sound, input);
    let is_unchanged = content == sound;
    check_pinned(&with_block_checksums(&content));
    let file_name = SideFile::Index.name(&name(), segment);
    let settings: &[_] = if segment == SEGMENT { &[Verify::Tail, Verify::Quick] } else { &[Verify::Quick] };
    for &verify in settings {
        let disk = SimDisk::from_state(SOUND.clone());
        let file = disk.remove(&file_name).and_then(|()| disk.create(&file_name));
        file.and_then(|file| disk.write_at(&file, 0, &with_block_checksums(&content)))
            .expect("the disk works");
        let journal = open(&disk, verify);
        let view = journal.core.view();
        assert_eq!(view.durable_end().get(), u64::from(EVENTS) + 1, "a side file has changed the events");
        let is_used = view.segments().any(|it| it.id() == segment && it.has_stored_index());
        assert!(is_used || !is_unchanged, "the unchanged file is refused");
        let is_sound = is_unchanged || !is_used;
        if verify == Verify::Quick {
            in_parts::check(journal, is_sound);
        } else {
            check_filters(view);
            check_queries(view, is_sound);
        }
    }
}

/// Reads a file as a bus does, and searches its pinned parts.
fn check_pinned(bytes: &[u8]) {
    let Some(file) = IndexFile::of_bytes(bytes, IndexHome::TagsInFiles) else { return };
    let mut journal = open(&SimDisk::from_state(SOUND.clone()), Verify::Tail);
    journal.core.set_index_home(IndexHome::TagsInFiles);
    journal.core.note_index_file(file);
    check_filters(journal.core.view());
}

fn check_filters(view: &View<EventFraming>) {
    let time = Timestamp::from_millis(2_000);
    for filter in
        [Filter::all(), Filter::all().source("/7"), Filter::all().source("/8").source("/x").event_type("t")]
    {
        for (from, to) in [(Seq::ZERO, Seq::LAST), (Seq::new(100), Seq::new(300))] {
            let _ = (
                view.count_matches(&filter, from, to),
                view.first_lost(from, to),
                view.first_since(time, time),
            );
            let _ = (view.first_between(from, to, &(time..time)), view.batch_start(to), view.batch_end(from));
            for place in
                [view.first_match(&filter, from, to), view.last_match(&filter, from, to)].iter().flatten()
            {
                assert!((from..to).contains(&place.seq) && view.bytes_since(place.seq) <= view.bytes());
            }
        }
    }
}

fn identities(input: &[u8]) {
    let journal = open(&SimDisk::from_state(SOUND.clone()), Verify::Tail);
    let events =
        journal.core.view().segments().next().and_then(|it| it.fingerprint()).expect("it is indexed");
    let head = |file: &[u8]| IdentityHead::decode(file, file.len() as u64, events);
    let sound = SOUND.file(&SideFile::Identities.name(&name(), SEGMENT)).expect("the file is stored");
    let end = head(sound).expect("the file is sound").filter_end();
    let mut file = changed(sound, input);
    let checksum = crc32c::crc32c(&file[..end - 4]);
    file[end - 4..end].copy_from_slice(&checksum.to_le_bytes());
    let Some(filter) = head(&file).and_then(|head| IdentityFilter::decode(head, &file[..head.filter_end()]))
    else {
        return assert!(input.len() > 2, "the unchanged file is refused");
    };
    for number in (0..u64::from(EVENTS)).step_by(23) {
        let identity = identify(number.to_string().as_bytes()).expect("each payload has one");
        let (offset, len) = filter.bucket(&identity);
        let bucket = &file[usize::try_from(offset).expect("the offset is in the file")..][..len];
        let found = filter.find(&identity, bucket, Seq::ZERO).flatten();
        assert!(found.is_none_or(|seq| seq.get() == number + 1), "another event counts as a repetition");
    }
}
