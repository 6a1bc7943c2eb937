//! Reads a directory without a lock.

use strandline::maintenance::Target;
use strandline::tools::{inspect_at_rest, manifest_of};
use strandline::{Access, Disk, ReadStep};
use strandline_core::directory::{EVENT_JOURNAL, SUBSCRIPTIONS};
use strandline_core::storage::names::FileName;
use strandline_core::storage::side::Identity;
use strandline_core::storage::{Batch, Bounds, History, Links, ScanOptions, Verdict};
use strandline_core::{EventFraming, Framing as _, ReadUpTo, Seq, Timestamp};

use crate::disk::DiskState;
use crate::operator::Checked;
use crate::operator::files::{self, name, text};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Payload {
    Bytes(Vec<u8>),
    Erased(Option<Identity>),
}

/// All fields of an event.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct StoredEvent {
    pub(super) seq: Seq,
    pub(super) timestamp: Timestamp,
    pub(super) domain: u8,
    pub(super) event_type: String,
    pub(super) source: String,
    pub(super) tags: Vec<String>,
    pub(super) links: Links,
    pub(super) payload: Payload,
}

impl StoredEvent {
    /// Returns `None` for a mark.
    pub(super) fn decode(frame: &[u8]) -> Option<Self> {
        let event = EventFraming::decode(frame).filter(|event| event.domain != 0)?;
        let tags = event.tags.verbatim();
        let payload = if tags.is_erased() && event.payload.is_empty() {
            Payload::Erased(tags.kept_identity())
        } else {
            Payload::Bytes(event.payload.into())
        };
        Some(Self {
            seq: event.seq,
            timestamp: event.timestamp,
            domain: event.domain,
            event_type: event.event_type.into(),
            source: event.source.into(),
            tags: tags.iter().map(String::from).collect(),
            links: EventFraming::links(frame),
            payload,
        })
    }
}

pub(super) fn events_of(mut batch: Batch<EventFraming>) -> impl Iterator<Item = StoredEvent> {
    std::iter::from_fn(move || StoredEvent::decode(&batch.pop_frame()?))
}

/// The parts of a directory that an erasure must keep, apart from the chosen payloads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Contents {
    /// The trimmed events that a segment or a kept segment still has.
    pub(super) trimmed: Vec<StoredEvent>,
    pub(super) retained: Vec<StoredEvent>,
    history: History,
    /// The bytes of each file of the subscriptions.
    subscriptions: Vec<Vec<u8>>,
}

impl Contents {
    pub(super) fn read(state: &DiskState) -> Checked<Self> {
        if let Some(fault) = files::faults(state)?.first() {
            return Err(text(fault));
        }
        let retained = retained_events(state)?;
        let first = retained.first().ok_or("the journal is empty")?.seq;
        let disk = files::to_read(state)?;
        let manifest = manifest_of(&*disk, &name(EVENT_JOURNAL)).ok_or("the journal has no manifest")?;
        let subscriptions = state.files().filter(|(name, _)| name.starts_with(SUBSCRIPTIONS));
        Ok(Self {
            trimmed: events_before(&*disk, first)?,
            retained,
            history: manifest.history,
            subscriptions: subscriptions.map(|(_, bytes)| bytes.into()).collect(),
        })
    }

    pub(super) fn events(&self) -> impl Iterator<Item = &StoredEvent> {
        self.trimmed.iter().chain(&self.retained)
    }

    /// Describes the first difference from other contents.
    pub(super) fn difference(&self, expected: &Self) -> String {
        if let Some((found, expected)) = self.events().zip(expected.events()).find(|(a, b)| a != b) {
            format!("{found:?} instead of {expected:?}")
        } else if self.history != expected.history {
            format!("{:?} instead of {:?}", self.history, expected.history)
        } else if self.subscriptions != expected.subscriptions {
            "other subscriptions".into()
        } else {
            format!("{} trimmed and {} retained events", self.trimmed.len(), self.retained.len())
        }
    }
}

/// Verifies the journal, and returns its events.
pub(super) fn retained_events(state: &DiskState) -> Checked<Vec<StoredEvent>> {
    let target = Target::Journal(name(EVENT_JOURNAL));
    let inspection = inspect_at_rest(files::to_read(state)?, target, ScanOptions::default()).map_err(text)?;
    if let Verdict::Refused(refusal) = inspection.report.verdict {
        return Err(text(refusal));
    }
    let mut reader = inspection.reader(inspection.view.first(), ReadUpTo::Written);
    let mut events = Vec::new();
    while let ReadStep::Records(batch) = reader.next_batch().map_err(text)? {
        events.extend(events_of(batch));
    }
    Ok(events)
}

/// Decodes the files directly, because no reader returns trimmed events.
fn events_before(disk: &dyn Disk, end: Seq) -> Checked<Vec<StoredEvent>> {
    let mut events = Vec::new();
    for entry in disk.list().map_err(text)? {
        let (FileName::Segment(journal, id) | FileName::Kept(journal, id)) = FileName::of(&entry.name) else {
            continue;
        };
        if journal.as_str() != EVENT_JOURNAL || id.0 >= end {
            continue;
        }
        let file = disk.open(&entry.name, Access::Read).map_err(text)?;
        let mut bytes = vec![0; usize::try_from(entry.len).map_err(text)?];
        disk.read_at(&file, 0, &mut bytes).map_err(text)?;

        let mut rest = &bytes[..];
        while let Bounds::Len(len) = EventFraming::bounds(rest)
            && let Some((frame, after)) = rest.split_at_checked(len)
        {
            events.extend(StoredEvent::decode(frame).filter(|event| event.seq < end));
            rest = after;
        }
    }
    events.sort_by_key(|event| event.seq);
    Ok(events)
}
