//! Writes the text of users into messages and suggested commands, so that it stays text.

use std::ffi::OsStr;

/// Returns whether a terminal would obey the character, or change the direction of the text around it.
#[must_use]
pub fn controls_terminal(c: char) -> bool {
    let is_direction =
        matches!(c, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}' | '\u{200e}' | '\u{200f}' | '\u{61c}');
    c.is_control() || is_direction || matches!(c, '\u{2028}' | '\u{2029}')
}

/// Returns text as one word of a shell command. Adds quotes if the text needs them.
#[must_use]
pub fn shell_quoted(text: &OsStr) -> String {
    crate::platform::quoted(text)
}
