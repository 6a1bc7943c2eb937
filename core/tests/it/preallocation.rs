//! Preallocation writes zeros after the end of a segment, because overwriting zeros syncs faster than growing
//! a file. Preallocation runs in parallel with commits and must never overwrite their records.

use strandline_core::base::{EffectId, IoCause, IoFailure, IoOperation};
use strandline_core::{Config, Effect, Journal, Output, RecordFraming, Seq};

use crate::disk::{Disk, answer, at, close, drain, effects_of, open, payloads, small, take, take_one};

/// The length of a new segment with its zeros, and the number of zeros that are added at once.
const STEP: u64 = 16_384;
/// The length of the header and the first mark. A mark is a frame that states which records were durable when
/// it was written.
const HEAD: u64 = 16 + 40;
const MARK: u64 = 40;
/// The length of a record without its payload.
const OVERHEAD: u64 = 16;

/// An effect that the journal has requested and the test has not performed yet.
type Taken = (EffectId, Effect);

fn open_preallocating(disk: &mut Disk) -> Box<Journal<RecordFraming>> {
    open::<RecordFraming>(disk, Config { preallocate_bytes: STEP, ..small(2) }).unwrap().0
}

fn payload(bytes: u64) -> Vec<u8> {
    vec![7; usize::try_from(bytes).unwrap()]
}

/// Returns the start and end of the range that one of the effects fills with zeros.
fn zeros(effects: &[Taken]) -> Option<(u64, u64)> {
    effects.iter().find_map(|(_, effect)| match effect {
        Effect::Preallocate { from, to, .. } => Some((*from, *to)),
        _ => None,
    })
}

/// Makes a record of 10,000 bytes durable. The write also starts a preallocation at offset [`STEP`]. Returns
/// the journal, the outstanding preallocation, and the offset after the record and its mark.
fn start_preallocation(disk: &mut Disk) -> (Box<Journal<RecordFraming>>, Taken, u64) {
    let mut journal = open_preallocating(disk);
    journal.append(at(1), &payload(10_000)).unwrap();
    let (mut effects, _) = take(&mut journal);
    assert_eq!(zeros(&effects), Some((STEP, 2 * STEP)));
    let preallocation = effects.remove(0);
    let [write] = <[Taken; 1]>::try_from(effects).unwrap();
    answer(&mut journal, disk, write);
    let sync = take_one(&mut journal);
    answer(&mut journal, disk, sync);
    assert!(matches!(take(&mut journal), (effects, outputs) if effects.is_empty() && outputs.len() == 1));
    (journal, preallocation, HEAD + OVERHEAD + 10_000 + MARK)
}

#[test]
fn preallocation_starts_when_less_than_half_a_step_is_left() {
    let fills_half = STEP / 2 - HEAD - OVERHEAD - MARK;
    for (len, made) in [(fills_half, None), (fills_half + 1, Some((STEP, 2 * STEP)))] {
        let mut disk = Disk::default();
        let mut journal = open_preallocating(&mut disk);
        journal.append(at(1), &payload(len)).unwrap();
        let (effects, _) = take(&mut journal);
        assert_eq!(zeros(&effects), made, "{len}");
    }
}

#[test]
fn a_reopened_segment_is_preallocated_after_eight_commits_in_steps_that_grow_to_4_mib() {
    // The file has a header, a mark, a record and the closing mark. The first new record follows that mark
    // directly, and each later one follows a new mark. A long record has a mark of its own.
    let end_after =
        |len| HEAD + OVERHEAD + len + if len > 1 { 2 * MARK } else { MARK } + 17 + 8 * (MARK + 17);
    for (len, step) in [(1, 256 << 10), (500_000, 2 * end_after(500_000)), (3 << 20, 4 << 20)] {
        let mut disk = Disk::default();
        let large = Config { segment_bytes: 64 << 20, preallocate_bytes: 64 << 20, ..small(2) };
        let (mut journal, _) = open::<RecordFraming>(&mut disk, large.clone()).unwrap();
        journal.append(at(1), &payload(len)).unwrap();
        close(journal, &mut disk);
        let (mut journal, _) = open::<RecordFraming>(&mut disk, large).unwrap();
        disk.log.clear();
        for _ in 0..8 {
            journal.append(at(1), b"y").unwrap();
            drain(&mut journal, &mut disk);
            assert!(!journal.profits_from_zeros());
        }
        assert!(!disk.log.iter().any(|effect| matches!(effect, Effect::Preallocate { .. })));
        journal.append(at(1), b"y").unwrap();
        assert_eq!(zeros(&take(&mut journal).0), Some((end_after(len), end_after(len) + step)));
    }
}

