//! The result of a scan, as fields for programs and as messages for people.

use alloc::vec::Vec;

use super::verdict::Diagnosis;
use crate::base::IoFailure;
use crate::storage::Mark;
use crate::{SegmentId, Seq, Timestamp};

/// The result of a scan.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report {
    /// All scanned segments in order. The last one may be incomplete, because the scan stops at the first
    /// failure.
    pub segments: Vec<SegmentReport>,
    /// The oldest retained sequence number.
    pub first: Seq,
    /// The exclusive end of the valid records.
    pub end: Seq,
    /// Every record before this number is proven durable, by a mark or by a later segment.
    pub proven_end: Seq,
    /// A time that no event exceeds. `None` if there are no events, or the framing has no times.
    pub latest: Option<Timestamp>,
    /// The verdict on the journal.
    pub verdict: Verdict,
    /// The changes that recovery made. Empty after a scan alone.
    pub repair: Repair,
    /// Details of the last segment, for recovery.
    pub(crate) last: Option<LastSegment>,
    /// The start of the journal according to its marks. `None` if it has none.
    pub(crate) stated_first: Option<Seq>,
    /// The latest time of an event that a later mark understates.
    pub(crate) understated: Option<Timestamp>,
    /// Whether the torn tail is longer than its first frame and a mark, so that it may have valid records.
    pub(crate) has_long_tail: bool,
}

impl Report {
    /// The number of retained records.
    #[must_use]
    pub const fn records(&self) -> u64 {
        self.first.until(self.end)
    }

    /// The number of valid records at the end that no mark proves. They might not be durable.
    #[must_use]
    pub const fn unproven(&self) -> u64 {
        self.proven_end.until(self.end)
    }
}

/// The result of scanning one segment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SegmentReport {
    /// The id of the segment.
    pub id: SegmentId,
    /// The format version, or 0 if the file is too short for it.
    pub version: u8,
    /// The sequence number of the first record.
    pub first: Seq,
    /// The exclusive end of the valid records.
    pub end: Seq,
    /// The number of valid marks. A mark is a frame that states which records were durable when it was
    /// written.
    pub marks: u64,
    /// Bytes of the header and of valid frames.
    pub bytes: u64,
    /// Length of the file in bytes.
    pub file_bytes: u64,
    /// The proof that the records were durable.
    pub proof: Proof,
    /// The matching row of the verdict table. `None` if the table was not used, usually because all frames
    /// are valid.
    pub diagnosis: Option<Diagnosis>,
}

/// The proof that the records of a segment were durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Proof {
    /// There is a next segment. It is created only after this one was synced.
    Successor,
    /// The newest mark.
    Mark {
        /// The offset of the mark in the file.
        offset: u64,
        /// The exclusive end of the records that the mark proves.
        durable_end: Seq,
    },
    /// No proof, for example because version 1 has no marks.
    Nothing,
}

/// The verdict on a journal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// All frames up to the end are valid.
    Sound,
    /// The tail is torn. Opening the journal for writing truncates it.
    TornTail(TornTail),
    /// The journal is corrupt, or this version cannot read it. Opening it changes no file.
    Refused(Refusal),
}

impl core::fmt::Display for Verdict {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        match self {
            Self::Sound => f.write_str("sound"),
            Self::TornTail(tail) => write!(f, "torn: {tail}"),
            Self::Refused(refusal) => write!(f, "refused: {refusal}"),
        }
    }
}

/// Invalid bytes at the end of the journal that recovery truncates, because a crash probably left them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TornTail {
    /// The segment that ends with the torn tail.
    pub segment: SegmentId,
    /// The offset of the first invalid byte, where the file is truncated.
    pub offset: u64,
    /// The number of truncated bytes, without preallocated zeros.
    pub bytes: u64,
    /// The sequence number of the first lost record, if the tail contained a record.
    pub first_lost: Seq,
    /// The matching row of the verdict table.
    pub diagnosis: Diagnosis,
}

impl core::fmt::Display for TornTail {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        write!(
            f,
            "segment {}: {} bytes at offset {} are a torn tail ({}); the first lost sequence number is {}",
            self.segment,
            self.bytes,
            self.offset,
            self.diagnosis.meaning(true),
            self.first_lost
        )
    }
}

/// The changes that recovery made.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Repair {
    /// Whether a torn tail was truncated.
    pub truncated: bool,
    /// Whether the truncated bytes were copied to a separate file. `false` if there was no space.
    pub set_aside: bool,
    /// The number of older copies of torn tails that were removed. A journal keeps only the newest few.
    pub copies_removed: u32,
    /// The number of bytes that were written and synced again, because no mark proved them.
    pub rewritten: u64,
}

