//! A reader without a lock, which continues its earlier scan.

use strandline_core::base::Verify;
use strandline_core::directory::{EarlierScan, Survey, judge, judge_parts};
use strandline_core::storage::manifest::Manifest;
use strandline_core::storage::{EventDraft, ScanOptions, ScanStep, Trims};
use strandline_core::{Config, EventFraming, Listing, ReadError, Report, Scan, Seq, View};

use super::notation::{check, name, surveys};
use crate::disk::{Disk, at, close, open, scan};
use crate::store::{Store, indexed, seqs};

type Scanned = (Box<View<EventFraming>>, Box<Report>);

/// Returns a journal with one file for each event. A mark proves each event before the next one is written.
fn files(events: &str) -> Disk {
    let mut disk = Disk::default();
    for source in events.split(' ') {
        let (mut journal, _) =
            open::<EventFraming>(&mut disk, Config { segment_bytes: 150, ..indexed() }).unwrap();
        journal.append(at(1), EventDraft::new("t", source, b"")).unwrap();
        close(journal, &mut disk);
    }
    assert_eq!(disk.files.len(), events.split(' ').count());
    disk
}

fn options(verify: Verify) -> ScanOptions {
    ScanOptions { verify, index_events: Some(indexed().salt_seed), ..ScanOptions::default() }
}

fn scan_whole(disk: &Disk) -> Scanned {
    scan(disk, disk.listing(), options(Verify::All))
}

fn survey(disk: &Disk, manifest: Option<&Manifest>) -> Survey {
    Survey::new(name("a"), disk.listing(), manifest.cloned().map(Ok))
}

fn earlier_scan(then: &Disk, now: &Disk) -> Option<EarlierScan> {
    let (view, report) = scan_whole(then);
    EarlierScan::of(&view, &report, &survey(then, None), &survey(now, None))
}

fn continue_scan(mut earlier: EarlierScan, disk: &Disk) -> Option<View<EventFraming>> {
    let mut step = Scan::start(Listing::Segments(earlier.files.clone()), options(Verify::Quick));
    for _ in 0..100 {
        let (read, mut scan) = match step {
            ScanStep::Done(later, mut report) => return earlier.join(&later, &mut report),
            ScanStep::Read(read, scan) => (read, scan),
        };
        if let Some(prefix) = earlier.prefix.take() {
            scan.add_stored(prefix);
        }
        step = scan.resume(Ok(disk.slice(read.segment, read.offset, read.len)));
    }
    panic!("the scan takes too many reads");
}

#[test]
fn after_appends_and_trims_a_scan_continues_in_its_last_file() {
    let then = files("a a a");
    for (events, first, end) in [("a a a", 1, 4), ("a a a b b", 1, 6), ("a a a b", 2, 5), ("a a a b", 3, 5)] {
        let mut now = files(events);
        now.files.retain(|id, _| id.0 >= Seq::new(first));
        let earlier = earlier_scan(&then, &now).unwrap();
        assert_eq!(earlier.files[0].id.0, Seq::new(3));

        let view = continue_scan(earlier, &now).unwrap();
        let starts = Vec::from_iter(view.segments().map(|segment| segment.first().get()));
        assert_eq!(starts, Vec::from_iter(first..end));
        assert_eq!(view.first()..view.durable_end(), seqs(first..end));
    }
}

#[test]
fn a_scan_starts_over_if_an_older_file_has_changed() {
    let mut now = files("a a a");
    now.files.first_entry().unwrap().get_mut().pop();
    assert!(earlier_scan(&files("a a a"), &now).is_none());
}

#[test]
fn a_scan_starts_over_if_its_last_event_was_replaced() {
    let now = files("a a b a");
    let earlier = earlier_scan(&files("a a a"), &now).unwrap();
    assert!(continue_scan(earlier, &now).is_none());
}

#[test]
fn a_scan_starts_over_after_a_restore_an_accepted_loss_or_an_erasure() {
    let disk = files("a a");
    let (view, report) = scan_whole(&disk);
    let then = survey(&disk, Some(&Manifest::default()));
    let continues = |manifest| EarlierScan::of(&view, &report, &then, &survey(&disk, manifest)).is_some();

    let mut longer = Manifest::default();
    longer.end = Seq::new(3);
    let mut restored = Manifest::default();
    restored.history.branch(2, Seq::new(2));
    let mut accepted = Manifest::default();
    accepted.accepted.push(seqs(1..2));
    let mut erased = Manifest::default();
    erased.erasure = Some(crate::manifest::erasure(7));

    assert!(continues(Some(&longer)));
    assert!(!continues(Some(&restored)));
    assert!(!continues(Some(&accepted)));
    assert!(!continues(Some(&erased)));
    assert!(!continues(None));
}

#[test]
fn a_manifest_proves_events_only_if_the_scan_has_reached_its_end() {
    for (stated, durable) in [(1, 3), (4, 4), (5, 3)] {
        let (mut view, _) = scan_whole(&Store::new("a a a").disk);
        let mut manifest = Manifest::default();
        manifest.end = Seq::new(stated);
        view.add_manifest(&manifest);
        assert_eq!(view.durable_end(), Seq::new(durable), "{stated}");
    }
}

#[test]
fn a_reader_learns_of_reused_numbers_from_the_manifest() {
    let (mut view, _) = scan_whole(&files("a a"));
    let mut manifest = Manifest::default();
    manifest.has_events = true;
    manifest.unaccepted.push(seqs(2..2));
    view.add_manifest(&manifest);
    let checked = view.check_files(seqs(1..3), Trims::Reported);
    assert_eq!(checked, Err(ReadError::Unaccepted { from: Seq::new(2) }));
}

#[test]
fn only_a_fault_that_a_selection_would_not_notice_stops_a_reader() {
    // The results are for a reader of the journal with the fault, and for a reader of another one.
    let table = "a to=7 => true false
        a manifest=corrupt => true false
        a part=1,b => true true
        a files=4,6 => false false
        a unaccepted=7,7 => false false
        input; state snapshot=8,1 => false false";
    check(table, |directory| {
        let surveys = surveys(directory);
        let all = Vec::from_iter(&surveys);
        let mut faults = judge(&all).into_iter().chain(judge_parts(&all, false));
        let fault = faults.find(|fault| fault.journal == surveys[0].name).unwrap();
        format!("{} {}", fault.stops_reader_of(&fault.journal), fault.stops_reader_of(&name("other")))
    });
}
