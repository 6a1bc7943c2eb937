//! Typed events: one conversion from a value to an event, and one back.
//!
//! The name of an enum's variant is the type of the event, and its fields are the JSON payload. Nothing else is
//! stored, so typed and untyped programs can share a store, in any language.
//!
//! The tag of the enum is not inside the payload, because serde cannot read every value that it writes with
//! `serde(tag)`, such as a `u128` or a map with integer keys.

use std::collections::BTreeMap;

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;
use strandline_core::storage::{DecodeError, Event, OwnedDraft, Tags, decode_unstored};
use strandline_core::{Seq, Timestamp};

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
    /// Returns [`StoreError::Invalid`] if a reader would not get an equal value back, as with a NaN, or if the
    /// variant holds another enum.
    fn encode(&self) -> Result<OwnedDraft, StoreError> {
        let invalid = |message| StoreError::Invalid { message };
        let json = serde_json::to_string(self)
            .map_err(|error| invalid(format!("cannot encode an event: {error}")))?;
        let Some((event_type, payload)) = split_variant(&json) else {
            return Err(invalid(NOT_A_VARIANT.into()));
        };

        let stored = Event {
            seq: Seq::ZERO,
            timestamp: Timestamp::default(),
            domain: 1,
            event_type: &event_type,
            source: Self::SOURCE,
            tags: Tags::NONE,
            payload: payload.as_bytes(),
        };
        let problem = match decode_unstored::<Self>(&stored) {
            Ok(read) if read == *self => {
                return Ok(OwnedDraft::new(event_type, Self::SOURCE, payload).tagged(self.tags()));
            }
            Ok(_) => "a reader would get another value back".to_string(),
            Err(failure) => failure.reason().into(),
        };
        Err(invalid(format!(
            "cannot encode an event of type `{event_type}`: {problem}. Check for a NaN or an infinity, a skipped field, an ambiguous untagged enum, a nested `Option`, or fields that form a CloudEvent"
        )))
    }
}

const NOT_A_VARIANT: &str = "cannot encode an event: its value must be a variant with named fields, such as `Closed {}`, or with a struct; `None` and enums with `serde(tag)` cannot be stored";

impl OwnedEvent {
    /// Returns the variant that the type of the event names, as [`Event::decode`] does. It needs the feature `serde`.
    /// `E` is usually a [`TypedEvent`].
    ///
    /// Unknown fields are ignored, and an empty content counts as `{}`. An erased event fits only a variant that
    /// holds an `Option`, and is then `None`.
    ///
    /// # Errors
    /// Returns a [`DecodeError`] if `E` has no such variant, or if the event does not fit it.
    pub fn decode<E: DeserializeOwned>(&self) -> Result<E, DecodeError> {
        // Only an error has the number of the event.
        self.fields().decode().inspect_err(|_| self.reveal())
    }
}

/// Returns the name and the object in `{"name":{...}}`.
fn split_variant(json: &str) -> Option<(String, &str)> {
    let mut members: BTreeMap<String, &RawValue> = serde_json::from_str(json).ok()?;
    let (name, fields) = members.pop_first()?;
    let is_variant = members.is_empty() && fields.get().starts_with('{');
    is_variant.then(|| (name, fields.get()))
}
