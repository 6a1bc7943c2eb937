//! Turns the records that a salvage finds into records that a new journal accepts.

use alloc::format;
use alloc::string::String;
use core::hash::{Hash as _, Hasher as _};

use siphasher::sip::SipHasher13;

use crate::base::{LABEL_BYTES_MAX, PAYLOAD_BYTES_MAX};
use crate::storage::{Event, EventDraft, OpaqueRecord, Tags};
use crate::{EventFraming, Framing, RecordFraming, Timestamp};

/// The hashes by which two records are compared. They are never stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordHash {
    /// The hash of the fields that an erasure keeps.
    pub(super) fields: u64,
    /// `None` if the payload is erased.
    pub(super) payload: Option<u64>,
}

/// A framing whose records can be copied and compared.
pub trait Copied: Framing {
    /// Calls `append` with the copy of a record. If its fields are no longer allowed, changes them and
    /// describes the change.
    fn copy<R>(
        record: Self::Record<'_>,
        append: impl for<'a> FnOnce(Self::Draft<'a>) -> R,
    ) -> (R, Option<String>);

    /// Returns the copy of a record, even if its fields are no longer allowed.
    fn draft<'a: 'a>(record: Self::Record<'a>) -> Self::Draft<'a>;

    /// Returns a placeholder for a lost record, so that later records keep their numbers. `time` is the time
    /// of the last copied event.
    fn lost(time: Option<Timestamp>) -> Self::Draft<'static>;

    /// Returns the hashes of a record.
    fn fingerprint(record: Self::Record<'_>) -> RecordHash;
}

impl Copied for RecordFraming {
    fn copy<R>(record: OpaqueRecord<'_>, append: impl for<'a> FnOnce(&'a [u8]) -> R) -> (R, Option<String>) {
        (append(record.payload), None)
    }

    fn draft<'a: 'a>(record: OpaqueRecord<'a>) -> &'a [u8] {
        record.payload
    }

    fn lost(_: Option<Timestamp>) -> &'static [u8] {
        &[]
    }

    fn fingerprint(record: OpaqueRecord<'_>) -> RecordHash {
        RecordHash { fields: 0, payload: Some(SipHasher13::new().hash(record.payload)) }
    }
}

impl Copied for EventFraming {
    fn copy<R>(event: Event<'_>, append: impl for<'a> FnOnce(EventDraft<'a>) -> R) -> (R, Option<String>) {
        let Event { seq, domain, event_type, source, .. } = event;
        let draft = Self::draft(event);
        let is_allowed = |draft: EventDraft<'_>| {
            Self::measure(EventDraft { tags: Tags::NONE, ..draft }, PAYLOAD_BYTES_MAX).is_ok()
        };
        if is_allowed(draft) {
            return (append(draft), None);
        }

        // A type that begins with the reserved prefix `strandline.` becomes valid with another prefix.
        let prefixed = allowed_label(&format!("salvaged.{event_type}"));
        let plain = allowed_label(event_type);
        let source = allowed_label(source);
        let draft = EventDraft { domain: domain.max(1), event_type: &plain, source: &source, ..draft };
        let draft = if is_allowed(draft) { draft } else { EventDraft { event_type: &prefixed, ..draft } };
        let EventDraft { domain, event_type, .. } = draft;
        let change = format!(
            "event {seq} has a domain, type or source that is no longer allowed; its copy has domain {domain}, type {event_type:?} and source {source:?}"
        );
        (append(draft), Some(change))
    }

    fn draft<'a: 'a>(event: Event<'a>) -> EventDraft<'a> {
        event.verbatim().into()
    }

    fn lost(time: Option<Timestamp>) -> EventDraft<'static> {
        EventDraft { timestamp: time, ..EventDraft::lost() }
    }

    fn fingerprint(event: Event<'_>) -> RecordHash {
        let tags = event.tags.verbatim();
        let mut hasher = SipHasher13::new();
        (event.timestamp.as_millis(), event.domain, event.event_type, event.source, tags).hash(&mut hasher);
        let payload = (!tags.is_erased()).then(|| SipHasher13::new().hash(event.payload));
        RecordHash { fields: hasher.finish(), payload }
    }
}

/// Replaces control characters, and shortens the text to the allowed length.
fn allowed_label(text: &str) -> String {
    const REPLACEMENT: &str = "\u{FFFD}";
    let mut label = text.replace(char::is_control, REPLACEMENT);
    label.truncate(label.floor_char_boundary(LABEL_BYTES_MAX));
    if label.is_empty() { REPLACEMENT.into() } else { label }
}
