//! The observations about one journal.

use bytes::BytesMut;
use strandline_core::base::Verify;
use strandline_core::directory::{
    Intent, Opening, References, adopted_segment, judge, partners, reading_order,
};
use strandline_core::storage::EventDraft;
use strandline_core::{EventFraming, Framing, RecordFraming, Seq};

use super::notation::{Words, brief, check, name};
use crate::disk::{at, scan_all, small};

#[test]
fn a_trim_counts_only_for_the_files_for_which_it_was_requested() {
    let table = "a trimmed=5 => 0,5
        a trimmed=5 end=6 => 0,5
        a trimmed=5 files=4,6 => 4,5
        a trimmed=5 oldest=4 => 0,0
        a trimmed=5 end=9 => 0,0
        a trimmed=5 newest=7 => 0,0
        a trimmed=5 foreign=4 => 0,0
        a trimmed=7 files=6 => 6,7
        a marks=3 => 0,3
        a marks=3 undone=3 => 0,0
        a marks=4 => 0,0
        a marks=5 trimmed=2 => 0,2
        a marks=5 trimmed=4 => 0,5
        a marks=3 manifest=none => 0,3
        a marks=5 manifest=none => 0,0";
    check(table, |journal| brief(&Words(journal).survey().trimmed_but_present()));
}

#[test]
fn a_quick_look_suspects_each_fault_but_no_journal_that_fits_its_manifest() {
    let table = "a => false
        a trimmed=2 newest=4 end=4 => false
        a manifest=none files=0 => false
        a manifest=none files=0 backup open => true
        a manifest=none files=0 v3 => true
        a manifest=none => true
        a manifest=corrupt => true
        a to=7 => true
        a unaccepted=7,7 => true
        a foreign=4 => true
        a files=4,6 => true
        a empty=6 end=6 => true";
    check(table, |journal| {
        let (survey, (view, _)) =
            (Words(journal).survey(), scan_all::<RecordFraming>(&Words(journal).disk()));
        assert_ne!(survey.may_have_fault(&view), judge(&[&survey]).is_empty(), "{journal}");
        survey.may_have_fault(&view).to_string()
    });
}

#[test]
fn a_trim_during_the_listing_explains_only_the_absent_files() {
    let mut survey = Words("a files=4,6").survey();
    survey.add_later(&Words("a trimmed=6 newest=9 end=9").manifest());
    assert_eq!((survey.trimmed(), judge(&[&survey])), (Some(Seq::new(4)), vec![]));
}

#[test]
fn a_longer_or_shorter_journal_does_not_end_as_stated() {
    assert_eq!(["a to=7", "a", "a to=9"].map(|it| Words(it).survey().ends_as_stated()), [false, true, false]);
}

#[test]
fn a_search_trusts_the_times_of_marks_only_after_a_scan_of_all_files() {
    for (journal, verify, expected) in [
        ("a unscanned", Verify::All, [true; 3]),
        ("a unscanned", Verify::Tail, [false, false, true]),
        ("a unscanned files=0 newest=0", Verify::Tail, [true; 3]),
        ("a unscanned manifest=none foreign=4", Verify::Tail, [false; 3]),
    ] {
        let mut survey = Words(journal).survey();
        survey.manifest.iter_mut().flatten().for_each(|manifest| manifest.understated = Some(at(70)));
        let (mut view, mut report) = scan_all::<RecordFraming>(&Words(journal).disk());
        survey.add_scan(&mut view, &mut report, verify);
        let opening = Opening::plan::<RecordFraming>(&survey, &[], &small(2), Intent::default()).unwrap();
        assert_eq!([69, 70, 71].map(|since| opening.manifest.marks_find(at(since))), expected, "{journal}");
    }
}

#[test]
fn a_journal_is_read_before_the_partners_that_it_refers_to() {
    let mut journals = ["input", "event-journal", "events", "state", "subscriptions"].map(name);
    reading_order(&mut journals);
    assert_eq!(brief(&journals), "state,subscriptions,events,input,event-journal");
    let found = ["events", "subscriptions", "a"].map(|it| brief(&Vec::from_iter(partners(&name(it)))));
    assert_eq!(found, ["input,state", "event-journal", ""]);
}

#[test]
fn a_programs_own_records_are_not_references() {
    let added =
        ["state", "subscriptions", "a"].map(|it| Some(References::of(&name(it))?.add(Seq::ZERO, b"own")));
    assert_eq!(added, [Some(false), Some(false), None]);
}

#[test]
fn a_file_without_a_number_is_named_after_its_first_event() {
    let mut head = BytesMut::new();
    assert_eq!(adopted_segment(&head).0, Seq::new(1));
    EventFraming::encode(
        EventFraming::layout(1),
        Seq::new(7),
        at(0),
        EventDraft::new("t", "s", b""),
        &mut head,
    );
    assert_eq!(adopted_segment(&head).0, Seq::new(7));
}
