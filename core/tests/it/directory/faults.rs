//! The faults of a directory, and their consequences.

use strandline_core::directory::{Accepts, Fault, describe_records, judge, judge_parts};

use super::notation::{brief, check, surveys};

/// Returns the faults of the first journal.
fn faults(directory: &str) -> Vec<Fault> {
    let surveys = surveys(directory);
    judge(&Vec::from_iter(&surveys)).into_iter().filter(|fault| fault.journal == surveys[0].name).collect()
}

fn kinds(directory: &str) -> String {
    faults(directory).iter().map(|fault| brief(&fault.kind)).collect::<Vec<_>>().join(" ")
}

#[test]
fn absent_old_records_are_missing_unless_a_manifest_or_a_mark_states_their_trim() {
    let table = "a =>
        a files=4,6 => OldestMissing,0,4
        a files=4,6 trimmed=3 => OldestMissing,3,4
        a files=4,6 trimmed=4 =>
        a files=4,6 marks=4 =>
        a files=4,6 marks=4 undone=4 => OldestMissing,0,4
        a files=6 manifest=none => OldestMissing,0,6
        a files=6 manifest=none v1 =>";
    check(table, kinds);
}

#[test]
fn a_stored_loss_is_reported_once_until_its_records_are_back() {
    let table = "a files=4,6 unaccepted=0,4 => OldestMissing,0,4
        a files=4,6 unaccepted=0,4 trimmed=4 => Unaccepted,0,4
        a files=4,6 unaccepted=7,7 => OldestMissing,0,4 Unaccepted,7,7
        a unaccepted=0,4 =>
        a unaccepted=2,4 =>";
    check(table, kinds);
}

#[test]
fn a_journal_that_ends_before_its_manifest_has_lost_records() {
    let table = "a new =>
        a files= newest= =>
        a newest=4 end=4 =>
        a corrupt=0 =>
        a files= trimmed=4 => NewestMissing,4,8
        a files=0,4 to=6 => NewestMissing,6,8
        a empty=6 end=6 => NewestMissing,6,6
        a empty=6 tagged_from= => NewestMissing,6,8
        a empty=6 newest=4 end=6 =>
        a to=7 => Shortened,7,8
        a to=6 => Shortened,6,8
        a to=7 torn=200 => Shortened,7,8
        a to=6 torn=200 => CorruptEnd,6,8";
    check(table, kinds);
}

#[test]
fn each_journal_of_a_bus_shows_a_loss_of_the_other() {
    let table = "event-journal; subscriptions needs=8 =>
        event-journal; subscriptions needs=9 => SubscribersAhead,8,9
        event-journal copied_from=1; subscriptions needs=9 =>
        event-journal reused_from=8; subscriptions needs=9 =>
        event-journal reused_from=9; subscriptions needs=9 => SubscribersAhead,8,9
        event-journal; subscriptions events_end=9 =>
        event-journal new; subscriptions events_end=9 => NewestMissing,1,9
        event-journal new; subscriptions events_end=1 =>
        event-journal files= newest= reused_from=1; subscriptions events_end=9 =>
        a; subscriptions needs=9 =>
        subscriptions new; event-journal has_subscriptions => NewestMissing,0,0
        subscriptions new; event-journal =>
        subscriptions; event-journal has_subscriptions =>
        a new; event-journal has_subscriptions =>";
    check(table, kinds);
}

#[test]
fn files_from_elsewhere_are_found_by_their_tag_or_directory() {
    let table = "a foreign=4 => ForeignSegment,4
        a foreign=6 tagged_from=6 => ForeignSegment,6
        a foreign=4 tagged_from=6 =>
        a foreign=6 newest=4 =>
        event-journal; subscriptions directory=6 => OtherDirectory,subscriptions
        event-journal; subscriptions directory=0 =>
        event-journal; subscriptions directory=6 files= =>
        event-journal; input is_session directory=6 =>
        input is_session; events is_session directory=6 => OtherDirectory,events
        input; events directory=6 =>";
    check(table, kinds);
}

#[test]
fn a_manifest_is_missing_only_if_the_files_show_that_they_had_one() {
    let table = "a manifest=none => Manifest,Missing
        a manifest=none foreign=4 =>
        a manifest=none same_salt =>
        a manifest=none files=0 open =>
        a manifest=none files=0 v3 => Manifest,Missing
        a manifest=none files=0 to=0 v3 =>
        a manifest=none files=0 backup =>
        a manifest=none files=0 backup open => Manifest,Missing
        a manifest=none files=0 backup torn=9 => Manifest,Missing
        a manifest=none files=0 backup v1 =>
        input manifest=none files=0 backup; events copied_from=1 => Manifest,Missing
        input manifest=none files=0 backup; events =>";
    check(table, kinds);
}

