//! Recovery durably removes invalid bytes from the files, so that a second crash cannot bring them back.

use strandline::core::Config;
use strandline::core::storage::Verdict;
use strandline_sim::disk::{Call, Fault, Survivors};

use super::lab::{Lab, config, file};

fn truncate_last_segment(lab: &Lab, bytes: usize) {
    let last = lab.files().keys().filter(|name| name.ends_with(".seg")).max().unwrap().clone();
    lab.edit(&last, |content| content.truncate(content.len() - bytes));
}

#[test]
fn fault_032_records_after_a_removed_tail_are_readable() {
    let lab = Lab::with_commits(config(), &[&[50; 3], &[50; 3]]);
    truncate_last_segment(&lab, 10);
    let mut open = lab.open(config());
    for _ in 0..10 {
        open.commit(&[20]);
    }
    open.close();
    let seqs = lab.seqs();
    assert_eq!(seqs, (0..15).collect::<Vec<_>>(), "5 records survived, and 10 were appended");
    assert_eq!(lab.open(config()).report.verdict, Verdict::Sound);
}

#[test]
fn fault_033_two_torn_tails_leave_a_contiguous_sequence() {
    let lab = Lab::with_commits(config(), &[&[50; 3], &[50]]);
    truncate_last_segment(&lab, 10);
    let mut open = lab.open(config());
    open.commit(&[30; 3]);
    drop(open);
    truncate_last_segment(&lab, 5);
    let mut open = lab.open(config());
    assert!(matches!(open.report.verdict, Verdict::TornTail(_)));
    open.commit(&[40; 3]);
    open.close();
    assert_eq!(lab.seqs(), (0..8).collect::<Vec<_>>());
    assert_eq!(lab.inspect().report.verdict, Verdict::Sound);
}

#[test]
fn fault_035_a_segment_is_sound_after_space_was_freed() {
    let lab = Lab::new();
    let mut open = lab.open(config());
    open.commit(&[1_000]);
    lab.disk.plan_fault(Call::Write, 0, false, Fault::Short(500));
    lab.disk.plan_fault(Call::Write, 1, false, Fault::NoSpace);
    let outputs = open.commit(&[1_000]);
    assert!(matches!(outputs[..], [strandline::core::Output::RolledBack { .. }]), "{outputs:?}");
    open.commit(&[2_000]);
    open.close();
    let report = lab.inspect().report;
    assert_eq!((report.verdict, report.end.get()), (Verdict::Sound, 2));
}

/// No mark states that records 3 and 4 were durable. Record 3 is invalid and record 4 is valid, so recovery
/// removes both. A new record 3 of the same length must not bring back record 4, whatever survives a power
/// loss.
#[test]
fn fault_036_a_record_after_a_torn_one_never_returns() {
    let build = || {
        let lab = Lab::new();
        let mut open = lab.open(config());
        open.commit(&[100; 3]);
        open.append(&[b'O'; 600]).unwrap();
        open.append(&[b'O'; 600]).unwrap();
        open.drain();
        drop(open);
        // Corrupt record 3, which follows the header, three records and two marks.
        let first = 56 + 3 * 116 + 40;
        lab.edit(&file(0), |bytes| bytes[first + 200] ^= 1);
        lab
    };
    let seeds = (0..64).map(Survivors::Random);
    for survivors in seeds.chain([Survivors::None, Survivors::All]).chain((0..12).map(Survivors::AllBut)) {
        let lab = build();
        let mut open = lab.open(config());
        open.append(&[b'N'; 600]).unwrap();
        let disk_before = lab.disk.state().unsynced();
        assert_eq!(disk_before, 0, "recovery must sync everything");
        lab.disk.plan_fault(Call::Sync, 0, true, Fault::Error(Survivors::None));
        let after_kill = lab.kill();
        drop(open);
        let after = after_kill.power_loss(survivors);
        after.open(config());
        let records = after.records();
        assert!(records.iter().all(|(_, payload)| payload[0] != b'O'), "{survivors}");
    }
}

#[test]
fn fault_037_a_truncation_is_durable_before_the_next_write() {
    let lab = Lab::with_commits(config(), &[&[50; 3], &[900]]);
    let whole = lab.bytes(&file(0)).len();
    lab.edit(&file(0), |bytes| bytes[whole - 300] ^= 1);
    let mut open = lab.open(config());
    let cut = lab.bytes(&file(0)).len();
    assert!(cut < whole - 800);
    let lost_everything_since = lab.power_loss(Survivors::None);
    assert_eq!(lost_everything_since.bytes(&file(0)).len(), cut, "the truncation must survive a power loss");
    open.commit(&[50]);
    assert_eq!(lab.power_loss(Survivors::None).seqs(), [0, 1, 2, 3]);
}

/// Recovery removes 50 records that were never proven to be durable. New records of the same lengths take
/// their place. After a crash, no old record may appear in place of a new one.
#[test]
fn fault_040_new_records_are_never_mixed_with_removed_ones() {
    let lab = Lab::with_commits(config(), &[&[100; 50]]);
    let mut open = lab.open(config());
    for _ in 0..50 {
        open.append(&[b'O'; 100]).unwrap();
    }
    open.drain();
    drop(open);
    // Corrupt the mark before record 50, so that recovery removes this mark and all later records.
    let old = 56 + 50 * 116 + 40;
    lab.edit(&file(0), |bytes| bytes[old + 10] ^= 1);
    let mut open = lab.open(config());
    assert_eq!(open.report.end.get(), 50);
    lab.disk.plan_fault(Call::Sync, 0, false, Fault::Error(Survivors::None));
    for _ in 0..50 {
        open.append(&[b'N'; 100]).unwrap();
    }
    open.drain();
    drop(open);
    lab.disk.clear_faults();
    for seed in 0..64 {
        let after = lab.power_loss(Survivors::Random(seed));
        let Ok(open) = after.try_open(config()) else { panic!("a crash must not cause a refusal") };
        assert!(open.report.end.get() >= 50);
        let rewritten: Vec<u8> = after.records().iter().skip(50).map(|(_, payload)| payload[0]).collect();
        assert!(rewritten.iter().all(|fill| *fill == b'N'), "seed {seed}: {rewritten:?}");
    }
}

#[test]
fn fault_140_crashes_during_recovery_do_not_grow_the_journal() {
    let lab = Lab::with_commits(Config { preallocate_bytes: 2_048, ..config() }, &[&[300; 3], &[700]]);
    let size = |lab: &Lab| lab.files().values().map(Vec::len).sum::<usize>();
    let mut state = lab.disk.state();
    let before = size(&lab);
    for round in 0..50 {
        let dying = Lab::from(state);
        dying.disk.crash_after(round * 7 % 200);
        let _ = dying.try_open(config());
        state = dying.disk.state();
    }
    let after = Lab::from(state);
    after.open(config()).close();
    assert!(size(&after) <= before, "the journal grew from {} to {} bytes", before, size(&after));
    assert_eq!(after.seqs(), [0, 1, 2, 3]);
}
