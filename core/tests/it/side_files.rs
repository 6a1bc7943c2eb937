//! Packed and stored indexes, files of identities, and scans that other threads have prepared.

use std::ops::Range;

use bytes::Bytes;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use strandline_core::base::{IoCause, IoFailure, IoOperation, Monotonic, Verify};
use strandline_core::bus::{BusConfig, DiskUsage, Restore, TrimLimits};
use strandline_core::storage::side::{
    Identity, IdentityBuilder, IdentityFilter, IdentityGroup, IdentityHead, IdentityTable, SideFile,
    StoredIndex,
};
use strandline_core::storage::{EventDraft, Filter, LOST_TYPE, ScanOptions, ScanStep, SegmentView};
use strandline_core::{Config, Effect, EventFraming, Framing, Journal, Report, Scan, SegmentId, Seq, View};

use crate::disk::{Disk, answer, at, close, drain, open, scan, scan_all, small, take, take_one};

type Events = View<EventFraming>;

const INDEXED: ScanOptions = ScanOptions {
    policy: strandline_core::base::RecoveryPolicy::Standard,
    verify: Verify::All,
    block_bytes: 512,
    index_events: Some(3),
    has_writer: false,
};
const TAIL: ScanOptions = ScanOptions { verify: Verify::Tail, ..INDEXED };

fn config(segment_bytes: u64) -> Config {
    Config { segment_bytes, index_events: true, ..small(2) }
}

/// Appends events whose source, type, time and length follow from a number. Some are lost or in atomic batches.
fn append(journal: &mut Journal<EventFraming>, disk: &mut Disk, numbers: &[u16]) {
    for commit in numbers.chunks(37) {
        let texts: Vec<_> = commit.iter().map(|number| (source(*number), number.to_string())).collect();
        let drafts = commit.iter().zip(&texts).map(|(number, (source, payload))| {
            let draft = EventDraft::new(["t", "u"][usize::from(number % 5 == 0)], source, payload.as_bytes());
            (if *number == 999 { EventDraft::lost() } else { draft }).at(at(i64::from(*number) * 9 - 2_000))
        });
        let drafts: Vec<_> = drafts.collect();
        drafts
            .chunks(1 + usize::from(commit[0] % 3))
            .for_each(|batch| _ = journal.append_atomic(at(0), batch.iter().copied()).unwrap());
        drain(journal, disk);
    }
}

fn source(number: u16) -> String {
    if number.is_multiple_of(2) { format!("/often/{}", number % 6) } else { format!("/rare/{number}") }
}

fn written(segment_bytes: u64, numbers: &[u16]) -> (Disk, Box<Journal<EventFraming>>) {
    let mut disk = Disk::default();
    let (mut journal, _) = open(&mut disk, config(segment_bytes)).unwrap();
    append(&mut journal, &mut disk, numbers);
    (disk, journal)
}

fn ascending(count: u16) -> Vec<u16> {
    (0..count).collect()
}

fn sealed(view: &Events) -> impl Iterator<Item = &SegmentView> {
    view.segments().take(view.segments().len() - 1).filter(|segment| !segment.is_empty())
}

fn index_files(view: &Events) -> Vec<Bytes> {
    sealed(view).map(|segment| StoredIndex::of(segment).unwrap().encode().into()).collect()
}

/// Scans after `prepare`. Also returns the number of bytes that the scan itself has read.
fn scan_after(
    disk: &Disk,
    options: ScanOptions,
    prepare: impl FnOnce(&mut Scan<EventFraming>),
) -> (Box<Events>, Box<Report>, usize) {
    let (mut step, mut bytes) = (Scan::start(disk.listing(), options), 0);
    if let ScanStep::Read(_, scan) = &mut step {
        prepare(scan);
    }
    loop {
        match step {
            ScanStep::Done(view, report) => return (view, report, bytes),
            ScanStep::Read(read, scan) => {
                bytes += read.len;
                step = scan.resume(Ok(disk.slice(read.segment, read.offset, read.len)));
            }
        }
    }
}

fn from_files(disk: &Disk, files: &[Bytes]) -> (Box<Events>, Box<Report>, usize) {
    scan_after(disk, TAIL, |scan| {
        files.iter().for_each(|file| scan.add_stored(StoredIndex::decode(file).unwrap()));
    })
}

