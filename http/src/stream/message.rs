//! Encodes events and notices as server-sent events.

use std::borrow::Cow;
use std::fmt::Write as _;

use bytes::Bytes;
use memchr::memchr2;
use serde::{Deserialize, Serialize};
use strandline::bus::SubscriptionGap;
use strandline_core::Seq;
use strandline_core::storage::{Event, RESERVED_TYPES};
use strandline_core::store::EventIds;

use crate::cloud_event::{CloudEvent, ERASED, Envelope, with_member};
use crate::fetch::GAP_TYPE;
use crate::tags::{self, TAGS};

/// The id of the position before the first event. A plain 0 would ask for all retained events, and hide a gap.
pub(crate) const BEFORE_FIRST: &str = "00";

fn write_id(out: &mut String, id: Seq) {
    let _ = if id == Seq::ZERO { writeln!(out, "id: {BEFORE_FIRST}") } else { writeln!(out, "id: {id}") };
}

/// Encodes a message with JSON as its data. Each field has to be one line. In JSON, a line break is only
/// whitespace, so a space can replace it.
fn encode(id: Option<Seq>, kind: &str, data: &str) -> Bytes {
    let mut out = String::with_capacity(data.len() + kind.len() + 64);
    if let Some(id) = id {
        write_id(&mut out, id);
    }
    out.push_str("event: ");
    out.extend(kind.chars().filter(|c| !c.is_control()));
    out.push_str("\ndata: ");
    match memchr2(b'\r', b'\n', data.as_bytes()) {
        Some(_) => out.push_str(&data.replace(['\r', '\n'], " ")),
        None => out.push_str(data),
    }
    out.push_str("\n\n");
    out.into()
}

/// Encodes an event. The same event always gives the same bytes.
pub(crate) fn encode_event(event: &Event<'_>, ids: EventIds) -> Bytes {
    encode(Some(event.seq), message_type(event.event_type), &to_json(event, ids))
}

/// Returns the type of the message that delivers an event of this type.
pub(crate) fn message_type(event_type: &str) -> &str {
    // Journals of earlier versions may contain events whose types start with `strandline.`. Clients would
    // take them for messages of the server itself.
    if event_type.starts_with(RESERVED_TYPES) { "message" } else { event_type }
}

/// Returns an event as a CloudEvent in JSON, whose attribute has the stored tags. The text of a stored
/// CloudEvent changes only if it names other tags, by which no query would find it, or claims to be erased.
#[must_use]
pub fn to_json<'a>(event: &Event<'a>, ids: EventIds) -> Cow<'a, str> {
    let text = std::str::from_utf8(event.payload).ok();
    let tags = tags::join(event.tags.iter());
    let json = match text.and_then(|text| Some((text, CloudEvent::read(text)?))) {
        Some((_, read)) if read.member(ERASED).is_some() => {
            let cleaned = read.without(ERASED);
            return to_json(&Event { payload: cleaned.as_bytes(), ..*event }, ids).into_owned().into();
        }
        Some((text, read)) if read.joined_tags().is_some_and(|named| named == tags) => return text.into(),
        Some((text, read)) if read.member(TAGS).is_none() => Cow::from(text),
        Some((_, read)) => read.without(TAGS).into(),
        None => wrapped(event, ids).into(),
    };
    if event.tags.is_empty() {
        return json;
    }
    let attribute = serde_json::Value::from(tags).to_string();
    with_member(&json, TAGS, &attribute).into()
}

fn wrapped(event: &Event<'_>, ids: EventIds) -> String {
    let time = jiff::Timestamp::from_millisecond(event.timestamp.as_millis()).ok();
    let envelope = Envelope::new(ids.id(event), event.event_type, event.source, event.payload);
    let envelope = if event.is_erased() { envelope.erased() } else { envelope };
    envelope.at(time.map(|time| time.to_string())).to_json()
}

/// A message from the server itself. When a client reconnects, it continues after the last `id` that it has
/// received. A notice without an `id` does not change this position.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Notice {
    /// A gap.
    Gap(Gap),
    /// The first message of a durable subscription. Acknowledgements need the number of the connection.
    Subscribed { name: Box<str>, connection: u64 },
    /// Only an id, which clients store but do not return. No event up to this one is still to come.
    Passed(Seq),
    /// A live stream begins. It delivers the events after this one.
    Live(Seq),
    /// The server delivers no more events until this one is acknowledged.
    AwaitingAck(Seq),
    /// Another connection took over the subscription, or the subscription was removed.
    TakenOver,
    /// The server is ending, or the bus stopped. The client should reconnect.
    Shutdown,
}

impl Notice {
    pub(crate) fn encode(&self) -> Bytes {
        match self {
            Self::Gap(gap) => {
                let document = serde_json::to_string(gap).unwrap_or_default();
                encode(Some(gap.resume_after.into()), GAP_TYPE, &document)
            }
            Self::Passed(last) => {
                let mut out = String::new();
                write_id(&mut out, *last);
                (out + "\n").into()
            }
            Self::Subscribed { name, connection } => {
                let document = serde_json::json!({ "subscription": name, "connection": connection });
                encode(None, "strandline.subscribed", &document.to_string())
            }
            // This message has an id. A client that loses its connection before the first event sends this id
            // when it reconnects, and so misses nothing.
            Self::Live(last) => {
                encode(Some(*last), "strandline.live", &format!("{{\"last_sequence\":{last}}}"))
            }
            Self::AwaitingAck(sequence) => {
                encode(None, "strandline.awaiting_ack", &format!("{{\"sequence\":{sequence}}}"))
            }
            Self::TakenOver => encode(None, "strandline.ended", "{\"reason\":\"taken_over_or_removed\"}"),
            Self::Shutdown => encode(None, "strandline.shutdown", "{}"),
        }
    }
}

/// A range of events that are not delivered. Fetch the current state from elsewhere, then acknowledge
/// `resume_after`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Gap {
    /// The first missing event.
    pub from: u64,
    /// The last missing event.
    pub to: u64,
    /// The number of missing events that match the filter. `None` if it is unknown.
    pub count: Option<u64>,
    /// The reason: `too_many`, `expired`, `past_end` or `corrupt`.
    pub reason: Cow<'static, str>,
    /// The event to acknowledge. Delivery continues after it.
    pub resume_after: u64,
    /// The URL of the first page of the missing events, without the address of the server. Only gaps that a
    /// stream reports have this URL, and only for the reasons `too_many` and `expired`. `None` if no missing
    /// event is retained. The URL starts with the path that a proxy has sent in `Strandline-Prefix`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub events: Option<String>,
    /// For `past_end`: the event after which the bus has events that the subscriber has missed. They have no URL
    /// in `events`, because a client would then fetch them instead of reporting the gap.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub missed_after: Option<u64>,
}

impl Gap {
    /// Returns a short description for people.
    #[must_use]
    pub fn to_text(&self) -> String {
        let count = self.count.map_or_else(|| "unknown".to_string(), |count| count.to_string());
        format!("{} to {} ({count}, {})", self.from, self.to, self.reason)
    }
}

impl From<SubscriptionGap> for Gap {
    fn from(gap: SubscriptionGap) -> Self {
        Self {
            from: gap.from.get(),
            to: gap.to.get(),
            count: gap.count,
            reason: gap.reason.label().into(),
            resume_after: gap.resume_after.get(),
            events: None,
            missed_after: None,
        }
    }
}
