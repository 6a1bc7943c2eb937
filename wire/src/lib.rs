//! The messages of `POST /v1/store`, for the server and its clients in Rust and Python. `docs/store-protocol.md` describes
//! them.
//!
//! This crate is not a part of the stable API. It is separate, because the Python module must not compile a server, and
//! `serde_json` in the core would break the type inference of programs that compare numbers.

#![forbid(unsafe_code)]

pub mod answer;
pub mod frames;
pub mod refusal;
pub mod request;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use serde::{Serialize, Serializer};
use strandline_core::Timestamp;
use strandline_core::storage::{EventDraft, Tags};

/// An event to send. A new one has no number, and does not state its batch.
#[derive(Default, Serialize)]
struct SentEvent<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    sequence: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    time: Option<i64>,
    domain: u8,
    #[serde(rename = "type")]
    event_type: &'a str,
    source: &'a str,
    #[serde(serialize_with = "serialize_tags")]
    tags: Tags<'a>,
    #[serde(skip_serializing_if = "Option::is_none")]
    text: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    base64: Option<String>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    erased: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    erased_id: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    continues: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    position: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    batch_end: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    digest: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    batch_end_digest: Option<String>,
}

impl<'a> SentEvent<'a> {
    fn new(event: EventDraft<'a>, form: Form) -> Self {
        let text = as_text(event.payload, form);
        Self {
            time: event.timestamp.map(Timestamp::as_millis),
            domain: event.domain,
            event_type: event.event_type,
            source: event.source,
            tags: event.tags.without_call(),
            text,
            base64: text.is_none().then(|| BASE64_STANDARD.encode(event.payload)),
            erased: event.tags.is_erased(),
            ..Self::default()
        }
    }
}

/// The choice between `text` and `base64`.
#[derive(Clone, Copy)]
enum Form {
    /// The shorter one, because a request has a size limit.
    Short,
    /// Text, unless control characters would more than double it. So JSON always stays text.
    Readable,
}

/// Returns a payload as a string, if it suits the form.
fn as_text(payload: &[u8], form: Form) -> Option<&str> {
    let added_by_escape = |byte: &u8| match byte {
        b'"' | b'\\' | b'\n' | b'\r' | b'\t' => 1,
        ..b' ' => 5,
        _ => 0,
    };
    let text = str::from_utf8(payload).ok()?;
    let added: usize = payload.iter().map(added_by_escape).sum();
    let added_max = match form {
        Form::Short => payload.len() / 3,
        Form::Readable => payload.len(),
    };
    // A short payload stays readable.
    (added <= added_max + 16).then_some(text)
}

fn serialize_tags<S: Serializer>(tags: &Tags<'_>, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(tags.iter())
}
