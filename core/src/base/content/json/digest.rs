//! Compares JSON texts as values. Whitespace, escapes, the order of members and the notation of numbers do not
//! count. Numbers are compared digit by digit, because floats would make different amounts equal.

use alloc::collections::BTreeMap;

use serde_json::value::RawValue;
use sha2::{Digest as _, Sha256};

use super::{Value, for_each_member};

/// A deeper value is compared as text. That bounds the stack, and how often a byte is read.
const DEPTH_MAX: usize = 128;

/// Only a publisher of both events could arrange a collision.
type Digest = [u8; 16];

/// Whether two texts are the same, or are JSON with the same value.
pub(crate) fn is_same_value(one: &[u8], other: &[u8]) -> bool {
    one == other || digest_of(one).is_some_and(|first| digest_of(other) == Some(first))
}

fn digest_of(json: &[u8]) -> Option<Digest> {
    let raw: &RawValue = serde_json::from_str(str::from_utf8(json).ok()?).ok()?;
    digest(Value::of(raw), 0)
}

/// Hashes a value inside `depth` others.
fn digest(value: Value<'_>, depth: usize) -> Option<Digest> {
    let json = value.json();
    let mut hasher = Sha256::new();
    if depth < DEPTH_MAX && json.starts_with('[') {
        hasher.update("array");
        for item in value.items()? {
            hasher.update(digest(item, depth + 1)?);
        }
    } else if depth < DEPTH_MAX && json.starts_with('{') {
        // Of several members with the same name, the last one counts.
        let mut members = BTreeMap::new();
        for_each_member(json, |name, member| {
            members.insert(digest(name, depth + 1), member);
        })?;
        hasher.update("object");
        for (name, member) in members {
            hasher.update(name?);
            hasher.update(digest(member, depth + 1)?);
        }
    } else if json.starts_with('"') {
        hasher.update("string");
        hasher.update(value.wtf8()?);
    } else if hash_number(json, &mut hasher).is_none() {
        hasher.update("text");
        hasher.update(json);
    }
    hasher.finalize().first_chunk().copied()
}

/// Hashes the sign, the power of ten and the significant digits. Hashes nothing for another value, or if the
/// exponent is too long.
fn hash_number(json: &str, hasher: &mut Sha256) -> Option<()> {
    let unsigned = json.trim_start_matches('-');
    if !unsigned.starts_with(|first: char| first.is_ascii_digit()) {
        return None;
    }
    let (decimal, exponent) = unsigned.split_once(['e', 'E']).unwrap_or((unsigned, "0"));
    let (whole, fraction) = decimal.split_once('.').unwrap_or((decimal, ""));
    let all_digits = [whole, fraction].concat();
    let digits = all_digits.trim_start_matches('0');
    let shift = i128::try_from(digits.len()).ok()? - i128::try_from(fraction.len()).ok()?;
    let power = exponent.parse::<i128>().ok()?.checked_add(shift)?;

    hasher.update("number");
    if !digits.is_empty() {
        hasher.update([u8::from(json.starts_with('-'))]);
        hasher.update(power.to_le_bytes());
        hasher.update(digits.trim_end_matches('0'));
    }
    Some(())
}

#[cfg(test)]
mod tests {
    use alloc::format;

    use super::*;

    #[test]
    fn texts_are_the_same_exactly_if_they_have_the_same_value() {
        let values: &[&[&str]] = &[
            &["1.5", "1.50", " 15e-1 ", "0.015E+2"],
            &["-1.5"],
            &["15"],
            &["150", "1.5e2", "150.0"],
            &["0", "-0", "0.00", "0e7"],
            &["9007199254740992"],
            &["9007199254740993"],
            &["0.1"],
            &["0.10000000000000000001"],
            &["1e400", "10e399"],
            &["1e401"],
            &["1e170141183460469231731687303715884105727"],
            &["2e170141183460469231731687303715884105727"],
            &[r#""15""#],
            &[r#""ä/😀""#, r#""\u00e4\/\ud83d\uDE00""#],
            &[r#""\ud800""#],
            &[r#""\ud801""#],
            &[r#""\ud83d😀""#, r#""\ud83d\ud83d\ude00""#],
            &[r#"{"\ud800":1}"#, r#"{"\uD800":1}"#],
            &[r#"{"\ud801":1}"#],
            &[r#""\\n""#],
            &[r#""\n""#, r#""\u000a""#],
            &["null", " null"],
            &["false"],
            &["[]", "[ ]"],
            &["{}", "{ }"],
            &["[1,2]", "[ 1.0 , 2 ]"],
            &["[2,1]"],
            &["[[1],2]"],
            &[r#"{"a":1,"b":[{"c":2,"d":3}]}"#, r#"{"b":[{"d":3,"c":2}], "\u0061":1}"#],
            &[r#"{"a":1}"#, r#"{"a":2,"a":1}"#],
            &[r#"{"a":1,"a":2}"#],
            &[r#"{"a":1,"b":null}"#],
            &["[1,2"],
            &["[1, 2"],
            &["[1,2] 3"],
        ];
        let numbered = || (0..).zip(values).flat_map(|(at, texts)| texts.iter().map(move |text| (at, text)));
        for (one_at, one) in numbered() {
            for (other_at, other) in numbered() {
                let is_same = is_same_value(one.as_bytes(), other.as_bytes());
                assert_eq!(is_same, one_at == other_at, "{one} and {other}");
            }
        }
    }

    #[test]
    fn deep_values_do_not_overflow_the_stack() {
        let deep = |inner| format!("{}{inner}{}", "[".repeat(100_000), "]".repeat(100_000));
        assert!(is_same_value(deep(1).as_bytes(), format!(" {}", deep(1)).as_bytes()));
        assert!(!is_same_value(deep(1).as_bytes(), deep(2).as_bytes()));
    }
}
