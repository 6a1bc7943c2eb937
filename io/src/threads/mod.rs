//! The threads that journals share. The library has these kinds, whose names begin with `strandline-`:
//!
//! | name | work | runs | started by |
//! |---|---|---|---|
//! | the journal's | commits and removals that no caller waits for | while it has work | [`shifts`] |
//! | `bus` | retention, and recording subscriptions | while it has work | [`shifts`], `bus/open.rs` |
//! | `standby` | starts those two, or does their work; keeps the timers of the scrubbers | one for all journals, one for all buses | [`standby`] |
//! | `worker` | waits for the disk on behalf of async tasks, writes side files, and scrubs | while it has work | [`workers`] |
//! | `verify` | verifies segments, or reads their ids | while a large journal or its server starts | `directory/open/parallel.rs` |
//! | `engine` | executes commands | while a session is open | `session/open.rs` |
//! | `snapshots` | makes snapshots | while a session is open | `session/open.rs` |
//! | `digest` | hashes events | during a check of a session | `session/check/digest.rs` |
//! | `handler` | one call of a parallel follower's handler | during that call | `event_store/named/parallel.rs` |
//! | `client` | watches the sockets and timers of a store on a server | until its last handle is dropped | `strandline-http` |
//! | `streams` | writes to the subscribers of a server | while the server serves on a multi-threaded runtime | `strandline-http` |
//! | `close` | closes a bus or session | if its own thread drops the last handle | `bus/`, `session/` |

pub(crate) mod effort;
pub(crate) mod fork;
pub(crate) mod shifts;
pub(crate) mod standby;
pub(crate) mod workers;
