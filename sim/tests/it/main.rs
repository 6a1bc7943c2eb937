//! Tests of the simulator, in one program. Each further program would optimise the journal once more.
#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

mod applications;
mod explorer;
mod follower;
#[cfg(feature = "network")]
mod network;
mod operator;
mod program;
#[cfg(feature = "network")]
mod store;

/// Selects all seeds and scopes. Without the feature, the tests run a part of them.
const IS_FULL: bool = cfg!(feature = "slow");
