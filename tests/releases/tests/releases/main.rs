//! The two promises of `docs/upgrading.md`.
#![allow(clippy::unwrap_used, reason = "a failed `unwrap` fails the test")]

mod batches; // The stored atomic batches.
mod clients; // The released `pub` and `sub` with this server.
mod cluster; // The stored records of clusters.
mod defaults; // Directories that the defaults have produced.
mod erasure; // Erasures in the data of releases.
mod followers; // The stored checkpoints.
mod handovers; // The stored handovers of sessions.
mod interface; // Commands, flags, routes, JSON members, SSE messages and metrics.
mod manifests; // The stored manifests.
mod membership; // The stored memberships, and the log of an erased cluster.
mod nodes; // Helpers: nodes on a stored log.
mod place; // Helpers: a copy of the data of a release, and programs that run in it.
mod positions; // The saved positions.
mod probe; // Helpers: describes the interface of the programs.
mod protocol; // The stored requests and answers of a store, and its released client and server.
mod rosters; // The stored rosters, and a closed log.
mod side_files; // The stored indexes and ids.
mod stored; // The directories that releases wrote.
mod summaries; // The stored summary.
mod tags; // The stored index of tags.
mod takeovers; // The directories that may write outside their cluster.
