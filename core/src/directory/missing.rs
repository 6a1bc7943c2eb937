//! The rule for losses: a known loss stays on record until a person accepts it, and each result that it affects
//! reports it.
//!
//! The record is a [`Fault`]. If opening would hide one, [`Opening`](super::Opening) refuses, or stores it in the
//! manifest. A result is complete only if nothing is [`Missing`].

use alloc::string::String;
use core::ops::Range;

use super::Fault;
use crate::storage::LOST_TYPE;
use crate::{JournalName, Seq};

/// Something that the result of an operation lacks.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Missing {
    /// The directory has a fault.
    #[error(transparent)]
    Fault(#[from] Fault),
    /// These requested records of a journal or file were trimmed before the operation began.
    #[error("{name}: records {} to {} are no longer retained", .1.start, .1.end.previous(), name = .0)]
    NotRetained(String, Range<Seq>),
    /// These records of a journal or file were trimmed during the operation.
    #[error("{name}: records {} to {} were removed before they were read", .1.start, .1.end.previous(), name = .0)]
    Removed(String, Range<Seq>),
    /// No valid copy of these records was found.
    #[error("{0}: lost {records}", records = describe_records(.1))]
    Lost(JournalName, Range<Seq>),
    /// This event is lost, so a filter cannot tell whether it matched.
    #[error("event {0} is lost, and may have matched; list all lost events with --type {LOST_TYPE}")]
    MayMatch(Seq),
    /// These records are in the files and may have been acknowledged, but nothing proves them durable.
    #[error(
        "{0}: left out {records}, which may be acknowledged, but which no mark proves durable; let a writer open or flush the journal, and run this again",
        records = describe_records(.1)
    )]
    Unproven(String, Range<Seq>),
    /// An unknown number of records is lost.
    #[error("{0}: a file is missing or unusable, so further records may be lost")]
    Unknown(JournalName),
    /// This number of valid records was not copied.
    #[error(
        "{0}: {1} valid records were not copied, because other records have their numbers; keep the old directory"
    )]
    LeftOut(JournalName, u64),
    /// This number of events was copied with another domain, type or source.
    #[error("{0}: {1} events differ from their originals")]
    Changed(JournalName, u64),
    /// This trimmed segment was kept, and is corrupt.
    #[error("{0}: {1} is corrupt, and was copied as it is; replace it with its copy from a backup")]
    CorruptKept(JournalName, String),
    /// A copy that is to replace its original lacks the records of a running writer.
    #[error(
        "a program was writing to the directory, so the copy lacks its later records; stop it, and salvage again into a new directory"
    )]
    Later,
}

/// Describes a range of records that is not empty.
#[must_use]
pub fn describe_records(range: &Range<Seq>) -> String {
    let first = range.start;
    let last = range.end.previous();
    if first == last { alloc::format!("record {first}") } else { alloc::format!("records {first} to {last}") }
}
