//! An embeddable, crash-safe event journal. A record that it acknowledged as durable survives a power loss.
//!
//! ```
//! use strandline::{EventDraft, EventJournal};
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let root = tempfile::tempdir()?;
//! # let path = root.path();
//! let journal = EventJournal::open(path)?;
//!
//! // Blocks until the event is on stable storage. Threads that append at the same time share the sync.
//! let seq = journal.append(EventDraft::new("order.placed", "/shop", br#"{"id":7}"#))?;
//!
//! for event in journal.events(..) {
//!     let event = event?;
//!     println!("{} {} {}", event.seq(), event.event_type(), String::from_utf8_lossy(event.payload()));
//!     # assert_eq!((event.seq(), event.payload()), (seq, &br#"{"id":7}"#[..]));
//! }
//! # assert_eq!(journal.events(..).count(), 1);
//! # Ok(())
//! # }
//! ```
//!
//! Most programs need only these types:
//!
//! | type | for |
//! |---|---|
//! | [`EventJournal`] | the open journal; its calls are those of [`Journal`] |
//! | [`EventDraft`], [`OwnedEvent`], [`Seq`] | an event to append, one that was read, and its number |
//! | [`Query`], [`Filter`], [`Selection`] | the events of some entities, forwards or backwards |
//! | [`OwnedDraft`], [`AppendError`] | the events that a decision appends, with their tags |
//! | [`Position`] | the place at which a saved state or a read model continues |
//!
//! The module [`bus`] adds durable subscribers, and the module [`session`] adds deterministic state machines.
//!
//! | to | use |
//! |---|---|
//! | open or create | [`EventJournal::open`], [`RecordJournal::open`], [`Journal::open_with`] |
//! | decide on states, and append | [`States`], [`Journal::decide_on`] |
//! | write | [`Journal::append`], [`Journal::append_all`], [`Journal::append_nowait`] and its [`Ticket`] |
//! | write all events or none | [`Journal::append_atomic`], and [`Journal::append_tagged`] with tags or a [`Condition`] |
//! | load an entity | [`Journal::select`], [`Journal::matching`] |
//! | keep a read model up to date | [`Journal::follow`] and its [`Feed`] |
//! | do the same in a task | [`Journal::append_async`] and the other calls that end in `_async` |
//! | sync, trim old records, close | [`Journal::flush`], [`Journal::trim_to`], [`Journal::close`] |
//! | change settings | the fields of [`Config`] |
//! | read while the same process writes | [`Journal::events`], [`Journal::records`], [`Journal::reader`] |
//! | wait for the records of another process | [`Follower`] |
//! | wait for another writer, or test without files | [`Directory::open_waiting`], [`Directory::in_memory`] |
//! | back up, verify or salvage a directory | [`Journal::backup`], and the module [`maintenance`] |
//!
//! The module [`core`](mod@core) decides what to write, sync and deliver, without access to files, threads or
//! clocks. A [`Performer`] turns the effects that the core requests into calls to a [`Disk`]. The crash
//! simulator runs both, and the code that opens and copies journals. It does not run this crate's threads.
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
//! exceptions are [`VerifyingReader`] and [`JournalSalvage`], which return all valid records of the files.
//!
//! The crate is tested on Linux, tested under Wine for Windows, and compiled only for macOS.

pub mod bus;
mod clock;
mod deprecated;
pub mod disk;
mod journal;
pub mod maintenance;
mod platform;
mod poisoned;
pub mod session;
mod shell;
mod store;
#[cfg(feature = "stream")]
mod stream;
mod sync;
#[cfg(all(test, strandline_shuttle))]
mod thread_tests;
mod threads;
#[doc(hidden)]
pub mod tools;

pub use clock::{random_seed, timestamp};
pub use disk::*;
pub use journal::append_all::AppendAllError;
pub use journal::commit::CommitCounts;
pub use journal::decide::loaded::Loaded;
pub use journal::decide::sets::StateSet;
pub use journal::decide::states::{State, States};
pub use journal::error::{AppendError, DecideError, FlushError};
pub use journal::read::feed::Feed;
pub use journal::read::reader::Reader;
pub use journal::read::record_iter::{OwnedEvent, RecordIter};
pub use journal::read::selection::Selection;
pub use journal::ticket::Ticket;
pub use journal::{EventJournal, Journal, RecordJournal};
pub use maintenance::*;
pub use poisoned::Poisoned;
pub use store::files::directory::Directory;
pub use store::inspect::follower::{FollowError, Follower};
pub use store::inspect::step::ReadStep;
pub use store::open::error::OpenError;
// Types of the core, so that a program needs only this crate.
pub use strandline_core::{
    Batch, Condition, Config, DraftError, Engine, Event, EventDraft, EventFraming, Events, Filter, Framing,
    InvalidPosition, JournalName, OpaqueRecord, OwnedDraft, Part, Position, Query, ReadError, ReadUpTo,
    RecordFraming, RecoveryPolicy, Report, Scope, Seq, SyncPolicy, TAG_BYTES_MAX, TAGS_MAX, Tags, Timestamp,
    Unmet, Verify,
};

#[doc(hidden)]
pub use strandline_core::{Drafts, untagged};

/// The state machines. This crate also re-exports their most important types at its root.
pub use strandline_core as core;

#[doc(hidden)]
#[allow(deprecated)]
pub use crate::deprecated::{Cut, OfflineStep, Pcpj, Pryj, PryjRecord, config};

/// Compiles the example of the README.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