#[test]
fn the_first_segment_begins_small_and_the_second_one_whole() {
    let mut disk = Disk::default();
    let config = Config { segment_bytes: 1 << 20, preallocate_bytes: 1 << 20, ..small(2) };
    let (mut journal, _) = open::<RecordFraming>(&mut disk, config).unwrap();
    for (len, newest) in [(1, 256 << 10), (900_000, 1 << 20), (200_000, 1 << 20)] {
        journal.append(at(1), &payload(len)).unwrap();
        drain(&mut journal, &mut disk);
        assert_eq!(disk.files.values().next_back().unwrap().len(), newest, "{len}");
    }
    assert_eq!(disk.files.len(), 2);
}

#[test]
fn large_commits_get_no_zeros_until_small_ones_return() {
    let mut disk = Disk::default();
    let config = Config { segment_bytes: 8 << 20, preallocate_bytes: 8 << 20, ..small(2) };
    let (mut journal, _) = open::<RecordFraming>(&mut disk, config).unwrap();
    // Returns the number of zeros after the commits.
    let mut commit = |count, len| {
        for _ in 0..count {
            journal.append(at(1), &payload(len)).unwrap();
            drain(&mut journal, &mut disk);
        }
        let written = journal.view().segments().next_back().unwrap().bytes();
        (disk.files.len(), disk.files.values().next_back().unwrap().len() as u64 - written)
    };
    assert_eq!(commit(41, 200_000), (1, 0));
    assert_eq!(commit(1, 200_000), (2, (256 << 10) - (HEAD + OVERHEAD + 200_000 + MARK)));
    assert_eq!(commit(1, 200_000), (2, 0));
    assert_eq!(commit(3, 1), (2, 0), "a few small commits change nothing");
    assert_eq!(commit(1, 1), (2, 4 << 20));
}

#[test]
fn a_commit_of_1_mib_is_enough_to_count_as_large() {
    for (bytes, profits) in [((1 << 20) - 1, true), (1 << 20, false)] {
        let mut disk = Disk::default();
        let config = Config { segment_bytes: 8 << 20, ..small(2) };
        let (mut journal, _) = open::<RecordFraming>(&mut disk, config).unwrap();
        journal.append(at(1), &payload(bytes - OVERHEAD - MARK)).unwrap();
        drain(&mut journal, &mut disk);
        assert_eq!(journal.profits_from_zeros(), profits, "{bytes}");
    }
}

#[test]
fn a_commit_that_reaches_a_running_preallocation_waits_for_it() {
    let mut disk = Disk::default();
    let (mut journal, _, end) = start_preallocation(&mut disk);
    let fills = STEP - end - MARK - OVERHEAD - MARK;
    journal.append(at(1), &payload(fills)).unwrap();
    let (_, effect) = take_one(&mut journal);
    let Effect::Write { offset, data, .. } = effect else { panic!("{effect:?}") };
    assert_eq!(
        (offset, offset + data.len() as u64),
        (end, STEP),
        "the commit ends where the preallocation starts"
    );

    let mut disk = Disk::default();
    let (mut journal, preallocation, end) = start_preallocation(&mut disk);
    journal.append(at(1), &payload(fills + 1)).unwrap();
    assert_eq!(take(&mut journal).0, [], "a commit with one more byte has to wait");
    answer(&mut journal, &mut disk, preallocation);
    let (_, effect) = take_one(&mut journal);
    assert!(matches!(effect, Effect::Write { offset, .. } if offset == end), "{effect:?}");
}

#[test]
fn a_truncation_waits_for_a_running_preallocation() {
    let mut disk = Disk::default();
    let (mut journal, preallocation, end) = start_preallocation(&mut disk);
    journal.append(at(1), b"lost").unwrap();
    let no_space = IoFailure::new(IoOperation::Write, IoCause::NoSpace);
    disk.fault = Some(Box::new(move |effect| matches!(effect, Effect::Write { .. }).then_some(no_space)));
    let write = take_one(&mut journal);
    answer(&mut journal, &mut disk, write);
    assert_eq!(take(&mut journal), (vec![], vec![]), "the truncation waits for the preallocation");
    answer(&mut journal, &mut disk, preallocation);
    let truncation = take_one(&mut journal);
    assert!(matches!(truncation.1, Effect::Truncate { len, .. } if len == end), "{truncation:?}");
    answer(&mut journal, &mut disk, truncation);
    assert!(matches!(drain(&mut journal, &mut disk)[..], [Output::RolledBack { .. }]));
    assert_eq!(disk.last_file().len() as u64, end);
}

