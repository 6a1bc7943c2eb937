//! Tests of the core in memory, without files, threads or a clock.

#![allow(clippy::unwrap_used, reason = "a failed step fails the test")]

mod arbitrary_bytes;
mod batches;
mod bus;
mod commit;
mod damage;
mod directories;
mod directory;
mod disk;
mod drafts;
mod events;
mod evidence;
mod failure;
mod frames;
mod framing;
mod golden;
mod history;
mod indexes;
mod manifest;
mod marks;
mod nodes;
mod opening;
mod own_framing;
mod preallocation;
mod reading;
mod retention;
mod room;
mod rotation;
mod round_trip;
mod salvage;
mod scanning;
mod searching;
mod selecting;
mod session;
mod side_files;
mod state;
mod tags;
mod unmarked;
mod waiting;
