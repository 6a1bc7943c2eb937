//! Reads valid and invalid JSON Lines as `record --skip-bad` does. The result for each line must be an event with
//! the line as its payload, a blank line, or an error with the line's number.

use bytes::BytesMut;
use serde_json::Value;
use strandline::core::base::{LABEL_BYTES_MAX, PAYLOAD_BYTES_MAX};
use strandline::core::{EventFraming, Framing, Seq, Timestamp};
use strandline_cli::fuzzing::{Parsed, read, record};
use strandline_cli::input::event_lines::Defaults;

const TYPE: &str = "event";
const SOURCE: &str = "stdin";
const BYTE_ORDER_MARK: &[u8] = "\u{feff}".as_bytes();

pub(super) fn run(bytes: &[u8]) {
    let Some(([limit, buffer], input)) = bytes.split_first_chunk::<2>() else { return };
    // Half of the inputs have a small limit, to test lines that are too long. The buffer is always small, to
    // test lines that span several reads.
    let bytes_max = if *limit < 128 { usize::from(*limit) } else { PAYLOAD_BYTES_MAX };
    let buffer_bytes = 1 + usize::from(*buffer);
    values(input, bytes_max.max(8), buffer_bytes);
    plain_lines(input).into_iter().for_each(event);
}

/// A simple second implementation that splits the input into lines.
fn plain_lines(input: &[u8]) -> Vec<&[u8]> {
    let mut lines: Vec<&[u8]> = input.split(|byte| *byte == b'\n').collect();
    // A line feed at the end of the input does not start another line.
    lines.pop_if(|last| last.is_empty());
    lines.into_iter().map(|line| line.strip_suffix(b"\r").unwrap_or(line)).collect()
}

/// Checks that the commands get each line with its number, whatever the lines before it contain.
fn values(input: &[u8], bytes_max: usize, piece_bytes: usize) {
    // After this record and these line feeds, the input is not taken for another form or encoding.
    let text = [&b"[1]"[..], &[b'\n'; 512], input].concat();
    let (mut wanted, mut follows_open_line) = (Vec::new(), false);
    for (number, whole) in (1..).zip(text.split(|byte| *byte == b'\n')) {
        let mut line = whole.strip_suffix(b"\r").unwrap_or(whole);
        while let Some(rest) = line.strip_prefix(BYTE_ORDER_MARK) {
            line = rest;
        }
        // The limit leaves room for one mark and a carriage return.
        if line.len() > bytes_max || whole.len() > bytes_max + BYTE_ORDER_MARK.len() + 1 {
            wanted.push(Parsed::Bad(number));
        } else if let Some(last) = line.trim_ascii().last() {
            let is_nested = follows_open_line && matches!(line, [b' ' | b'\t', ..]);
            wanted.push(if is_nested { Parsed::Bad(number) } else { Parsed::Value(number, line.into()) });
            follows_open_line = b"[{,:".contains(last);
        }
    }
    assert_eq!(read(&text, piece_bytes, bytes_max, [false, false]), wanted);
}

fn event(line: &[u8]) {
    let defaults = Defaults { domain: 7, event_type: TYPE.to_owned(), source: SOURCE.to_owned() };
    match record(line, &defaults) {
        Ok(None) => assert!(line.iter().all(u8::is_ascii_whitespace), "a line with text was ignored"),
        Ok(Some(event)) => check_accepted(line, event.draft()),
        Err(message) => check_refused(line, &message),
    }
}

/// Checks that the event contains the unchanged line, even after it was encoded and decoded.
fn check_accepted(line: &[u8], draft: <EventFraming as Framing>::Draft<'_>) {
    assert_eq!(draft.payload, line, "the payload differs from the line");
    assert_eq!(draft.domain, 7);
    let text = std::str::from_utf8(line).expect("invalid UTF-8 is refused");
    assert!(!line.contains(&0));
    assert!(serde_json::from_str::<&serde_json::value::RawValue>(text).is_ok(), "{text:?}");
    // `Value` cannot represent some valid JSON: numbers that are too large for a double, deep nesting, and
    // lone surrogates.
    if let Ok(value) = serde_json::from_str::<Value>(text) {
        let (event_type, source) = labels(&value).expect("an event without a type or source is refused");
        assert_eq!((draft.event_type, draft.source), (&*event_type, &*source));
    }
    let len = EventFraming::measure(draft, PAYLOAD_BYTES_MAX).expect("an accepted line fits into a record");
    let mut frame = BytesMut::new();
    EventFraming::encode(EventFraming::layout(2), Seq::new(1), Timestamp::from_millis(0), draft, &mut frame);
    assert_eq!(frame.len(), len);
    let event = EventFraming::decode(&frame).expect("an encoded event can be decoded");
    let read = (event.domain, event.event_type, event.source, event.payload);
    assert_eq!(read, (draft.domain, draft.event_type, draft.source, draft.payload));
}

/// Returns the type and source of a line's event, or `None` if a CloudEvent lacks a required attribute.
fn labels(value: &Value) -> Option<(String, String)> {
    if value.get("specversion").and_then(Value::as_str) != Some("1.0") {
        return Some((TYPE.to_owned(), SOURCE.to_owned()));
    }
    let text = |name: &str| value.get(name)?.as_str().filter(|text| !text.is_empty()).map(str::to_owned);
    text("id")?;
    Some((text("type")?, text("source")?))
}

/// Checks that a refused line has a fault.
fn check_refused(line: &[u8], message: &str) {
    assert!(!line.trim_ascii().is_empty(), "a blank line was refused: {message}");
    let Ok(value) = serde_json::from_slice::<Value>(line) else { return };
    let Some((event_type, source)) = labels(&value) else { return };
    let is_wrong = |label: &str| label.len() > LABEL_BYTES_MAX || label.chars().any(char::is_control);
    let is_marked = value.get("strandlineerased").is_some();
    let is_too_long = line.len() > PAYLOAD_BYTES_MAX;
    assert!(is_wrong(&event_type) || is_wrong(&source) || is_marked || is_too_long, "{message}");
}
