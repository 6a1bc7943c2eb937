//! Writes the text of users into messages and suggested commands, so that it stays text.

use std::ffi::OsStr;
use std::fmt::Write as _;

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
    let is_plain = |c: char| c.is_alphanumeric() || "/._-+,:@%".contains(c);
    match text.to_str() {
        Some(text) if !text.is_empty() && text.chars().all(is_plain) => text.into(),
        Some(text) if !text.contains(controls_terminal) => format!("'{}'", text.replace('\'', "'\\''")),
        // Only these quotes have escapes, so only they can name bytes that a message cannot show.
        _ => {
            let mut word = String::from("$'");
            for byte in text.as_encoded_bytes() {
                match byte {
                    b' '..=b'~' if !b"'\\".contains(byte) => word.push(char::from(*byte)),
                    _ => _ = write!(word, "\\{byte:03o}"),
                }
            }
            word + "'"
        }
    }
}
