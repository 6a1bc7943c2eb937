//! A limit on the size of all segment files. At this limit, a journal behaves as on a full disk.

use strandline_core::base::{IoCause, IoFailure, IoOperation};
use strandline_core::{Config, Effect, Journal, Output, RecordFraming, Seq};

use crate::disk::{Disk, at, drain, open, payloads, small};

const LIMIT: u64 = 1_500;

fn open_limited(disk: &mut Disk, preallocate_bytes: u64) -> Box<Journal<RecordFraming>> {
    let settings = Config { segment_bytes: 400, preallocate_bytes, segments_bytes_max: LIMIT, ..small(2) };
    open::<RecordFraming>(disk, settings).unwrap().0
}

fn bytes(disk: &Disk) -> u64 {
    disk.files.values().map(|file| file.len() as u64).sum()
}

/// Appends a record of 60 bytes. Returns whether it became durable.
fn append(journal: &mut Journal<RecordFraming>, disk: &mut Disk) -> bool {
    journal.append(at(1), &[7; 60]).unwrap();
    let outputs = drain(journal, disk);
    assert!(bytes(disk) <= LIMIT, "{} bytes", bytes(disk));
    outputs.iter().any(|output| matches!(output, Output::Durable { .. }))
}

/// Appends records until the limit is reached.
fn fill(journal: &mut Journal<RecordFraming>, disk: &mut Disk) {
    let full = (0..LIMIT).any(|_| !append(journal, disk));
    assert!(full, "the journal never reached its limit");
}

/// Trims all records of the first `n` segments.
fn trim_segments(journal: &mut Journal<RecordFraming>, n: usize) {
    let first = journal.view().segments().nth(n).unwrap().first();
    journal.trim_to(first);
}

#[test]
fn a_journal_at_its_limit_continues_after_a_trim() {
    for preallocate_bytes in [0, 400] {
        let mut disk = Disk::default();
        let mut journal = open_limited(&mut disk, preallocate_bytes);
        fill(&mut journal, &mut disk);
        let full = journal.next_seq();
        assert!(full > Seq::new(8), "the journal uses the space below its limit: {full}");
        assert!(!append(&mut journal, &mut disk), "the journal is still full");
        assert_eq!(journal.next_seq(), full, "the sequence number is reused");
        assert_eq!(journal.poison(), None);
        trim_segments(&mut journal, 1);
        assert!(append(&mut journal, &mut disk), "the trim freed the space of a segment");
        assert_eq!(payloads(&disk).last().unwrap().0, full.get());
    }
}

#[test]
fn a_commit_waits_for_the_removal_that_frees_its_space() {
    let mut disk = Disk::default();
    let mut journal = open_limited(&mut disk, 0);
    fill(&mut journal, &mut disk);
    trim_segments(&mut journal, 1);
    journal.append(at(1), &[7; 60]).unwrap();
    let mut effects = Vec::new();
    while let Some(output) = journal.poll_output() {
        if let Output::Effect { id, effect } = output {
            effects.push((id, effect));
        }
    }
    let [(id, remove @ Effect::Remove { .. })] = &effects[..] else {
        panic!("expected only a removal: {effects:?}")
    };
    disk.perform(remove).unwrap();
    journal.handle_completion(strandline_core::Completion { id: *id, result: Ok(()) });
    let outputs = drain(&mut journal, &mut disk);
    assert!(matches!(outputs[..], [Output::Durable { .. }]), "{outputs:?}");
    assert!(bytes(&disk) <= LIMIT);
}

#[test]
fn a_failed_removal_leaves_the_journal_full() {
    let mut disk = Disk::default();
    let mut journal = open_limited(&mut disk, 0);
    fill(&mut journal, &mut disk);
    disk.fault = Some(Box::new(|effect| {
        matches!(effect, Effect::Remove { .. }).then_some(IoFailure::new(IoOperation::Remove, IoCause::Other))
    }));
    trim_segments(&mut journal, 2);
    assert!(!append(&mut journal, &mut disk));
    assert_eq!(journal.poison(), None);
}

#[test]
fn a_record_larger_than_the_limit_is_rolled_back() {
    let mut disk = Disk::default();
    let mut journal = open_limited(&mut disk, 0);
    assert!(append(&mut journal, &mut disk));
    journal.append(at(1), &[7; 2_000]).unwrap();
    let outputs = drain(&mut journal, &mut disk);
    assert!(matches!(outputs[..], [Output::RolledBack { from, .. }] if from == Seq::new(1)), "{outputs:?}");
    assert!(append(&mut journal, &mut disk));
}
