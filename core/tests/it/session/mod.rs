//! Tests of sessions.

mod checking;
mod harness;
mod opening;
mod resuming;
mod running;
mod snapshots;
