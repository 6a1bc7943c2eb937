//! Tests of sessions and event buses on several nodes, with a log in memory. The feature `nats` adds tests
//! with real servers. CI finds those by `jetstream::` or `with_nats` in their names.
#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

mod bus;
mod contract;
mod engine;
#[cfg(feature = "nats")]
mod jetstream;
mod nodes;
mod store;
