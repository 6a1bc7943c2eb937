//! Whether a journal opens, and how its manifest changes. In a description, the words `+bus`, `+session`,
//! `+maintenance` and `+operator` name the caller. `+keeps_old` and `+v1` are its settings.

use strandline_core::directory::{Accepts, Admits, DirectoryUse, Fault, Intent, Opening};
use strandline_core::storage::manifest::Manifest;
use strandline_core::{Answer, Config, Effect, EventFraming, Framing, RecordFraming, RecoveryStep, Seq};

use super::notation::{TAG, Words, brief, check, name, surveys};
use crate::disk::{at, drain, scan_all, small};

fn intent(words: Words<'_>) -> Intent {
    let accepts = match () {
        () if words.has("+session") => return Intent::of_session(),
        () if words.has("+bus") => Accepts::LostEvents,
        () if words.has("+maintenance") => Accepts::Lasting,
        () if words.has("+operator") => Accepts::Everything,
        () => Accepts::Nothing,
    };
    Intent::new(accepts)
}

/// Plans the opening of the first journal.
fn plan(directory: &str) -> Result<Opening, Fault> {
    let (surveys, words) = (surveys(directory), Words(directory));
    let config = Config {
        first_seq: Some(Seq::new(words.start())),
        keeps_old: words.has("+keeps_old"),
        ..small(if words.has("+v1") { 1 } else { 2 })
    };
    Opening::plan::<RecordFraming>(&surveys[0], &Vec::from_iter(&surveys[1..]), &config, intent(words))
}

fn fields(manifest: &Manifest) -> Vec<String> {
    macro_rules! fields {
        ($($field:ident)*) => { vec![$(format!("{}={}", stringify!($field), brief(&manifest.$field))),*] };
    }
    fields!(origin trimmed oldest undone newest end tagged_from lost unaccepted is_original is_session keeps_old part)
}

/// Returns the changes of the manifest. A `!` means that the journal opens only once they are stored.
fn changes(directory: &str) -> String {
    let old = fields(&surveys(directory)[0].manifest().cloned().unwrap_or_default());
    let opening = plan(directory).unwrap();
    let mut changes = fields(&opening.manifest);
    changes.retain(|field| !old.contains(field));
    changes.extend(opening.emptied.iter().map(|file| format!("remove={}", file.0)));
    changes.extend(opening.needs_manifest.then(|| "!".into()));
    changes.join(" ")
}

#[test]
fn a_journal_with_a_fault_opens_only_for_a_caller_that_handles_it() {
    let table = "input; events to=7 => journal bus session maintenance operator
        input; state snapshot=8,1 => journal bus session maintenance operator
        input files=4,6 => bus session maintenance operator
        input files=4,6 is_session => journal bus session maintenance operator
        input unaccepted=7,7 => bus session maintenance operator
        input to=7 => bus operator
        input files= => operator
        events to=7 => bus session operator
        state files= => session operator
        subscriptions files= => bus operator
        subscriptions files=0,4 => operator
        event-journal files= => bus operator
        event-journal; subscriptions needs=9 => bus operator
        event-journal; subscriptions directory=6 => bus operator
        subscriptions; event-journal directory=6 => operator
        event-journal manifest=none => bus operator
        event-journal manifest=corrupt => operator
        event-journal foreign=4 => operator
        event-journal manifest=newer =>
        event-journal to=6 torn=200 =>";
    check(table, |directory| {
        let mut callers = vec!["journal", "bus", "session", "maintenance", "operator"];
        callers.retain(|caller| plan(&format!("{directory} +{caller}")).is_ok());
        callers.join(" ")
    });
}

#[test]
fn opening_makes_the_manifest_describe_the_files_and_the_settings() {
    let table = "a =>
        a newest=4 end=4 => newest=6
        a files=4,6 marks=5 => trimmed=5 oldest=4
        a files=4,6 marks=4 => trimmed=4 oldest=4
        a marks=5 => undone=5 !
        a origin=4 trimmed=4 oldest=4 => origin=0 trimmed=0 oldest=0 !
        a origin=2 trimmed=2 =>
        a unaccepted=0,4 => unaccepted= !
        a lost=1,2,7,9 => lost=1,2,7,8
        a lost=8,9 => lost=
        a part=1,b => part= !
        a +v1 => tagged_from= !
        a tagged_from= => tagged_from=7 !
        a foreign=6 newest=4 => newest=6 tagged_from=7 !
        a +keeps_old => keeps_old=true !
        a keeps_old =>
        a manifest=corrupt has_kept +operator => newest=6 tagged_from=6 keeps_old=true !
        a has_kept =>";
    check(table, changes);
}

