//! The set of segments: unfinished creations, missing directory entries, missing or overlapping segments, and
//! unrelated files.

use strandline::Disk;
use strandline::core::storage::{Refusal, Verdict};
use strandline::core::verdict::Diagnosis;
use strandline::core::{Config, Effect, Output, SegmentId, Seq};
use strandline::disk::ListingError;
use strandline::tools::files_of;
use strandline_sim::disk::Survivors;

use super::lab::{Lab, config, file, name};

/// Returns settings with which each record gets its own segment, if its payload has 60 bytes.
fn one_each() -> Config {
    Config { segment_bytes: 200, ..config() }
}

fn segments(count: usize) -> Lab {
    Lab::with_commits(one_each(), &vec![&[60usize][..]; count])
}

#[test]
fn fault_056_an_unfinished_last_segment_keeps_its_number() {
    for len in [0, 1, 15] {
        let lab = segments(2);
        lab.put(&file(2), &b"PRYJ\x02\0\0\0\x02\0\0\0\0\0\0\0"[..len]);
        let mut open = lab.open(one_each());
        assert!(
            matches!(open.report.verdict, Verdict::TornTail(cut) if cut.diagnosis == Diagnosis::UnfinishedCreate),
            "{len}"
        );
        assert_eq!(open.append(b"x").unwrap().seq.get(), 2);
        open.drain();
        assert_eq!(lab.seqs(), [0, 1, 2]);
    }
}

#[test]
fn fault_057_an_empty_segment_in_the_middle_is_refused() {
    let lab = segments(3);
    lab.edit(&file(1), Vec::clear);
    assert_eq!(lab.corruption(), (Diagnosis::SealedSegment, 1, 0));
}

#[test]
fn fault_059_a_segment_with_only_a_header_opens() {
    let lab = Lab::new();
    lab.put(&file(9), b"PRYJ\x01\0\0\0\x09\0\0\0\0\0\0\0");
    let mut open = lab.open(Config { version: 1, ..config() });
    assert_eq!((open.report.verdict.clone(), open.report.end.get()), (Verdict::Sound, 9));
    assert_eq!(open.append(b"x").unwrap().seq.get(), 9);
    // In version 2, a new segment also contains a mark, which states its durable end. A header without a mark
    // is an unfinished creation.
    let lab = Lab::new();
    lab.put(&file(9), b"PRYJ\x02\0\0\0\x09\0\0\0\0\0\0\0");
    let mut open = lab.open(config());
    assert!(
        matches!(open.report.verdict, Verdict::TornTail(cut) if cut.diagnosis == Diagnosis::UnfinishedCreate)
    );
    assert_eq!(open.append(b"x").unwrap().seq.get(), 9);
}

#[test]
fn fault_061_a_record_in_a_new_segment_survives_a_power_loss() {
    let lab = Lab::new();
    let mut open = lab.open(one_each());
    for n in 0..4 {
        open.commit(&[60]);
        let after = lab.power_loss(Survivors::None);
        assert_eq!(after.seqs(), (0..=n).collect::<Vec<_>>());
    }
}

/// Checks the order of the core's effects, and that a segment is durable after its `Create` effect.
#[test]
fn fault_062_a_new_segment_is_durable_before_the_first_acknowledgement() {
    let lab = Lab::new();
    let mut open = lab.open(one_each());
    open.commit(&[60]);
    open.append(&[1; 60]).unwrap();
    let mut order = Vec::new();
    while let Some(output) = open.core.poll_output() {
        match output {
            Output::Effect { id, effect } => {
                order.push(match &effect {
                    Effect::Create { .. } => "create",
                    Effect::Write { .. } => "write",
                    Effect::Sync { .. } => "sync",
                    _ => "other",
                });
                let created = matches!(effect, Effect::Create { .. });
                let performer = strandline::Performer::new(std::sync::Arc::new(lab.disk.clone()), name());
                let result = performer.perform(&effect);
                if created {
                    assert_eq!(
                        lab.disk.state().unsynced(),
                        0,
                        "the file and its directory entry must be durable"
                    );
                }
                open.core.handle_completion(strandline::core::Completion { id, result });
            }
            Output::Durable { .. } => order.push("durable"),
            _ => {}
        }
    }
    assert_eq!(order, ["sync", "create", "write", "sync", "durable"]);
}

#[test]
fn fault_065_files_of_an_interrupted_creation_are_removed() {
    let lab = segments(2);
    for step in 0..400 {
        let dying = lab.kill();
        let mut open = dying.open(one_each());
        dying.disk.crash_after(step);
        open.append(&[9; 60]).unwrap();
        let outputs = open.drain();
        drop(open);
        let after = Lab::from(dying.disk.state());
        after.open(one_each()).close();
        let names: Vec<String> = after.files().into_keys().collect();
        let ours = |name: &String| name.ends_with(".seg") || name.contains(".seg.torn-");
        assert!(names.iter().all(ours), "step {step}: {names:?}");
        if matches!(outputs[..], [Output::Durable { .. }]) {
            return;
        }
    }
    panic!("the commit never finished");
}

