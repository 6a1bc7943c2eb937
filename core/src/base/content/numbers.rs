//! Finds the numbers in JSON that a parser changes, because it reads them as 64-bit floats.

use alloc::format;
use alloc::vec::Vec;

use serde::de::IgnoredAny;
use serde_json::Deserializer;

use super::json::is_same_value;

/// Returns each number that differs from the shortest notation of its nearest float, together with that float.
#[must_use]
pub fn rounded_numbers(json: &[u8]) -> Vec<(f64, &str)> {
    let mut numbers = Vec::new();
    let mut rest = json;
    while let Some((token, after)) = token_len(rest).and_then(|len| rest.split_at_checked(len)) {
        numbers.extend(rounded(token));
        rest = after;
    }
    numbers
}

/// Returns the length of the first string or number, and 1 for any other byte.
fn token_len(json: &[u8]) -> Option<usize> {
    match json.first()? {
        b'"' => {
            let mut values = Deserializer::from_slice(json).into_iter::<IgnoredAny>();
            values.next()?.ok()?;
            Some(values.byte_offset())
        }
        b'-' | b'0'..=b'9' => Some(json.iter().take_while(|byte| b"0123456789.-+eE".contains(byte)).count()),
        _ => Some(1),
    }
}

fn rounded(token: &[u8]) -> Option<(f64, &str)> {
    // A float keeps any 15 digits, unless an exponent takes them out of its range.
    let is_short = || token.len() <= 15 && !token.iter().any(|byte| matches!(byte, b'e' | b'E'));
    if !matches!(token.first(), Some(b'-' | b'0'..=b'9')) || is_short() {
        return None;
    }
    let text = str::from_utf8(token).ok()?;
    let nearest: f64 = text.parse().ok()?;
    let shortest = format!("{nearest:?}");
    let is_kept = text == shortest || is_same_value(token, shortest.as_bytes());
    (!is_kept).then_some((nearest, text))
}
