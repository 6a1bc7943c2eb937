//! The log below an [`EventStore`](crate::EventStore). The crate's root has its handles and readers.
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
//! exceptions are [`VerifyingReader`](crate::VerifyingReader) and [`JournalSalvage`](crate::maintenance::JournalSalvage), which
//! return all valid records of the files.
//!
//! [`Journal`]: crate::Journal
//! [`EventJournal::open`]: crate::EventJournal::open
//! [`RecordJournal::open`]: crate::RecordJournal::open
//! [`Journal::open_with`]: crate::Journal::open_with
//! [`Journal::append`]: crate::Journal::append
//! [`Journal::append_all`]: crate::Journal::append_all
//! [`Journal::append_nowait`]: crate::Journal::append_nowait
//! [`Journal::append_atomic`]: crate::Journal::append_atomic
//! [`Journal::append_tagged`]: crate::Journal::append_tagged
//! [`Condition`]: crate::Condition
//! [`Journal::flush`]: crate::Journal::flush
//! [`Journal::trim_to`]: crate::Journal::trim_to
//! [`Journal::backup`]: crate::Journal::backup
//! [`Journal::events`]: crate::Journal::events
//! [`Journal::records`]: crate::Journal::records
//! [`Journal::reader`]: crate::Journal::reader
//! [`Follower`]: crate::Follower
//! [`SyncPolicy`]: crate::SyncPolicy
//! [`ReadUpTo::Written`]: crate::ReadUpTo::Written

pub use strandline_core::Framing;
pub use strandline_core::storage::{Batch, OpaqueRecord, TAG_BYTES_MAX, TAGS_MAX, Unmet};

pub use crate::journal::append::all::AppendAllError;
pub use crate::journal::error::{DecideError, FlushError};
pub use crate::journal::read::feed::Feed;
pub use crate::journal::read::record_iter::RecordIter;
pub use crate::journal::ticket::Ticket;
