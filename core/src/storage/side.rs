//! The side files of segments, from which a large journal opens without reading its events.

pub use super::index::identities::{
    Identify, Identity, IdentityBuilder, IdentityFilter, IdentityGroup, IdentityHead, IdentityTable,
};
pub use super::index::{
    EventCache, Fingerprint, IndexComparison, IndexFile, IndexFileId, IndexHome, IndexNeed, IndexedPrefix,
    ScannedSegment, SideFile, StoredIndex, SummaryBuilder, SummaryFileId, SummaryId, SummaryRead, TierLoad,
    large,
};
pub use super::published::repeat::repeats_cloud_event;
pub use super::published::{RecentIds, Repetition};
