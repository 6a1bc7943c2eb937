//! Summarises the valid records of a file, to distinguish removed bytes from misplaced records.

use alloc::vec::Vec;
use core::ops::Range;

use crate::Seq;

/// The most runs that are remembered. After them, no jump of the numbers is accepted.
const RUNS_MAX: usize = 1 << 20;
/// The number of later runs with which a run is compared.
const COMPARED_MAX: usize = 256;

/// Adjacent valid frames whose records have consecutive numbers.
#[derive(Debug)]
pub(super) struct Run {
    pub(super) bytes: Range<u64>,
    pub(super) numbers: Range<Seq>,
    /// Whether one of the frames is a mark with the salt of the segment.
    pub(super) has_own_mark: bool,
}

/// The runs of a file, in the order of their offsets.
#[derive(Debug, Default)]
pub(super) struct Runs {
    runs: Vec<Run>,
    pub(super) is_complete: bool,
}

impl Runs {
    pub(super) fn add_record(&mut self, bytes: Range<u64>, seq: Seq) {
        if let Some(run) = self.runs.last_mut()
            && run.bytes.end == bytes.start
            && run.numbers.end == seq
        {
            run.bytes.end = bytes.end;
            run.numbers.end = seq.next();
        } else if self.runs.len() < RUNS_MAX {
            self.runs.push(Run { bytes, numbers: seq..seq.next(), has_own_mark: false });
        }
    }

    pub(super) fn add_mark(&mut self, bytes: Range<u64>, is_own: bool) {
        if let Some(run) = self.runs.last_mut()
            && run.bytes.end == bytes.start
        {
            run.bytes.end = bytes.end;
            run.has_own_mark |= is_own;
        }
    }

    /// Returns the run that contains the offset `at`, and the later ones.
    pub(super) fn split(&self, at: u64) -> Option<(&Run, &[Run])> {
        let index = self.runs.partition_point(|run| run.bytes.end <= at);
        self.runs.get(index..)?.split_first().filter(|(run, _)| run.bytes.contains(&at))
    }

    /// Whether a jump from `expected` to the record `seq` at `at` loses as many later records as it gains.
    pub(super) fn is_misplaced(&self, at: u64, seq: Seq, expected: Seq) -> bool {
        let Some((run, later)) = self.split(at) else { return false };
        let end = run.numbers.end;
        let lost = |other: &Run| other.numbers.start.max(expected).until(other.numbers.end.min(end));
        later.iter().take(COMPARED_MAX).map(lost).sum::<u64>() >= seq.until(end)
    }
}
