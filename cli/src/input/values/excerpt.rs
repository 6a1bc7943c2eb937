//! Shows a part of the input in a message.

use std::fmt::Write as _;

/// The maximum number of bytes to show on each side of a fault.
const SHOWN_BYTES: usize = 32;

/// Returns the text around an offset, in quotes and with escapes for everything that is not printable.
pub(crate) fn excerpt(text: &[u8], at: usize) -> String {
    let is_inside_character = |at: &usize| text.get(*at).is_some_and(|byte| byte & 0xc0 == 0x80);
    let boundary =
        |at: usize| (at..at + 3).find(|at| !is_inside_character(at)).unwrap_or(at + 3).min(text.len());
    let start = if at > SHOWN_BYTES { boundary(at - SHOWN_BYTES) } else { 0 };
    let end = boundary(start + 2 * SHOWN_BYTES);

    let mut shown = String::from(if start > 0 { "`…" } else { "`" });
    for chunk in text[start..end].trim_ascii().utf8_chunks() {
        for c in chunk.valid().chars() {
            if matches!(c, '"' | '\'' | '\\') { shown.push(c) } else { shown.extend(c.escape_debug()) }
        }
        for byte in chunk.invalid() {
            let _ = write!(shown, "\\x{byte:02x}");
        }
    }
    shown + if end < text.len() { "…`" } else { "`" }
}
