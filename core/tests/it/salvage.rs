//! Salvage finds the valid records of corrupt segments. Salvage also uses marks: frames that state the end of
//! the durable records.

use proptest::prelude::{ProptestConfig, Strategy, any, prop, prop_oneof, proptest};
use proptest::test_runner::RngSeed;
use strandline_core::base::SyncPolicy;
use strandline_core::storage::{CorrectedBit, EventDraft, InvalidRange, SalvageStep, SalvagedSegment};
use strandline_core::{
    Config, EventFraming, Framing, RecordFraming, SegmentFile, SegmentId, SegmentSalvage, Seq,
};

use crate::disk::{Disk, at, close, drain, open, small};

/// Everything that was found in a segment.
#[derive(Debug, Default)]
struct Salvaged {
    /// The number and the offset of each record.
    records: Vec<(u64, u64)>,
    payloads: Vec<Vec<u8>>,
    corrected: Vec<CorrectedBit>,
    invalid: Vec<InvalidRange>,
    end: SalvagedSegment,
    left_out: u64,
}

pub(crate) trait Sample: Framing {
    fn draft(payload: &[u8]) -> Self::Draft<'_>;
    fn payload<'a: 'a>(record: Self::Record<'a>) -> &'a [u8];
}

impl Sample for RecordFraming {
    fn draft(payload: &[u8]) -> &[u8] {
        payload
    }

    fn payload<'a: 'a>(record: Self::Record<'a>) -> &'a [u8] {
        record.payload
    }
}

impl Sample for EventFraming {
    fn draft(payload: &[u8]) -> EventDraft<'_> {
        EventDraft::new("type", "/source", payload)
    }

