//! Checks the attributes of a published CloudEvent. Events that are already stored are not checked.

use std::collections::BTreeSet;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;

use crate::cloud_event::{CloudEvent, text};

/// Checks that an attribute can have this name.
pub(super) fn check_name(name: &str) -> Result<(), String> {
    let is_name =
        !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit());
    is_name
        .ok_or_else(|| format!("`{name}` is not a valid attribute name; use lower-case letters and digits"))
}

/// Optional attributes that the specification defines as strings.
const STRINGS: [&str; 4] = ["datacontenttype", "dataschema", "subject", "time"];

fn check_member(name: &str, value: &str) -> Result<(), String> {
    check_name(name)?;
    let bad = || format!("the attribute `{name}` is not a string, a boolean or a 32-bit integer");
    let empty = || format!("the attribute `{name}` has to be a non-empty string");
    if value.starts_with(['[', '{']) {
        return Err(bad());
    }
    match serde_json::from_str(value).map_err(|_| bad())? {
        serde_json::Value::String(text) if name == "time" && !is_rfc_3339(&text) => {
            Err(format!("the attribute `time` is not an RFC 3339 timestamp: {text:.40}"))
        }
        serde_json::Value::String(text) if text.is_empty() && STRINGS.contains(&name) => Err(empty()),
        serde_json::Value::String(_) | serde_json::Value::Null => Ok(()),
        _ if STRINGS.contains(&name) => Err(empty()),
        serde_json::Value::Bool(_) => Ok(()),
        // The text is parsed, because `Value` takes `-0` for a fraction.
        serde_json::Value::Number(_) if value.parse::<i32>().is_ok() => Ok(()),
        _ => Err(bad()),
    }
}

/// Returns whether `text` is a timestamp exactly as RFC 3339 defines it. `jiff` accepts other forms, such as
/// the name of a time zone in brackets, and refuses the end of the year 9999 and more than nine decimals.
fn is_rfc_3339(text: &str) -> bool {
    let shape: Vec<u8> = text.bytes().map(|byte| if byte.is_ascii_digit() { b'0' } else { byte }).collect();
    let Some((b"0000-00-00", [b'T' | b't', time @ ..])) = shape.split_at_checked(10) else { return false };
    let Some((b"00:00:00", rest)) = time.split_at_checked(8) else { return false };
    let offset = match rest.strip_prefix(b".0") {
        Some(fraction) => {
            let digits = fraction.iter().take_while(|byte| **byte == b'0').count();
            &fraction[digits..]
        }
        None => rest,
    };

    let is_at_most = |at: usize, max: u8| text[at..at + 2].parse().is_ok_and(|number: u8| number <= max);
    let has_offset = match offset {
        // RFC 3339 ends at 23 hours, but earlier releases accepted 25.
        b"+00:00" | b"-00:00" => is_at_most(text.len() - 5, 25) && is_at_most(text.len() - 2, 59),
        other => matches!(other, b"Z" | b"z"),
    };
    let has_time = is_at_most(11, 23) && is_at_most(14, 59) && is_at_most(17, 60);
    has_offset && has_time && text[..10].parse::<jiff::civil::Date>().is_ok()
}

/// Checks that the specification allows all names and values of the attributes. Returns the first error.
pub(super) fn check(event: &CloudEvent<'_>) -> Result<(), String> {
    /// These need no check here. Each `CloudEvent` has the first four as non-empty strings.
    const USUAL: [&str; 6] = ["specversion", "id", "source", "type", "data", "data_base64"];
    let mut usual = [None; USUAL.len()];
    let mut others = BTreeSet::new();
    for (name, value) in event.members() {
        let name = name.ok_or("the name of an attribute is not valid text")?;
        match USUAL.iter().position(|usual| *usual == name) {
            Some(at) if usual[at].is_none() => usual[at] = Some(value),
            None if others.insert(name.clone()) => check_member(&name, value.get())?,
            _ => return Err(format!("the attribute `{name}` is present twice; send it once")),
        }
    }

    // Some libraries write both members, and set the unused one to null.
    let [.., data, base64] = usual.map(|value| value.filter(|value| value.get() != "null"));
    if data.is_some() && base64.is_some() {
        return Err("the event has both `data` and `data_base64`; send only one".into());
    }
    match base64.map(text) {
        Some(base64) if base64.as_deref().is_none_or(|text| BASE64_STANDARD.decode(text).is_err()) => {
            Err("`data_base64` is not valid Base64".into())
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_rfc_3339_timestamps_are_valid() {
        for time in [
            "2026-11-30T12:00:00Z",
            "2026-11-30t12:00:00z",
            "2026-11-30T23:59:60Z",
            "2026-11-30T12:00:00.123456789+05:45",
            "2026-11-30T12:00:00.5-08:00",
            "2026-11-30T12:00:00.1234567890123-00:00",
            "0000-01-01T00:00:00+23:59",
            "9999-12-31T23:59:59-23:59",
            "2028-02-29T12:00:00Z",
        ] {
            assert!(is_rfc_3339(time), "{time}");
        }
        for time in [
            "",
            "2026-11-30",
            "2026-11-30T12:00:00",
            "2026-11-30 12:00:00Z",
            "2026-11-30T12:00Z",
            "2026-11-30T12:00:00,5Z",
            "2026-11-30T12:00:00.Z",
            "2026-11-30T12:00:00+01",
            "2026-11-30T12:00:00+0100",
            "2026-11-30T12:00:00+01:00[Europe/Berlin]",
            "20261130T120000Z",
            "2026-13-30T12:00:00Z",
            "2026-11-30T12:00:00+99:00",
            "2026-11-30T12:00:00+01:60",
            "2026-02-29T12:00:00Z",
            "2026-11-30T24:00:00Z",
            "2026-11-30T12:60:00Z",
            "2026-11-30T12:00:61Z",
            "2026-11-30T12:00:00Zé",
        ] {
            assert!(!is_rfc_3339(time), "{time}");
        }
    }
}
