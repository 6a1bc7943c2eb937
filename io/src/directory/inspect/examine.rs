//! Finds all problems in the files of a journal, and their likely causes.

use std::ops::Range;

use strandline_core::base::IoFailure;
use strandline_core::directory::copy::WholeBatches;
use strandline_core::storage::{
    Cause, CorrectedBit, FramingKind, InvalidBytes, InvalidRange, SalvagedSegment, cause_of_missing,
    wrong_header,
};
use strandline_core::{EventFraming, Framing, RecordFraming, Seq};

use crate::directory::inspect::InspectError;
use crate::directory::inspect::salvage::{JournalSalvage, SalvageFile, Salvaged};

/// The maximum number of invalid bytes that are read to find their cause.
const EVIDENCE_BYTES: u64 = 1 << 20;

/// A problem in the files of a journal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// The likely cause.
    pub cause: Cause,
    /// The name of the affected file. If a file is missing, the name of the file before it.
    pub file: String,
    /// The offset of the first affected byte.
    pub offset: u64,
    /// The records that cannot be read, with the others of their atomic batches. The range is empty if no record is lost.
    pub lost: Range<Seq>,
    /// The evidence for the problem.
    pub evidence: Evidence,
}

/// The evidence for a problem.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Evidence {
    /// The checksum is correct if this bit is flipped back.
    Bit(CorrectedBit),
    /// The header of the file does not match its first record.
    Header {
        /// The wrong bit of the byte at the problem's offset, from 0 for the lowest. `None` if several bits
        /// are wrong.
        bit: Option<u8>,
    },
    /// The bytes contain no valid frame.
    Invalid(InvalidRange),
    /// The name of the file does not match its contents.
    Name {
        /// The first sequence number that the contents prove. `None` if the contents do not prove any number.
        proven_first: Option<Seq>,
    },
    /// Earlier files already contain the first records of the file.
    Overlap {
        /// The number after the last record of the earlier files.
        end: Seq,
    },
    /// The file ends with a valid frame, but the next file begins with a later record.
    Missing {
        /// The first record of the next file.
        next: Seq,
    },
    /// Reading the bytes failed.
    Unreadable {
        /// The number of bytes.
        len: u64,
        /// The failure.
        failure: IoFailure,
    },
}

impl JournalSalvage {
    /// Reads all files and returns their problems, in the order of the records. Unlike a scan, it does not
    /// stop at the first problem.
    ///
    /// Preallocated zeros and the unfinished commit of an active writer can look like problems. So use this
    /// only if an [inspection](crate::inspect()) reports that the journal is not sound.
    ///
    /// # Errors
    /// Returns an [`InspectError`] if a file cannot be opened.
    pub fn examine(&self) -> Result<Vec<Problem>, InspectError> {
        let mut examination = Examination { salvage: self, problems: Vec::new(), before: None, tail: None };
        for file in self.files() {
            match self.kind() {
                FramingKind::Record => examination.read::<RecordFraming>(file)?,
                FramingKind::Event => examination.read::<EventFraming>(file)?,
            }
        }
        Ok(examination.problems)
    }
}

struct Examination<'a> {
    salvage: &'a JournalSalvage,
    problems: Vec<Problem>,
    /// The last file that had a valid frame, and a summary of its valid frames.
    before: Option<(&'a SalvageFile, SalvagedSegment)>,
    /// The index in `problems` of the problem at the end of the previous file. `None` if that end is valid.
    tail: Option<usize>,
}

