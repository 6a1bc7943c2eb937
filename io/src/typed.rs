//! Typed events: one conversion from a value to an event, and one back.
//!
//! The name of an enum's variant is the type of the event, and its fields are the JSON payload. Nothing else is
//! stored, so typed and untyped programs can share a store, in any language.
//!
//! The tag of the enum is not inside the payload, because serde cannot read every value that it writes with
//! `serde(tag)`, such as a `u128` or a map with integer keys.

use std::cell::Cell;
use std::collections::BTreeMap;

use serde::Serialize;
use serde::de::value::{MapAccessDeserializer, MapDeserializer};
use serde::de::{DeserializeOwned, Error as _, IntoDeserializer};
use serde_json::de::SliceRead;
use serde_json::value::RawValue;
use strandline_core::content::content_of;
use strandline_core::{OwnedDraft, Seq};

use crate::{OwnedEvent, StoreError};

/// An enum of the events that a program writes. It needs the feature `serde`.
///
/// Each variant has named fields, or one struct. Give it an explicit `rename`, because its name is stored as the
/// type of the event. [`OwnedEvent::decode`] converts a stored event back.
///
/// ```
/// use serde::{Deserialize, Serialize};
/// use strandline::{Config, Directory, EventStore, Query, TypedEvent};
///
/// #[derive(Debug, PartialEq, Serialize, Deserialize)]
/// enum Ticket {
///     #[serde(rename = "ticket.sold")]
///     Sold { concert: u32 },
/// }
///
/// impl TypedEvent for Ticket {
///     const SOURCE: &str = "/shop";
///
///     fn tags(&self) -> Vec<String> {
///         let Self::Sold { concert } = self;
///         vec![format!("concert:{concert}")]
///     }
/// }
///
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let store = EventStore::open_with(&Directory::in_memory(), Config::default())?;
/// store.append(&[Ticket::Sold { concert: 9 }.encode()?])?;
/// let events = store.select(Query::tagged("concert:9")).load()?;
/// assert_eq!(events[0].event_type(), "ticket.sold");
/// assert_eq!(events[0].decode::<Ticket>()?, Ticket::Sold { concert: 9 });
/// # Ok(())
/// # }
/// ```
pub trait TypedEvent: Serialize + DeserializeOwned + PartialEq {
    /// The source of these events.
    const SOURCE: &str;

    /// Returns a tag for each entity that this event concerns.
    fn tags(&self) -> Vec<String>;

    /// Returns the event to append. You can add further tags to it, such as the id of a request.
    ///
    /// # Errors
    /// Returns [`StoreError::Invalid`] if a reader would not get an equal value back, as with a NaN.
    fn encode(&self) -> Result<OwnedDraft, StoreError> {
        let invalid = |message| StoreError::Invalid { message };
        let json = serde_json::to_string(self)
            .map_err(|error| invalid(format!("cannot encode an event: {error}")))?;
        let Some((event_type, payload)) = split_variant(&json) else {
            return Err(invalid(NOT_A_VARIANT.into()));
        };

        let problem = match parse::<Self>(&event_type, &content_of(payload.as_bytes())) {
            Ok(read) if read == *self => {
                return Ok(OwnedDraft::new(event_type, Self::SOURCE, payload).tagged(self.tags()));
            }
            Ok(_) => "a reader would get another value back".to_string(),
            Err(failure) => format!("a reader could not decode it: {}", failure.reason),
        };
        Err(invalid(format!(
            "cannot encode an event of type `{event_type}`: {problem}; check for a NaN or an infinity, a skipped field, or fields that form a CloudEvent"
        )))
    }
}

const NOT_A_VARIANT: &str = "cannot encode an event: its value must be a variant with named fields, such as `Closed {}`, or with a struct; `None` and enums with `serde(tag)` cannot be stored";

/// A stored event has an unknown type, does not fit its variant, or is erased.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("cannot decode event {seq} of type `{event_type}`: {reason}")]
pub struct DecodeError {
    seq: Seq,
    event_type: String,
    reason: String,
}