    fn payload<'a: 'a>(record: Self::Record<'a>) -> &'a [u8] {
        record.payload
    }
}

fn salvage<F: Sample>(file: &[u8], first: Seq, next: Option<Seq>) -> Salvaged {
    let segment = SegmentFile { id: SegmentId(first), len: file.len() as u64 };
    let mut salvage = SegmentSalvage::<F>::new(segment, first, next);
    let mut found = Salvaged::default();
    let mut bytes = Vec::new();
    let mut steps = 0..10_000 + 10 * file.len();
    loop {
        steps.next().expect("the salvage takes too many steps");
        match salvage.poll(&mut bytes) {
            SalvageStep::Read(request) => {
                let from = usize::try_from(request.offset).unwrap();
                bytes = file[from..from + request.len].to_vec();
            }
            SalvageStep::Record { record, offset } => {
                found.records.push((F::seq(record).get(), offset));
                found.payloads.push(F::payload(record).to_vec());
            }
            SalvageStep::Corrected(corrected) => found.corrected.push(corrected),
            SalvageStep::Invalid(range) => found.invalid.push(range),
            SalvageStep::End(end) => {
                (found.end, found.left_out) = (end, salvage.left_out());
                return found;
            }
        }
    }
}

/// Writes one commit for each payload, closes the journal, and returns its only segment.
pub(crate) fn segment<F: Sample>(version: u8, payloads: &[Vec<u8>]) -> Vec<u8> {
    let mut disk = Disk::default();
    let (mut journal, _) = open::<F>(&mut disk, small(version)).unwrap();
    for payload in payloads {
        journal.append(at(1), F::draft(payload)).unwrap();
        drain(&mut journal, &mut disk);
    }
    close(journal, &mut disk);
    disk.last_file().clone()
}

fn payloads(lens: &[u8]) -> Vec<Vec<u8>> {
    lens.iter().zip(1..).map(|(len, n)| vec![n; usize::from(*len)]).collect()
}

fn every_flipped_bit_is_corrected<F: Sample>(version: u8) {
    let payloads = payloads(&[9, 0, 30, 5]);
    let file = segment::<F>(version, &payloads);
    for bit in F::HEADER_LEN * 8..file.len() * 8 {
        let mut flipped = file.clone();
        flipped[bit / 8] ^= 1 << (bit % 8);
        let found = salvage::<F>(&flipped, F::FIRST_SEQ, None);
        assert_eq!(found.payloads, payloads, "bit {bit}");
        let places: Vec<_> =
            found.corrected.iter().map(|found| found.offset * 8 + u64::from(found.bit)).collect();
        assert_eq!((places, found.invalid), (vec![bit as u64], vec![]), "bit {bit}");
    }
}

#[test]
fn every_flipped_bit_is_located_and_corrected() {
    every_flipped_bit_is_corrected::<RecordFraming>(1);
    every_flipped_bit_is_corrected::<RecordFraming>(2);
    every_flipped_bit_is_corrected::<EventFraming>(2);
}

/// The checksum of version 1 covers only the payload. A flipped bit elsewhere can lose the event that
/// contains it, but no other event.
#[test]
fn a_flipped_bit_in_a_version_1_event_loses_at_most_this_event() {
    let payloads = payloads(&[9, 3, 30, 5]);
    let file = segment::<EventFraming>(1, &payloads);
    for bit in 0..file.len() * 8 {
        let mut flipped = file.clone();
        flipped[bit / 8] ^= 1 << (bit % 8);
        let found = salvage::<EventFraming>(&flipped, Seq::new(1), None);
        assert!(found.payloads.len() >= 3, "bit {bit}: {found:?}");
        for ((seq, _), payload) in found.records.iter().zip(&found.payloads) {
            assert_eq!(payload, &payloads[usize::try_from(*seq - 1).unwrap()], "bit {bit}");
        }
    }
}

fn all_records_outside_zeros_are_found<F: Sample>(version: u8) {
    let payloads = payloads(&[40; 12]);
    let file = segment::<F>(version, &payloads);
    let sound = salvage::<F>(&file, F::FIRST_SEQ, None);
    assert_eq!((sound.payloads.len(), sound.invalid.len()), (12, 0));
    let ends = sound.records.iter().skip(1).map(|(_, offset)| *offset).chain([file.len() as u64]);
    let places: Vec<_> = sound.records.iter().map(|(seq, offset)| (*seq, *offset)).zip(ends).collect();
    for from in (F::HEADER_LEN..file.len()).step_by(7) {
        let to = (from + 150).min(file.len());
        let mut zeroed = file.clone();
        zeroed[from..to].fill(0);
        let found = salvage::<F>(&zeroed, F::FIRST_SEQ, None);
        let numbers: Vec<_> = found.records.iter().map(|(seq, _)| *seq).collect();
        // In `places`, the range of a record includes the mark after it. If the zeros overlap only the mark,
        // the record is still found.
        let untouched = places.iter().filter(|((_, start), end)| *end <= from as u64 || *start >= to as u64);
        assert!(untouched.clone().all(|((seq, _), _)| numbers.contains(seq)), "{from}: {numbers:?}");
        assert!(numbers.is_sorted_by(|a, b| a < b) && found.invalid.len() <= 1, "{from}: {found:?}");
        assert!(found.records.iter().all(|record| sound.records.contains(record)), "{from}");
    }
}

#[test]
fn records_before_and_after_a_zeroed_range_are_found() {
    for version in [1, 2] {
        all_records_outside_zeros_are_found::<RecordFraming>(version);
        all_records_outside_zeros_are_found::<EventFraming>(version);
    }
}

#[test]
fn a_mark_proves_that_the_last_record_was_lost() {
    let file = segment::<EventFraming>(2, &payloads(&[20, 20, 20]));
    let (_, last) = salvage::<EventFraming>(&file, Seq::new(1), None).records[2];
    let mut corrupt = file;
    let last = usize::try_from(last).unwrap();
    corrupt[last..last + 50].fill(0xaa);
    let found = salvage::<EventFraming>(&corrupt, Seq::new(1), None);
    assert_eq!((found.records.len(), found.end.end), (2, Seq::new(4)));
}

/// The payload of record 0 contains valid frames with the numbers 1 and 2. Their contents differ from the
/// real records 1 and 2.
#[test]
fn frames_in_a_corrupt_payload_are_not_records() {
    let fake = segment::<RecordFraming>(1, &payloads(&[1, 1, 99]));
    let fake_at = usize::try_from(salvage::<RecordFraming>(&fake, Seq::ZERO, None).records[1].1).unwrap();
    let real = [[vec![7; 20], fake[fake_at..].to_vec()].concat(), b"one".to_vec(), b"two".to_vec()];
    for version in [1, 2] {
        let mut file = segment::<RecordFraming>(version, &real);
        let (_, first) = salvage::<RecordFraming>(&file, Seq::ZERO, None).records[0];
        let payload = usize::try_from(first).unwrap() + 12;
        file[payload..payload + 2].fill(0xff);
        let found = salvage::<RecordFraming>(&file, Seq::ZERO, None);
        assert_eq!(found.payloads, real[1..], "{found:?}");
    }
}

#[test]
fn a_record_that_is_larger_than_one_read_is_found_after_a_corrupt_one() {
    let large = vec![vec![1; 700_000], vec![2; 800_000], vec![3; 10]];
    let mut disk = Disk::default();
    let config = Config { segment_bytes: 1 << 22, ..small(2) };
    let (mut journal, _) = open::<RecordFraming>(&mut disk, config).unwrap();
    for payload in &large {
        journal.append(at(1), payload).unwrap();
    }
    close(journal, &mut disk);
    for at in [56, 60, 300_000] {
        let mut file = disk.last_file().clone();
        file[at..at + 2].fill(0x55);
        let found = salvage::<RecordFraming>(&file, Seq::ZERO, None);
        assert!(found.payloads == large[1..], "{at}: {:?}", found.records);
    }
}

/// A mark states the end of the durable records. Without syncs, this end is old, although the mark follows
/// newer records.
#[test]
fn records_after_a_mark_with_an_old_end_are_found() {
    let mut disk = Disk::default();
    let config = Config { sync: SyncPolicy::Never, ..small(2) };
    let (mut journal, _) = open::<EventFraming>(&mut disk, config).unwrap();
    for payload in payloads(&[50; 10]) {
        journal.append(at(1), EventFraming::draft(&payload)).unwrap();
        drain(&mut journal, &mut disk);
    }
    let mut file = disk.last_file().clone();
    let sound = salvage::<EventFraming>(&file, Seq::new(1), None);
    // Corrupt the first five records, but not the mark before record 6.
    let [from, to] = [sound.records[0].1, sound.records[5].1 - EventFraming::MARK_LEN as u64];
    file[usize::try_from(from).unwrap()..usize::try_from(to).unwrap()].fill(0xaa);
    let found = salvage::<EventFraming>(&file, Seq::new(1), None);
    let numbers: Vec<_> = found.records.iter().map(|(seq, _)| *seq).collect();
    assert_eq!(numbers, [6, 7, 8, 9, 10], "{found:?}");
}

#[test]
fn a_file_that_becomes_shorter_ends_the_search() {
    let file = segment::<RecordFraming>(2, &payloads(&[200; 20]));
    let mut corrupt = file.clone();
    corrupt[1_000..1_100].fill(0xff);
    for len in (0..file.len()).step_by(13) {
        let listed = SegmentFile { id: SegmentId(Seq::ZERO), len: file.len() as u64 };
        let mut salvage = SegmentSalvage::<RecordFraming>::new(listed, Seq::ZERO, None);
        let mut bytes = Vec::new();
        // During the first read, the file has 2,000 bytes. Then it has `len` bytes.
        let mut lens = [2_000, len].into_iter().chain(std::iter::repeat(len));
        for step in 0.. {
            assert!(step < 1_000, "the search does not end");
            match salvage.poll(&mut bytes) {
                SalvageStep::Read(request) => {
                    let from = usize::try_from(request.offset).unwrap();
                    let end = lens.next().unwrap().min(from + request.len);
                    bytes = corrupt.get(from..end).unwrap_or_default().to_vec();
                }
                SalvageStep::End(_) => break,
                _ => {}
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 200,
        rng_seed: RngSeed::Fixed(1),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn any_bytes_are_searched_to_their_end(
        bytes in prop::collection::vec(mostly_small(), 0..600), first in any::<u64>(),
    ) {
        salvage::<RecordFraming>(&bytes, Seq::new(first), None);
        salvage::<EventFraming>(&[b"PCPJ", &bytes[..]].concat(), Seq::new(first), Some(Seq::new(first)));
    }
}

/// Generates mostly bytes from 0 to 2, so that they often form a plausible length.
fn mostly_small() -> impl Strategy<Value = u8> {
    prop_oneof![4 => 0..3u8, 1 => any::<u8>()]
}

#[test]
fn a_corrupt_length_that_leads_to_the_end_of_the_file_hides_no_record() {
    for (version, next) in [(2, None), (1, Some(Seq::new(4)))] {
        let payloads = payloads(&[9, 3, 30, 5]);
        let mut file = segment::<RecordFraming>(version, &payloads);
        let (_, offset) = salvage::<RecordFraming>(&file, Seq::ZERO, next).records[1];
        let offset = usize::try_from(offset).unwrap();
        let len = u32::try_from(file.len() - offset - RecordFraming::FRAME_LEN_MIN).unwrap();
        file[offset..offset + 4].copy_from_slice(&len.to_le_bytes());
        let found = salvage::<RecordFraming>(&file, Seq::ZERO, next);
        assert_eq!(found.payloads, [0, 2, 3].map(|n| payloads[n].clone()), "{found:?}");
    }
}

/// Returns the place of each record in a sound file.
pub(crate) fn frames<F: Sample>(file: &[u8]) -> Vec<std::ops::Range<usize>> {
    let sound = salvage::<F>(file, F::FIRST_SEQ, None);
    let starts = sound.records.iter().map(|(_, offset)| usize::try_from(*offset).unwrap());
    let lens = sound.payloads.iter().map(|payload| F::measure(F::draft(payload), usize::MAX).unwrap());
    starts.zip(lens).map(|(start, len)| start..start + len).collect()
}

fn in_each_format(opaque: fn(u8), events: fn(u8)) {
    for version in [1, 2] {
        opaque(version);
        events(version);
    }
}

#[test]
fn every_record_after_removed_bytes_is_found() {
    fn check<F: Sample>(version: u8) {
        let payloads = payloads(&[20; 40]);
        let file = segment::<F>(version, &payloads);
        let frames = frames::<F>(&file);
        for from in frames[3].start..frames[4].start {
            for to in (frames[30].start..frames[31].start).step_by(5) {
                let found = salvage::<F>(&[&file[..from], &file[to..]].concat(), F::FIRST_SEQ, None);
                assert!(found.payloads.starts_with(&payloads[..3]), "{from}..{to}");
                assert!(found.payloads.ends_with(&payloads[31..]), "{from}..{to}: {found:?}");
                assert!(matches!(found.invalid.len(), 1..=2), "{from}..{to}: {found:?}");
            }
        }
    }
    in_each_format(check::<RecordFraming>, check::<EventFraming>);
}

#[test]
fn records_whose_numbers_start_again_are_counted() {
    fn check<F: Sample>(version: u8) {
        let [old, new] = [&[20; 10][..], &[9; 7]].map(|lens| segment::<F>(version, &payloads(lens)));
        let found = salvage::<F>(&[old, new].concat(), F::FIRST_SEQ, None);
        assert_eq!((found.payloads, found.left_out), (payloads(&[20; 10]), 7));
    }
    in_each_format(check::<RecordFraming>, check::<EventFraming>);
}

#[test]
fn misplaced_later_records_do_not_displace_the_ones_before_them() {
    fn check<F: Sample>(version: u8) {
        let payloads = payloads(&[20; 40]);
        let file = segment::<F>(version, &payloads);
        let frames = frames::<F>(&file);
        let (before, after) = file.split_at(frames[5].start);
        let mixed = [before, &file[frames[30].start..frames[33].end], after].concat();
        let found = salvage::<F>(&mixed, F::FIRST_SEQ, None);
        assert_eq!((found.payloads, found.left_out), (payloads, 4));
    }
    in_each_format(check::<RecordFraming>, check::<EventFraming>);
}

#[test]
fn records_that_a_length_up_to_the_end_of_an_unclosed_file_hides_are_counted() {
    fn check<F: Sample>(version: u8) {
        let mut file = segment::<F>(version, &payloads(&[9, 3, 30, 5]));
        let frames = frames::<F>(&file);
        file.truncate(frames[3].end);
        let len = u32::try_from(3 + file.len() - frames[1].end).unwrap();
        file[frames[1].start + F::PREFIX_LEN - 4..][..4].copy_from_slice(&len.to_le_bytes());
        let found = salvage::<F>(&file, F::FIRST_SEQ, None);
        assert_eq!((found.records.len(), found.left_out), (1, 2), "{found:?}");
    }
    in_each_format(check::<RecordFraming>, check::<EventFraming>);
}

#[test]
fn far_numbers_in_a_torn_payload_are_not_records() {
    let other = segment::<RecordFraming>(1, &payloads(&[1; 40]));
    let inner = other[frames::<RecordFraming>(&other)[35].start..].to_vec();
    let file = segment::<RecordFraming>(1, &[vec![1], inner]);
    assert_eq!(salvage::<RecordFraming>(&file[..file.len() - 9], Seq::ZERO, None).payloads, [[1]]);
}

#[test]
fn a_moved_mark_proves_that_the_last_records_were_removed() {
    let mut file = segment::<EventFraming>(2, &payloads(&[20; 10]));
    let frames = frames::<EventFraming>(&file);
    file.drain(frames[2].start..frames[9].end);
    assert_eq!(salvage::<EventFraming>(&file, Seq::new(1), None).end.end, Seq::new(11));
}
