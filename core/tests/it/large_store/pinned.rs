//! The index of a bus, of which only the tags are in files.

use strandline_core::bus::{EventQuery, QueryCursor, QueryStep};
use strandline_core::storage::side::IndexHome::{Files, Memory, TagsInFiles};
use strandline_core::storage::{EventDraft, Filter, ScanOptions, ScanStep};
use strandline_core::{EventFraming, Scan, SegmentFile, View};

use super::*;
use crate::store::seqs;

/// Describes everything that a bus asks under its lock.
fn answers(view: &View<EventFraming>) -> Vec<String> {
    let filter = Filter::all().source("/7").source("/30").event_type("t3").event_type("t15");
    let answer = |from| {
        let first = view.first_match(&filter, from, Seq::LAST);
        let count = view.count_matches(&filter, from, Seq::LAST);
        let in_time = view.first_between(from, Seq::LAST, &(at(2_000)..at(3_000)));
        format!("{first:?} {count} {in_time:?} {}", view.bytes_since(from))
    };
    (0..250).step_by(9).map(Seq::new).map(answer).collect()
}

#[test]
fn everything_except_tags_is_answered_without_a_file_or_a_cache() {
    let mut large = Large::new(TagsInFiles, 2, 80);
    assert!(large.store.journal.plan_index_memory(0).is_none());
    assert_eq!(answers(large.store.view()), answers(Large::new(Memory, 2, 80).store.view()));
    large.check(&Filter::all().source("/7").domain(1).into());
    assert_eq!(large.needs, []);
    large.check(&Query::tagged("account:3"));
    assert_eq!(large.visited(), [1, 81]);

    // These are the filters and the lists.
    large.load_tiers(4);
    large.check(&Query::tagged("account:3"));
    assert_eq!(large.needs, []);
}

#[test]
#[should_panic = "only a search finds tags in a file"]
fn tags_in_a_file_never_look_absent() {
    Large::new(TagsInFiles, 1, 1).store.view().matching(&request(1), Seq::ZERO, Seq::LAST).next();
}

#[test]
#[should_panic = "the view has no index of events"]
fn fields_in_a_file_never_look_absent() {
    answers(Large::new(Files, 1, 1).store.view());
}

impl Large {
    /// Describes the result of a bus's query.
    fn query(&mut self, query: EventQuery, by: &Query) -> Vec<String> {
        self.needs.clear();
        let mut cursor = QueryCursor::new(query, self.store.view()).by(by.clone());
        let mut seen = Vec::new();
        for _ in 0..2_000 {
            if cursor.needs_search() {
                let sealed = self.store.journal.view_to_search().shared_sealed().unwrap().clone();
                match cursor.search(&sealed, |need| Some(self.serve(need))) {
                    Ok(()) => assert!(!cursor.needs_search()),
                    Err(need) => _ = self.serve(need),
                }
            }
            match cursor.poll(self.store.view()) {
                QueryStep::Events(batch) => {
                    let selected = batch.records().filter(|event| cursor.selects(event));
                    seen.extend(selected.map(|event| event.seq.to_string()));
                }
                QueryStep::Missing(gap) => seen.push(format!("{}-{} {:?}", gap.from, gap.to, gap.count)),
                QueryStep::Read(read) => {
                    _ = cursor.handle_read(Ok(self.store.read(read)), self.store.view()).unwrap();
                }
                QueryStep::End => return seen,
            }
        }
        panic!("the query does not end");
    }

    fn corrupt(&mut self, first: u64, seq: u64) {
        let offset = self.store.view().segment(segment(first)).unwrap().event_at(Seq::new(seq)).unwrap();
        self.store.disk.files.get_mut(&segment(first)).unwrap()[usize::try_from(offset).unwrap() + 40] ^= 1;
    }
}

