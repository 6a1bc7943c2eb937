//! A store of events: what its calls return, whether it is in a directory or on a server.
//!
//! | module | contents |
//! |---|---|
//! | `message`, `failure`, `id` | the one request of a store, its answer, and how it can fail |
//! | `look_up`, `source`, `cursor` | answering that request from a journal |
//! | `forgery` | the events that only followers and erasures may write |
//! | `once` | whether a decision repeats the request of a client |
//! | `feed` | following a query in an open journal |
//! | `model` | where the runner of a read model continues |
//! | `outage` | which failures of its store that runner and a named follower outlast |
//! | `named` | when a named follower claims, works and stores a checkpoint, and what a trim means for it |
//! | `erase` | which payloads an erasure removes, from which files, and the new segments |
//!
//! # Requests
//!
//! - **There is one request:** return the events after these positions, and if there are none, append. A rule
//!   runs on the cached state, and this request checks that the state was current. If it was not, the answer
//!   contains the missing events. Selections of a directory use the same lookup (`look_up.rs`), so that a
//!   directory and a server return the same pages and errors.
//! - **One trait drives every selection** (`source.rs`). Selections, feeds, lookups and inspections differ only
//!   in their `Source`.
//! - **A tag recognises a repeated append.** It is stored and replicated atomically with the events, and the
//!   index and conditions already handle it. A table of request ids would need its own file, log record and
//!   recovery.
//! - **A cluster names a position by a digest of its event.** The alternative is one history for all nodes. But
//!   that history would have to survive trims of the log. Clients of a
//!   single server use digests for their cached states too. So they notice if another tool has replaced the
//!   files of the server with an older copy. A directory checks a digest with the same lookup, and continues
//!   with its own position of that event (`io/src/journal/read/digests.rs`).
//!
//! # Named followers
//!
//! - **A follower is a client.** Its checkpoints are ordinary events under a condition, so backups, restores
//!   and clusters need nothing new. The subscriptions of a bus do not fit: they lack tags, the
//!   newest connection evicts the holder, and a plain directory has no bus.
//! - **Its steps are async functions of the core,** over a trait with reads, appends and waits
//!   (`named/store.rs`). Rust awaits them. Python polls them, and performs each call that they post. So both
//!   languages, the commands and the simulator run the same code.
//! - **A query can hide their bookkeeping,** and the handles of programs ask for that. The index leaves it out, so
//!   limits, conditions, feeds and cached states agree. A query shows it by default, because digests, landmarks and
//!   clients of 0.7.0 need every event.
//! - **Only pending work proves that a holder is gone.** Heartbeats would make an idle store grow, and a lease
//!   would need clocks that agree.
//!
//! # Erasure
//!
//! - **An erasure replaces files as a copy does, in a stopped directory.** In a running store, it would have to reach open
//!   files, caches and reads in flight. In a running cluster, the files of NATS would keep the bytes. It
//!   removes no event and no tag, because a hole counts as corruption, and a taken name would become free.

mod cursor;
pub mod erase;
mod failure;
pub mod feed;
mod forgery;
mod id;
mod look_up;
mod message;
mod model;
pub mod named;
mod once;
mod outage;
mod source;

pub use cursor::{KnownCursors, is_cursor, position_beside, position_from_words, position_to_words};
pub use failure::{Cause, Failure, Sender};
pub use forgery::check_unforged;
pub use id::{EventIds, StoreId};
pub use look_up::{LookedUp, Place, look_up};
pub use message::{
    After, Append, EventPositions, InvalidRequest, Page, Read, Request, StoreAnswer, check_own_tags,
};
pub use model::ModelRun;
pub use once::{RequestEvent, RequestId, ReusedId};
pub use source::{Source, Stop};
