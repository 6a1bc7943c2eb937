//! Numbers, times, settings and effects, which all layers use.

pub(crate) mod config;
#[doc(hidden)]
pub mod content;
pub(crate) mod effect;
pub(crate) mod failure;
pub mod sbe;
pub(crate) mod seq;
pub(crate) mod time;