#[test]
fn fault_066_unrelated_files_are_left_alone() {
    let lab = segments(3);
    let strays =
        ["events.tmp", "events-00000000000000000001.seg.bak", "lost+found", "00000007.repair", "notes.txt"];
    for stray in strays {
        lab.put(stray, b"not ours");
    }
    lab.open(one_each()).close();
    assert_eq!(lab.seqs(), [0, 1, 2]);
    assert!(strays.iter().all(|stray| lab.bytes(stray) == b"not ours"));
    // A file whose name is almost that of a segment may belong to the journal. So the listing fails and
    // reports its name.
    lab.put("events-3.seg", b"PRYJ");
    let error = files_of(&lab.disk, &name()).unwrap_err();
    assert!(matches!(&error, ListingError::Doubtful { file, .. } if file == "events-3.seg"), "{error}");
}

#[test]
fn fault_066_a_directory_named_like_a_segment_is_ignored() {
    let root = tempfile::tempdir().unwrap();
    std::fs::create_dir(root.path().join(file(5))).unwrap();
    let disk = strandline::disk::StdDisk::open(root.path()).unwrap();
    let files = files_of(&disk, &name()).unwrap();
    assert_eq!(files.listing, strandline::core::Listing::Segments(Vec::new()));
    assert_eq!(files.warnings.len(), 1, "a warning is expected");
}

#[test]
fn fault_067_a_crash_after_each_removal_leaves_a_contiguous_set() {
    let lab = segments(6);
    let keep = |lab: &Lab| -> Vec<u64> { lab.inspect().view.segments().map(|s| s.id().0.get()).collect() };
    let mut seen = std::collections::BTreeSet::new();
    for step in 0..60 {
        for survivors in [Survivors::None, Survivors::All, Survivors::AllBut(0), Survivors::Random(step)] {
            let dying = lab.kill();
            let mut open = dying.open(one_each());
            open.core.trim_to(Seq::new(3));
            dying.disk.crash_after(step);
            open.drain();
            drop(open);
            let after = Lab::from(dying.disk.state().power_loss(survivors));
            assert_eq!(after.inspect().report.verdict, Verdict::Sound);
            let left = keep(&after);
            assert_eq!(left, (left[0]..6).collect::<Vec<_>>(), "step {step}, {survivors}");
            seen.insert(left[0]);
        }
    }
    assert_eq!(
        seen.into_iter().collect::<Vec<_>>(),
        [0, 1, 2, 3],
        "a crash must happen at every stage of the trim"
    );
}

#[test]
fn fault_069_a_missing_segment_is_reported_by_its_records() {
    let lab = segments(3);
    lab.disk.remove(&file(1)).unwrap();
    let refusal = lab.refusal(config());
    assert_eq!(
        refusal,
        Refusal::MissingRecords {
            segment: SegmentId(Seq::ZERO),
            missing: Seq::new(1),
            next: SegmentId(Seq::new(2))
        }
    );
    assert!(refusal.to_string().contains("records 1 to 1 are missing"), "{refusal}");
}

/// The sequence number in a file name has exactly 20 digits. Names with more or fewer digits are refused, not
/// ignored.
#[test]
fn fault_070_segments_are_in_numeric_order_and_other_names_are_refused() {
    let lab = Lab::new();
    let first = 9_999_999_999;
    let mut open = lab.open(Config { first_seq: Some(Seq::new(first)), ..one_each() });
    for _ in 0..3 {
        open.commit(&[60]);
    }
    drop(open);
    assert_eq!(lab.seqs(), [first, first + 1, first + 2]);
    lab.put("events-000000000000000000001.seg", b"");
    assert!(matches!(files_of(&lab.disk, &name()), Err(ListingError::Doubtful { .. })));
}

#[test]
fn fault_072_a_refusal_names_both_overlapping_segments() {
    let lab = Lab::with_commits(config(), &[&[10; 3]]);
    let other = Lab::with_commits(Config { first_seq: Some(Seq::new(2)), ..config() }, &[&[10; 3]]);
    lab.put(&file(2), &other.bytes(&file(2)));
    let refusal = lab.refusal(config());
    let (segment, next) = (SegmentId(Seq::ZERO), SegmentId(Seq::new(2)));
    assert_eq!(refusal, Refusal::Overlap { segment, end: Seq::new(3), next });
    let message = refusal.to_string();
    assert!(message.contains(&segment.to_string()) && message.contains(&next.to_string()), "{message}");
}

#[test]
fn fault_073_and_074_numbers_continue_after_all_records_are_trimmed() {
    let lab = segments(4);
    for step in 0..200 {
        let dying = lab.kill();
        let mut open = dying.open(one_each());
        open.core.trim_to(Seq::new(4));
        dying.disk.crash_after(step);
        open.drain();
        drop(open);
        let after = Lab::from(dying.disk.state().power_loss(Survivors::None));
        let mut open = after.open(one_each());
        assert_eq!(open.append(b"x").unwrap().seq.get(), 4, "step {step}");
    }
}
