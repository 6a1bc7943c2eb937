//! Tests of the core in memory, without files, threads or a clock.

#![allow(clippy::unwrap_used, reason = "a failed step fails the test")]

mod arbitrary_bytes;
mod batches;
mod bus;
mod commit;
mod damage;
mod deciding;
mod directories;
mod directory;
mod disk;
mod drafts;
mod events;
mod evidence;
mod failure;
mod feeds;
mod frames;
mod framing;
mod golden;
mod history;
mod indexes;
mod losses;
mod manifest;
mod marks;
mod moments;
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
mod store;
mod tags;
mod unmarked;
mod waiting;