impl DecodeError {
    /// The number of the event.
    #[must_use]
    pub const fn seq(&self) -> Seq {
        self.seq
    }
}

impl OwnedEvent {
    /// Returns the variant that the type of the event names, with the fields in its [`content`](Self::content).
    /// It needs the feature `serde`. `E` is usually a [`TypedEvent`].
    ///
    /// Unknown fields are ignored, and an empty content counts as `{}`. An erased event fits only a variant that
    /// holds an `Option`, and is then `None`.
    ///
    /// # Errors
    /// Returns a [`DecodeError`] if `E` has no such variant, or if the event does not fit it.
    pub fn decode<E: DeserializeOwned>(&self) -> Result<E, DecodeError> {
        let content = self.content();
        let json: &[u8] = match content.trim_ascii() {
            _ if self.is_erased() => b"null",
            // Only an erasure may look like one.
            b"null" => return Err(self.undecodable("its content is `null`, but it is not erased".into())),
            b"" => b"{}",
            _ => &content,
        };
        parse(self.event_type(), json).map_err(|ParseFailure { is_known_type, reason }| {
            self.undecodable(match (is_known_type, self.is_erased()) {
                (false, _) => format!("{reason}; add a variant for this type"),
                (true, true) => "it is erased; let its variant hold an `Option`, which is then `None`. If that erasure was a mistake, do not update your backups; see docs/erasure.md".into(),
                (true, false) => reason,
            })
        })
    }

    fn undecodable(&self, reason: String) -> DecodeError {
        DecodeError { seq: self.seq(), event_type: self.event_type().into(), reason }
    }
}

/// Returns the name and the object in `{"name":{...}}`.
fn split_variant(json: &str) -> Option<(String, &str)> {
    let mut members: BTreeMap<String, &RawValue> = serde_json::from_str(json).ok()?;
    let (name, fields) = members.pop_first()?;
    let is_variant = members.is_empty() && fields.get().starts_with('{');
    is_variant.then(|| (name, fields.get()))
}

struct ParseFailure {
    /// Whether the enum has a variant with this name.
    is_known_type: bool,
    reason: String,
}

/// Reads the variant `name` from the JSON of its fields, in one pass.
fn parse<E: DeserializeOwned>(name: &str, json: &[u8]) -> Result<E, ParseFailure> {
    let mut reader = serde_json::Deserializer::from_slice(json);
    let is_read = Cell::new(false);
    let fields = VariantFields { reader: &mut reader, is_read: &is_read };
    let variant = MapDeserializer::new(std::iter::once((name, fields)));

    let parsed = E::deserialize(MapAccessDeserializer::new(variant)).and_then(|value| {
        if !is_read.get() {
            return Err(serde_json::Error::custom("the type to decode is not an enum"));
        }
        reader.end().map(|()| value)
    });
    parsed.map_err(|error| {
        let is_known_type = is_read.get();
        let reason = if is_known_type { without_value(error.to_string()) } else { error.to_string() };
        ParseFailure { is_known_type, reason }
    })
}

/// Removes the value that a message of serde quotes. It may be personal data, and no erasure reaches a log.
fn without_value(message: String) -> String {
    let quotes_value =
        ["invalid type", "invalid value", "unknown variant"].iter().any(|start| message.starts_with(start));
    match message.rsplit_once(", expected ") {
        Some((_, expected)) if quotes_value => format!("a field has an invalid value, expected {expected}"),
        _ => message,
    }
}

/// The fields of a variant. serde asks for them only after it has recognised the name.
struct VariantFields<'a, 'de> {
    reader: &'a mut serde_json::Deserializer<SliceRead<'de>>,
    is_read: &'a Cell<bool>,
}

impl<'a, 'de> IntoDeserializer<'de, serde_json::Error> for VariantFields<'a, 'de> {
    type Deserializer = &'a mut serde_json::Deserializer<SliceRead<'de>>;

    fn into_deserializer(self) -> Self::Deserializer {
        self.is_read.set(true);
        self.reader
    }
}
