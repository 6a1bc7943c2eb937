//! Tags: their bytes, their limits, and queries compared with a full scan.

use bytes::{Bytes, BytesMut};
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use strandline_core::directory::copy::Copied as _;
use strandline_core::storage::side::StoredIndex;
use strandline_core::storage::{
    AppendError, Condition, ConditionError, DraftError, EventDraft, Filter, Links, OwnedDraft, Query,
    SelectionCursor, SelectionEnd, SelectionStep, Unmet, newer_version,
};
use strandline_core::{Config, EventFraming, Framing, Journal, RecordFraming, Seq, View};

use crate::disk::{Disk, at, drain, open, small};

type Events = Journal<EventFraming>;

fn config() -> Config {
    Config { index_events: true, segment_bytes: 3_000, ..small(2) }
}

fn tagged(tags: &[&str]) -> OwnedDraft {
    OwnedDraft::new("t", "/s", "{}").tagged(tags)
}

fn append(journal: &mut Events, drafts: &[OwnedDraft]) -> Result<Seq, AppendError> {
    journal.append_atomic(at(0), drafts.iter().map(OwnedDraft::as_draft)).map(|accepted| accepted.seq)
}

fn versions(journal: &Events) -> Vec<u8> {
    journal.view().segments().map(|segment| segment.layout().version).collect()
}

#[test]
fn tags_follow_the_source_in_its_field_and_keep_their_order() {
    let (draft, mut frame) = (tagged(&["b", "ä c", "b"]), BytesMut::new());
    let layout = EventFraming::layout(4);
    EventFraming::encode_linked((layout, Links::NONE), Seq::new(1), at(0), draft.as_draft(), &mut frame);
    assert_eq!(frame[4..14], [4, 1, 1, 0, 11, 0, 2, 0, 0, 0]);
    assert_eq!(&frame[34..], "t/s\x1fb\x1fä c\x1fb{}".as_bytes());
    assert_eq!(draft.check(), Ok(frame.len()));
    assert_eq!(
        EventFraming::decode(&frame).map(|event| (event.source, event.payload)),
        Some(("/s", &b"{}"[..]))
    );
    assert_eq!(EventFraming::decode(&frame).unwrap().tags.iter().collect::<Vec<_>>(), ["b", "ä c", "b"]);
    // In an older file, the same byte is a part of the source.
    frame[4] = 1;
    assert!(EventFraming::decode(&frame).unwrap().tags.is_empty());
    assert_eq!(EventFraming::decode(&frame).unwrap().source, "/s\x1fb\x1fä c\x1fb");
}

#[test]
fn an_invalid_tag_refuses_its_whole_batch_and_leaves_the_version_alone() {
    let mut disk = Disk::default();
    let (mut journal, _) = open(&mut disk, Config { payload_bytes_max: 40_000, ..config() }).unwrap();
    let (field, longest) = ("tag", "x".repeat(255));
    let refused = [
        (tagged(&["a", ""]), DraftError::LabelLength { field, len: 0, max: 255 }),
        (tagged(&[&"x".repeat(256)]), DraftError::LabelLength { field, len: 256, max: 255 }),
        (tagged(&["a\x1fb"]), DraftError::LabelControl { field, at: 1 }),
        (tagged(&["a\n"]), DraftError::LabelControl { field, at: 1 }),
        (OwnedDraft::from(EventDraft::lost()).tag("a"), DraftError::TypeReserved),
        (tagged(&["a"; 129]), DraftError::TooManyTags { count: 129, max: 128 }),
        (OwnedDraft::new("t", "/s\x1fa", ""), DraftError::LabelControl { field: "source", at: 2 }),
        (
            OwnedDraft::new("t", "/s", [0; 39_999]).tag("a"),
            DraftError::PayloadTooLong { len: 40_001, max: 40_000 },
        ),
    ];
    for (draft, error) in refused {
        assert_eq!(append(&mut journal, &[tagged(&["fine"]), draft]), Err(error.into()));
    }
    assert_eq!(append(&mut journal, &[tagged(&[])]), Ok(Seq::new(1)));
    drain(&mut journal, &mut disk);
    assert_eq!(versions(&journal), [2]);
    let largest = OwnedDraft::new("t", "s".repeat(1_024), "").tagged([&longest; 128]);
    assert_eq!(append(&mut journal, &[largest]), Ok(Seq::new(2)));
    drain(&mut journal, &mut disk);
    let (reopened, _) = open(&mut disk, config()).unwrap();
    assert_eq!(found(reopened.view(), &Query::tagged(&longest)), [2]);

    let (mut oldest, _) = open::<EventFraming>(&mut Disk::default(), small(1)).unwrap();
    assert_eq!(append(&mut oldest, &[tagged(&["a"])]), Err(DraftError::TagsInVersion1.into()));
}

