//! Decides which directory may begin, join or leave a log, so that a stopped cluster never forks.
//!
//! Each directory has a *seat*, which is a random id. It stores a *register*: the roster of all seats, and the
//! chain of epochs in which its events were numbered. The first record and the label of a log have a register too.
//!
//! 1. **Only a takeover lets a directory write outside its log.** It catches up, closes the log, and then *claims* the
//!    numbers that follow. That is stored in the chain of this one directory, until it joins a log (`takeover.rs`).
//! 2. **A directory joins only its own past,** and never an older or a closed log (`admission.rs`).
//! 3. **A log that the directory has not served before counts as lost,** unless a running member serves it
//!    (`registrar/entry.rs`). The node then waits until all seats answer, and no node is further. Only a claim skips the
//!    missing seats (`roll_call.rs`).
//! 4. **A node lists itself before it serves,** and waits until the running nodes have stored that. Once it has
//!    caught up, a new seat replaces its silent namesake, or else one silent seat (`registrar/`). Otherwise, only a
//!    forced takeover retires a seat.
//!
//! Rosters are merged, and are not records of the log, because a roster that is too long only costs a wait. Any client can
//! remove or overwrite a label, so a label never permits anything.

mod admission;
mod chain;
mod closing;
mod messages;
mod registrar;
mod roll_call;
mod roster;
mod stored_seat;
mod takeover;

pub use admission::{Admitted, Candidate};
pub use closing::closer_of;
pub use messages::{Label, Register, Report};
pub use registrar::Registrar;
pub use roll_call::Beginning;
pub use roster::Seat;
pub use stored_seat::StoredSeat;
pub use takeover::{Claim, GivenUp, PreparedTakeover, Takeover};

pub(super) use admission::{OTHER_CLUSTER, register_in_start};
pub(super) use closing::split_closing;
#[cfg(test)]
pub(super) use messages::{ANSWER, CLOSED, MARK, REGISTER, SERVED, STORED_SEAT};

#[cfg(test)]
mod tests;
