//! Tests the page in a browser.
#![allow(clippy::unwrap_used, reason = "a test fails at the first error")]

mod browser; // Helpers: controls Chromium over a pipe.
mod dates; // The times in the rows.
mod elsewhere;
mod entity; // The events with a tag.
mod erased; // The rows of erased events.
mod files; // The served files and their security policy.
mod links; // The selection in the address.
mod live; // The page of a running bus.
mod node; // Helpers: a backend that reports the health of a node.
mod paging; // Every retained event is reachable.
mod payloads; // Every payload can be read whole.
mod publishing; // The form stores each event once.
mod pure; // The scripts that need no document.
mod roles; // The controls for each role of a token.
mod server; // Helpers: a server for each test.
mod troubles; // The verdicts on a server that is not well.
mod verdict; // The first screen: whether the server is well.
