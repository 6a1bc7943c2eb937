//! The answers of readers after a loss, before and after an operator has accepted it.

use strandline_core::bus::EventQuery;
use strandline_core::directory::Opening;
use strandline_core::storage::manifest::Manifest;
use strandline_core::storage::{Condition, Filter, SelectionCursor, SelectionEnd, Trims, Unmet};
use strandline_core::{Config, ReadError, Seq};

use crate::store::{Store, indexed, lost, open_after_loss, open_with, seqs, source};

fn one_file_each(events: &str) -> Store {
    let store = Store::with(Config { segment_bytes: 150, ..indexed() }, events);
    assert_eq!(store.disk.files.len(), events.split(' ').count());
    store
}

#[test]
fn selections_and_conditions_pass_lost_events_once_they_are_accepted() {
    let mut store = one_file_each("a ? ? a ? b");
    assert_eq!(store.view().all_lost(), [2..4, 5..6].map(seqs));
    let answers = |store: &Store| {
        let select = |end| store.select(SelectionCursor::new(source("a"), store.view()), end).ok();
        let condition = Condition::unchanged(Filter::all().source("c"), Seq::ZERO);
        ([SelectionEnd::Oldest, SelectionEnd::Newest].map(select), condition.check(store.view()))
    };
    assert_eq!(answers(&store), ([None, None], Err(Unmet::Unknown { through: Seq::new(5) })));
    assert_eq!(store.view().unaccepted_loss(), Some(lost(2, 2)));
    store.journal = open_with(&mut store.disk, Opening::accept_lost);
    assert_eq!(store.view().unaccepted_loss(), None);
    assert_eq!(answers(&store), ([Some(vec![1, 4]), Some(vec![4, 1])], Ok(())));
}

#[test]
fn events_count_as_accepted_only_within_one_accepted_range() {
    let mut manifest = Manifest::default();
    manifest.accepted = [2..5, 7..9].map(seqs).into();
    assert_eq!([2..5, 3..4, 7..9].map(|it| manifest.is_accepted(&seqs(it))), [true; 3]);
    assert_eq!([1..3, 4..6, 2..9, 8..10].map(|it| manifest.is_accepted(&seqs(it))), [false; 4]);
}

#[test]
fn a_manifest_refuses_only_a_reader_of_events_that_covers_a_reused_number() {
    let mut manifest = Manifest::default();
    manifest.unaccepted = [1..3, 7..7, 5..5].map(seqs).into();
    for (has_events, range, from) in
        [(true, 0..9, Some(5)), (true, 6..9, Some(7)), (true, 0..5, None), (false, 0..9, None)]
    {
        manifest.has_events = has_events;
        let expected = from.map(|from| ReadError::Unaccepted { from: Seq::new(from) });
        assert_eq!(manifest.check_files(&seqs(range)).err(), expected);
    }
}

#[test]
fn a_query_of_a_bus_fails_if_it_covers_a_reused_number() {
    let journal = open_after_loss(&mut Store::new("a a").disk, 2);
    for (after, before, fails) in [(None, None, true), (Some(2), None, false), (None, Some(2), false)] {
        let [after, before] = [after, before].map(|it| it.map(Seq::new));
        let error = EventQuery { after, before, ..EventQuery::default() }.check_files(journal.view()).err();
        assert_eq!(error, fails.then_some(ReadError::Unaccepted { from: Seq::new(2) }));
    }
}

#[test]
fn a_reader_that_skips_trimmed_events_does_not_skip_lost_old_files() {
    let mut store = one_file_each("a a a a a");
    store.disk.files.retain(|id, _| id.0 >= Seq::new(4));
    store.journal = open_with(&mut store.disk, |opening, _| opening.manifest.trimmed = Seq::new(2));
    for (range, fails) in [(0..9, true), (3..4, true), (0..2, false), (4..9, false), (5..9, false)] {
        let check = |trims| store.view().check_files(seqs(range.clone()), trims).err();
        assert_eq!(
            [Trims::Skipped, Trims::Reported].map(check),
            [fails.then(|| lost(2, 3)), None],
            "{range:?}"
        );
    }
    let mut cursor = SelectionCursor::new(source("a"), store.view());
    cursor.skip_trimmed();
    assert_eq!(store.select(cursor, SelectionEnd::Oldest), Err(lost(2, 3)));
}
