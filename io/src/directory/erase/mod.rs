//! Performs the erasures that [`strandline_core::store::erase`] plans, on any disk and without threads.
//!
//! 1. **[Search](search)** and verify all files. This changes nothing, and needs no lock.
//! 2. **Recover** the journal, and close it. It then has a manifest, and ends with a mark.
//! 3. **Stage** the new segments and the manifest under temporary names, and read the segments back.
//! 4. **Remove** the torn copies and side files, so that none of them outlives the old segments.
//! 5. **Switch** to the new files. After a crash, the next writer completes the switch.

mod error;
mod perform;
mod search;

pub use error::EraseError;
pub use search::ErasePreview;