#[test]
fn the_first_tag_begins_version_4_which_a_later_batch_and_a_reopening_keep() {
    let mut disk = Disk::default();
    let (mut journal, _) = open(&mut disk, config()).unwrap();
    let pair = [tagged(&[]), tagged(&[])];
    for drafts in [&pair[..1], &pair, &[tagged(&["a"])], &pair] {
        append(&mut journal, drafts).unwrap();
    }
    drain(&mut journal, &mut disk);
    assert_eq!(versions(&journal), [2, 3, 4]);
    for version in [2, 3] {
        (journal, _) = open(&mut disk, Config { version, ..config() }).unwrap();
        append(&mut journal, &pair).unwrap();
        drain(&mut journal, &mut disk);
        assert_eq!(versions(&journal), [2, 3, 4]);
    }
}

#[test]
fn a_first_tag_without_room_changes_no_version() {
    for (len, version) in [(1, 2), (2, 3)] {
        let mut disk = Disk::default();
        let (mut journal, _) = open(&mut disk, Config { segments_bytes_max: 1_500, ..config() }).unwrap();
        let large = OwnedDraft::new("t", "/s", [0; 2_000]).tag("a");
        for drafts in [vec![tagged(&[]); len], vec![large], vec![tagged(&[])]] {
            append(&mut journal, &drafts).unwrap();
            drain(&mut journal, &mut disk);
        }
        assert_eq!((versions(&journal), journal.next_seq().get()), (vec![version], len as u64 + 2));
    }
}

#[test]
fn a_condition_sees_the_tags_of_unwritten_events() {
    let mut disk = Disk::default();
    let (mut journal, _) = open(&mut disk, config()).unwrap();
    append(&mut journal, &[tagged(&["a", "b"])]).unwrap();
    let draft = [EventDraft::new("t", "/s", b"")];
    let unmatched = |query| Condition::unmatched(query, Seq::ZERO);
    let both = unmatched(Query::tagged("x").or(Query::tagged("b").tag("a")));

    let refused = journal.append_if(at(0), &both, draft.iter().copied());
    assert!(matches!(refused, Err(ConditionError::Pending { seq, .. }) if seq == Seq::new(1)), "{refused:?}");
    journal.append_if(at(0), &unmatched(Query::tagged("a").tag("x")), draft.iter().copied()).unwrap();
    drain(&mut journal, &mut disk);
    assert_eq!(
        journal.append_if(at(0), &both, draft.iter().copied()),
        Err(Unmet::Conflict { seq: Seq::new(1) }.into())
    );
}

#[test]
fn only_a_proven_version_counts_as_newer() {
    let mut disk = Disk::default();
    drop(open::<EventFraming>(&mut disk, config()).unwrap());
    let mut head = disk.files.values().next().unwrap()[..58].to_vec();
    assert_eq!(newer_version::<EventFraming>(&head), None);
    head[4] = 10;
    assert_eq!(newer_version::<EventFraming>(&head), None, "one bit is flipped");
    let checksum = crc32c::crc32c_append(crc32c::crc32c(&head[..30]), &head[34..]);
    head[30..34].copy_from_slice(&checksum.to_le_bytes());
    assert_eq!(newer_version::<EventFraming>(&head), Some(10));
    assert_eq!(newer_version::<RecordFraming>(b"PRYJ\x07\0\x03\0"), None);
    assert_eq!(newer_version::<RecordFraming>(b"PRYJ\x07\0\x07\0"), Some(7));
}

