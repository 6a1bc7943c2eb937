//! Lack of space, short writes and interrupted writes.

use strandline::core::storage::{AppendError, Verdict};
use strandline::core::{Config, Output};
use strandline::{Directory, RecordJournal};
use strandline_sim::disk::{Call, Fault, Survivors};

use super::lab::{Lab, Open, config, file};

/// Lets the disk accept `short` bytes of the next write, and then report a lack of space. Later writes
/// succeed.
fn fill_once(lab: &Lab, short: usize) {
    lab.disk.plan_fault(Call::Write, 0, false, Fault::Short(short));
    lab.disk.plan_fault(Call::Write, 1, false, Fault::NoSpace);
}

fn is_rolled_back(outputs: &[Output]) -> bool {
    matches!(outputs, [Output::RolledBack { .. }])
}

#[test]
fn fault_046_a_short_write_is_removed_before_the_next_append() {
    let lab = Lab::new();
    let mut open = lab.open(config());
    open.commit(&[84]);
    let good = lab.bytes(&file(0));
    fill_once(&lab, 30);
    assert!(is_rolled_back(&open.commit(&[84])));
    assert_eq!(lab.bytes(&file(0)), good);
    open.commit(&[84]);
    assert_eq!(lab.seqs(), [0, 1]);
}

#[test]
fn fault_047_a_crash_before_the_truncation_leaves_a_torn_tail() {
    let lab = Lab::new();
    let mut open = lab.open(config());
    open.commit(&[84]);
    fill_once(&lab, 60);
    lab.disk.plan_fault(Call::SetLen, 0, false, Fault::Error(Survivors::None));
    assert!(matches!(open.commit(&[84])[..], [Output::Poisoned(_)]));
    drop(open);
    let open = lab.open(config());
    assert!(matches!(open.report.verdict, Verdict::TornTail(cut) if cut.first_lost.get() == 1));
    drop(open);
    assert_eq!((lab.seqs(), lab.inspect().report.verdict), (vec![0], Verdict::Sound));
}

#[test]
fn fault_048_a_torn_tail_is_removed_without_free_space() {
    let lab = Lab::with_commits(config(), &[&[600], &[600]]);
    lab.edit(&file(0), |bytes| bytes.truncate(bytes.len() - 100));
    lab.disk.set_capacity(Some(0));
    let open = lab.open(config());
    assert!(matches!(open.report.verdict, Verdict::TornTail(_)));
    assert!(open.report.repair.truncated && !open.report.repair.set_aside, "there is no space for a copy");
    drop(open);
    assert_eq!(lab.seqs(), [0]);
}

#[test]
fn fault_050_restarts_on_a_full_disk_do_not_grow_the_journal() {
    let lab = Lab::with_commits(Config { preallocate_bytes: 4_096, ..config() }, &[&[600], &[600]]);
    let used = lab.disk.state().allocated_bytes();
    lab.disk.set_capacity(Some(used + 512));
    let mut open = lab.open(config());
    let mut commits = 0;
    while !is_rolled_back(&open.commit(&[400])) {
        commits += 1;
        assert!(commits < 100, "the disk did not fill up");
    }
    let acknowledged = open.durable_end();
    drop(open);
    let mut sizes = Vec::new();
    for _ in 0..5 {
        let open = lab.open(config());
        assert_eq!(open.durable_end(), acknowledged);
        sizes.push(lab.disk.state().allocated_bytes());
    }
    assert!(sizes.windows(2).all(|pair| pair[1] <= pair[0]), "{sizes:?}");
    assert_eq!(lab.seqs(), (0..acknowledged).collect::<Vec<_>>());
    lab.disk.set_capacity(None);
    let mut open = lab.open(config());
    assert_eq!(open.commit(&[400]).len(), 1);
    assert_eq!(open.durable_end(), acknowledged + 1);
}

