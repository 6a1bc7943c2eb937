//! The log below an [`EventStore`](crate::EventStore). The crate's root has these names too.
//!
//! Use a [`Journal`] directly for a write-ahead log of opaque records, for several journals in one directory, for bulk
//! loads and weaker sync policies, and to trim or back up a store.
//!
//! | to | use |
//! |---|---|
//! | open or create | [`EventJournal::open`], [`RecordJournal::open`], [`Journal::open_with`] |
//! | write | [`Journal::append`], [`Journal::append_all`], [`Journal::append_nowait`] and its [`Ticket`] |
//! | write all records or none | [`Journal::append_atomic`], and [`Journal::append_tagged`] with tags or a [`Condition`] |
//! | sync, trim old records, back up | [`Journal::flush`], [`Journal::trim_to`], [`Journal::backup`] |
//! | read while the same process writes | [`Journal::events`], [`Journal::records`], [`Journal::reader`] |
//! | wait for the records of another process | [`Follower`] |
//!
//! Threads that wait for their appends take turns as the leader. The leader writes and syncs one commit,
//! which contains the waiting records of all threads.
//!
//! # Sync policies
//!
//! A record is *written* when the operating system has accepted it, and *durable* when it is on stable
//! storage.
//!
//! | [`SyncPolicy`] | acknowledged when | lost in a process kill | lost in a power loss |
//! |---|---|---|---|
//! | `Always` (default) | durable | no acknowledged record | no acknowledged record |
//! | `Interval { ms }` | written | no acknowledged record | records of the last interval |
//! | `Never` | written | no acknowledged record | records since the last flush or the last new segment |
//!
//! Under every policy, readers receive only durable records unless they ask for [`ReadUpTo::Written`]. The
//! exceptions are [`VerifyingReader`](crate::VerifyingReader) and [`JournalSalvage`](crate::JournalSalvage), which
//! return all valid records of the files.

pub use strandline_core::{
    Batch, Condition, DraftError, Event, EventDraft, EventFraming, Framing, JournalName, OpaqueRecord,
    ReadError, ReadUpTo, RecordFraming, RecoveryPolicy, Report, SyncPolicy, Unmet,
};

pub use crate::directory::inspect::follower::{FollowError, Follower};
pub use crate::directory::inspect::step::ReadStep;
pub use crate::directory::open::error::OpenError;
pub use crate::journal::append::all::AppendAllError;
pub use crate::journal::commit::CommitCounts;
pub use crate::journal::error::{AppendError, DecideError, FlushError};
pub use crate::journal::read::feed::Feed;
pub use crate::journal::read::reader::Reader;
pub use crate::journal::read::record_iter::RecordIter;
pub use crate::journal::read::selection::Selection;
pub use crate::journal::ticket::Ticket;
pub use crate::journal::{EventJournal, Journal, RecordJournal};
pub use crate::poisoned::Poisoned;