#[test]
fn a_plan_searches_no_sealed_segment_and_only_a_part_of_a_long_last_one() {
    let mut disk = Disk::default();
    let (mut journal, _) = open(&mut disk, Config { segment_bytes: 1 << 20, ..config() }).unwrap();
    let halves = [tagged(&["even"]), tagged(&["odd"])];
    let last_len =
        |journal: &Events| journal.view().segments().nth(1).map(|last| last.first().until(last.end()));
    while last_len(&journal) < Some(13_000) {
        (0..50).for_each(|_| _ = append(&mut journal, &halves).unwrap());
        drain(&mut journal, &mut disk);
    }
    let mut cursor = SelectionCursor::new(Query::tagged("even").tag("odd"), journal.view());
    let mut plans = 0;
    while let SelectionStep::Plan = cursor.poll(SelectionEnd::Oldest) {
        cursor.plan(SelectionEnd::Oldest, journal.view_to_search()).unwrap();
        plans += 1;
    }
    // One plan leaves the sealed segment to the poll. Two cover 4,096 events each, and the last one the rest.
    assert_eq!((versions(&journal).len(), plans), (2, 4));
}

fn found(view: &View<EventFraming>, query: &Query) -> Vec<u64> {
    view.matching(query, Seq::ZERO, Seq::LAST).map(Seq::get).collect()
}

/// Frequent, rare and unique tags.
fn tag() -> impl Strategy<Value = String> {
    prop_oneof![3 => 0..3u16, 2 => 0..30u16, 1 => 0..3_000u16].prop_map(|number| format!("n:{number}"))
}

fn draft() -> impl Strategy<Value = OwnedDraft> {
    (0..3u8, 0..4u8, 1..3u8, prop::collection::vec(tag(), 0..4)).prop_map(|(kind, source, domain, tags)| {
        OwnedDraft::new(format!("t{kind}"), format!("s{source}"), "").domain(domain).tagged(tags).tag("all")
    })
}

fn query() -> impl Strategy<Value = Query> {
    let some = |limit| prop::collection::vec(0..limit, 0..3);
    let tags = prop::collection::vec(prop_oneof![9 => tag(), 1 => Just("all".to_string())], 0..3);
    let item =
        (some(4u8), some(5u8), prop::option::of(1..3u8), tags).prop_map(|(kinds, sources, domain, tags)| {
            let filter =
                kinds.iter().fold(Filter::all(), |filter, kind| filter.event_type(&format!("t{kind}")));
            let filter = sources.iter().fold(filter, |filter, source| filter.source(&format!("s{source}")));
            let filter = domain.into_iter().fold(filter, Filter::domain);
            tags.iter().fold(Query::of(filter), |query, tag| query.tag(tag))
        });
    prop::collection::vec(item, 1..4).prop_map(|items| items.into_iter().reduce(Query::or).unwrap())
}