#[test]
fn fault_051_the_reported_size_matches_the_files_after_every_write() {
    let lab = Lab::new();
    let mut open = lab.open(Config { segment_bytes: 1_000, ..config() });
    let agree = |open: &Open, lab: &Lab| {
        let files: usize = lab.files().values().map(Vec::len).sum();
        assert_eq!(open.core.view().bytes(), files as u64);
    };
    open.commit(&[200]);
    agree(&open, &lab);
    fill_once(&lab, 100);
    assert!(is_rolled_back(&open.commit(&[200])));
    agree(&open, &lab);
    for _ in 0..5 {
        open.commit(&[200]);
        agree(&open, &lab);
    }
    assert_eq!(open.core.view().segments().len(), 2, "the journal must rotate once");
}

#[test]
fn fault_053_an_interrupted_write_leaves_exactly_one_record() {
    let lab = Lab::new();
    let mut open = lab.open(config());
    lab.disk.plan_fault(Call::Write, 0, false, Fault::Short(10));
    lab.disk.plan_fault(Call::Write, 1, false, Fault::Interrupted);
    assert!(matches!(open.commit(&[100])[..], [Output::Durable { .. }]));
    assert_eq!(lab.bytes(&file(0)).len(), 56 + 116);
    assert_eq!(lab.seqs(), [0]);
}

#[test]
fn fault_054_short_writes_are_finished_and_large_records_are_refused() {
    let lab = Lab::new();
    let mut open = lab.open(config());
    lab.disk.plan_fault(Call::Write, 0, true, Fault::Short(4_096));
    open.commit(&[1 << 20]);
    lab.disk.clear_faults();
    assert_eq!(lab.records(), [(0, vec![0x80; 1 << 20])]);
    let before = lab.files();
    let too_large = vec![0; (16 << 20) + 1];
    assert!(matches!(open.append(&too_large), Err(AppendError::Draft(_))));
    // If too many bytes wait for a commit, further records are refused, long before 2 GiB.
    let big = vec![1; 16 << 20];
    let mut accepted = 0;
    while open.append(&big).is_ok() {
        accepted += 1;
        assert!(accepted < 10);
    }
    assert!(matches!(open.append(&big), Err(AppendError::Full { .. })));
    assert_eq!(lab.files(), before);
}

#[test]
fn fault_152_a_first_open_without_space_fails_cleanly_and_works_later() {
    let lab = Lab::new();
    lab.disk.set_capacity(Some(0));
    let error = lab.try_open(config()).err().unwrap().to_string();
    assert!(error.contains("create") && error.contains("no space"), "{error}");
    assert!(
        lab.files().keys().all(|name| !name.ends_with(".seg")),
        "an incomplete segment remains: {:?}",
        lab.files()
    );
    lab.disk.set_capacity(None);
    lab.open(config()).commit(&[10]);
    assert_eq!(lab.seqs(), [0]);
}

#[test]
fn fault_150_reading_a_truncated_segment_is_an_error_and_not_a_signal() {
    let root = tempfile::tempdir().unwrap();
    let directory = Directory::open(root.path()).unwrap();
    let settings = Config { tail_bytes_max: 0, preallocate_bytes: 0, ..Config::default() };
    let (journal, _) = RecordJournal::open_with(&directory, "events", settings).unwrap();
    for _ in 0..100 {
        journal.append(&[7; 10_000]).unwrap();
    }
    let mut reader = journal.reader(strandline::Seq::ZERO, strandline::ReadUpTo::Durable);
    reader.next_batch(None).unwrap();
    let path = root.path().join(file(0));
    std::fs::OpenOptions::new().write(true).open(path).unwrap().set_len(300_000).unwrap();
    let mut failed = None;
    for _ in 0..10 {
        if let Err(error) = reader.next_batch(Some(std::time::Duration::ZERO)) {
            failed = Some(error.to_string());
            break;
        }
    }
    let failed = failed.expect("reading the truncated segment fails");
    assert!(failed.contains("ends at offset"), "{failed}");
}

/// On btrfs, overwriting needs space too. The journal then does not open, so a trim is no way out.
#[test]
fn a_journal_that_cannot_overwrite_its_end_asks_for_space_elsewhere() {
    let lab = Lab::with_commits(config(), &[&[100]]);
    lab.disk.plan_fault(Call::Write, 0, false, Fault::NoSpace);
    let error = lab.try_open(config()).err().unwrap().to_string();
    assert!(error.contains("free some space elsewhere on this file system (a few kilobytes"), "{error}");
    assert_eq!(lab.open(config()).durable_end(), 1);
}
