//! Turns a line into an event: a line of `export`, a CloudEvent, or any other JSON.

use std::collections::BTreeMap;

use serde_json::Value;
use strandline_core::{EventFraming, Framing as _, PAYLOAD_BYTES_MAX, Timestamp};

use crate::input::event_lines::{Content, Defaults, OwnedDraft, parse};
use crate::input::exported::ExportedEvent;
use crate::input::lines::Line;
use crate::input::units::parse_date;

/// An event that waits to be appended.
#[derive(Debug)]
pub(crate) struct Imported {
    /// The number of its line, starting with 1.
    pub(crate) line: u64,
    /// The sequence number of an exported event. `None` if the line is not from `export`.
    pub(crate) sequence: Option<u64>,
    /// The place of the event in its atomic batch, starting with 1, and the length of the batch.
    pub(crate) batch: (usize, usize),
    /// The number of the first event of the batch, which tells it from other batches.
    pub(crate) batch_start: u64,
    pub(crate) event: OwnedDraft,
}

/// The default fields of events, and the names of the JSON members that contain the type and the time.
pub(crate) struct Fields {
    pub(crate) defaults: Defaults,
    pub(crate) type_member: Option<String>,
    pub(crate) time_member: Option<String>,
}

impl Fields {
    /// Returns the event of a line, or `None` for a blank line.
    pub(crate) fn parse(&self, number: u64, line: &[u8]) -> Result<Option<Imported>, String> {
        // Serde would also read an array as the members of an exported event.
        let is_object = line.trim_ascii_start().starts_with(b"{");
        let may_be_exported = is_object && self.type_member.is_none() && self.time_member.is_none();
        let (sequence, (batch, batch_start), event) = match serde_json::from_slice::<ExportedEvent<'_>>(line)
        {
            Ok(exported) if may_be_exported => {
                let payload = exported.payload().ok_or(NOT_EXPORTED)?;
                let event = OwnedDraft::new(exported.draft(&payload).ok_or(NOT_EXPORTED)?);
                let batch =
                    Some(exported.batch.unwrap_or((1, 1))).filter(|(place, len)| (1..=*len).contains(place));
                let batch = batch.ok_or(NOT_EXPORTED)?;
                let start =
                    exported.batch_start.unwrap_or(exported.sequence.wrapping_sub(batch.0 as u64 - 1));
                (Some(exported.sequence), (batch, start), event)
            }
            _ => match self.parse_other(number, line)? {
                Some(_) if may_be_exported && is_like_exported(line) => return Err(NOT_EXPORTED.into()),
                Some(event) => (None, ((1, 1), 0), event),
                None => return Ok(None),
            },
        };
        EventFraming::measure(event.as_draft(), PAYLOAD_BYTES_MAX).map_err(|error| error.to_string())?;
        Ok(Some(Imported { line: number, sequence, batch, batch_start, event }))
    }

    /// Returns the event of a line that `export` has not written.
    fn parse_other(&self, number: u64, line: &[u8]) -> Result<Option<OwnedDraft>, String> {
        let content = parse(Line::Whole(line), number, &self.defaults).map_err(|error| error.to_string())?;
        let Content::Event(parsed) = content else { return Ok(None) };
        let mut event = OwnedDraft::new(parsed.draft());
        let time_member = self.time_member.as_deref().or(parsed.is_cloud_event().then_some("time"));
        if self.type_member.is_none() && time_member.is_none() {
            return Ok(Some(event));
        }
        let members: BTreeMap<String, Value> = serde_json::from_slice(line)
            .map_err(|_| "not a JSON object, so it has no members".to_string())?;
        if let Some(name) = &self.type_member {
            event.event_type = match members.get(name) {
                Some(Value::String(text)) => text.clone(),
                Some(value @ (Value::Number(_) | Value::Bool(_))) => value.to_string(),
                Some(_) => {
                    return Err(format!("the member {name:?}, which --type-field names, is not a text"));
                }
                None => return Err(format!("it has no member {name:?}, which --type-field names")),
            };
        }
        if let Some(name) = time_member {
            event.timestamp = match members.get(name) {
                None if self.time_member.is_none() => None,
                None => return Err(format!("it has no member {name:?}, which --time-field names")),
                Some(time) => Some(parse_time(time).ok_or_else(|| {
                    format!(
                        "the member {name:?} is not a time; write 2026-12-31T12:00:00Z or seconds since 1970"
                    )
                })?),
            };
        }
        Ok(Some(event))
    }
}

const NOT_EXPORTED: &str = "it looks like a line of `export`, but its payload or another member is not valid";

/// Returns whether the line has the members that every exported event has.
fn is_like_exported(line: &[u8]) -> bool {
    const MEMBERS: [&str; 5] = ["sequence", "time", "domain", "type", "source"];
    // Parsing a line again is slow. This search first rules out most lines that `export` did not write.
    if !std::str::from_utf8(line).is_ok_and(|line| line.contains("\"sequence\"")) {
        return false;
    }
    let members = serde_json::from_slice::<BTreeMap<String, serde::de::IgnoredAny>>(line);
    members.is_ok_and(|members| MEMBERS.iter().all(|name| members.contains_key(*name)))
}

/// Parses a date, or a number of seconds, ms, µs or ns since 1970. A number does not state its unit. So this
/// function assumes the largest unit that gives a date before the year 5138.
fn parse_time(value: &Value) -> Option<Timestamp> {
    const SECONDS_MAX: f64 = 1e11;
    let number = match value {
        Value::String(text) => match parse_date(text) {
            Some(date) => return Some(Timestamp::from_millis(date)),
            None => text.parse().ok()?,
        },
        Value::Number(number) => number.as_f64()?,
        _ => return None,
    };
    let seconds = [1.0, 1e3, 1e6, 1e9].map(|unit| number / unit);
    let seconds = seconds.into_iter().find(|seconds| seconds.abs() < SECONDS_MAX)?;
    #[allow(clippy::cast_possible_truncation, reason = "the limit above is far below that of an i64")]
    Some(Timestamp::from_millis((seconds * 1e3).round() as i64))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn times_are_dates_or_numbers_of_any_unit() {
        let time = 1_767_355_200_123_i64;
        for value in [
            json!("2026-01-02T12:00:00.123Z"),
            json!("2026-01-02 12:00:00.123"),
            json!(1_767_355_200.123),
            json!("1767355200.123"),
            json!(time),
            json!(1_767_355_200_123_000_u64),
            json!(1_767_355_200_123_000_000_u64),
        ] {
            assert_eq!(parse_time(&value).map(Timestamp::as_millis), Some(time), "{value}");
        }
        for value in [json!(null), json!("soon"), json!([]), json!("inf"), json!("NaN"), json!("")] {
            assert_eq!(parse_time(&value), None, "{value}");
        }
    }

    #[test]
    fn an_array_is_a_payload_and_not_an_exported_event() {
        let defaults = Defaults { domain: 1, event_type: "event".into(), source: "import".into() };
        let fields = Fields { defaults, type_member: None, time_member: None };
        for line in [r#"[1,null,2,3,"t","s",4]"#, r#"[1,"a",2,3,"b","c"]"#] {
            let imported = fields.parse(1, line.as_bytes()).unwrap().unwrap();
            assert_eq!((imported.sequence, imported.event.payload), (None, line.into()));
        }
    }
}
