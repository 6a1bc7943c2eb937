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
mod pure; // The scripts that need no document.
mod roles; // The controls for each role of a token.
mod server; // Helpers: a server for each test.
mod verdict; // The first screen: whether the server is well.