/// Why a journal is refused. A refusal changes no file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Refusal {
    /// The file does not begin with the magic number of a segment.
    #[error(
        "segment {segment}: the file does not begin with {expected}, so it is not a segment of this journal; move it away, or choose another journal"
    )]
    Magic {
        /// The segment.
        segment: SegmentId,
        /// The magic number of the journal's framing.
        expected: &'static str,
    },
    /// This program does not support the format version.
    #[error(
        "segment {segment}: format version {version} is not supported by this program, which reads events up to version 4 and opaque records up to version 3; use a newer program"
    )]
    UnsupportedVersion {
        /// The segment.
        segment: SegmentId,
        /// The unsupported version.
        version: u16,
    },
    /// The header does not match the file name, or a reserved byte is not zero.
    #[error(
        "segment {segment}: byte {offset} of the header does not match the file name; restore the file name or the header"
    )]
    HeaderMismatch {
        /// The segment.
        segment: SegmentId,
        /// The offset of the first different byte.
        offset: u64,
    },
    /// Records are missing between two segments.
    #[error("records {missing} to {} are missing between the segments {segment} and {next}; restore the missing segment, or move the files before {next} out of the directory to open the journal without their records", next.0.previous())]
    MissingRecords {
        /// The segment before the missing records.
        segment: SegmentId,
        /// The first missing sequence number.
        missing: Seq,
        /// The segment after the missing records.
        next: SegmentId,
    },
    /// Two segments contain the same sequence numbers.
    #[error("segments {segment} and {next} overlap, because the first one contains the records up to {}; move away the file that does not belong here", end.previous())]
    Overlap {
        /// The first of the two segments.
        segment: SegmentId,
        /// The exclusive end of its records.
        end: Seq,
        /// The second segment.
        next: SegmentId,
    },
    /// A version 1 file contains a mark, although this version has no marks.
    #[error(
        "segment {segment}: a version 1 file has a valid mark at offset {offset}, so its version number is corrupt; restore the file from a copy"
    )]
    MarkInVersion1 {
        /// The segment.
        segment: SegmentId,
        /// The offset of the mark.
        offset: u64,
    },
    /// A frame is invalid, and the verdict table requires a refusal.
    #[error("segment {segment}: corrupt at offset {offset}, where record {expected} was expected ({}){}", diagnosis.meaning(proof.is_some()), Proven(*proof))]
    Corrupt {
        /// The segment.
        segment: SegmentId,
        /// The offset of the first invalid byte.
        offset: u64,
        /// The sequence number of the expected record.
        expected: Seq,
        /// The matching row of the verdict table.
        diagnosis: Diagnosis,
        /// The mark that proves the corruption. Only for [`Diagnosis::ProvenDurable`].
        proof: Option<Mark>,
    },
    /// A read failed. This never counts as a torn write.
    #[error("segment {segment}, offset {offset}: {failure}; {}", failure.remedy())]
    Unreadable {
        /// The segment.
        segment: SegmentId,
        /// The offset where the read began.
        offset: u64,
        /// The cause of the failure.
        failure: IoFailure,
    },
    /// Another program shortened the file during the scan.
    #[error(
        "segment {segment}: another program shortened the file to {len} bytes during the scan; try again"
    )]
    Shrank {
        /// The segment.
        segment: SegmentId,
        /// The length of the file after it was shortened.
        len: u64,
    },
}

impl Refusal {
    /// Returns the affected segment.
    #[must_use]
    pub const fn segment(&self) -> SegmentId {
        match self {
            Self::Magic { segment, .. }
            | Self::UnsupportedVersion { segment, .. }
            | Self::HeaderMismatch { segment, .. }
            | Self::MissingRecords { segment, .. }
            | Self::Overlap { segment, .. }
            | Self::MarkInVersion1 { segment, .. }
            | Self::Corrupt { segment, .. }
            | Self::Unreadable { segment, .. }
            | Self::Shrank { segment, .. } => *segment,
        }
    }

    /// Returns the row of the verdict table. `None` if the table was not used.
    #[must_use]
    pub const fn diagnosis(&self) -> Option<Diagnosis> {
        match self {
            Self::Corrupt { diagnosis, .. } => Some(*diagnosis),
            _ => None,
        }
    }
}

/// Displays the mark that proves the corruption, and the ways to repair the journal.
struct Proven(Option<Mark>);

impl core::fmt::Display for Proven {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        if let Some(mark) = self.0 {
            write!(
                f,
                "; the mark at offset {} proves that every record before {} was durable. If this directory is a raw \
                 copy of a journal that was open for writing, copy it again with `strandline backup`",
                mark.offset, mark.durable_end
            )?;
        }
        f.write_str(
            ". Restore the segment from a copy, or run `strandline doctor`, which lists every way out",
        )
    }
}

/// Details of the last segment, for recovery.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LastSegment {
    /// The last frame, if it is a mark.
    pub(crate) last_mark: Option<Mark>,
    /// The offset from which recovery rewrites the records. All records before it are proven durable by a
    /// mark. 0 if no mark proves a record.
    pub(crate) proven_bytes: u64,
    /// Length of the file in bytes.
    pub(crate) file_bytes: u64,
}
