//! Tests of the sample exchange: its trading, messages and sessions.
#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

mod determinism; // Events depend only on the setup and the commands.
mod floor; // Helpers that run an exchange and describe its events as text.
#[cfg(feature = "slow")]
mod generated_codec; // The exchange's codec agrees with a generated one.
mod golden; // Messages encode to known bytes.
mod losses; // The ways out for a session that has lost commands.
mod material; // Generators of random messages.
mod model; // A simple model of the exchange.
mod program; // The program: sessions that are repeated, killed and continued.
mod recorded; // Helpers for sessions on a real disk.
mod refusals; // Invalid messages, and messages of newer versions.
mod round_trips; // Messages survive encoding and decoding.
mod samples; // One message of each kind.
mod schema; // The codec matches the schema.
mod sessions; // The workload on a real disk.
mod state; // The saved state, and descriptions of messages.
mod trading; // Matching of orders, and refused commands.
