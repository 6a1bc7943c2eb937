//! Parses the input of the command `import`. The first byte selects what the rest is: a line, a line with a
//! torn write, a time, or an event that is exported first.

use serde_json::Value;
use serde_json::value::RawValue;
use strandline::core::storage::{Event, EventDraft, OwnedDraft};
use strandline::core::{Seq, Timestamp};
use strandline_cli::fuzzing::{cat, export, import, place_in_batch};
use strandline_cli::input::damaged_lines::{Piece, split};
use strandline_http::tools::time::{Reading, TimeParser, parse_zone};

use super::plain_time::nanoseconds;

pub(super) fn run(bytes: &[u8]) {
    let Some((what, rest)) = bytes.split_first() else { return };
    match what % 5 {
        0 => check_line(rest, None, None),
        1 => check_line(rest, Some("kind"), Some("at")),
        2 => check_split(rest),
        3 => check_time(&String::from_utf8_lossy(rest)),
        _ => {
            let Some((time, payload)) = rest.split_first_chunk() else { return };
            let time = Timestamp::from_millis(i64::from_le_bytes(*time));
            let event = OwnedDraft::new("t\"", "/ä", payload).at(time);
            let tagged = event.clone().tagged(String::from_utf8_lossy(payload).split(','));
            check_export(7, if tagged.check().is_ok() { &tagged } else { &event });
            check_place(
                payload.first_chunk().map_or([1, 2], |bytes| bytes.map(|byte| usize::from(byte % 5))),
            );
        }
    }
}

fn is_json(bytes: &[u8]) -> bool {
    serde_json::from_slice::<&RawValue>(bytes).is_ok()
}

fn check_line(line: &[u8], type_member: Option<&str>, time_member: Option<&str>) {
    // `Value` cannot represent all JSON, for example half a surrogate pair.
    let value = serde_json::from_slice::<Value>(line).ok();
    let imported = import(line, type_member, time_member, |sequence, event| {
        let draft = event.as_draft();
        assert!(is_json(line), "invalid JSON was imported");
        event.check().expect("an imported event can be stored");
        assert!(sequence.is_some() || draft.payload == line, "the payload differs from the line");
        check_export(sequence.unwrap_or(1), &event.clone().at(draft.timestamp.unwrap_or_default()));
        let Some(value) = &value else { return };
        let has_labels = sequence.is_some() || value["specversion"] == "1.0";
        let stated = value.get("tags").filter(|_| sequence.is_some()).cloned();
        assert_eq!(Value::from_iter(event.tags()), stated.unwrap_or(Value::Array(Vec::new())));
        if sequence.is_some() {
            assert_eq!(value["sequence"].as_u64(), sequence, "the line is not from `export`");
            assert_eq!(value["domain"], draft.domain);
            let stated: Option<_> = serde_json::from_value(value["batch"].clone()).expect("two numbers");
            assert_eq!(place_in_batch(line), stated.or(Some((1, 1))));
        }
        assert_eq!(Some(draft.source), if has_labels { value["source"].as_str() } else { Some("import") });
        match type_member.or(has_labels.then_some("type")).map(|name| &value[name]) {
            Some(Value::String(text)) => assert_eq!(draft.event_type, text),
            Some(other) => assert_eq!(draft.event_type, other.to_string()),
            None => assert_eq!(draft.event_type, "event"),
        }
        match time_member.or(has_labels.then_some("time")) {
            Some(name) => check_timestamp(&value[name], draft.timestamp),
            None => assert_eq!(draft.timestamp, None),
        }
    });
    match imported {
        Ok(event) => assert_eq!(event.is_none(), line.trim_ascii().is_empty()),
        Err(reason) => {
            let has = |name| value.as_ref().is_some_and(|value| value.get(name).is_some());
            let is_plain = value.is_some() && !has("specversion") && !has("sequence");
            let may_be_edited = has("domain") && has("type") && has("source") || has("tags") || has("event");
            let is_own = may_be_edited && reason.contains("looks like a line of");
            assert!(type_member.is_some() || !is_plain || is_own, "JSON was refused: {reason}");
        }
    }
}

