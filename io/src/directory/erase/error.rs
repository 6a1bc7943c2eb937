//! The error of an erasure.

use strandline_core::base::IoFailure;
use strandline_core::store::erase::Unerasable;

use crate::directory::files::listing::ListingError;
use crate::directory::inspect::InspectError;
use crate::directory::open::error::OpenError;

/// The error of an erasure. Unless it is [`Unfinished`](Self::Unfinished), no event has changed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum EraseError {
    /// The chosen events cannot be erased.
    #[error(transparent)]
    Refused(#[from] Unerasable),
    /// The journal does not exist, or cannot be listed.
    #[error(transparent)]
    Inspect(#[from] InspectError),
    /// The journal is corrupt, has lost files, or cannot be recovered.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// A file cannot be read, written or removed.
    #[error("{0}; {remedy}", remedy = .0.remedy())]
    Disk(IoFailure),
    /// The switch may be stored, so the journal has either all old payloads or none of them.
    #[error("the erasure is unfinished, so files may still have the payloads until you repeat the command: {0}; {remedy}", remedy = .0.remedy())]
    Unfinished(IoFailure),
}

impl From<IoFailure> for EraseError {
    fn from(failure: IoFailure) -> Self {
        Self::Disk(failure)
    }
}

impl From<ListingError> for EraseError {
    fn from(error: ListingError) -> Self {
        Self::Inspect(error.into())
    }
}
