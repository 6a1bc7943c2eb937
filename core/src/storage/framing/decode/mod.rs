//! Reads an event as a variant of an enum. The type of the event names the variant, and its content has the fields.

mod checked;
mod reading;

use alloc::format;
use alloc::string::{String, ToString as _};
use core::cell::Cell;

use serde::de::value::{MapAccessDeserializer, MapDeserializer};
use serde::de::{DeserializeOwned, IntoDeserializer};
use serde_json::de::SliceRead;

use super::Event;
use crate::Seq;
use reading::{INEXACT, NOT_AN_ENUM, Reading};

/// A stored event has an unknown type, does not fit its variant, or is erased. The error has no part of the payload,
/// because no erasure reaches a log.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("cannot decode event {seq} of type `{event_type}`: {reason}")]
pub struct DecodeError {
    seq: Seq,
    event_type: String,
    reason: String,
    is_unknown_type: bool,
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

    /// Whether the enum has no variant for the type of the event. Otherwise, the payload is bad or erased.
    #[must_use]
    pub const fn is_unknown_type(&self) -> bool {
        self.is_unknown_type
    }
}

/// Works like [`Event::decode`] for an event that is not stored yet.
///
/// # Errors
/// Also refuses a variant that holds an enum.
pub fn decode_unstored<E: DeserializeOwned>(event: &Event<'_>) -> Result<E, DecodeError> {
    event.read(Purpose::Encode)
}

impl Event<'_> {
    /// Returns the variant that the type of the event names, with the fields in its [`content`](Self::content).
    /// `E` is usually a `TypedEvent`. It needs the feature `serde`.
    ///
    /// Unknown fields are ignored, and an empty content counts as `{}`. An erased event fits only a variant that
    /// holds an `Option`, and is then `None`.
    ///
    /// # Errors
    /// Returns a [`DecodeError`] if `E` has no such variant, or if the event does not fit it, for example because a
    /// decimal would be rounded.
    pub fn decode<E: DeserializeOwned>(&self) -> Result<E, DecodeError> {
        self.read(Purpose::Decode)
    }

    fn read<E: DeserializeOwned>(&self, purpose: Purpose) -> Result<E, DecodeError> {
        let content = self.content();
        let json: &[u8] = match content.trim_ascii() {
            _ if self.is_erased() => b"null",
            // Only an erasure may look like one.
            b"null" => return Err(self.undecodable("its content is `null`, but it is not erased".into())),
            b"" => b"{}",
            _ => &content,
        };
        let mut reading = Reading::new(json);
        let mut parsed = parse(self.event_type, json, &reading);
        if parsed.is_err() && reading.has_number_as_map.get() {
            reading = Reading::new(json);
            reading.converts_numbers = true;
            parsed = parse(self.event_type, json, &reading);
        }
        let value = parsed.map_err(|error| self.explain(&error, &reading))?;

        if !reading.has_variant.get() {
            return Err(self.undecodable(NOT_AN_ENUM.into()));
        }
        if purpose == Purpose::Encode && reading.holds_enum.get() {
            return Err(self.undecodable(HOLDS_ENUM.into()));
        }
        Ok(value)
    }

    fn explain(&self, error: &serde_json::Error, reading: &Reading<'_>) -> DecodeError {
        let message = error.to_string();
        let has_variant = reading.has_variant.get();
        let is_unknown_type = !has_variant && message.starts_with("unknown variant");
        let reason = if is_unknown_type {
            format!("{message}; add a variant for this type")
        } else if !has_variant {
            NOT_AN_ENUM.into()
        } else if self.is_erased() {
            "it is erased; let its variant hold an `Option`, which is then `None`. If that erasure was a mistake, do not update your backups; see docs/erasure.md".into()
        } else {
            without_payload(error, message)
        };
        DecodeError { is_unknown_type, ..self.undecodable(reason) }
    }

    fn undecodable(&self, reason: String) -> DecodeError {
        DecodeError { seq: self.seq, event_type: self.event_type.into(), reason, is_unknown_type: false }
    }
}

const HOLDS_ENUM: &str = "its variant holds an enum, so the stored type would not name the inner variant; implement `TypedEvent` for the inner enum, or put that enum in a named field";

#[derive(Clone, Copy, PartialEq, Eq)]
enum Purpose {
    Decode,
    Encode,
}

/// Reads the variant `name` from the JSON of its fields, in one pass.
fn parse<E: DeserializeOwned>(name: &str, json: &[u8], reading: &Reading<'_>) -> serde_json::Result<E> {
    let mut reader = serde_json::Deserializer::from_slice(json);
    let fields = VariantFields { reader: &mut reader, is_read: &reading.has_variant };
    let variant = MapDeserializer::new(core::iter::once((name, fields)));
    let value = E::deserialize(reading.check(MapAccessDeserializer::new(variant)))?;
    reader.end().map(|()| value)
}

/// Keeps only the parts of a message that are known to come from the type. Any other part may quote personal data.
fn without_payload(error: &serde_json::Error, message: String) -> String {
    let starts_with = |starts: &[&str]| starts.iter().any(|start| message.starts_with(start));
    if !error.is_data()
        || starts_with(&["missing field `", "duplicate field `", "data did not match any", INEXACT])
    {
        return message;
    }
    let quotes_value =
        starts_with(&["invalid type: ", "invalid value: ", "invalid length ", "unknown variant `"]);
    let place = format!("at line {} column {}", error.line(), error.column());
    match message.rsplit_once(", expected ") {
        Some((_, expected)) if quotes_value => format!("a field has an invalid value, expected {expected}"),
        _ if starts_with(&["unknown field `"]) => format!("a type refuses an unknown field {place}"),
        _ => format!("a type refuses its value {place}"),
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