impl<'a> Examination<'a> {
    fn read<F: Framing>(&mut self, file: &'a SalvageFile) -> Result<(), InspectError> {
        let mut problems = Vec::new();
        // Each invalid range, with the number of the first record after it.
        let mut ranges: Vec<(InvalidRange, Option<Seq>)> = Vec::new();
        let mut batches = WholeBatches::new(file.first());
        let mut ends_open = false;
        let (mut found, search) = self.salvage.read_frames::<F, InspectError>(file, |found, frame| {
            match found {
                Salvaged::Record(record) => {
                    batches.push::<F>(frame);
                    ends_open = F::continues(frame);
                    if let Some((_, next @ None)) = ranges.last_mut() {
                        *next = Some(F::seq(record));
                    }
                }
                Salvaged::Corrected(bit) => {
                    problems.push(Problem::new(Cause::FlippedBit, file, bit.offset, Evidence::Bit(bit)));
                }
                Salvaged::Invalid(range) => {
                    // No record was found since the previous range. So that range can only have contained
                    // records before the one that is expected now.
                    if let Some((_, next @ None)) = ranges.last_mut() {
                        *next = Some(range.expected);
                    }
                    ranges.push((range, None));
                }
                Salvaged::Unreadable { offset, len, failure } => {
                    let evidence = Evidence::Unreadable { len, failure };
                    problems.push(Problem::new(Cause::UnreadableDisk, file, offset, evidence));
                }
            }
            Ok(())
        })?;

        let records_end = found.end;
        let partial = batches.finish(&mut found, search.proven_end());
        // Correcting a bit does not help a record whose batch is lost.
        let is_partial = |seq: Seq| partial.iter().any(|valid| valid.contains(&seq));
        problems.retain(
            |problem| !matches!(problem.evidence, Evidence::Bit(bit) if bit.seq.is_some_and(is_partial)),
        );
        let has_open_batch = ends_open && partial.last().is_some_and(|last| last.end == records_end);
        if has_open_batch && ranges.last().is_none_or(|(_, next)| next.is_some()) {
            ranges.push((missing_at_end(file, records_end), None));
        }

        let is_valid = found.records + found.marks > 0;
        if is_valid {
            self.compare_with_previous(file);
        }
        problems.extend(self.check_head::<F>(file, found)?);
        for (range, next) in ranges {
            if self.is_clean_end(file, range) && !has_open_batch {
                continue;
            }
            let lost_end = next.unwrap_or(found.end).max(range.expected);
            let lost = with_batches(range.expected..lost_end, &partial);
            let cause = self.cause_of(file, range, found, lost.start)?;
            let problem = Problem::new(cause, file, range.from, Evidence::Invalid(range));
            add_invalid(&mut problems, Problem { lost, ..problem }, range);
        }

        self.add_problems(file, problems);
        if is_valid {
            self.before = Some((file, found));
        }
        Ok(())
    }

    /// Adds the problems of a file in order, and notes whether the last one reaches the end of the file.
    fn add_problems(&mut self, file: &SalvageFile, mut problems: Vec<Problem>) {
        problems.sort_by_key(|problem| problem.offset);
        let reaches_end = |problem: &Problem| match problem.evidence {
            Evidence::Invalid(range) => range.to >= file.len,
            Evidence::Unreadable { len, .. } => problem.offset + len >= file.len,
            _ => false,
        };
        let reaches_end = problems.last().is_some_and(reaches_end);
        self.problems.append(&mut problems);
        self.tail = if reaches_end { Some(self.problems.len() - 1) } else { None };
    }

    /// Finds records that are missing or repeated between the previous file and this one.
    fn compare_with_previous(&mut self, file: &'a SalvageFile) {
        let Some((before, found)) = self.before else { return };
        let end = found.end;
        let next = file.first();
        if next < end {
            let evidence = Evidence::Overlap { end };
            self.problems.push(Problem::new(Cause::MisplacedFile, file, 0, evidence));
        }
        if let Some(tail) = self.tail.and_then(|tail| self.problems.get_mut(tail)) {
            // The previous file may be a foreign one, whose name states a wrong first number. Records before
            // `end` are not lost, because an earlier file contains them.
            let start = tail.lost.start.max(end);
            tail.lost = start..next.max(start);
        } else if next > end {
            let largest = self.salvage.files().iter().map(|file| file.len).max().unwrap_or_default();
            let cause = cause_of_missing(before.len, found.records, end.until(next), largest);
            let problem = Problem::new(cause, before, before.len, Evidence::Missing { next });
            self.problems.push(Problem { lost: end..next, ..problem });
        }
    }

