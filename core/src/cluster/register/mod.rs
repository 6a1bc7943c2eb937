//! Decides which directory may begin, join or leave a log, so that a stopped cluster never forks.
//!
//! Each directory has a *seat*, which is a random id. It stores a *register*: the roster of all seats, and the
//! chain of epochs in which its events were numbered. The first record and the label of a log have a register too.
//!
//! 1. **A node lists itself before it serves,** and waits until the running nodes have stored that. Once it has
//!    caught up, a new seat replaces its silent namesake, or else one silent seat (`registrar.rs`). Otherwise, only a
//!    forced takeover retires a seat.
//! 2. **A node begins an empty log once all seats answer, and nobody is further** (`roll_call.rs`).
//! 3. **A deliberate act skips that wait, unless the old log contradicts it.** Going alone, erasing and a takeover
//!    *claim* the numbers that follow. A copy has no roster, and a new name keeps the old log as its proof
//!    (`departure.rs`, `takeover.rs`).
//! 4. **A directory joins only its own past,** and never an older or a closed log (`admission.rs`).
//!
//! The roster matters only for rule 2. So there is no admission to a running cluster, and a backup can join a log
//! whose nodes are all lost. Rosters are merged, and are no records of the log, because a roster that is too long
//! only costs a wait.

mod admission;
mod chain;
mod departure;
mod messages;
mod registrar;
mod roll_call;
mod roster;
mod takeover;

pub use admission::{Admitted, Candidate};
pub use departure::LogObservation;
pub use messages::{Label, Register, Report, StoredSeat};
pub use registrar::Registrar;
pub use roll_call::Beginning;
pub use roster::Seat;
pub use takeover::{Claim, Takeover};

pub(super) use messages::split_closing;
#[cfg(test)]
pub(super) use messages::{ANSWER, CLOSED, MARK, REGISTER, STORED_SEAT};

#[cfg(test)]
mod tests;
