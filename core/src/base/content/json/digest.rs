//! Compares JSON texts as values. Whitespace, escapes, the order of members and the notation of numbers do not
//! count. Numbers are compared digit by digit, because floats would make different amounts equal.

use alloc::collections::BTreeMap;

use sha2::{Digest as _, Sha256};

use super::{Members, Value, escape};

/// A deeper value is compared as text. That bounds the stack.
const DEPTH_MAX: usize = 128;

/// Only a publisher of both events could arrange a collision.
type Digest = [u8; 16];

/// Whether two texts are the same, or are JSON with the same value.
pub(crate) fn is_same_value(one: &[u8], other: &[u8]) -> bool {
    one == other || digest_of(one).is_some_and(|digest| digest_of(other) == Some(digest))
}

fn digest_of(json: &[u8]) -> Option<Digest> {
    let mut reader = Members::new(str::from_utf8(json).ok()?);
    let digest = reader.digest(0)?;
    reader.skip_whitespace();
    reader.rest().is_empty().then_some(digest)
}

impl Members<'_> {
    /// Reads a value inside `depth` others.
    fn digest(&mut self, depth: usize) -> Option<Digest> {
        let mut hasher = Sha256::new();
        if depth < DEPTH_MAX && self.take_token(b'[') {
            hasher.update("array");
            self.each_until(b']', |reader| reader.digest(depth + 1).map(|item| hasher.update(item)))?;
        } else if depth < DEPTH_MAX && self.take_token(b'{') {
            // Of several members with the same name, the last one counts.
            let mut members = BTreeMap::new();
            self.each_until(b'}', |reader| {
                members.insert(reader.name()?.digest()?, reader.digest(depth + 1)?);
                Some(())
            })?;
            hasher.update("object");
            for (name, value) in members {
                hasher.update(name);
                hasher.update(value);
            }
        } else {
            return self.value()?.digest();
        }
        hasher.finalize().first_chunk().copied()
    }

    /// Calls `read` for each item of an array or an object, and takes the closing bracket.
    fn each_until(&mut self, closing: u8, mut read: impl FnMut(&mut Self) -> Option<()>) -> Option<()> {
        if self.take_token(closing) {
            return Some(());
        }
        read(self)?;
        while self.take_token(b',') {
            read(self)?;
        }
        self.expect(closing)
    }
}

impl Value<'_> {
    fn digest(self) -> Option<Digest> {
        let mut hasher = Sha256::new();
        if let Some(quoted) = self.0.strip_prefix('"') {
            hash_string(quoted, &mut hasher)?;
        } else if hash_number(self.0, &mut hasher).is_none() {
            hasher.update("text");
            hasher.update(self.0);
        }
        hasher.finalize().first_chunk().copied()
    }
}

/// Hashes UTF-16, which can also express half a surrogate pair.
fn hash_string(mut rest: &str, hasher: &mut Sha256) -> Option<()> {
    hasher.update("string");
    loop {
        let (plain, escaped) = rest.split_at_checked(rest.find('\\').unwrap_or(rest.len()))?;
        for unit in plain.encode_utf16() {
            hasher.update(unit.to_le_bytes());
        }
        let Some((unit, len)) = escape(escaped.as_bytes()) else { return Some(()) };
        hasher.update(unit.to_le_bytes());
        rest = escaped.get(len..)?;
    }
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
