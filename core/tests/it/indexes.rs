//! The answers of the index about times, offsets and digests, and the conditions that rely on it.

use bytes::Bytes;
use strandline_core::directory::Survey;
use strandline_core::storage::side::StoredIndex;
use strandline_core::storage::{Condition, EventDraft, Filter, ScanOptions, Unmet};
use strandline_core::{Config, EventFraming, Journal, JournalName, Seq};

use crate::disk::{Disk, at, drain, open, scan, small};

type Events = Journal<EventFraming>;

/// Returns a journal with events of these times, three in each segment.
fn written(index_events: bool, times: &[i64]) -> (Box<Events>, Disk) {
    let mut disk = Disk::default();
    let (mut journal, _) =
        open(&mut disk, Config { index_events, segment_bytes: 4_000, ..small(2) }).unwrap();
    append(&mut journal, &mut disk, times);
    (journal, disk)
}

fn append(journal: &mut Events, disk: &mut Disk, times: &[i64]) {
    for time in times {
        journal.append(at(0), EventDraft::new("t", &time.to_string(), &[0; 1_000]).at(at(*time))).unwrap();
        drain(journal, disk);
    }
}

/// Builds the index of the newest segment that has none.
fn build(journal: &mut Events, disk: &Disk) {
    let mut builder = journal.index_builder().unwrap();
    while let Some(read) = builder.next_read() {
        builder
            .handle_read(Ok(Bytes::copy_from_slice(disk.slice(read.segment, read.offset, read.len))))
            .unwrap();
    }
    journal.add_index(builder);
}

fn first_index(journal: &Events) -> Vec<u8> {
    StoredIndex::of(journal.view().segments().next().unwrap()).unwrap().encode()
}

/// Returns the condition that no event of this time came after a number.
fn none_at(time: i64, after: u64) -> Condition {
    Condition::unchanged(Filter::all().source(&time.to_string()), Seq::new(after))
}

#[test]
fn a_stored_index_has_the_digest_of_the_format() {
    let (journal, disk) = written(true, &[1, 2, 3, 4]);
    let segment = journal.view().segments().next().unwrap();
    let terms = [1, 2, 3].map(|seq| {
        let offset = segment.event_at(Seq::new(seq)).unwrap();
        let checksum = u32::from_le_bytes(disk.slice(segment.id(), offset + 30, 4).try_into().unwrap());
        let a = u64::from(checksum) ^ offset.rotate_left(32);
        let b = (a ^ a >> 32).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        b ^ b >> 29
    });
    let digest = terms.into_iter().fold(0, u64::wrapping_add);
    assert_eq!(first_index(&journal)[88..104], [digest, terms[2]].map(u64::to_le_bytes).concat());
}

#[test]
fn an_index_that_is_built_during_appends_equals_one_that_grew_from_the_start() {
    let times = [100, 100, 300];
    for before in 1..=3 {
        let (mut journal, mut disk) = written(false, &times[..before]);
        drop(journal.index_builder());
        append(&mut journal, &mut disk, &times[before..]);
        build(&mut journal, &disk);
        assert_eq!(first_index(&journal), first_index(&written(true, &times).0), "{before}");
    }
}

#[test]
fn an_event_that_the_build_cannot_read_has_no_offset() {
    let (mut journal, mut disk) = written(false, &[1, 2]);
    *disk.last_file().last_mut().unwrap() ^= 1;
    build(&mut journal, &disk);
    let segment = journal.view().segments().next().unwrap();
    assert_eq!([0, 1, 2].map(|seq| segment.event_at(Seq::new(seq)).is_some()), [false, true, false]);
}

#[test]
fn a_segment_with_only_a_lost_event_fails_a_condition() {
    let (mut journal, mut disk) = written(true, &[]);
    let through = journal.append(at(0), EventDraft::lost()).unwrap().seq;
    drain(&mut journal, &mut disk);
    assert_eq!(none_at(9, 0).check(journal.view()), Err(Unmet::Unknown { through }));
}

#[test]
fn the_bytes_from_an_event_include_all_later_segments() {
    let (journal, disk) = written(true, &[0; 8]);
    let place = journal.view().first_match(&Filter::all(), Seq::new(5), Seq::LAST).unwrap();
    let files: usize = disk.files.values().skip(1).map(Vec::len).sum();
    assert_eq!(journal.view().bytes_from(&place), files as u64 - place.offset);
}