    /// Compares the name and the header of a file with its contents.
    fn check_head<F: Framing>(
        &self,
        file: &SalvageFile,
        found: SalvagedSegment,
    ) -> Result<Option<Problem>, InspectError> {
        let proven_first = file.proven_first;
        let contradicts_name = file.found_first.is_some();
        if contradicts_name
            || file.named_first.is_none()
            || proven_first.is_some_and(|proven| file.named_first != Some(proven))
        {
            let is_segment = proven_first.is_some() || found.records > 0;
            let cause = if is_segment { Cause::MisplacedFile } else { Cause::ForeignFile };
            return Ok(Some(Problem::new(cause, file, 0, Evidence::Name { proven_first })));
        }

        let head = self.salvage.bytes(file, 0, F::HEADER_LEN)?;
        let wrong = wrong_header::<F>(&head, file.first(), found.marks > 0);
        let Some((offset, bit)) = wrong else { return Ok(None) };
        if found.records + found.marks == 0 {
            return Ok(None);
        }
        let cause = match bit {
            Some(_) => Cause::FlippedBit,
            None if head.iter().all(|byte| *byte == 0) => Cause::ZeroedBlock,
            None => Cause::Overwritten,
        };
        Ok(Some(Problem::new(cause, file, offset, Evidence::Header { bit })))
    }

    /// Whether the bytes are preallocated zeros after the last record of the file.
    fn is_clean_end(&self, file: &SalvageFile, range: InvalidRange) -> bool {
        let next = self.salvage.files().iter().map(SalvageFile::first).find(|first| *first > file.first());
        range.is_zero && range.to >= file.len && next.is_none_or(|next| next == range.expected)
    }

    fn cause_of(
        &self,
        file: &SalvageFile,
        range: InvalidRange,
        found: SalvagedSegment,
        first_lost: Seq,
    ) -> Result<Cause, InspectError> {
        let len = usize::try_from((range.to - range.from).min(EVIDENCE_BYTES)).unwrap_or_default();
        let bytes = self.salvage.bytes(file, range.from, len)?;
        let is_last = self.salvage.files().last() == Some(file);
        let is_unproven_tail = is_last && range.to >= file.len && found.end <= first_lost;
        let is_foreign = found.records + found.marks == 0 && !file.has_magic;
        Ok(InvalidBytes { range, bytes: &bytes, is_foreign, is_unproven_tail }.cause())
    }
}

/// Returns the place of a record that is missing because the file ends inside its atomic batch.
const fn missing_at_end(file: &SalvageFile, expected: Seq) -> InvalidRange {
    InvalidRange { from: file.len, to: file.len, expected, cut_short: true, is_zero: false }
}

/// Adds the valid records that are lost with the others of their atomic batches.
fn with_batches(lost: Range<Seq>, partial: &[Range<Seq>]) -> Range<Seq> {
    let touching = partial.iter().filter(|valid| valid.end >= lost.start && valid.start <= lost.end);
    touching.fold(lost.clone(), |all, valid| all.start.min(valid.start)..all.end.max(valid.end))
}

/// Adds the problem of an invalid range. Unreadable bytes count as zeros, so they may have reported it already.
fn add_invalid(problems: &mut Vec<Problem>, problem: Problem, range: InvalidRange) {
    let is_same = |known: &&mut Problem| {
        known.cause == Cause::UnreadableDisk && (range.from..range.to).contains(&known.offset)
    };
    match problems.iter_mut().find(is_same) {
        Some(known) => known.lost = problem.lost,
        None => problems.push(problem),
    }
}

impl Problem {
    fn new(cause: Cause, file: &SalvageFile, offset: u64, evidence: Evidence) -> Self {
        Self { cause, file: file.name.clone(), offset, lost: Seq::ZERO..Seq::ZERO, evidence }
    }
}
