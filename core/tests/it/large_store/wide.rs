//! Queries with many alternatives.

use strandline_core::storage::side::IndexHome::{Files, Memory};
use strandline_core::storage::{Condition, Filter, Unmet};

use super::*;

fn requests(numbers: impl Iterator<Item = u64>) -> Query {
    numbers.map(request).reduce(Query::or).unwrap()
}

#[test]
fn a_wide_union_equals_a_scan_from_both_ends_and_inside_an_intersection() {
    let sources = (0..40).step_by(2).fold(Filter::all(), |filter, n| filter.source(&format!("/{n}")));
    let inside = Query::of(sources).tag("account:2");
    let mut large = Large::new(Memory, 0, 200);
    for query in
        [requests((0..200).step_by(9)).or(&inside).or(Query::tagged("account:4")), request(50).or(inside)]
    {
        large.check(&query);
        let mut expected = large.scan(&query).into_iter();
        let mut found = large.store.view().matching(&query, Seq::ZERO, Seq::LAST).map(Seq::get);
        for _ in 0..40 {
            assert_eq!(found.nth(1), expected.nth(1));
            assert_eq!(found.next_back(), expected.next_back());
        }
    }
}

#[test]
fn a_wide_query_reads_a_file_in_few_long_steps() {
    let mut large = Large::new(Files, 1, 1_000);
    large.check(&requests(1..=512));
    assert!(large.needs.len() <= 6, "{} reads", large.needs.len());
    large.check(&request(500));
    assert!(large.needs.iter().all(|need| matches!(need, IndexNeed::Read(read) if read.len <= 1_024)));
}

#[test]
fn a_long_search_without_a_match_returns_between_segments() {
    let mut large = Large::new(Memory, 7, 1);
    let mut cursor = SelectionCursor::new(requests(100..4_196), large.store.view());
    let mut plans = 0;
    while let SelectionStep::Plan = cursor.poll(Oldest) {
        cursor.plan(Oldest, large.store.journal.view_to_search()).unwrap();
        plans += 1;
        assert!(plans < 9);
    }
    assert_eq!(plans, 4, "three for the sealed segments, and one for the last");
}

#[test]
fn a_long_search_for_a_condition_asks_for_time_and_is_not_repeated() {
    let mut large = Large::new(Memory, 7, 1);
    let sealed = large.store.journal.view_to_search().shared_sealed().unwrap().clone();
    let condition = Condition::unmatched(requests(100..4_195).or(request(1)), Seq::ZERO);
    let three_segments = IndexNeed::Time(3 * 4 * 4_096);
    assert_eq!(condition.searched_in(&sealed, |_| None), Err(three_segments));

    let searched = condition.searched_in(&sealed, |need| Some(large.serve(need))).unwrap().unwrap();
    assert_eq!(large.needs, [three_segments; 2]);
    assert_eq!(searched.searched_in(&sealed, |_| None), Ok(None));

    let mut longer = Large::new(Memory, 9, 1);
    let sealed = longer.store.journal.view_to_search().shared_sealed().unwrap().clone();
    let searched = searched.searched_in(&sealed, |_| None).unwrap().unwrap();
    assert_eq!(searched.check(longer.store.view()), Err(Unmet::Conflict { seq: Seq::new(1) }));
}

#[test]
fn a_condition_reads_nothing_before_its_newest_conflict() {
    let mut large = Large::new(Files, 3, 7);
    let sealed = large.store.journal.view_to_search().shared_sealed().unwrap().clone();
    let condition = Condition::unmatched(Query::tagged("account:1"), Seq::ZERO);
    condition.searched_in(&sealed, |need| Some(large.serve(need))).unwrap();
    assert_eq!(large.visited(), [15]);
}
