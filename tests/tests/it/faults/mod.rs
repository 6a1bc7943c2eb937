//! Faults of other journals, according to public reports. Each test reproduces one of these faults in the
//! smallest scenario for this journal.
//!
//! The number in a test's name is its row in this folder's `README.md`, which links to the report.

mod boundaries;
mod commits;
mod cost;
mod failed_syncs;
mod formats;
mod gate;
pub(crate) mod lab;
mod lengths;
mod locks;
mod no_space;
mod readers;
mod repair;
mod rot;
mod segments;
mod stuck_sectors;
mod subscribers;
mod torn_tails;