#[test]
fn a_session_needs_the_records_after_its_snapshot_or_setup() {
    let table = "input files=4,6 trimmed=4 =>
        input files=4,6 trimmed=4 is_session => SessionNeeds,0,4
        input files=4,6 trimmed=4 is_session; state unscanned =>
        input files=4,6 trimmed=4; state snapshot=3,1 =>
        input files=4,6 trimmed=4; state snapshot=2,1 => SessionNeeds,3,4
        input trimmed=4 is_session =>
        input; state snapshot=7,1 =>
        input; state snapshot=8,1 => SessionNeeds,8,9
        input is_salvaged; state snapshot=8,1 => SessionNeeds,8,9
        input new; events is_session => SessionNeeds,0,1
        input new; events is_session files= =>
        events files=4,6 trimmed=4 is_session => SessionNeeds,1,4
        events new; input is_session => SessionNeeds,1,2
        events new; input is_session files=0 to=1 =>
        events files=1 to=1 newest=1 end=1; input is_session =>
        events; input; state snapshot=1,9 => SessionNeeds,8,9
        events is_salvaged; input; state snapshot=1,9 =>
        events is_salvaged; input trimmed=1; state snapshot=1,9 => SessionNeeds,8,9
        events is_salvaged trimmed=2; input; state snapshot=1,9 => SessionNeeds,8,9
        events is_salvaged files= newest=; input; state snapshot=1,9 => SessionNeeds,1,9";
    check(table, kinds);
}

#[test]
fn a_session_needs_the_commands_and_the_events_before_its_handover() {
    let table = "input; state handover=7,1,0 =>
        input; state handover=8,1,0 => SessionNeeds,8,9
        events; input; state handover=8,8,0 =>
        events; input; state handover=1,9,0 => SessionNeeds,8,9
        events is_salvaged; input; state handover=1,8,0 snapshot=2,9 =>
        events is_salvaged; input; state handover=1,9,0 snapshot=2,9 => SessionNeeds,8,9
        events is_salvaged; input; state handover=1,8,1 snapshot=2,9 => SessionNeeds,8,9";
    check(table, kinds);
}

#[test]
fn a_fault_stops_only_the_work_that_it_affects() {
    let table = "input files=4,6 =>
        input unaccepted=7,7 =>
        input to=7 => maintenance session old-events
        input files= => maintenance session old-events
        events to=7 => maintenance
        events foreign=4 => maintenance session
        a foreign=4 => maintenance
        state manifest=corrupt => maintenance session
        state manifest=newer => maintenance session acceptance
        state to=6 torn=200 => maintenance session acceptance
        input; state snapshot=8,1 => maintenance session acceptance";
    check(table, |directory| {
        let fault = faults(directory).remove(0);
        let stops = [
            fault.stops_maintenance().then_some("maintenance"),
            fault.stops_session().then_some("session"),
            fault.outdates_events().then_some("old-events"),
            (!fault.kind.can_be_accepted()).then_some("acceptance"),
        ];
        stops.into_iter().flatten().collect::<Vec<_>>().join(" ")
    });
}

#[test]
fn a_salvage_reports_the_faults_that_its_copy_does_not_show() {
    for (directory, expected) in
        [("a manifest=none", [true; 2]), ("a files=", [true, false]), ("a to=7", [false; 2])]
    {
        assert_eq!([false, true].map(|is_copied| faults(directory)[0].outlasts_salvage(is_copied)), expected);
    }
}

#[test]
fn a_fault_names_its_lost_records_and_a_way_out() {
    for (directory, lost, remedy) in [
        ("a to=7", Some("record 7"), "`strandline doctor`"),
        ("a files=4,6", Some("records 0 to 3"), "`strandline doctor`"),
        ("a empty=6 end=6", None, "`strandline doctor`"),
        ("a unaccepted=7,7", None, "`strandline accept-loss`"),
        ("a manifest=newer", None, "use a newer program"),
    ] {
        let fault = faults(directory).remove(0);
        assert_eq!(fault.kind.lost().as_ref().map(describe_records).as_deref(), lost);
        assert!(fault.to_string().contains(remedy), "{fault}");
    }
}

#[test]
fn only_a_sign_of_an_incomplete_transfer_stops_the_first_writer() {
    for (fault, expected) in [
        (&judge_parts(&[&surveys("a part=1,b")[0]], true)[0], [true; 2]),
        (&faults("a manifest=none")[0], [true, false]),
        (&faults("a to=7")[0], [false; 2]),
    ] {
        assert_eq!([Accepts::Nothing, Accepts::LostEvents].map(|it| fault.stops_first_writer(it)), expected);
    }
}
