//! Released names that have other names now, or that no command uses. `docs/upgrading-from-249e39d.md` lists
//! those without an alias.
#![allow(deprecated, reason = "old names refer to each other")]

pub(crate) mod event_reader;
pub mod lines;

#[doc(hidden)]
#[deprecated = "use `input::units::parse_duration`"]
pub mod duration {
    pub fn parse_ms(text: &str) -> Result<u64, String> {
        crate::input::units::parse_duration(text)
    }
}

#[doc(hidden)]
#[deprecated = "use `input::units::parse_size`"]
pub mod size {
    pub fn parse(text: &str) -> Result<u64, String> {
        crate::input::units::parse_size(text)
    }
}

#[doc(hidden)]
#[deprecated = "use `input::event_lines`"]
pub mod event_lines {
    pub use crate::input::event_lines::*;
}
