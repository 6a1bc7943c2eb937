//! Compares the content of a payload with what the parsers of the HTTP server find in it.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use serde_json::value::RawValue;
use strandline::core::base::content::{content_of, rounded_numbers};
use strandline::core::storage::OwnedDraft;
use strandline::core::storage::side::repeats_cloud_event;
use strandline_http::cloud_event::{CloudEvent, Members};

const ATTRIBUTES: &[u8] = br#"{"specversion":"1.0","id":"1","source":"s","type":"t","#;

/// Uses the input as a payload, and as the last parts of several CloudEvents.
pub(super) fn run(bytes: &[u8]) {
    check(bytes);
    check_repeats(bytes);
    check_numbers(bytes);
    check(&[ATTRIBUTES, bytes, b"}"].concat());
    check(&[ATTRIBUTES, br#""data":"#, bytes, b"}"].concat());
    check(&[ATTRIBUTES, br#""data_base64":""#, bytes, br#""}"#].concat());
    check(&[ATTRIBUTES, br#""datacontenttype":"text/plain","data":""#, bytes, br#""}"#].concat());
}

/// Uses the input as data. Other spacing never makes another event, and a further item always does.
fn check_repeats(data: &[u8]) {
    let event = |end: &[u8]| OwnedDraft::new("t", "s", [ATTRIBUTES, br#""data":["#, data, end].concat());
    let [original, spaced, longer] = [&b"]}"[..], b" ]}", b",0]}"].map(event);
    let is_repeat = |new: &OwnedDraft| repeats_cloud_event(new.as_draft(), original.as_draft());
    let repeats = [is_repeat(&spaced), is_repeat(&longer)];
    if str::from_utf8(data).is_ok_and(|json| serde_json::from_str::<&RawValue>(json).is_ok()) {
        assert_eq!(repeats, [true, false], "{}", String::from_utf8_lossy(data));
    }
}

/// Uses the input as a value before a long number. That number is found after any value, and never inside a string.
fn check_numbers(value: &[u8]) {
    const LONG: &str = "1.123456789012345678";
    let list = [b"[", value, b",", LONG.as_bytes(), b"]"].concat();
    let found = rounded_numbers(&list);
    let Ok(text) = str::from_utf8(value) else { return };
    if serde_json::from_str::<&RawValue>(text).is_ok() {
        assert_eq!(found.last().map(|(_, number)| *number), Some(LONG), "{text}");
    }
    let string = serde_json::to_vec(text).expect("any text can be a string");
    assert!(rounded_numbers(&string).is_empty(), "{text}");
}

fn check(payload: &[u8]) {
    let content = content_of(payload);
    let shown = String::from_utf8_lossy(payload);
    match expected(payload) {
        Expected::Payload => assert_eq!(content, payload, "{shown}"),
        Expected::Data(data) => assert_eq!(content, data, "{shown}"),
        Expected::Replacement => assert!(str::from_utf8(&content).is_ok_and(|it| it.contains('\u{fffd}'))),
    }
}

enum Expected {
    Payload,
    Data(Vec<u8>),
    /// Text with half a surrogate pair, which `serde_json` does not decode.
    Replacement,
}

fn expected(payload: &[u8]) -> Expected {
    let Some(json) = str::from_utf8(payload).ok().filter(|json| CloudEvent::read(json).is_some()) else {
        return Expected::Payload;
    };
    let members = Members::parse(json).expect("a CloudEvent is an object");
    let unless_null = |name| members.get(name).filter(|value| value.get() != "null");
    if let Some(encoded) = unless_null("data_base64") {
        return match text(encoded).and_then(|encoded| BASE64_STANDARD.decode(encoded).ok()) {
            Some(data) if unless_null("data").is_none() => Expected::Data(data),
            _ => Expected::Payload,
        };
    }
    let content_type = members.get("datacontenttype").and_then(text).unwrap_or_default().to_ascii_lowercase();
    let media_type = content_type.split(';').next().unwrap_or_default().trim();
    let is_json = media_type.is_empty() || media_type.ends_with("/json") || media_type.ends_with("+json");
    let data = if is_json { members.get("data") } else { unless_null("data") };
    match data {
        None => Expected::Data(Vec::new()),
        Some(data) if is_json || !data.get().starts_with('"') => Expected::Data(data.get().into()),
        Some(data) => text(data).map_or(Expected::Replacement, |text| Expected::Data(text.into())),
    }
}

fn text(value: &RawValue) -> Option<String> {
    serde_json::from_str(value.get()).ok()
}
