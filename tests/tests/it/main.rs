//! Integration tests that use several crates, in one binary.

#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

mod answer_forms;
mod corpus;
mod deciding;
mod disk_conformance;
mod every_bit;
mod every_bit_of_a_directory;
mod exports;
mod faults;
mod handles;
mod handover;
mod large_journal;
mod layers;
mod limits;
mod long_running_session;
mod long_session;
mod plain_files;
mod real_disk;
mod replaced_directory;
mod restored;
mod session_claims;
mod session_repairs;
mod size_limit;
mod snapshots;
mod tagged_drafts;
mod typed;
mod typed_values;