/// Replaces each sealed index with one that was read from the bytes of its file.
fn pack(journal: &mut Events) {
    while let Some(segment) = journal.unpacked() {
        let file: Bytes = StoredIndex::of(segment).unwrap().encode().into();
        assert!(journal.take_packed(StoredIndex::decode(&file).unwrap()));
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 40, rng_seed: RngSeed::Fixed(4), failure_persistence: None, ..ProptestConfig::default()
    })]

    #[test]
    fn random_queries_equal_a_full_scan_in_every_form_of_the_index(
        drafts in prop::collection::vec(draft(), 1..900),
        queries in prop::collection::vec((query(), 0..900u64, 0..900u64, any::<u64>()), 25),
        segment_bytes in prop_oneof![Just(2_000), Just(25_000)],
    ) {
        let (mut disk, config) = (Disk::default(), Config { segment_bytes, ..config() });
        let (mut journal, _) = open(&mut disk, config.clone()).unwrap();
        for batch in drafts.chunks(7) {
            append(&mut journal, batch).unwrap();
            drain(&mut journal, &mut disk);
        }
        let growing = journal.view().clone();
        pack(&mut journal);
        let (scanned, _) = open::<EventFraming>(&mut disk, config.clone()).unwrap();
        let (mut trimmed, _) = open::<EventFraming>(&mut disk, config).unwrap();
        trimmed.trim_to(Seq::new(drafts.len() as u64 / 2));
        for (query, from, len, ends) in &queries {
            let is_match = |seq: &u64| drafts.get(usize::try_from(*seq).unwrap() - 1).is_some_and(|draft| {
                let EventDraft { domain, source, event_type, .. } = draft.as_draft();
                query.items().any(|(filter, tags)| {
                    let has = |tag: &str| draft.tags().iter().any(|own| own == tag);
                    filter.selects(domain, source, event_type) && tags.iter().all(|tag| has(tag))
                })
            });
            let (from, to) = (Seq::new(from / 3), Seq::new(from / 3 + len));
            let condition = Condition::unmatched(query.clone(), from);
            let sealed = journal.view_to_search().shared_sealed().unwrap().clone();
            if let Some(searched) = condition.searched_in(&sealed, |_| None).unwrap() {
                for view in [journal.view(), trimmed.view()] {
                    prop_assert_eq!(searched.check(view), condition.check(view));
                }
            }
            for view in [&growing, journal.view(), scanned.view()] {
                let mut expected = (from.get().max(1)..to.get()).filter(is_match);
                if let Some(filter) = query.as_filter() {
                    prop_assert_eq!(view.count_matches(filter, from, to), expected.clone().count() as u64);
                }
                let mut found = view.matching(query, from, to).map(Seq::get);
                for turn in 0.. {
                    let is_back = ends.rotate_right(turn) & 1 == 1;
                    let next = if is_back { expected.next_back() } else { expected.next() };
                    prop_assert_eq!(if is_back { found.next_back() } else { found.next() }, next, "{:?}", query);
                    if next.is_none() {
                        break;
                    }
                }
            }
        }
    }
}

#[test]
fn rare_and_frequent_tags_are_found_from_both_ends_of_a_packed_index() {
    let mut disk = Disk::default();
    let (mut journal, _) = open(&mut disk, Config { segment_bytes: 14_000, ..config() }).unwrap();
    // Each event has its divisors as tags.
    for seq in 1..=400 {
        let tags = [2, 3, 5, 90].iter().filter(|divisor| seq % *divisor == 0).map(u64::to_string);
        append(&mut journal, &[tagged(&[]).tagged(tags).tag("1")]).unwrap();
    }
    drain(&mut journal, &mut disk);
    pack(&mut journal);
    for (query, divisors) in [
        (Query::tagged("90"), &[90][..]),
        (Query::tagged("1").tag("2").tag("3").tag("5"), &[30]),
        (Query::tagged("2").or(Query::tagged("3")).or(Query::tagged("5")), &[2, 3, 5]),
        (Query::tagged("90").or(Query::tagged("2").tag("7")), &[90]),
    ] {
        let expected =
            (1..=400).filter(|seq| divisors.iter().any(|divisor| seq % divisor == 0)).map(Seq::new);
        let found = || journal.view().matching(&query, Seq::ZERO, Seq::LAST);
        assert!(found().eq(expected.clone()) && found().rev().eq(expected.rev()), "{query:?}");
        assert_eq!(query.as_filter(), None);
    }
    assert_eq!(Query::of(Filter::all()).as_filter(), Some(&Filter::all()));
}

#[test]
fn the_width_of_a_query_counts_each_text_and_each_empty_item() {
    let filter = Filter::all().source("a").source("b").source("c").event_type("s").event_type("t");
    let query = Query::of(filter).tag("x").tag("y");
    assert_eq!(query.width(), 7);
    assert_eq!(query.or(Filter::all()).width(), 8);
}

#[test]
fn a_copy_tells_events_apart_that_differ_only_in_their_tags() {
    let fingerprint = |tag| {
        let draft = OwnedDraft::new("t", "a", "").tag(tag);
        let mut frame = BytesMut::new();
        let place = (EventFraming::layout(4), Links::NONE);
        EventFraming::encode_linked(place, Seq::new(1), at(1), draft.as_draft(), &mut frame);
        EventFraming::fingerprint(EventFraming::decode(&frame).unwrap())
    };
    assert_eq!(fingerprint("x"), fingerprint("x"));
    assert_ne!(fingerprint("x"), fingerprint("y"));
}
