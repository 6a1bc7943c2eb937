//! The ticket shop of the guides. `build.rs` extracts its modules from the pages, which mark them with `ignore`.
//! The programs of the pages are doctests, and use this library.
#![allow(missing_docs, clippy::unwrap_used, reason = "the pages explain their code, and keep it short")]

#[cfg(doctest)]
mod pages;

include!(concat!(env!("OUT_DIR"), "/src.rs"));