/// Everything that an index says about a range of events.
fn answers(view: &Events, Range { start, end }: Range<Seq>) -> impl PartialEq + std::fmt::Debug + use<> {
    let all = Filter::all;
    let filters = [
        all(),
        all().source("/often/2"),
        all().source("/rare/77").source("/rare/501").source("/nobody"),
        all().source("/often/4").source("/often/0").event_type("u").domain(1),
        all().event_type(LOST_TYPE),
        all().domain(2),
    ];
    let matches = filters.map(|filter| {
        (
            view.count_matches(&filter, start, end),
            view.first_match(&filter, start, end),
            view.last_match(&filter, start, end),
        )
    });
    let time = at(i64::try_from(start.get()).unwrap() * 5 - 2_000);
    let times = (view.first_between(start, end, &(time..at(5_000))), view.first_since(time, at(6_000)));
    (matches, times, view.first_lost(start, end), view.batch_start(start), view.batch_end(end))
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 48,
        rng_seed: RngSeed::Fixed(1),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn packed_and_stored_indexes_answer_like_growing_ones(
        numbers in prop::collection::vec(0..1_000u16, 1..2_500),
        ranges in prop::collection::vec((0..2_500u64, 0..2_500u64), 20),
    ) {
        let (disk, journal) = written(40_000, &numbers);
        let (packed, stored) = (scan(&disk, disk.listing(), INDEXED).0, from_files(&disk, &index_files(journal.view())).0);
        prop_assert!(sealed(&stored).all(SegmentView::has_stored_index));
        for (from, len) in ranges.into_iter().chain([(0, 3_000)]) {
            let range = Seq::new(from)..Seq::new(from + len);
            let expected = answers(journal.view(), range.clone());
            prop_assert_eq!(&answers(&packed, range.clone()), &expected);
            prop_assert_eq!(&answers(&stored, range.clone()), &expected);
            let plain = (1..).zip(&numbers).filter(|(seq, it)| range.contains(&Seq::new(*seq)) && **it % 30 == 0);
            let filter = Filter::all().source("/often/0").event_type("u");
            prop_assert_eq!(stored.count_matches(&filter, range.start, range.end), plain.count() as u64);
        }
    }

    #[test]
    fn checks_ahead_change_no_report(
        numbers in prop::collection::vec(0..1_000u16, 1..600),
        damage in prop::collection::vec((any::<prop::sample::Index>(), any::<prop::sample::Index>(), 0..4u8), 0..3),
        reads in 0..4usize,
    ) {
        let (mut disk, _) = written(5_000, &numbers);
        for (file, place, kind) in damage {
            let file = file.index(disk.files.len());
            let file = disk.files.values_mut().nth(file).unwrap();
            let place = place.index(file.len() + 1);
            match kind {
                0 => file.truncate(place),
                1 => file[place..].fill(0),
                2 => file.resize(file.len() + place, 0),
                _ => file.get_mut(place).into_iter().for_each(|byte| *byte ^= 4),
            }
        }
        let (view, report) = scan::<EventFraming>(&disk, disk.listing(), INDEXED);
        let (ahead, ahead_report, _) = scan_after(&disk, INDEXED, |scan| check_ahead(scan, &disk, reads));
        prop_assert_eq!(format!("{ahead_report:?}"), format!("{report:?}"));
        prop_assert_eq!(answers(&ahead, Seq::ZERO..Seq::new(600)), answers(&view, Seq::ZERO..Seq::new(600)));
    }
}

/// Gives each check this many reads.
fn check_ahead(scan: &mut Scan<EventFraming>, disk: &Disk, reads: usize) {
    for mut ahead in scan.ahead().collect::<Vec<_>>() {
        for _ in 0..reads {
            let Some(read) = ahead.next_read() else { break };
            ahead.handle_read(disk.slice(read.segment, read.offset, read.len));
        }
        scan.add_ahead(ahead);
    }
}

