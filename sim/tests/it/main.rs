//! Tests of the simulator, in one program. Each further program would optimise the journal once more.
#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

mod applications;
mod explorer;
mod follower;
#[cfg(feature = "network")]
mod network;
mod program;