#[test]
fn a_loss_is_stored_before_the_journal_continues_and_until_it_is_accepted() {
    let table = "event-journal files=4,6 +bus => unaccepted=1,4 !
        event-journal files=4,6 unaccepted=1,4 +bus =>
        event-journal to=7 +bus => end=7 unaccepted=7,7 !
        event-journal files=1,4 to=6 +bus => newest=4 end=6 unaccepted=6,6 !
        event-journal; subscriptions needs=9 +bus => unaccepted=8,8 !
        subscriptions manifest=none +bus => newest=6 tagged_from=6 unaccepted=8,8 !
        input to=7 is_session +bus => end=7 unaccepted=7,7 !
        events to=7 is_session +session => end=7 !
        a files=4,6 +operator => origin=4 trimmed=4 oldest=4 !
        a files=4,6 trimmed=4 oldest=4 +operator => !
        a to=7 unaccepted=3,3 +operator => end=7 unaccepted= !";
    check(table, changes);
    for stored in [15, 16] {
        let opening = plan(&format!("event-journal to=7 unaccepted={} +bus", "3,3,".repeat(stored)));
        assert_eq!(opening.unwrap().manifest.unaccepted.len(), 16);
    }
}

#[test]
fn a_journal_without_records_reuses_no_known_number_unless_it_makes_them_again() {
    let table = "a new => tagged_from=0 is_original=true
        events new => origin=1 trimmed=1 oldest=1 end=1 tagged_from=1 is_original=true
        event-journal files= +bus => newest= unaccepted=1,1 !
        event-journal files=6 empty=6 trimmed=6 oldest=6 +bus => newest= unaccepted=6,6 remove=6 !
        event-journal new; subscriptions needs=9 +bus => trimmed=1 end=9 tagged_from=9 unaccepted=1,1 !
        a files= newest= =>
        a files=8 empty=8 newest= trimmed=4 +bus => unaccepted=4,8 remove=8 !
        a files= newest= trimmed=8 => trimmed=0 end=0
        a files=0 empty=0 newest= end=0 => newest=0
        a newest= => newest=6
        events files= is_session +session => newest= end=1 !
        subscriptions files= +bus => newest= end=0 unaccepted=0,0 !";
    check(table, changes);
}

#[test]
fn a_crash_before_the_first_segment_after_a_loss_does_not_restart_the_numbers() {
    for journal in ["a files= +operator", "event-journal files= +bus", "event-journal files= trimmed=8 +bus"]
    {
        let (stored, mut survey) = (plan(journal).unwrap().manifest, Words(journal).survey());
        survey.manifest = Some(Ok(stored.clone()));
        let again = Opening::plan::<RecordFraming>(&survey, &[], &small(2), intent(Words(journal))).unwrap();
        assert_eq!(again.manifest.end, Seq::new(8), "{journal}");
        assert_eq!(again.manifest, stored, "{journal}");
    }
}

#[test]
fn a_session_undoes_the_trim_of_records_that_its_start_needs() {
    let table = "input trimmed=5 +session => trimmed=0 undone=5 is_session=true !
        input trimmed=5 is_session; state snapshot=2,1 +session => trimmed=3 undone=5 !
        input trimmed=5 is_session; state snapshot=4,1 +session =>
        input trimmed=5 is_session =>";
    check(table, changes);
}

#[test]
fn opening_reads_only_the_partners_that_can_change_its_decision() {
    let table = "input trimmed=5 +session; state => true
        input trimmed=5 +session; events => false
        input trimmed=5; state => false
        input +session; state => false
        event-journal; subscriptions => true";
    check(table, |directory| {
        let (own, partner) = directory.split_once(';').unwrap();
        Opening::reads(&Words(own).survey(), &name(partner.trim()), intent(Words(own))).to_string()
    });
}

#[test]
fn a_history_branches_where_numbers_can_be_reused() {
    // The branch, the number from which the bus adjusts its subscriptions, and whether they get a gap for a loss.
    let table = "event-journal files=4,6 => false
        event-journal to=7 => 7,7,true
        event-journal to=7 reused_from=3 => 7,3,true
        event-journal manifest=none => 8,8,true
        event-journal foreign=4 => 4,4,true
        event-journal copied_from=1 => 8,8,false
        event-journal; subscriptions needs=9 => 8,8,false
        event-journal; subscriptions directory=6 => 1,1,false
        a to=7 => 7,false";
    check(table, |directory| {
        let manifest = plan(&format!("{directory} +operator")).unwrap().manifest;
        let has_flag_8 = manifest.encode_file()[7] & 1 == 1;
        assert_eq!(manifest.copied_from, None);
        brief(&(Vec::from_iter(manifest.history.branch_points()), manifest.reused_from, has_flag_8))
    });
}

#[test]
fn the_journals_of_a_directory_agree_on_the_number_of_those_with_files() {
    let table = "a new => random
        input new; events new => random
        events new; input new => 0
        events; input directory=6 => 6
        events; input directory=6 files= => 5
        events files= newest=; input directory=6 files= => 6
        events files= newest=; input new => 5";
    check(table, |directory| match plan(directory).unwrap().manifest.directory {
        known @ 0..=6 => known.to_string(),
        _ => "random".into(),
    });
}

