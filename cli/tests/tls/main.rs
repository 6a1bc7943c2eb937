//! HTTPS in the server and in its clients.
#![allow(clippy::unwrap_used, reason = "a failed `unwrap` fails the test")]

mod guide; // The commands of `docs/http-server.md`, and the shipped alerts.
#[path = "../it/program.rs"]
#[allow(dead_code, reason = "the other tests use the rest")]
mod program;
mod proxy; // `pub` and `sub` behind nginx.
mod serving; // Certificates of `serve`, their rotation, and the limits of handshakes.