#[test]
fn a_commit_without_space_is_retried_without_the_preallocated_zeros() {
    let mut disk = Disk::default();
    let (mut journal, preallocation, end) = start_preallocation(&mut disk);
    let accepted = journal.append(at(1), b"kept").unwrap();
    let no_space = IoFailure::new(IoOperation::Write, IoCause::NoSpace);
    disk.fault = Some(Box::new(move |_| Some(no_space)));
    let write = take_one(&mut journal);
    answer(&mut journal, &mut disk, write);
    answer(&mut journal, &mut disk, preallocation);
    disk.fault = None;
    let before = disk.log.len();
    let outputs = drain(&mut journal, &mut disk);
    assert_eq!(effects_of(&disk, before), ["truncate", "sync", "write", "sync"]);
    assert!(
        matches!(outputs[..], [Output::Durable { commit, .. }] if commit == accepted.commit),
        "{outputs:?}"
    );
    assert_eq!(
        disk.last_file().len() as u64,
        end + OVERHEAD + 4 + MARK,
        "preallocation does not start again"
    );
    assert_eq!(payloads(&disk)[1].1, b"kept");
}

/// A full segment is sealed before the next one is created. Sealing and closing truncate the file, so no
/// preallocation may lengthen it at the same time.
#[test]
fn sealing_and_closing_wait_for_a_running_preallocation() {
    for closes in [true, false] {
        let mut disk = Disk::default();
        let (mut journal, preallocation, end) = start_preallocation(&mut disk);
        if closes {
            journal.close();
        } else {
            journal.append(at(1), &payload(1 << 20)).unwrap();
        }
        assert_eq!(take(&mut journal), (vec![], vec![]), "sealing and closing wait for the preallocation");
        answer(&mut journal, &mut disk, preallocation);
        let outputs = drain(&mut journal, &mut disk);
        assert_eq!(outputs.len(), 1, "{outputs:?}");
        let proof = if closes { MARK } else { 0 };
        assert_eq!(disk.files.values().next().unwrap().len() as u64, end + proof);
    }
}

#[test]
fn a_failed_preallocation_poisons_the_journal_unless_space_is_missing() {
    let mut disk = Disk::default();
    let (mut journal, preallocation, _) = start_preallocation(&mut disk);
    let failure = IoFailure::new(IoOperation::Write, IoCause::Other);
    disk.fault = Some(Box::new(move |_| Some(failure)));
    answer(&mut journal, &mut disk, preallocation);
    assert!(matches!(take(&mut journal).1[..], [Output::Poisoned(poison)] if poison.failure == failure));
}

#[test]
fn a_rollback_stops_preallocation_until_the_next_segment() {
    let mut disk = Disk::default();
    let config = Config { preallocate_bytes: STEP, segment_bytes: 4 * STEP, ..small(2) };
    let (mut journal, _) = open::<RecordFraming>(&mut disk, config).unwrap();
    let no_space = IoFailure::new(IoOperation::Write, IoCause::NoSpace);
    disk.fault = Some(Box::new(move |effect| matches!(effect, Effect::Write { .. }).then_some(no_space)));
    journal.append(at(1), b"lost").unwrap();
    assert!(matches!(drain(&mut journal, &mut disk)[..], [Output::RolledBack { from: Seq::ZERO, .. }]));
    disk.fault = None;
    let made = |disk: &Disk| {
        let of = |effect: &Effect| match effect {
            Effect::Preallocate { segment, .. } => Some(segment.0.get()),
            _ => None,
        };
        disk.log.iter().filter_map(of).collect::<Vec<_>>()
    };
    for _ in 0..10 {
        journal.append(at(1), &payload(10_000)).unwrap();
        drain(&mut journal, &mut disk);
    }
    let second = disk.files.keys().nth(1).unwrap().0.get();
    assert!(made(&disk).contains(&second), "{:?}", made(&disk));
    assert!(!made(&disk).contains(&0), "a segment that ran out of space is not preallocated again");
    assert_eq!(payloads(&disk).len(), 10);
}

#[test]
fn a_segment_that_has_its_full_length_gets_no_more_zeros() {
    let (disk, config) =
        (&mut Disk::default(), Config { segment_bytes: 1_000, preallocate_bytes: 4_096, ..small(2) });
    let (mut journal, _) = open::<RecordFraming>(disk, config).unwrap();
    journal.append(at(1), b"a").unwrap();
    assert!(matches!(take_one(&mut journal).1, Effect::Write { .. }));
}
