//! Sequence numbers, and the ids of segments and commits.

use core::fmt;

/// The sequence number of a record, or an exclusive end (one past the last record).
///
/// Numbers have no gaps. The highest number of a record is [`Seq::LAST`], so that there is also a number for
/// its exclusive end.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Seq(u64);

impl Seq {
    /// The lowest sequence number.
    pub const ZERO: Self = Self(0);
    /// The highest number of a record. After this record, the journal refuses appends.
    pub const LAST: Self = Self(u64::MAX - 1);

    /// Creates a sequence number.
    #[must_use]
    pub const fn new(value: u64) -> Self {
        Self(value)
    }

    /// Returns the number.
    #[must_use]
    pub const fn get(self) -> u64 {
        self.0
    }

    /// Returns the next number, but at most `u64::MAX`, which no record can have.
    #[must_use]
    pub const fn next(self) -> Self {
        Self(self.0.saturating_add(1))
    }

    /// Returns the previous number, or 0 for 0. For an exclusive end, this is the number of the last record.
    #[must_use]
    pub const fn previous(self) -> Self {
        Self(self.0.saturating_sub(1))
    }

    /// Returns the number of records in `self..end`. Zero if `end` is smaller.
    #[must_use]
    pub const fn until(self, end: Self) -> u64 {
        end.0.saturating_sub(self.0)
    }
}

impl fmt::Display for Seq {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

impl From<u64> for Seq {
    fn from(value: u64) -> Self {
        Self(value)
    }
}

/// Identifies a segment by the sequence number of its first record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SegmentId(pub Seq);

impl fmt::Display for SegmentId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:020}", self.0.get())
    }
}

/// Identifies a commit: the records that the journal writes together.
///
/// To wait until a record is durable, use its commit id and not its sequence number. A rollback discards a
/// commit that ran out of space or open files. The journal then reuses its sequence numbers, but never its
/// commit id.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CommitId(u64);

impl CommitId {
    /// Creates a commit id.
    #[must_use]
    pub const fn new(value: u64) -> Self {
        Self(value)
    }

    /// Returns the number.
    #[must_use]
    pub const fn get(self) -> u64 {
        self.0
    }

    pub(crate) const fn next(self) -> Self {
        Self(self.0 + 1)
    }
}