#[test]
fn a_check_ahead_notices_a_mark_that_understates_an_earlier_segment() {
    let (mut disk, _) = written(5_000, &ascending(300));
    // The first segment has the same events, at later times than the marks of the others state.
    let late: Vec<_> = (0..300).map(|number| number + 3_000).collect();
    let (other, _) = written(5_000, &late);
    let first = SegmentId(Seq::new(1));
    assert_eq!(other.files.keys().nth(1), disk.files.keys().nth(1));
    disk.files.insert(first, other.files[&first].clone());
    let (_, report) = scan::<EventFraming>(&disk, disk.listing(), INDEXED);
    assert!(format!("{report:?}").contains("understated: Some"), "{report:?}");
    let (_, ahead, _) = scan_after(&disk, INDEXED, |scan| check_ahead(scan, &disk, 9));
    assert_eq!(format!("{ahead:?}"), format!("{report:?}"));
}

#[test]
fn a_scan_reads_only_the_ends_of_segments_that_are_stored_or_checked() {
    let (disk, journal) = written(400_000, &ascending(30_000));
    let ends = 32 * 1024 * disk.files.len();
    assert!(disk.files.len() > 3 && scan_after(&disk, TAIL, |_| {}).2 > 30_000 * 40);
    assert!(from_files(&disk, &index_files(journal.view())).2 <= ends + 400_000);
    assert!(scan_after(&disk, INDEXED, |scan| check_ahead(scan, &disk, 9)).2 <= ends);
}

#[test]
fn the_index_of_other_events_is_not_used() {
    let (_, journal) = written(5_000, &[10; 200]);
    let (files, end) = (index_files(journal.view()), journal.view().segments().next().unwrap().end().get());
    // The segment has the same name, salt and length.
    let mut numbers = [10; 200];
    numbers[usize::try_from(end).unwrap() - 2] = 20;
    let (disk, other) = written(5_000, &numbers);
    let (view, ..) = from_files(&disk, &files);
    assert_eq!(sealed(&view).map(SegmentView::has_stored_index).take(2).collect::<Vec<_>>(), [false, true]);
    assert_eq!(view.count_matches(&Filter::all().source("/often/2"), Seq::ZERO, Seq::LAST), 1);
    // A scan of all events notices any of them.
    numbers = [10; 200];
    numbers[5] = 20;
    let is_right =
        |view: &Events| StoredIndex::decode(&files[0]).unwrap().equals(view.segments().next().unwrap());
    assert!(
        is_right(journal.view()) && !is_right(other.view()) && !is_right(written(5_000, &numbers).1.view())
    );
}

#[test]
fn each_changed_or_missing_byte_of_an_index_is_noticed() {
    let file = index_files(written(5_000, &ascending(200)).1.view()).remove(0);
    for at in 0..file.len() {
        let mut changed = file.to_vec();
        changed[at] ^= 1 << (at % 8);
        assert!(
            StoredIndex::decode(&changed.into()).is_none()
                && StoredIndex::decode(&file.slice(..at)).is_none()
        );
    }
}

#[test]
fn a_packed_segment_is_continued_after_an_unfinished_creation() {
    let (mut disk, journal) = written(5_000, &ascending(120));
    let kept = usize::try_from(journal.view().segments().next_back().unwrap().first().get()).unwrap() - 1;
    disk.last_file().truncate(20);
    let (mut journal, _) = open::<EventFraming>(&mut disk, config(1 << 20)).unwrap();
    append(&mut journal, &mut disk, &[2, 77, 8]);
    let all = Seq::ZERO..Seq::new(200);
    assert_eq!(journal.view().written_end().get(), kept as u64 + 4);
    assert_eq!(answers(journal.view(), all.clone()), answers(&scan(&disk, disk.listing(), INDEXED).0, all));
}

fn identify(payload: &[u8]) -> Option<Identity> {
    let mix = |hash: u128, byte: &u8| {
        let mixed = (hash ^ u128::from(*byte)).wrapping_mul(0x2360_ed05_1fc6_5da4_4385_df64_9fcc_f645);
        mixed ^ mixed >> 64
    };
    (!payload.is_empty()).then(|| payload.iter().chain(b"..").fold(1, mix).to_be_bytes())
}

fn identity(number: u32) -> Identity {
    identify(number.to_string().as_bytes()).unwrap()
}

fn identities(disk: &Disk, segment: &SegmentView) -> IdentityTable {
    let mut builder = IdentityBuilder::new(Some(segment.clone()), segment.fingerprint().unwrap(), identify);
    while let Some(read) = builder.next_read() {
        builder.handle_read(Ok(disk.slice(read.segment, read.offset, read.len))).unwrap();
    }
    builder.finish()
}