#[test]
fn a_first_manifest_has_the_framing_and_the_tag_of_the_newest_file() {
    let manifest = plan("a manifest=none foreign=0,4").unwrap().manifest;
    assert_eq!((manifest.tag, manifest.tagged_from, manifest.has_events), (TAG, Some(Seq::new(6)), false));
    let events = Opening::plan::<EventFraming>(&Words("a new").survey(), &[], &small(2), Intent::default());
    assert!(events.unwrap().manifest.has_events);
}

#[test]
fn tags_begin_only_at_a_number_that_a_segment_can_have() {
    for (last, expected) in [(Seq::LAST.previous(), Some(Seq::LAST)), (Seq::LAST, None)] {
        let opening = plan(&format!("a manifest=none v1 files={last} to={last}"));
        assert_eq!(opening.unwrap().manifest.tagged_from, expected);
    }
}

#[test]
fn the_recovered_journal_has_the_stored_trim_tag_and_settings() {
    let words = Words("a trimmed=5 keeps_old");
    let mut disk = words.disk();
    let (view, report) = scan_all::<RecordFraming>(&disk);
    let mut step = plan(words.0).unwrap().recover(Config { segment_bytes: 150, ..small(2) }, *view, *report);
    while let RecoveryStep::Perform(effect, recovery) = step {
        assert!(disk.perform(&effect).is_ok() && disk.log.len() < 50);
        let answer = match effect {
            Effect::Read(read) => Answer::Bytes(disk.slice(read.segment, read.offset, read.len)),
            _ => Answer::Done,
        };
        step = recovery.resume(answer).unwrap();
    }
    let RecoveryStep::Done(mut journal, report) = step else { unreachable!() };
    assert_eq!([report.first, journal.view().first()], [Seq::new(5); 2]);
    journal.append(at(0), &[1; 100]).unwrap();
    drain(&mut journal, &mut disk);
    assert_eq!(brief(&disk.files.keys()), "4,6,8");
    assert!(disk.log.iter().any(|effect| matches!(effect, Effect::Remove { keep: true, .. })));
    let mark = RecordFraming::parse_mark(&disk.last_file()[RecordFraming::HEADER_LEN..]).unwrap();
    assert_eq!(mark.salt & 0xff_ffff, u64::from(TAG));
}

#[test]
fn each_possible_first_writer_but_the_operator_checks_the_whole_backup() {
    let table = "a => false
        a new => true
        a copied_from=1 => true
        a copied_from=1 +operator => false";
    check(table, |journal| {
        Opening::checks_parts(&Words(journal).survey(), intent(Words(journal))).to_string()
    });
}

#[test]
fn a_directory_stays_a_backup_until_a_writer_continues_one_of_its_journals() {
    for (journals, expected) in [
        (&[][..], DirectoryUse::Unknown),
        (&["a copied_from=0", "b copied_from=0"], DirectoryUse::Backup),
        (&["a copied_from=0", "b"], DirectoryUse::Original),
        (&["a", "b copied_from=0"], DirectoryUse::Original),
    ] {
        let manifests = journals.iter().map(|journal| Words(journal).manifest());
        assert_eq!(DirectoryUse::after_backup(manifests), expected, "{journals:?}");
    }
}

#[test]
fn a_backup_opens_only_for_a_reader_or_an_operator_and_stays_a_backup() {
    let table = "a copied_from=1 in_backup => journal bus operator
        a copied_from=1 => journal bus session maintenance operator
        a new in_backup => operator";
    check(table, |directory| {
        let mut callers = vec!["journal", "bus", "session", "maintenance", "operator"];
        let survey = Words(directory).survey();
        callers.retain(|caller| survey.check_backup(intent(Words(&format!("a +{caller}")))).is_ok());
        callers.join(" ")
    });

    for directory in
        ["a copied_from=0 part=1,b in_backup +keeps_old", "a manifest=corrupt in_backup +operator"]
    {
        let opening = plan(directory).unwrap();
        assert_eq!(opening.admits, Admits::Nothing);
        assert_eq!(opening.manifest.copied_from, Some(Seq::ZERO));
        assert_eq!(opening.manifest.history.branch_points().count(), 0);
    }
    assert_eq!(changes("a copied_from=0 part=1,b in_backup +keeps_old"), "");
}

#[test]
fn the_default_limit_restricts_each_opener_of_a_bus_unless_the_limits_are_lost() {
    let table = "event-journal => Everything false
        event-journal +bus => Plain false
        event-journal has_subscriptions => Plain false
        event-journal; subscriptions => Plain false
        event-journal; subscriptions new => Everything false
        event-journal manifest=corrupt +operator; subscriptions => Plain false
        event-journal manifest=corrupt +operator; subscriptions manifest=corrupt => Everything true
        subscriptions +bus; event-journal => Everything false";
    check(table, |directory| {
        let opening = plan(&directory.replace(';', " ;")).unwrap();
        format!("{:?} {}", opening.admits, opening.manifest.limits.size == Some((u64::MAX, u64::MAX)))
    });
}
