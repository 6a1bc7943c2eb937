//! Decisions: a rule looks at earlier events, and its own events are appended unless those have changed.
//!
//! Each kind of decision is one async function over a [`Host`](host::Host). A thread, a task and the simulator run
//! that same function, and differ only in how their host waits.

mod cache;
mod calls;
pub(crate) mod folded;
pub(crate) mod host;
pub(crate) mod loaded;
pub(crate) mod member;
pub(crate) mod running;
pub(crate) mod sets;
pub(crate) mod states;
pub(crate) mod steps;
#[cfg(test)]
mod tests;