fn filter_in(file: &[u8], segment: &SegmentView) -> Option<IdentityFilter> {
    let head = IdentityHead::decode(file, file.len() as u64, segment.fingerprint()?)?;
    IdentityFilter::decode(head, &file[..head.filter_end()])
}

/// Returns the answer of a file, or an error if the file is corrupt.
fn find_in(file: &[u8], filter: &IdentityFilter, number: u32, from: u64) -> Result<Option<u64>, ()> {
    let (offset, len) = filter.bucket(&identity(number));
    let bucket = &file[usize::try_from(offset).unwrap()..][..len];
    filter.find(&identity(number), bucket, Seq::new(from)).map(|seq| seq.map(Seq::get)).ok_or(())
}

#[test]
fn a_file_of_identities_has_the_first_retained_event_of_each() {
    let (disk, journal) = written(1 << 24, &[ascending(20_000), ascending(100)].concat());
    let segment = journal.view().segments().next_back().unwrap();
    let (table, first) = (identities(&disk, segment), segment.first().get());
    let (len, parts) = table.encode().unwrap();
    let file: Vec<u8> = parts.flatten().collect();
    let filter = filter_in(&file, segment).unwrap();
    assert_eq!(file.len() as u64, len);
    for number in (0..20_000).filter(|number| *number != 999 && u64::from(*number) + 1 >= first) {
        let seq = u64::from(number) + 1;
        assert!(filter.may_have(&identity(number)));
        assert_eq!(find_in(&file, &filter, number, 0), Ok(Some(seq)));
        assert_eq!(find_in(&file, &filter, number, seq + 1), Ok((number < 100).then_some(seq + 20_000)));
        assert_eq!(table.find(&identity(number), Seq::ZERO), Some(Seq::new(seq)));
    }
    let passed: Vec<_> = (20_000..120_000).filter(|number| filter.may_have(&identity(*number))).collect();
    assert!((1..700).contains(&passed.len()), "{} of 100,000 new events pass the filter", passed.len());
    assert!(passed.iter().all(|number| find_in(&file, &filter, *number, 0) == Ok(None)));
}

#[test]
fn the_candidates_of_each_filter_are_the_identities_that_it_may_have() {
    let filters = [0, 50, 5_000].map(|count| {
        let (disk, journal) = written(1 << 24, &[ascending(count), vec![7]].concat());
        let segment = journal.view().segments().next_back().unwrap();
        identities(&disk, segment).filter().clone()
    });
    let [tiny, small, large] = filters.each_ref().map(Some);
    let unread = None;
    let filters = [tiny, large, unread, small];

    for count in [0, 1, 20_000] {
        let wanted: Vec<_> = (0..count).chain(0..count.min(9)).map(identity).collect();
        let expected = filters.map(|filter| {
            let passes = |position: &usize| filter.is_none_or(|filter| filter.may_have(&wanted[*position]));
            (0..wanted.len()).filter(passes).collect::<Vec<_>>()
        });
        let candidates: Vec<_> = IdentityFilter::candidates(filters.into_iter(), &wanted).collect();
        assert!(candidates == expected, "{count} identities");
    }
}

#[test]
fn a_group_names_each_member_that_has_an_identity_and_refuses_a_corrupt_file() {
    let counts = [50, 20_000, 5_000];
    let tables = counts.map(|count| {
        let (disk, journal) = written(1 << 24, &ascending(count));
        identities(&disk, journal.view().segments().next_back().unwrap())
    });
    let mut files = tables.each_ref().map(|table| Vec::from_iter(table.encode().unwrap().1.flatten()));
    let filters = tables.each_ref().map(IdentityTable::filter);
    let group_of = |files: &[Vec<u8>; 3]| {
        IdentityGroup::new(&filters, |member, offset, len| {
            Some(files[member][usize::try_from(offset).unwrap()..][..len].to_vec())
        })
    };

    let group = group_of(&files).unwrap();
    for identity in (0..20_000).map(identity) {
        for (member, table) in tables.iter().enumerate() {
            let is_named = group.members_with(&identity) & 1 << member != 0;
            assert!(is_named || table.find(&identity, Seq::ZERO).is_none());
        }
    }
    let passed = (20_000..120_000).filter(|number| group.members_with(&identity(*number)) != 0).count();
    assert!((1..2_000).contains(&passed), "{passed} of 100,000 new events pass the filter");

    let middle = files[2].len() / 2;
    files[2][middle] ^= 1;
    assert_eq!(group_of(&files).err(), Some(2));
}

