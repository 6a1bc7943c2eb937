//! The lossless form of an event as one JSON object: `export` writes it, and `import` reads it.

use std::borrow::Cow;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::value::RawValue;
use strandline_core::Timestamp;
use strandline_core::storage::{Event, OwnedDraft};
use strandline_http::tools::time::TimeParser;

use crate::output::records::rfc3339;

/// An event with its number and time. Exactly one of `data`, `text` and `data_base64` contains the payload,
/// unless the event is erased.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ExportedEvent<'a> {
    pub(crate) sequence: u64,
    #[serde(borrow)]
    time: Option<Cow<'a, str>>,
    /// The time in milliseconds since 1970. Present only if `time` is null, because the year has more than
    /// four digits.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    time_ms: Option<i64>,
    domain: u8,
    #[serde(rename = "type", borrow)]
    event_type: Cow<'a, str>,
    #[serde(borrow)]
    source: Cow<'a, str>,
    /// A release without tags refuses the line, because it does not know this member.
    #[serde(default, borrow, skip_serializing_if = "Vec::is_empty")]
    tags: Vec<Cow<'a, str>>,
    /// The place of the event in its atomic batch, and the length of the batch: `[1,2]` is the first of two.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) batch: Option<(usize, usize)>,
    /// The number of the first event of the batch. Present only if the numbers of its events have gaps.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) batch_start: Option<u64>,
    /// A payload that is JSON, with its original text.
    #[serde(default, borrow, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    data: Option<&'a RawValue>,
    /// A payload that is text but not JSON, or that is JSON with line breaks or with white space around it.
    #[serde(default, borrow, skip_serializing_if = "Option::is_none")]
    text: Option<Cow<'a, str>>,
    /// Any other payload.
    #[serde(default, borrow, skip_serializing_if = "Option::is_none")]
    data_base64: Option<Cow<'a, str>>,
    /// Whether the payload is erased.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    erased: bool,
    /// The identity of an erased CloudEvent, in Base64.
    #[serde(default, borrow, skip_serializing_if = "Option::is_none")]
    identity: Option<Cow<'a, str>>,
}

/// Returns `Some` even for `null`, because `null` is a valid payload. Only a missing member is `None`.
fn present<'de: 'a, 'a, D: Deserializer<'de>>(deserializer: D) -> Result<Option<&'a RawValue>, D::Error> {
    <&RawValue>::deserialize(deserializer).map(Some)
}

impl<'a> ExportedEvent<'a> {
    pub(crate) fn new(event: &Event<'a>) -> Self {
        let tags = event.tags.verbatim();
        let time = rfc3339(event.timestamp);
        let text = std::str::from_utf8(event.payload).ok();
        let data = text.and_then(|text| {
            let data: &RawValue = serde_json::from_str(text).ok()?;
            (data.get() == text && !text.contains(['\n', '\r'])).then_some(data)
        });
        // Escaped control characters would take more space than Base64.
        let is_plain = |text: &&str| !text.contains(|c: char| c.is_control() && !c.is_ascii_whitespace());
        let text = if data.is_none() { text.filter(is_plain) } else { None };
        let is_binary = data.is_none() && text.is_none();
        Self {
            sequence: event.seq.get(),
            time_ms: time.is_none().then(|| event.timestamp.as_millis()),
            time: time.map(Into::into),
            domain: event.domain,
            event_type: event.event_type.into(),
            source: event.source.into(),
            tags: tags.iter().map(Into::into).collect(),
            batch: None,
            batch_start: None,
            data,
            erased: tags.is_erased(),
            identity: tags.kept_identity().map(|identity| BASE64_STANDARD.encode(identity).into()),
            text: if tags.is_erased() { None } else { text.map(Into::into) },
            data_base64: is_binary.then(|| BASE64_STANDARD.encode(event.payload).into()),
        }
    }

    /// Returns the payload, or `None` if it is missing or not valid.
    fn payload(&self) -> Option<Cow<'_, [u8]>> {
        match (self.data, &self.text, &self.data_base64) {
            (None, None, None) if self.erased => Some(Cow::default()),
            _ if self.erased || self.identity.is_some() => None,
            (Some(data), None, None) => Some(data.get().as_bytes().into()),
            (None, Some(text), None) => Some(text.as_bytes().into()),
            (None, None, Some(base64)) => BASE64_STANDARD.decode(&**base64).ok().map(Into::into),
            _ => None,
        }
    }

    /// Returns the time of the event, or `None` if it is missing or not valid.
    fn timestamp(&self) -> Option<Timestamp> {
        match (&self.time, self.time_ms) {
            (Some(time), None) => TimeParser::iso(time),
            (None, Some(ms)) => Some(Timestamp::from_millis(ms)),
            _ => None,
        }
    }

    /// Returns the event to append, or `None` if its time or its payload is not valid.
    pub(crate) fn draft(&self) -> Option<OwnedDraft> {
        let draft = OwnedDraft::new(&*self.event_type, &*self.source, self.payload()?);
        let draft = draft.at(self.timestamp()?).domain(self.domain).tagged(&self.tags);
        let identity = match &self.identity {
            Some(encoded) => Some(BASE64_STANDARD.decode(&**encoded).ok()?.try_into().ok()?),
            None => None,
        };
        Some(if self.erased { draft.erased(identity) } else { draft })
    }
}

#[cfg(test)]
mod tests {
    use strandline_core::Seq;

    use super::*;

    #[test]
    fn an_exported_event_keeps_every_byte() {
        let payloads: [(&[u8], &str); 9] = [
            (b"null", "data"),
            (br#"{"b":1.50,"a":"\u00e4"}"#, "data"),
            (b" 1", "text"),
            (b"{\"a\":\r\n1}", "text"),
            ("ä \"quoted\"".as_bytes(), "text"),
            (b"", "text"),
            (b"a\0b", "data_base64"),
            (b"\xff", "data_base64"),
            (b"\"\x7f\"", "data"),
        ];
        for (payload, member) in payloads {
            let never = 253_402_300_799_999; // the last millisecond of the year 9999
            for ms in [1_700_000_000_005, -1, never, never + 1, i64::MAX] {
                let timestamp = Timestamp::from_millis(ms);
                let (event_type, source) = ("t\"", "/ä");
                let event = Event {
                    seq: Seq::new(7),
                    timestamp,
                    domain: 3,
                    event_type,
                    source,
                    tags: strandline::Tags::NONE,
                    payload,
                };
                let line = serde_json::to_string(&ExportedEvent::new(&event)).unwrap();
                assert!(line.contains(&format!("\"{member}\":")) && !line.contains('\n'), "{line}");
                assert_eq!(line.contains("\"time\":null"), ms > never, "{line}");
                let read: ExportedEvent<'_> = serde_json::from_str(&line).unwrap();
                let owned = read.draft().unwrap();
                let draft = owned.as_draft();
                assert_eq!((read.sequence, draft.payload, draft.timestamp), (7, payload, Some(timestamp)));
                assert_eq!((draft.domain, draft.event_type, draft.source), (3, event_type, source));
            }
        }
    }
}
