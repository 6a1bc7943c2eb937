//! The examples of the released crates' READMEs, as doctests.
#![cfg(doctest)]

#[doc = include_str!("release/io/README.md")]
struct Library;

#[doc = include_str!("release/http/README.md")]
struct Http;

#[doc = include_str!("release/sim/README.md")]
struct Simulator;
