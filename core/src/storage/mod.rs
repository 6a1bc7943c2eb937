//! One journal: its bytes, its commits, its recovery and its readers. `core/FORMAT.md` describes the bytes.
//!
//! | module | contents |
//! |---|---|
//! | `framing` | the bytes of records, events, tags and marks |
//! | `files`, `manifest` | the only parser of file names, and the facts that the segments cannot show |
//! | `journal` | batches, conditions, commits, rotation, rollback and trims |
//! | `recovery` | the scan, repairs and salvage; `scan/verdict.rs` tells a torn write from corruption |
//! | `scrub` | verifying the segments of a running journal |
//! | `index`, `side` | where records are, and which events match a query |
//! | `cursor`, `selection` | reading all records, or the matches of a query |
//! | `filter`, `query`, `condition` | what a reader selects, and what an append requires |
//! | `history` | whether a saved position still fits |
//! | `decide` | which events a folded state contains, and whose turn it is |
//! | `published`, `receipt` | whether an event or an append is already stored |
//!
//! # Writing and recovery
//!
//! - **The core orders the effects.** It requests an effect only after all effects that must precede it have
//!   completed. Outstanding effects can therefore run in any order, and the simulator does reorder them.
//! - **Marks prove which records were durable.** If recovery finds invalid bytes among the proven records, it
//!   reports corruption and refuses to open the journal. Invalid bytes after the proven records are a torn
//!   write, which recovery truncates. Without marks, the two cases would look the same.
//! - **A failed sync stops the journal.** After the failure, the operating system may have discarded the data.
//!   A second sync would then report success although the data never reached the disk.
//! - **Recovery rewrites the records that no mark proves.** Being able to read such a record does not show that
//!   it is durable, because it may exist only in the page cache. On ext4, even a synced rewrite can stay there,
//!   so recovery first writes these records past the cache (`io/src/platform/unix/direct.rs`).
//! - **Segments are preallocated with zeros.** A sync is faster (`docs/performance.md`) after overwriting zeros
//!   than after growing a file. A small journal preallocates little, and the amount grows with the journal. The
//!   journal removes the zeros when it needs their space. Large commits grow the file instead, because writing
//!   their bytes twice would cost more than the faster sync saves. A reopened journal preallocates only from
//!   its ninth commit on, because a short program would only write the zeros and remove them again.
//! - **An atomic batch needs no second sync.** A commit already becomes visible, or rolls back, as a whole.
//!   Only recovery needs additional information to recognise an incomplete batch, and two bits in each record
//!   provide it. A journal without batches keeps the format that older releases can open.
//! - **A condition is a query and a sequence number.** It means "no event after this number matches this
//!   query". Unlike a version number for each stream, a condition needs no stored data, and works equally for a
//!   new entity, one entity or several entities. The core checks it against the index and against the commits
//!   that are not yet written. If those commits have many events, the first check builds an index of them.
//! - **A conflict is reported only when the conflicting event is durable.** If the caller retried earlier, it
//!   could not read that event yet, and would run into the same conflict.
//!
//! # Tags and queries
//!
//! - **Tags are a field of the event, but not of a `Filter`,** because stored subscriptions would ignore them.
//!   `Tags` also carries the fact that an event is erased, so every copy of an event keeps it.
//! - **Each segment has its own index.** For each source, type, domain and tag, the index lists the events that
//!   have it. A query is a union of intersections of these lists (`index/positions.rs`). Selections, conditions
//!   and subscriptions all use this search. A trim never has to edit an index, because the index is dropped
//!   together with its segment.
//! - **Sealed segments are searched without the journal's lock.** Selections and conditions search a copy of
//!   their indexes. Only the newest segment needs the lock. A selection searches that segment in several short
//!   steps, and a condition searches it in one step.
//!
//! # Folded states
//!
//! - **A state may contain events that are not synced yet.** Otherwise, an entity would get only one decision
//!   for each sync. The core (`journal/states.rs`) checks that the state is still current at the append,
//!   invalidates it after a rollback, and names the commit that a refusal must wait for. After a rollback,
//!   states get only written events until a write succeeds, so failing appends do not invalidate them again.
//! - **The cache never changes a result.** If loading a state would fail now, for example after a trim, the
//!   cached state fails too.
//! - **Turns only save work, so they can expire.** No rule or fold runs under a lock, and plain appends ignore
//!   turns. The commit leader or the housekeeping thread passes expired turns on. A long fold prolongs its
//!   turn, because the next caller would only repeat it.

pub(crate) mod bookkeeping;
pub(crate) mod condition;
pub(crate) mod cursor;
pub mod decide;
pub(crate) mod files;
pub(crate) mod filter;
pub(crate) mod framing;
pub(crate) mod history;
pub(crate) mod index;
pub(crate) mod journal;
pub mod manifest;
pub(crate) mod published;
pub(crate) mod query;
pub mod receipt;
pub(crate) mod recovery;
pub mod scrub;
pub(crate) mod selection;
pub mod side;

pub use condition::{Condition, ConditionError, Unmet};
pub use files::{InvalidName, names};
pub use filter::Filter;
pub use framing::{
    Batch, Bounds, CallId, Checksum, DraftError, Event, EventDraft, Frame, FramingKind, LOST_TYPE, Layout,
    Links, Mark, OpaqueRecord, OwnedDraft, RESERVED_TYPES, Records, TAG_BYTES_MAX, TAGS_MAX, Tags,
};
#[cfg(feature = "serde")]
pub use framing::{DecodeError, decode_unstored};
pub use history::{History, HistoryId, InvalidHistory, InvalidPosition, Position};
pub use index::missing::{OPEN_END, Trims};
pub use index::{EventPlace, IndexBuilder, SegmentView};
pub use journal::{Accepted, AppendError, BackupPlan, Poison};
pub use query::{Query, Scope};
pub use recovery::{
    Ahead, Cause, CorrectedBit, InvalidBytes, InvalidRange, Proof, RecoveryError, Refusal, Repair,
    SalvageStep, SalvagedSegment, ScanOptions, ScanStep, SegmentReport, StartPoint, TornTail, Verdict,
    cause_of_missing, first_despite_name, newer_version, proven_first, wrong_header,
};
pub use selection::{SelectionCursor, SelectionEnd, SelectionStep};