#[test]
fn a_query_by_tags_has_the_same_events_and_gaps_as_in_memory() {
    let [mut in_files, mut in_memory] = [TagsInFiles, Memory].map(|home| {
        let is_lost = |seq| (130..133).contains(&seq);
        let event = |seq| if is_lost(seq) { EventDraft::lost().into() } else { event(seq).tag("all") };
        let mut large = Large::with(home, 5, 60, event);
        large.store.journal.trim_to(Seq::new(61));
        large.store.run();
        for seq in [73, 90, 91, 92] {
            large.corrupt(61, seq);
        }
        large.summarise(2);
        large
    });
    let range = |after, before| EventQuery {
        after: Some(Seq::new(after)),
        before: Some(Seq::new(before)),
        ..EventQuery::default()
    };
    let in_time = EventQuery { times: Some(at(4_000)..at(5_000)), ..range(0, 999) };
    for query in [range(0, 999), range(72, 74), range(130, 132), range(9, 9), range(200, 310), in_time] {
        for tag in ["all", "account:3", "account:4", "absent"] {
            let by = Query::tagged(tag);
            assert_eq!(
                in_files.query(query.clone(), &by),
                in_memory.query(query.clone(), &by),
                "{query:?} {tag}"
            );
        }
    }
}

#[test]
fn a_loss_is_one_gap_even_if_a_search_ends_inside_it() {
    // This query also finds the placeholders, and a search ends with its 128th match.
    let by = Query::tagged("absent").or(Filter::all());
    let is_lost = |seq| (126..132).contains(&seq);
    let event = |seq| if is_lost(seq) { EventDraft::lost().into() } else { event(seq) };
    let seen = Large::with(TagsInFiles, 5, 60, event).query(EventQuery::default(), &by);
    let gaps = Vec::from_iter(seen.iter().filter(|line| line.contains('-')));
    assert_eq!(gaps, ["126-131 None"]);
}

#[test]
fn a_rebuild_loses_only_the_corrupt_event() {
    let mut large = Large::new(TagsInFiles, 3, 10);
    for first in [21, 1, 11] {
        large.corrupt(first, first + 1);
        large.file(first, SideFile::Index).clear();
        large.query(EventQuery::default(), &request(0));
    }
    assert_eq!(large.store.view().all_lost(), [seqs(2..3), seqs(12..13), seqs(22..23)]);
    assert_eq!(large.query(EventQuery::default(), &request(3))[..2], ["2-2 None", "3"]);
}

fn finish(large: &Large, prepare: impl FnOnce(&mut Scan<EventFraming>)) -> Box<View<EventFraming>> {
    let options = ScanOptions { index_events: Some(7), ..ScanOptions::default() };
    let mut step = Scan::start(large.store.disk.listing(), options);
    if let ScanStep::Read(_, scan) = &mut step {
        prepare(scan);
    }
    loop {
        match step {
            ScanStep::Done(view, _) => return view,
            ScanStep::Read(read, scan) => step = scan.resume(Ok(&large.store.read(read))),
        }
    }
}

#[test]
fn a_full_scan_takes_only_the_file_of_the_events_that_it_has_read() {
    let large = Large::new(TagsInFiles, 1, 3);
    let other = Large::with(TagsInFiles, 1, 3, |seq| event(if seq == 2 { 4 } else { seq }));
    let len = large.store.disk.files[&segment(1)].len() as u64;
    for (source, is_taken) in [(&large, true), (&other, false)] {
        let file = IndexFile::of_bytes(&source.files[&(segment(1), SideFile::Index)], TagsInFiles).unwrap();
        assert!(file.is_made_for(SegmentFile { id: segment(1), len }));
        assert!(!file.is_made_for(SegmentFile { id: segment(1), len: len + 1 }));
        let mut view = finish(&large, |scan| scan.leave_unindexed(segment(1)));
        view.add_verified_file(file, 7);
        assert_eq!(view.builder_after_scan(7).is_none(), is_taken);
    }
}

#[test]
fn a_check_hands_out_the_index_of_a_whole_sealed_segment() {
    let mut large = Large::new(TagsInFiles, 2, 3);
    large.corrupt(4, 6);
    let mut indexes = Vec::new();
    let view = finish(&large, |scan| {
        for mut check in Vec::from_iter(scan.ahead()) {
            while let Some(read) = check.next_read() {
                check.handle_read(&large.store.read(read));
            }
            indexes.push(check.index().map(|index| index.encode()));
            check.leave_unindexed();
            scan.add_ahead(check);
        }
    });
    assert_eq!(indexes, [Some(large.file(1, SideFile::Index).clone()), None, None]);
    assert!(!view.is_indexed());
}
