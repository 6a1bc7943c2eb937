//! Reads a list that a dump has written as a string, in the notation of Python, NumPy or PostgreSQL.

use std::str::Chars;

/// Returns the items without nulls, or `None` if `text` is not such a list.
pub(super) fn parse(text: &str) -> Option<Vec<String>> {
    postgres(text).or_else(|| python(text))
}

pub(super) fn is_integer(text: &str) -> bool {
    let digits = text.strip_prefix('-').unwrap_or(text);
    !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit())
}

fn between<'a>(text: &'a str, open: &str, close: &str) -> Option<&'a str> {
    text.strip_prefix(open)?.strip_suffix(close)
}

/// Reads `{a,"b c",NULL}`.
fn postgres(text: &str) -> Option<Vec<String>> {
    let mut rest = between(text, "{", "}")?;
    if is_windows_guid(rest) {
        return None;
    }
    let mut items = Vec::new();
    loop {
        if rest.starts_with('"') {
            items.push(take_quoted(&mut rest)?);
        } else {
            match take_word(&mut rest) {
                "NULL" => {}
                word if word.starts_with('\'') || word.contains(['{', '}', '"']) => return None,
                word => items.push(word.into()),
            }
        }
        if rest.is_empty() {
            return Some(items);
        }
        rest = rest.strip_prefix(',')?;
    }
}

/// Windows writes one id in braces. PostgreSQL would write it in lower case.
fn is_windows_guid(text: &str) -> bool {
    text.split('-').map(str::len).eq([8, 4, 4, 4, 12]) && text.contains(char::is_uppercase)
}

/// Reads a list, a tuple or a set of strings and integers. NumPy leaves out the commas.
fn python(text: &str) -> Option<Vec<String>> {
    let brackets =
        [("[", "]"), ("(", ")"), ("{", "}"), ("set(", ")"), ("frozenset({", "})"), ("frozenset(", ")")];
    let mut rest = brackets.iter().find_map(|(open, close)| between(text, open, close))?.trim();
    let mut items = Vec::new();
    while !rest.is_empty() {
        // Python 2 marks its strings.
        if rest.starts_with("u'") || rest.starts_with("u\"") {
            rest = &rest[1..];
        }
        if rest.starts_with(['\'', '"']) {
            items.push(take_quoted(&mut rest)?);
        } else {
            match take_word(&mut rest) {
                // `(1,2)` is more likely a point or a composite key.
                _ if text.starts_with('(') && items.is_empty() => return None,
                "None" | "nan" => {}
                word if is_integer(word) => items.push(word.into()),
                _ => return None,
            }
        }
        if let Some(after) = rest.trim_start().strip_prefix(',') {
            rest = after.trim_start();
        } else if !rest.is_empty() {
            rest = rest.strip_prefix(is_separator)?.trim_start();
        }
    }
    Some(items)
}

const fn is_separator(c: char) -> bool {
    c == ',' || c.is_ascii_whitespace()
}

fn take_word<'a>(rest: &mut &'a str) -> &'a str {
    let (word, after) = rest.split_at(rest.find(is_separator).unwrap_or(rest.len()));
    *rest = after;
    word
}

fn take_quoted(rest: &mut &str) -> Option<String> {
    let mut chars = rest.chars();
    let quote = chars.next()?;
    let mut item = String::new();
    loop {
        match chars.next()? {
            '\\' => item.push(unescape(&mut chars)?),
            c if c == quote => break,
            c => item.push(c),
        }
    }
    *rest = chars.as_str();
    Some(item)
}

fn unescape(chars: &mut Chars<'_>) -> Option<char> {
    let len = match chars.next()? {
        c @ ('\\' | '\'' | '"') => return Some(c),
        'x' => 2,
        'u' => 4,
        'U' => 8,
        _ => return None,
    };
    let (digits, after) = chars.as_str().split_at_checked(len)?;
    *chars = after.chars();
    char::from_u32(u32::from_str_radix(digits, 16).ok()?)
}
