//! Finds the ends of JSON values in text, without building them.

use serde::de::IgnoredAny;

/// The byte order mark of UTF-8.
pub(crate) const MARK: &[u8] = b"\xef\xbb\xbf";

/// The first JSON value of a text. Its strings need not be UTF-8.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Scan {
    /// The value ends before this offset.
    Whole(usize),
    /// The text ends inside the value.
    Unfinished,
    /// The parser has stopped at the byte with this offset, for this reason.
    Invalid(usize, String),
}

pub(crate) fn scan(text: &[u8]) -> Scan {
    let mut values = serde_json::Deserializer::from_slice(text).into_iter::<IgnoredAny>();
    match values.next() {
        Some(Ok(_)) => Scan::Whole(values.byte_offset()),
        Some(Err(error)) if !error.is_eof() => {
            let feed =
                error.line().checked_sub(2).and_then(|earlier| memchr::memchr_iter(b'\n', text).nth(earlier));
            let line_start = feed.map_or(0, |feed| feed + 1);
            let at = (line_start + error.column()).saturating_sub(1);
            // The parser calls a number that ends with its sign, point or exponent invalid.
            let is_cut = at + 1 >= text.len() && text.last().is_some_and(|last| b"+-.eE".contains(last));
            if is_cut { Scan::Unfinished } else { Scan::Invalid(at, cause(&error)) }
        }
        _ => Scan::Unfinished,
    }
}

/// Works like [`scan`], but checks only the structure. So it finds the end of a value that has a word such as `NaN`,
/// a wrong escape, or a comma before a closing bracket. It does not accept a torn value.
pub(crate) fn outline(text: &[u8]) -> Scan {
    let is_in_word = |byte: &&u8| byte.is_ascii_alphanumeric() || b"+-._".contains(byte);
    let mut closers = Vec::new();
    let mut last = b':';
    let mut at = 0;
    while let Some(&byte) = text.get(at) {
        let needs_value = b"{[,:".contains(&last);
        let end = match byte {
            b' ' | b'\t' | b'\r' | b'\n' => {
                at += 1;
                continue;
            }
            b'{' | b'[' if needs_value && (last == b':' || closers.last() == Some(&b']')) => {
                closers.push(if byte == b'{' { b'}' } else { b']' });
                Some(at + 1)
            }
            b'}' | b']' => (last != b':' && closers.pop() == Some(byte)).then_some(at + 1),
            b':' if closers.last() != Some(&b'}') => None,
            b',' | b':' => (!needs_value).then_some(at + 1),
            _ if !needs_value => None,
            b'"' => {
                let end = string_end(text, at);
                let is_torn = memchr::memchr2(b'\n', 0, &text[at..end]).is_some();
                if is_torn { None } else { Some(end) }
            }
            _ => {
                let word_len = text[at..].iter().take_while(is_in_word).count();
                if word_len == 0 { None } else { Some(at + word_len) }
            }
        };
        let Some(end) = end else { return Scan::Invalid(at, String::new()) };
        if closers.is_empty() && (end < text.len() || b"}]".contains(&byte)) {
            return Scan::Whole(end);
        }
        last = byte;
        at = end;
    }
    Scan::Unfinished
}

/// Returns the offset of the first token after the array or object in which a part of valid JSON begins.
pub(crate) fn after_container(part: &[u8]) -> Option<usize> {
    let mut depth = 1_usize;
    let mut at = 0;
    while depth > 0 {
        let byte = *part.get(at)?;
        match byte {
            b'{' | b'[' => depth += 1,
            b'}' | b']' => depth -= 1,
            _ => {}
        }
        at = if byte == b'"' { string_end(part, at) } else { at + 1 };
    }
    part[at..].iter().position(|byte| !byte.is_ascii_whitespace()).map(|spaces| at + spaces)
}

/// Whether the text is one value, perhaps with white space around it.
pub(crate) fn is_one_value(text: &[u8]) -> bool {
    serde_json::from_slice::<IgnoredAny>(text).is_ok()
}

/// Whether a valid value is an object or an array with something in it.
pub(crate) fn has_content(value: &[u8]) -> bool {
    matches!(value.trim_ascii(), [b'{' | b'[', inner @ .., _] if !inner.trim_ascii().is_empty())
}

/// Returns the message of an error without its position.
pub(crate) fn cause(error: &serde_json::Error) -> String {
    error.to_string().split(" at line ").next().unwrap_or_default().into()
}

/// Returns the offset after the string that begins at `quote` in valid JSON.
pub(crate) fn string_end(json: &[u8], quote: usize) -> usize {
    let mut at = quote + 1;
    while let Some(found) = json.get(at..).and_then(|rest| memchr::memchr2(b'"', b'\\', rest)) {
        at += found + 1;
        if json[at - 1] == b'"' {
            return at;
        }
        at += 1;
    }
    json.len()
}

/// Removes the white space between the tokens of valid JSON. Returns the new length.
pub(crate) fn compact(json: &mut [u8]) -> usize {
    let mut at = 0;
    let mut len = 0;
    while let Some(&byte) = json.get(at) {
        if byte == b'"' {
            let end = string_end(json, at);
            json.copy_within(at..end, len);
            len += end - at;
            at = end;
        } else {
            json[len] = byte;
            len += usize::from(!byte.is_ascii_whitespace());
            at += 1;
        }
    }
    len
}