/// A filter that is written and read in the same wrong way would miss the events in the files of earlier
/// releases.
#[test]
fn the_stored_filter_has_exactly_the_bits_that_the_format_describes() {
    let (disk, journal) = written(1 << 24, &ascending(500));
    let segment = journal.view().segments().next_back().unwrap();
    let table = identities(&disk, segment);
    let file: Vec<u8> = table.encode().unwrap().1.flatten().collect();

    let numbers = u32::try_from(segment.first().get() - 1).unwrap()..500;
    let mut lines = vec![[0_u8; 64]; numbers.len() / 42 + 1];
    for number in numbers.clone() {
        let identity = identity(number);
        let first_half = u64::from_be_bytes(*identity.first_chunk().unwrap());
        let second_half = u64::from_le_bytes(*identity.last_chunk().unwrap());
        let line = usize::try_from((u128::from(first_half) * lines.len() as u128) >> 64).unwrap();
        for at in 0..7 {
            let bit = (second_half >> (9 * at) & 511) as usize;
            lines[line][bit / 8] |= 1 << (bit % 8);
        }
    }

    let start = IdentityHead::LEN + 4 * (numbers.len() / 64 + 1);
    assert!(lines.len() > 1);
    assert!(file[start..].starts_with(lines.as_flattened()));
    assert!(filter_in(&file, segment).as_ref() == Some(table.filter()));
}

#[test]
fn each_changed_byte_of_identities_is_noticed_and_changes_no_answer() {
    let (disk, journal) = written(1 << 24, &ascending(200));
    let segment = journal.view().segments().next_back().unwrap();
    let table = identities(&disk, segment);
    let file: Vec<u8> = table.encode().unwrap().1.flatten().collect();
    for at in 0..file.len() {
        let mut changed = file.clone();
        changed[at] ^= 1 << (at % 8);
        let Some(filter) = filter_in(&changed, segment) else { continue };
        let answers: Vec<_> =
            (0..200).step_by(9).map(|number| (number, find_in(&changed, &filter, number, 0))).collect();
        assert!(answers.iter().any(|(_, answer)| answer.is_err()), "byte {at}");
        let right = |number| Ok(table.find(&identity(number), Seq::ZERO).map(Seq::get));
        assert!(answers.iter().all(|(number, answer)| answer.is_err() || *answer == right(*number)));
    }
    let other = written(1 << 24, &[ascending(199), vec![201]].concat()).1;
    assert!(filter_in(&file, other.view().segments().next_back().unwrap()).is_none(), "one event differs");
}

#[test]
fn identities_without_a_corrupt_event_are_not_stored() {
    let (mut disk, journal) = written(1 << 24, &[3, 4, 5]);
    let segment = journal.view().segments().next_back().unwrap();
    disk.last_file()[usize::try_from(segment.event_at(Seq::new(2)).unwrap()).unwrap() + 36] ^= 1;
    let table = identities(&disk, segment);
    assert_eq!(
        [3, 4, 5].map(|it| table.find(&identity(it), Seq::ZERO).map(Seq::get)),
        [Some(1), None, Some(3)]
    );
    assert!(table.encode().is_none());
}