#[test]
fn an_event_from_the_future_is_only_as_old_as_the_next_event_with_a_known_age() {
    let (journal, _) = written(true, &[100, 200, 900, 400, 500]);
    for (oldest, now, first) in
        [(100, 600, 1), (200, 600, 2), (400, 600, 3), (401, 600, 5), (401, 900, 3), (501, 600, 6)]
    {
        assert_eq!(journal.view().first_since(at(oldest), at(now)).get(), first, "{oldest} at {now}");
    }
}

#[test]
fn no_event_counts_as_old_while_a_missing_one_may_be_young() {
    let (_, mut disk) = written(true, &[100, 200, 500, 300, 600]);
    disk.files.pop_first();
    let options = ScanOptions { index_events: Some(1), ..ScanOptions::default() };
    let (mut view, mut report) = scan::<EventFraming>(&disk, disk.listing(), options);
    Survey::new(JournalName::parse("a").unwrap(), disk.listing(), None).add_scan(
        &mut view,
        &mut report,
        options.verify,
    );
    assert_eq!([499, 500, 501].map(|oldest| view.first_since(at(oldest), at(900)).get()), [4, 4, 5]);
}

#[test]
fn a_range_of_times_leaves_out_the_events_that_the_index_proves_to_be_outside() {
    let (journal, _) = written(true, &[100, 200, 300, 400]);
    for (times, to, expected) in [
        (0..100, 9, None),
        (0..101, 9, Some(1..4)),
        (199..900, 9, Some(1..4)),
        (200..900, 9, Some(2..4)),
        (200..900, 2, None),
        (400..900, 9, Some(4..5)),
    ] {
        let found = journal.view().first_between(Seq::ZERO, Seq::new(to), &(at(times.start)..at(times.end)));
        assert_eq!(found.map(|found| found.start.get()..found.end.get()), expected, "{times:?}");
    }
}

#[test]
fn counts_and_conditions_need_an_index_only_for_the_events_that_they_search() {
    let (mut journal, disk) = written(false, &[1, 2, 3, 4, 5]);
    let count = |filter, to| journal.view().count_matches(&filter, Seq::new(2), Seq::new(to));
    assert_eq!((count(Filter::all(), 9), count(Filter::all().domain(1), 2)), (4, 0));
    assert_eq!(journal.view().first_lost(Seq::new(4), Seq::new(4)), None);
    build(&mut journal, &disk);
    assert_eq!(
        none_at(9, 0).searched_in(journal.view_to_search().shared_sealed().unwrap(), |_| None).unwrap(),
        None
    );
    let (through, last) = (Seq::new(3), Seq::new(5));
    assert_eq!(
        [2, 3, 5, 6].map(|after| none_at(9, after).check(journal.view())),
        [Err(Unmet::Unknown { through }), Ok(()), Ok(()), Err(Unmet::PastEnd { last })]
    );
}

#[test]
#[should_panic(expected = "the view has no index of events")]
fn a_view_without_an_index_never_claims_that_no_event_is_lost() {
    let (journal, _) = written(false, &[1, 2, 3, 4, 5]);
    _ = journal.view().first_lost(Seq::new(1), Seq::new(6));
}

#[test]
fn a_condition_that_was_searched_in_advance_keeps_its_conflict_until_the_event_is_trimmed() {
    let (mut journal, _) = written(true, &[1, 2, 3, 4]);
    let sealed = journal.view_to_search().shared_sealed().unwrap().clone();
    assert_eq!(
        none_at(2, 3).searched_in(&sealed, |_| None).unwrap(),
        None,
        "no sealed event is left to search"
    );
    let (searched, seq) = (none_at(2, 1).searched_in(&sealed, |_| None).unwrap().unwrap(), Seq::new(2));
    assert_eq!(searched.after().get(), 1);
    let without_match = written(true, &[0; 4]).0;
    assert_eq!(
        searched.check(without_match.view()),
        Err(Unmet::Conflict { seq }),
        "it does not search again"
    );
    for (first, unmet) in
        [(1, Unmet::Conflict { seq }), (2, Unmet::Conflict { seq }), (3, Unmet::Unknown { through: seq })]
    {
        journal.trim_to(Seq::new(first));
        assert_eq!(searched.check(journal.view()), Err(unmet));
    }
}
