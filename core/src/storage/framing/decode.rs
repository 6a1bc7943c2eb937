//! Reads an event as a variant of an enum. The type of the event names the variant, and its content has the fields.

use alloc::format;
use alloc::string::{String, ToString as _};
use core::cell::Cell;

use serde::de::value::{MapAccessDeserializer, MapDeserializer};
use serde::de::{DeserializeOwned, Error as _, IntoDeserializer};
use serde_json::de::SliceRead;

use super::Event;
use crate::Seq;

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

    /// The cause, without the number and the type of the event.
    #[must_use]
    pub fn reason(&self) -> &str {
        &self.reason
    }
}

impl Event<'_> {
    /// Returns the variant that the type of the event names, with the fields in its [`content`](Self::content).
    /// `E` is usually a `TypedEvent`.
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
        parse(self.event_type, json).map_err(|ParseFailure { is_known_type, reason }| {
            self.undecodable(match (is_known_type, self.is_erased()) {
                (false, _) => format!("{reason}; add a variant for this type"),
                (true, true) => "it is erased; let its variant hold an `Option`, which is then `None`. If that erasure was a mistake, do not update your backups; see docs/erasure.md".into(),
                (true, false) => reason,
            })
        })
    }

    fn undecodable(&self, reason: String) -> DecodeError {
        DecodeError { seq: self.seq, event_type: self.event_type.into(), reason }
    }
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
    let variant = MapDeserializer::new(core::iter::once((name, fields)));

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