#[test]
fn side_files_get_only_the_room_that_the_last_segment_cannot_need() {
    let mut disk = Disk::default();
    let (mut journal, _) =
        open::<EventFraming>(&mut disk, Config { segments_bytes_max: 12_000, ..config(4_000) }).unwrap();
    append(&mut journal, &mut disk, &[12; 100]);
    let [first, last] = journal.view().segments().map(SegmentView::id).collect::<Vec<_>>()[..] else {
        panic!()
    };
    let room = 8_000 - disk.files[&first].len() as u64;
    assert!(!journal.reserve_side_file(last, SideFile::Identities, 1), "the last segment can change");
    assert!(!journal.reserve_side_file(last, SideFile::Index, room + 1));
    assert!(journal.reserve_side_file(last, SideFile::Index, room));
    assert!(!journal.reserve_side_file(first, SideFile::Index, 1), "the index of the last segment counts");
    assert!(journal.reserve_side_file(last, SideFile::Index, 0));
    assert!(!journal.reserve_side_file(first, SideFile::Index, room + 1));
    assert!(journal.reserve_side_file(first, SideFile::Index, room - 1));
    assert!(!journal.reserve_side_file(first, SideFile::Identities, 2));
    journal.append(at(0), EventDraft::new("t", "s", &[0; 3_000])).unwrap();
    drain(&mut journal, &mut disk);
    assert_eq!(disk.files.len(), 2, "a third segment would exceed the limit");
    assert!(journal.reserve_side_file(first, SideFile::Index, 0));
    journal.append(at(0), EventDraft::new("t", "s", &[0; 3_000])).unwrap();
    assert_eq!(take(&mut journal).0.len(), 1);
    assert!(!journal.reserve_side_file(first, SideFile::Index, 1), "a rotation has begun");
}

#[test]
fn a_requested_size_includes_the_side_files_of_large_segments() {
    let (disk, _) = written(40_000, &[12; 6_000]);
    let mut view = scan::<EventFraming>(&disk, disk.listing(), INDEXED).0.as_recovered();
    for segment in disk.files.keys() {
        view.note_side_file(*segment, SideFile::Identities, 10_000);
    }
    let bus = Restore::new().start(BusConfig::default(), Monotonic::from_millis(0), at(0), &view);
    let usage = DiskUsage { others: 0, segment: 2_000, segments_max: u64::MAX, wanted: 0 };
    let first =
        bus.plan_trim(TrimLimits { bytes_max: Some(150_000), age_ms_max: None }, at(0), &view, usage).to;
    let whole = sealed(&view).filter(|segment| segment.first() >= first).count() as u64;
    assert!(whole > 1 && (135_000..=146_000).contains(&(view.bytes_since(first) + 10_000 * whole)));
}

#[test]
fn positions_out_of_order_in_an_index_give_no_loss_outside_of_the_range() {
    let numbers = Vec::from_iter((0..200).map(|at| if [2, 9].contains(&at) { 999 } else { at }));
    let (disk, journal) = written(4_000, &numbers);
    let mut file = index_files(journal.view())[0].to_vec();
    let entry = [LOST_TYPE.as_bytes(), &[2, 2, 9]].concat();
    let end = file.windows(entry.len()).position(|bytes| bytes == entry).unwrap() + entry.len();
    file.swap(end - 2, end - 1);
    let stamp = u32::from_le_bytes(file[8..12].try_into().unwrap());
    for (number, block) in (0_u64..).zip(file.chunks_mut(512)) {
        let (covered, checksum) = block.split_last_chunk_mut().unwrap();
        *checksum = crc32c::crc32c_append(stamp, &[&number.to_le_bytes(), &*covered].concat()).to_le_bytes();
    }
    let view = from_files(&disk, &[file.into()]).0;
    assert!(view.segments().next().unwrap().has_stored_index());
    for (from, to) in (1..12).flat_map(|from| (from..12).map(move |to| (Seq::new(from), Seq::new(to)))) {
        assert!(view.first_lost(from, to).is_none_or(|lost| from <= lost.start && lost.end <= to));
        let matches = view.possible_matches(&Filter::all().event_type(LOST_TYPE), from, to);
        assert!(matches.at_most() <= from.until(to));
    }
}

/// Returns a journal with the segments 1, 2 and 3, each with one event of the same length.
fn three_segments(number: u16) -> (Disk, Box<Journal<EventFraming>>) {
    let (mut disk, mut journal) = written(200, &[]);
    (0..3).for_each(|_| append(&mut journal, &mut disk, &[number]));
    assert_eq!(disk.files.len(), 3);
    (disk, journal)
}

