//! Names the likely cause of a problem in the files of a journal.

use core::fmt;

use bytes::BytesMut;

use super::is_zero;
use crate::base::config::BLOCK_BYTES;
use crate::storage::framing::BATCH_VERSION;
use crate::{Framing, Seq};

/// The likely cause of a problem.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum Cause {
    /// A crash interrupted a write that was never acknowledged.
    TornWrite,
    /// One bit changed on the disk, in memory or on the way.
    FlippedBit,
    /// Whole blocks of the disk are zero.
    ZeroedBlock,
    /// Other bytes replaced those of the journal.
    Overwritten,
    /// The end of the file is missing.
    TruncatedFile,
    /// A whole file is missing.
    MissingFile,
    /// The file has the name of another segment.
    MisplacedFile,
    /// Another program wrote the file.
    ForeignFile,
    /// The disk does not return the bytes.
    UnreadableDisk,
}

impl Cause {
    /// Returns the name of the cause in JSON.
    #[must_use]
    pub const fn label(self) -> &'static str {
        match self {
            Self::TornWrite => "torn_write",
            Self::FlippedBit => "flipped_bit",
            Self::ZeroedBlock => "zeroed_block",
            Self::Overwritten => "overwritten",
            Self::TruncatedFile => "truncated_file",
            Self::MissingFile => "missing_file",
            Self::MisplacedFile => "misplaced_file",
            Self::ForeignFile => "foreign_file",
            Self::UnreadableDisk => "unreadable_disk",
        }
    }
}

impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::TornWrite => "a crash interrupted a write",
            Self::FlippedBit => "one bit flipped",
            Self::ZeroedBlock => "a block of the disk was replaced with zeros",
            Self::Overwritten => "other bytes were written over the journal",
            Self::TruncatedFile => "the end of the file is missing",
            Self::MissingFile => "a segment file is missing",
            Self::MisplacedFile => "the file was renamed or exchanged",
            Self::ForeignFile => "the file does not belong to the journal",
            Self::UnreadableDisk => "the disk cannot read these bytes",
        })
    }
}

/// Bytes without a valid frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct InvalidRange {
    /// The offset of the first invalid frame.
    pub from: u64,
    /// The offset of the next valid frame, or the end of the file.
    pub to: u64,
    /// The sequence number of the record that was expected at `from`.
    pub expected: Seq,
    /// Whether the file ends inside the frame that begins at `from`.
    pub cut_short: bool,
    /// Whether all bytes are zero. At the end of a segment, these are preallocated zeros.
    pub is_zero: bool,
}

/// Invalid bytes, and the evidence for their cause.
#[derive(Clone, Copy, Debug)]
pub struct InvalidBytes<'a> {
    /// The position of the invalid bytes.
    pub range: InvalidRange,
    /// The invalid bytes from `range.from`. The first MiB is enough.
    pub bytes: &'a [u8],
    /// Whether the file has no valid frame at all, and does not begin like a segment.
    pub is_foreign: bool,
    /// Whether the bytes are at the end of the last segment, and nothing proves that they were durable.
    pub is_unproven_tail: bool,
}

impl InvalidBytes<'_> {
    /// Returns the likely cause.
    #[must_use]
    pub fn cause(&self) -> Cause {
        if self.is_foreign && !is_zero(self.bytes) {
            Cause::ForeignFile
        } else if self.is_unproven_tail {
            Cause::TornWrite
        } else if self.has_zero_block() {
            Cause::ZeroedBlock
        } else if self.range.cut_short {
            Cause::TruncatedFile
        } else {
            Cause::Overwritten
        }
    }

    /// Whether the invalid bytes of some aligned block are all zero.
    fn has_zero_block(&self) -> bool {
        let into_block = usize::try_from(self.range.from % BLOCK_BYTES).unwrap_or_default();
        let block = usize::try_from(BLOCK_BYTES).unwrap_or(usize::MAX);
        let (start, rest) = self.bytes.split_at_checked(block - into_block).unwrap_or((self.bytes, &[]));
        let is_zero_block = |bytes: &[u8]| !bytes.is_empty() && is_zero(bytes);
        // The invalid bytes can begin in the middle of a block.
        is_zero_block(start) || rest.chunks(block).any(is_zero_block)
    }
}

/// Returns the likely cause if records are missing after a file that ends with a valid frame. If the missing
/// records would fit into the file, its end was probably truncated. Otherwise, a whole file is missing.
/// `file_bytes_max` is the length of the largest file of the journal.
#[must_use]
pub fn cause_of_missing(file_bytes: u64, records: u64, missing: u64, file_bytes_max: u64) -> Cause {
    let missing_bytes = (file_bytes / records.max(1)).saturating_mul(missing);
    // Segments differ slightly in size, because a record is never divided between two of them.
    let limit = file_bytes_max.saturating_add(file_bytes_max / 16);
    if file_bytes.saturating_add(missing_bytes) <= limit { Cause::TruncatedFile } else { Cause::MissingFile }
}

/// Compares the header of a segment with the one that its first record requires, because the header has no
/// checksum. Returns the offset of the first wrong byte, and the wrong bit if there is only one.
#[must_use]
pub fn wrong_header<F: Framing>(head: &[u8], first: Seq, has_marks: bool) -> Option<(u64, Option<u8>)> {
    // Marks are the same in versions 2 and 3, so the header that is most alike counts.
    let versions: &[u8] = if has_marks { &[2, BATCH_VERSION] } else { &[1] };
    let headers = versions.iter().map(|version| {
        let mut header = BytesMut::with_capacity(F::HEADER_LEN);
        F::encode_header(*version, first, &mut header);
        header
    });
    let header =
        headers.min_by_key(|header| differing_bits(header, head).map(u8::count_ones).sum::<u32>())?;

    let mut wrong = differing_bits(&header, head).zip(0..).filter(|(bits, _)| *bits != 0);
    let (bits, offset) = wrong.next()?;
    let is_single = bits.count_ones() == 1 && wrong.next().is_none();
    let bit = is_single.then(|| u8::try_from(bits.trailing_zeros()).unwrap_or_default());
    Some((offset, bit))
}

/// Returns, for each offset, the bits in which the bytes differ.
fn differing_bits(wanted: &[u8], found: &[u8]) -> impl Iterator<Item = u8> {
    wanted.iter().zip(found).map(|(wanted, found)| wanted ^ found)
}
