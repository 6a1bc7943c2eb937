//! Changes the side files of a bus, and corrects their checksums, so that the changes reach the parsers.

use std::sync::{Arc, LazyLock};

use strandline::core::directory::Intent;
use strandline::core::side::{Identity, IdentityFilter, IdentityHead, SideFile, StoredIndex};
use strandline::core::{Filter, JournalName, OwnedDraft, Query, SegmentId, View};
use strandline::tools::{Identities, Opened, Unshared, open_journal, store_index};
use strandline::{Access, Config, Disk, EventFraming, Seq, Timestamp, Verify};
use strandline_sim::disk::{DiskState, SimDisk};

const EVENTS: u16 = 500;
const SEGMENT: SegmentId = SegmentId(Seq::new(1));

/// A sealed segment with both side files, and the segment after it.
static SOUND: LazyLock<DiskState> = LazyLock::new(|| {
    let disk = SimDisk::new(512);
    let mut journal = open(&disk);
    for number in 0..EVENTS {
        let time = Timestamp::from_millis(i64::from(number % 97) * 60);
        journal.core.append_tagged(time, [event(number).parts()].into_iter()).expect("the event is valid");
        if number % 50 == 49 {
            journal.drain().expect("the disk works");
        }
    }
    let unshared = Unshared::new(&journal.performer, &mut journal.core);
    let identities = Identities::new(&unshared, identify, 0);
    while store_index(&unshared, 0) || identities.prepare(&unshared).expect("the disk works") {}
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

/// Runs queries with tags. If the index is the sound one, they must find what a full scan finds.
fn check_queries(view: &View<EventFraming>, is_sound: bool) {
    let (a, of_type) = (Query::tagged("a"), Query::of(Filter::all().event_type("u")));
    let queries = [
        a.clone().tag("b"),
        Query::tagged("n8").or(of_type.tag("b")).or(Filter::all().source("/7")),
        a.clone().tag("absent"),
        a,
    ];
    for query in &queries {
        let is_match = |number: &u16| {
            let owned = event(*number);
            let (draft, tags) = owned.parts();
            query.selects(draft.domain, draft.source, draft.event_type, tags)
        };
        let scanned =
            Vec::from_iter((0..EVENTS).filter(is_match).map(|number| Seq::new(u64::from(number) + 1)));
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

fn open(disk: &SimDisk) -> Opened<EventFraming> {
    let new = Config::new(1, Timestamp::from_millis(0));
    let config = Config {
        segment_bytes: 16_000,
        preallocate_bytes: 0,
        index_events: true,
        verify: Verify::Tail,
        ..new
    };
    open_journal(&(Arc::new(disk.clone()) as _), &name(), config, Intent::default())
        .expect("no side file refuses a journal")
}

/// Each three bytes of the input are an offset and the bits to flip there. The checksum that ends at `end` stays
/// right.
fn changed(kind: SideFile, input: &[u8], end: impl Fn(&[u8]) -> usize) -> Vec<u8> {
    let mut file = SOUND.file(&kind.name(&name(), SEGMENT)).expect("the file is stored").to_vec();
    let (len, end) = (file.len(), end(&file));
    for [low, high, bits] in input.as_chunks().0 {
        file[usize::from(u16::from_le_bytes([*low, *high])) % len] ^= bits;
    }
    let checksum = crc32c::crc32c(&file[..end - 4]);
    file[end - 4..end].copy_from_slice(&checksum.to_le_bytes());
    file
}

pub(super) fn run(bytes: &[u8]) {
    drop(StoredIndex::decode(&[bytes, &crc32c::crc32c(bytes).to_le_bytes()].concat().into()));
    let (disk, index) = (SimDisk::from_state(SOUND.clone()), changed(SideFile::Index, bytes, <[u8]>::len));
    let file = disk.open(&SideFile::Index.name(&name(), SEGMENT), Access::ReadWrite);
    file.and_then(|file| disk.write_at(&file, 0, &index)).expect("the disk works");
    let journal = open(&disk);
    let view = journal.core.view();
    assert_eq!(view.durable_end().get(), u64::from(EVENTS) + 1, "a side file has changed the events");
    assert!(bytes.len() > 2 || view.segments().next().is_some_and(|first| first.has_stored_index()));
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
    let is_unchanged = SOUND.file(&SideFile::Index.name(&name(), SEGMENT)) == Some(&index[..]);
    check_queries(view, is_unchanged || view.segments().all(|segment| !segment.has_stored_index()));
    identities(bytes);
}

fn identities(input: &[u8]) {
    let journal = open(&SimDisk::from_state(SOUND.clone()));
    let events =
        journal.core.view().segments().next().and_then(|it| it.fingerprint()).expect("it is indexed");
    let head = |file: &[u8]| IdentityHead::decode(file, file.len() as u64, events);
    let file =
        changed(SideFile::Identities, input, |file| head(file).expect("the file is sound").filter_end());
    let Some(filter) =
        head(&file).and_then(|head| IdentityFilter::decode(head, file[..head.filter_end()].into()))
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
