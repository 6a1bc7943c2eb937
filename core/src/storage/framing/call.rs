//! The id of a request, and the tag by which a server recognises its retry.

use alloc::format;
use alloc::string::String;
use core::fmt;

/// The start of the tag that a server adds to one event of each request.
const PREFIX: &str = "strandline.call:";
const DIGITS: usize = 32;

/// A random number that names an append or a turn. As text, it has 32 lower-case hexadecimal digits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct CallId(pub u128);

impl CallId {
    /// Reads the text of an id.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let is_digit = |byte: u8| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
        if text.len() != DIGITS || !text.bytes().all(is_digit) {
            return None;
        }
        u128::from_str_radix(text, 16).ok().map(Self)
    }

    /// Returns the id in a tag that has exactly the reserved form.
    #[must_use]
    pub fn of_tag(tag: &str) -> Option<Self> {
        Self::parse(tag.strip_prefix(PREFIX)?)
    }

    /// Returns the tag of this id.
    #[must_use]
    pub fn tag(self) -> String {
        format!("{PREFIX}{self}")
    }

    /// The length of such a tag, in bytes.
    pub(crate) const TAG_LEN: usize = PREFIX.len() + DIGITS;
}

impl fmt::Display for CallId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}