/// Checks the time of an RFC 3339 text, or of a number whose unit is beyond doubt.
fn check_timestamp(value: &Value, found: Option<Timestamp>) {
    let plausible = 10_i128.pow(18)..4 * 10_i128.pow(18);
    let of_number = value.as_i64().and_then(|number| {
        (0..4).map(|unit| i128::from(number) * 1_000_i128.pow(unit)).find(|ns| plausible.contains(ns))
    });
    let Some(wanted) = value.as_str().and_then(nanoseconds).or(of_number) else { return };
    let error = found.map(|time| i128::from(time.as_millis()) * 1_000_000 - wanted);
    assert!(error.is_some_and(|ns| ns.abs() < 1_000_000), "{value} became {found:?}");
}

fn check_time(text: &str) {
    let time_or_age = TimeParser::new(strandline::timestamp()).time_or_age(text);
    check_timestamp(&text.into(), time_or_age.ok().map(Reading::timestamp));
    // The first line can be a format, and the second one a zone.
    let mut lines = text.splitn(3, '\n');
    let (format, zone) = (lines.next().unwrap_or_default(), lines.next().unwrap_or_default());
    let parser = TimeParser::new(Timestamp::default()).in_zone(parse_zone(zone).ok());
    let text = lines.next().unwrap_or_default();
    check_timestamp(&text.into(), parser.text(text).ok().map(Reading::timestamp));
    // No format may cause a panic.
    let _ = parser.in_format(format.parse().ok()).text(text).map(Reading::timestamp);
}

/// Checks that `import` restores an exported event, and that `cat` prints only JSON as JSON.
fn check_export(sequence: u64, draft: &OwnedDraft) {
    let EventDraft { domain, event_type, source, tags, payload, timestamp } = draft.as_draft();
    let (seq, timestamp) = (Seq::new(sequence), timestamp.unwrap_or_default());
    let event = Event { seq, timestamp, domain, event_type, source, tags, payload };
    let (exported, printed) = (export(&event), cat(event));
    for line in [&exported, &printed] {
        assert!(is_json(line) && !line.contains(&b'\n') && !line.contains(&b'\r'), "not one line of JSON");
    }
    let again =
        import(&exported, None, None, |number, read| assert_eq!((number, read), (Some(sequence), draft)));
    assert_eq!(again, Ok(Some(())));
    if let Ok(printed) = serde_json::from_slice::<Value>(&printed) {
        assert_eq!(printed.get("data").is_some(), is_json(payload), "{printed}");
        let tags = Some(draft.tags()).filter(|tags| !tags.is_empty());
        assert_eq!(printed.get("tags"), tags.map(Value::from_iter).as_ref());
    }
}

/// Checks that an exported line is accepted exactly if its place is inside its atomic batch.
fn check_place([place, len]: [usize; 2]) {
    let line = format!(
        r#"{{"sequence":7,"time":"2026-01-02","domain":1,"type":"t","source":"s","batch":[{place},{len}],"data":1}}"#
    );
    assert_eq!(
        place_in_batch(line.as_bytes()),
        (0 < place && place <= len).then_some((place, len)),
        "{line}"
    );
}

/// Checks that the pieces are parts of the line in their order, and that only padding is between them.
fn check_split(line: &[u8]) {
    let check_dropped = |bytes| {
        let is_padding = |c: char| c.is_ascii_whitespace() || c == '\0' || c == '\u{feff}';
        assert!(String::from_utf8_lossy(bytes).chars().all(is_padding), "{bytes:?} was dropped");
    };
    let (pieces, mut end, mut objects) = (split(line), 0, Vec::new());
    for piece in &pieces {
        let bytes = match *piece {
            Piece::Record(text) => {
                assert!(is_json(text.as_bytes()), "{text:?}");
                objects.extend((text.starts_with('{') && text.contains(':')).then_some(text));
                text.as_bytes()
            }
            Piece::Unreadable(bytes) => bytes,
        };
        let start = bytes.as_ptr().addr() - line.as_ptr().addr();
        check_dropped(&line[end..start]);
        end = start + bytes.len();
    }
    check_dropped(&line[end..]);
    assert!(!is_json(line) || matches!(pieces[..], [Piece::Record(_)]), "a whole record was split");
    let wanted: Vec<_> = objects.iter().copied().map(Piece::Record).collect();
    // After NUL bytes, an object that looks like a nested one is doubtful.
    let has_nested = objects.iter().any(|object| object[1..].contains('{'));
    for between in ["", " ", if has_nested { "" } else { "\0\0" }] {
        assert_eq!(split(objects.join(between).as_bytes()), wanted, "whole records were not found");
    }
}
