//! Encodes a page of events as a batch of CloudEvents.

use std::ops::{ControlFlow, RangeInclusive};

use strandline::bus::{Found, GapReason, SubscriptionGap};
use strandline_core::Seq;
use strandline_core::store::EventIds;

use crate::cloud_event::{CloudEvent, Envelope, with_member};
use crate::stream::{Gap, to_json};

/// The maximum length of a page in bytes. A longer event has a page for itself.
pub(crate) const BYTES_MAX: usize = 4 << 20;
/// The name of the attribute that contains the sequence number of an event.
pub(crate) const SEQUENCE: &str = "strandlineseq";
/// The type of a CloudEvent that describes missing events.
pub(crate) const GAP_TYPE: &str = "strandline.gap";
/// The source of a CloudEvent that describes missing events.
pub(crate) const GAP_SOURCE: &str = "/v1/events";

/// An event or a gap in a page.
#[derive(Debug)]
pub(super) struct PageItem {
    pub(super) json: String,
    /// The numbers that it stands for.
    covers: RangeInclusive<Seq>,
}

impl PageItem {
    pub(super) fn new(found: Found<'_>, ids: EventIds) -> Self {
        match found {
            Found::Event(event) => {
                Self { json: with_sequence(&to_json(&event, ids), event.seq), covers: event.seq..=event.seq }
            }
            Found::Missing(gap) => {
                let id = format!("{}-{}", gap.from, gap.to);
                let data = serde_json::to_vec(&Gap::from(gap)).unwrap_or_default();
                let event = Envelope::new(id, GAP_TYPE, GAP_SOURCE, &data).to_json();
                Self { json: with_sequence(&event, gap.resume_after), covers: gap.from..=gap.resume_after }
            }
        }
    }
}

/// A gap stops a client that loads an entity. So its pages leave out gaps without a match, such as an accepted loss.
pub(super) fn affects_load(found: Found<'_>) -> bool {
    !matches!(found, Found::Missing(gap) if gap.count == Some(0))
}

/// A JSON array of CloudEvents, up to a limit of events and bytes.
#[derive(Debug)]
pub(crate) struct Batch {
    json: String,
    pub(super) ids: EventIds,
    /// The number of events and gaps that can be added.
    left: usize,
    /// The length of the array with all reserved items, without its closing bracket.
    bytes: usize,
    bytes_max: usize,
    /// The first and the last number that the page covers.
    covers: Option<(Seq, Seq)>,
    /// Whether another event or gap did not fit into the page.
    is_full: bool,
}

impl Batch {
    pub(crate) fn new(events_max: usize, bytes_max: usize, ids: EventIds) -> Self {
        Self {
            json: "[".to_string(),
            ids,
            left: events_max,
            bytes: 0,
            bytes_max,
            covers: None,
            is_full: false,
        }
    }

    /// Adds an event or a gap. Returns `Break` if the page has no room for it.
    pub(crate) fn add(&mut self, found: Found<'_>) -> ControlFlow<()> {
        let item = PageItem::new(found, self.ids);
        if !self.reserve(&item) {
            return ControlFlow::Break(());
        }
        self.write(&item);
        ControlFlow::Continue(())
    }

    /// Works like [`add`](Self::add) for a page that loads an entity.
    pub(super) fn add_to_load(&mut self, found: Found<'_>) -> ControlFlow<()> {
        if affects_load(found) { self.add(found) } else { ControlFlow::Continue(()) }
    }

    /// Reports lost events whose numbers, from `from` on, were reused. The gap comes last and exceeds the limits, so
    /// that a client which continues after it neither skips nor repeats an event.
    pub(super) fn end_with_loss(&mut self, from: Seq, resume_after: Seq) {
        let gap = SubscriptionGap { from, to: from, count: None, reason: GapReason::PastEnd, resume_after };
        self.write(&PageItem::new(Found::Missing(gap), self.ids));
    }

    /// Takes the room for an item. Returns whether there was enough.
    pub(super) fn reserve(&mut self, item: &PageItem) -> bool {
        // The first item always fits, however long it is.
        let is_too_long = self.bytes > 0 && self.bytes + item.json.len() > self.bytes_max;
        self.is_full |= self.left == 0 || is_too_long;
        if !self.is_full {
            self.left -= 1;
            self.bytes += item.json.len() + 1;
        }
        !self.is_full
    }