#[test]
fn only_large_retained_and_sealed_segments_need_side_files() {
    let (mut disk, mut journal) = three_segments(12);
    let len = disk.last_file().len() as u64;
    let lacking = |journal: &Journal<EventFraming>, above| -> Vec<_> {
        journal.without_side_file(SideFile::Index, above).map(|segment| segment.first().get()).collect()
    };
    assert_eq!((lacking(&journal, len - 1), lacking(&journal, len)), (vec![2, 1], vec![]));
    assert!(journal.reserve_side_file(SegmentId(Seq::new(2)), SideFile::Index, 9));
    assert_eq!(lacking(&journal, 0), [1]);
    journal.trim_to(Seq::new(2));
    assert!(lacking(&journal, 0).is_empty());
}

#[test]
fn identities_are_written_only_for_the_same_events_and_not_after_a_failure() {
    let ((mut disk, mut journal), (_, other)) = (three_segments(12), three_segments(18));
    let len = disk.last_file().len() as u64;
    let [own, other] = [&journal, &other].map(|it| sealed(it.view()).next().unwrap().fingerprint().unwrap());
    assert!(journal.may_write_identities(own, len - 1));
    assert!(!journal.may_write_identities(own, len) && !journal.may_write_identities(other, 0));
    assert!(journal.reserve_side_file(SegmentId(Seq::new(1)), SideFile::Identities, 0));
    assert!(!journal.may_write_identities(own, 0));
}

#[test]
fn sealed_indexes_are_packed_newest_first_or_by_opening() {
    let ((mut disk, mut journal), (_, other)) = (three_segments(12), three_segments(18));
    assert!(!journal.take_packed(StoredIndex::of(other.unpacked().unwrap()).unwrap()));
    for first in [2, 1] {
        let segment = journal.unpacked().unwrap();
        assert_eq!(segment.first().get(), first);
        assert!(journal.take_packed(StoredIndex::of(segment).unwrap()));
    }
    assert!(journal.unpacked().is_none());
    assert!(open::<EventFraming>(&mut disk, config(200)).unwrap().0.unpacked().is_none());
}

#[test]
fn a_side_file_leaves_exactly_the_room_of_an_oversized_commit() {
    let (disk, first) = (&mut three_segments(12).0, SegmentId(Seq::new(1)));
    let (mut journal, _) =
        open::<EventFraming>(disk, Config { segments_bytes_max: 5_000, ..config(200) }).unwrap();
    assert!(journal.reserve_side_file(first, SideFile::Index, 9));
    journal.append(at(0), EventDraft::new("t", "s", &[0; 1_000])).unwrap();
    while disk.files.len() == 3 {
        let effect = take_one(&mut journal);
        assert!(journal.reserve_side_file(first, SideFile::Index, 9), "the same length needs no room");
        answer(&mut journal, disk, effect);
    }
    disk.perform(&take_one(&mut journal).1).unwrap();
    // The commit has no mark here, but keeps the room for one at each end, and for the one that proves it.
    let marks = 3 * EventFraming::MARK_LEN as u64;
    let room = 5_000 - marks - disk.files.values().map(|file| file.len() as u64).sum::<u64>();
    assert!(!journal.reserve_side_file(first, SideFile::Index, room + 1));
    assert!(journal.reserve_side_file(first, SideFile::Index, room));
}

#[test]
fn a_side_file_never_takes_the_room_of_a_repeated_commit_or_of_its_proof() {
    let (disk, first) = (&mut three_segments(12).0, SegmentId(Seq::new(1)));
    let limited = Config { segments_bytes_max: 5_000, preallocate_bytes: 200, ..config(200) };
    let (mut journal, _) = open::<EventFraming>(disk, limited).unwrap();
    let mut failure = Some(IoFailure::new(IoOperation::Write, IoCause::NoSpace));
    disk.fault = Some(Box::new(move |it| failure.take_if(|_| matches!(it, Effect::Write { .. }))));
    let end = journal.view().written_end();
    journal.append(at(0), EventDraft::new("t", "s", &[0; 1_000])).unwrap();
    let mut side = 0;
    while journal.view().durable_end() == end {
        let effect = take_one(&mut journal);
        side = (1..5_000).rfind(|len| journal.reserve_side_file(first, SideFile::Index, *len)).unwrap_or(0);
        answer(&mut journal, disk, effect);
    }
    close(journal, disk);
    assert_eq!(side + disk.files.values().map(|file| file.len() as u64).sum::<u64>(), 5_000);
    assert_eq!(scan_all::<EventFraming>(disk).1.proven_end, end.next());
}