    /// Appends an item whose room is reserved.
    pub(super) fn write(&mut self, item: &PageItem) {
        if self.covers.is_some() {
            self.json.push(',');
        }
        self.json += &item.json;
        let first = self.covers.map_or(*item.covers.start(), |(first, _)| first);
        self.covers = Some((first, *item.covers.end()));
    }

    /// Returns how many more events and gaps fit.
    pub(super) const fn items_left(&self) -> usize {
        self.left
    }

    pub(super) const fn bytes_left(&self) -> usize {
        self.bytes_max.saturating_sub(self.bytes)
    }

    pub(super) const fn is_full(&self) -> bool {
        self.is_full
    }

    /// Returns the number after which the next page starts. `None` if this is the last page.
    pub(crate) fn next_after(&self) -> Option<Seq> {
        let (_, last) = self.covers?;
        if self.is_full { Some(last) } else { None }
    }

    /// Returns the number before which the previous page ends. `None` if this is the first page.
    pub(super) fn previous_before(&self) -> Option<Seq> {
        let (first, _) = self.covers?;
        if self.is_full { Some(first) } else { None }
    }

    /// Returns the complete array.
    pub(crate) fn finish(mut self) -> Vec<u8> {
        self.json.push(']');
        self.json.into_bytes()
    }
}

/// Returns the text that ends every CloudEvent in a page: a member with the sequence number, and the closing
/// brace.
pub(crate) fn sequence_member(seq: u64) -> String {
    format!(",\"{SEQUENCE}\":\"{seq}\"}}")
}

/// Adds the sequence number to a CloudEvent in JSON. The rest of the text does not change.
fn with_sequence(json: &str, seq: Seq) -> String {
    let number = format!("\"{seq}\"");
    // Remove an older number. An event has one if a client copied it from a page and published it again.
    if json.contains(SEQUENCE)
        && let Some(event) = CloudEvent::read(json)
        && event.member(SEQUENCE).is_some()
    {
        return with_member(&event.without(SEQUENCE), SEQUENCE, &number);
    }
    with_member(json, SEQUENCE, &number)
}

#[cfg(test)]
mod tests {
    use strandline_core::Timestamp;
    use strandline_core::storage::Event;

    use super::*;

    fn add(batch: &mut Batch, seq: u64, payload: &str) -> bool {
        let (seq, timestamp) = (Seq::new(seq), Timestamp::from_millis(0));
        let payload = payload.as_bytes();
        let event = Event {
            seq,
            timestamp,
            domain: 1,
            event_type: "t",
            source: "/s",
            tags: strandline::Tags::NONE,
            payload,
        };
        batch.add(Found::Event(event)).is_continue()
    }

    #[test]
    fn an_event_keeps_its_text_and_gets_its_own_number() {
        let text = r#"{ "specversion":"1.0", "id":"1","source":"/s","type":"t","data":{"x": 1.50} }"#;
        let numbered = with_sequence(text, Seq::new(7));
        assert_eq!(numbered, text.replace(" }", r#" ,"strandlineseq":"7"}"#));
        let again = with_sequence(&numbered, Seq::new(12));
        assert_eq!(again.matches(SEQUENCE).count(), 1, "{again}");
        assert!(again.ends_with(r#","strandlineseq":"12"}"#), "{again}");
    }

    #[test]
    fn a_page_has_at_least_one_event_and_then_respects_its_limits() {
        let long = format!("\"{}\"", "x".repeat(2_000));
        let mut batch = Batch::new(10, 1_000, EventIds::default());
        assert!(add(&mut batch, 1, &long));
        assert_eq!(batch.next_after(), None, "all events have fitted so far");
        assert!(!add(&mut batch, 2, "0"));
        assert_eq!(batch.next_after(), Some(Seq::new(1)));
        let mut batch = Batch::new(2, 1_000, EventIds::default());
        assert!(add(&mut batch, 5, "0") && add(&mut batch, 8, "0") && !add(&mut batch, 9, "0"));
        assert_eq!(batch.next_after(), Some(Seq::new(8)));
        let page: Vec<serde_json::Value> = serde_json::from_slice(&batch.finish()).unwrap();
        assert_eq!(
            page.iter().map(|event| event[SEQUENCE].as_str()).collect::<Vec<_>>(),
            [Some("5"), Some("8")]
        );
        assert_eq!(Batch::new(1, 1, EventIds::default()).finish(), b"[]");
    }
}
