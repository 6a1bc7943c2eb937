//! The records of the journal `subscriptions`, in Simple Binary Encoding. Tests compare all offsets, ids,
//! lengths and enum values with the schema `core/schema/subscriptions.xml`.

use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;

use bytes::{BufMut, Bytes, BytesMut};

use super::gap::{GapReason, RecordedGap};
use super::lifecycle::SubscriptionState;
use super::subscription::SubscriptionId;
use crate::base::sbe::{Fields, LEN_MAX, SbeError, Schema, Template, put_data};
use crate::storage::{Filter, HistoryId};
use crate::{Seq, Timestamp};

pub(crate) const SCHEMA: Schema = Schema { id: 7301, version: 0 };
/// The version that added the history of a subscription. Only records with a history have this version.
const SCHEMA_1: Schema = Schema { version: 1, ..SCHEMA };
/// The version that added the records of a node of a cluster. Only these have this version.
const SCHEMA_2: Schema = Schema { version: 2, ..SCHEMA };
/// The version that added the end of the dropped events. Only records with such an end have this version.
const SCHEMA_3: Schema = Schema { version: 3, ..SCHEMA };
/// The value of an optional unsigned field that is absent.
pub(crate) const NULL: u64 = u64::MAX;

pub(crate) const NEXT_ID: Template = Template { id: 1, block_len: 8 };
pub(crate) const SUBSCRIPTION: Template = Template { id: 2, block_len: 58 };
const SUBSCRIPTION_1: Template = Template { block_len: 66, ..SUBSCRIPTION };
const SUBSCRIPTION_3: Template = Template { block_len: 74, ..SUBSCRIPTION };
pub(crate) const POSITION: Template = Template { id: 3, block_len: 24 };
pub(crate) const REMOVED: Template = Template { id: 4, block_len: 8 };
pub(crate) const EVENTS_END: Template = Template { id: 5, block_len: 8 };
const EVENTS_END_2: Template = Template { block_len: 37, ..EVENTS_END };
const OUTSIDE: Template = Template { id: 6, block_len: 1 };

/// A record in the log of a cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct LogPlace {
    /// The number of the record. 0 if only `first` is known.
    pub position: Seq,
    /// The checksum of the record.
    pub checksum: u32,
    /// The number of the next event before the record.
    pub first: Seq,
}

/// The full record of a subscription.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Recorded {
    pub(crate) id: SubscriptionId,
    pub(crate) name: Box<str>,
    pub(crate) filter: Filter,
    /// The last acknowledged event.
    pub(crate) acknowledged: Seq,
    /// The resume position: all events before it are acknowledged or do not match the filter.
    pub(crate) resume_from: Seq,
    pub(crate) state: SubscriptionState,
    pub(crate) since: Timestamp,
    pub(crate) gap: Option<RecordedGap>,
    /// The history in which a subscriber last connected. `None` if it is unknown.
    pub(crate) history: Option<HistoryId>,
    /// The exclusive end of the events that were dropped before the subscriber requested all, until it acknowledges them.
    pub(crate) dropped_end: Option<Seq>,
}

/// A record of the journal `subscriptions`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Record {
    NextId(u64),
    Subscription(Recorded),
    Position {
        id: SubscriptionId,
        acknowledged: Seq,
        resume_from: Seq,
    },
    Removed(SubscriptionId),
    /// The exclusive end of the durable events.
    EventsEnd(Seq),
    /// The exclusive end of the durable events of a node, which has applied its cluster's changes up to `place`.
    /// Earlier `Outside` records count only if `has_outside` is true.
    Applied {
        end: Seq,
        place: LogPlace,
        joined_in: Option<HistoryId>,
        has_outside: bool,
    },
    /// A subscription changes while the bus runs without its cluster. `is_known` tells whether the cluster may
    /// have a subscription of this name.
    Outside {
        name: Box<str>,
        is_known: bool,
    },
}

impl Record {
    pub(crate) fn encode(&self) -> Bytes {
        let mut out = BytesMut::with_capacity(128);
        match self {
            Self::NextId(next) => {
                SCHEMA.put_header(NEXT_ID, &mut out);
                out.put_u64_le(*next);
            }
            Self::Subscription(subscription) => subscription.encode(&mut out),
            Self::Position { id, acknowledged, resume_from } => {
                SCHEMA.put_header(POSITION, &mut out);
                out.put_u64_le(id.get());
                out.put_u64_le(acknowledged.get());
                out.put_u64_le(resume_from.get());
            }
            Self::Removed(id) => {
                SCHEMA.put_header(REMOVED, &mut out);
                out.put_u64_le(id.get());
            }
            Self::EventsEnd(end) => {
                SCHEMA.put_header(EVENTS_END, &mut out);
                out.put_u64_le(end.get());
            }
            Self::Applied { end, place, joined_in, has_outside } => {
                SCHEMA_2.put_header(EVENTS_END_2, &mut out);
                out.put_u64_le(end.get());
                out.put_u64_le(place.position.get());
                out.put_u64_le(place.first.get());
                out.put_u32_le(place.checksum);
                out.put_u8((*has_outside).into());
                out.put_u64_le(joined_in.map_or(NULL, |history| history.0));
            }
            Self::Outside { name, is_known } => {
                SCHEMA_2.put_header(OUTSIDE, &mut out);
                out.put_u8((*is_known).into());
                put_data(name.as_bytes(), &mut out);
            }
        }
        out.freeze()
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, SbeError> {
        let known = [NEXT_ID, SUBSCRIPTION, POSITION, REMOVED, EVENTS_END, OUTSIDE];
        let (template, mut block, mut rest) = SCHEMA.open(bytes, &known)?;
        match template {
            NEXT_ID => Ok(Self::NextId(block.u64("nextId")?)),
            SUBSCRIPTION => Recorded::decode(&mut block, &mut rest).map(Self::Subscription),
            POSITION => {
                let id = id(&mut block)?;
                let acknowledged = seq(&mut block, "acknowledged")?;
                let resume_from = seq(&mut block, "resume_from")?;
                Ok(Self::Position { id, acknowledged, resume_from })
            }
            EVENTS_END => {
                let end = seq(&mut block, "end")?;
                // Only the record of a node has more fields.
                Ok(Self::decode_applied(end, &mut block).unwrap_or(Self::EventsEnd(end)))
            }
            OUTSIDE => {
                let is_known = block.u8("isKnown")? != 0;
                let name = rest.text("name")?.into();
                Ok(Self::Outside { name, is_known })
            }
            _ => Ok(Self::Removed(id(&mut block)?)),
        }
    }

    fn decode_applied(end: Seq, block: &mut Fields<'_>) -> Result<Self, SbeError> {
        let position = seq(block, "position")?;
        let first = seq(block, "first")?;
        let checksum = block.u32("checksum")?;
        let has_outside = block.u8("hasOutside")? != 0;
        let joined_in = non_null(block.u64("joinedIn")?).map(HistoryId);
        let place = LogPlace { position, checksum, first };
        Ok(Self::Applied { end, place, joined_in, has_outside })
    }
}

impl Recorded {
    fn encode(&self, out: &mut BytesMut) {
        match (self.history, self.dropped_end) {
            (None, None) => SCHEMA.put_header(SUBSCRIPTION, out),
            (Some(_), None) => SCHEMA_1.put_header(SUBSCRIPTION_1, out),
            (_, Some(_)) => SCHEMA_3.put_header(SUBSCRIPTION_3, out),
        }
        out.put_u64_le(self.id.get());
        out.put_u64_le(self.acknowledged.get());
        out.put_u64_le(self.resume_from.get());
        out.put_i64_le(self.since.as_millis());
        out.put_u8(presence_value(self.state));
        out.put_u8(reason_value(self.gap.map(|gap| gap.reason)));
        out.put_u64_le(self.gap.map_or(0, |gap| gap.from.get()));
        out.put_u64_le(self.gap.map_or(0, |gap| gap.end.get()));
        out.put_u64_le(self.gap.and_then(|gap| gap.count).unwrap_or(NULL));
        if self.history.is_some() || self.dropped_end.is_some() {
            out.put_u64_le(self.history.map_or(NULL, |history| history.0));
        }
        if let Some(end) = self.dropped_end {
            out.put_u64_le(end.get());
        }
        put_filter(&self.filter, &self.name, out);
    }

    fn decode(block: &mut Fields<'_>, rest: &mut Fields<'_>) -> Result<Self, SbeError> {
        let id = id(block)?;
        let acknowledged = seq(block, "acknowledged")?;
        let resume_from = seq(block, "resume_from")?;
        let since = Timestamp::from_millis(block.i64("since")?);
        let state = state_of(block.u8("presence")?)?;

        let reason = reason_of(block.u8("gapReason")?)?;
        let from = seq(block, "gapFrom")?;
        let end = seq(block, "gapEnd")?;
        let count = non_null(block.u64("gapCount")?);
        let gap = reason.map(|reason| RecordedGap { from, end, count, reason });

        let history = block.u64("history").ok().and_then(non_null).map(HistoryId);
        let dropped_end = block.u64("droppedEnd").ok().and_then(non_null).map(Seq::new);
        let (name, filter) = get_filter(rest)?;
        Ok(Self { id, name, filter, acknowledged, resume_from, state, since, gap, history, dropped_end })
    }
}

/// Returns the field `presence`, which does not tell the states of a connected subscriber apart.
pub(crate) const fn presence_value(state: SubscriptionState) -> u8 {
    match state {
        SubscriptionState::Live | SubscriptionState::Replaying => 1,
        SubscriptionState::Suspended => 2,
        SubscriptionState::Expired => 3,
    }
}

fn state_of(value: u8) -> Result<SubscriptionState, SbeError> {
    let all = [SubscriptionState::Live, SubscriptionState::Suspended, SubscriptionState::Expired];
    let field = "presence";
    all.into_iter().find(|known| presence_value(*known) == value).ok_or(SbeError::Value { field, value })
}

pub(crate) const fn reason_value(reason: Option<GapReason>) -> u8 {
    match reason {
        None => 0,
        Some(GapReason::TooMany) => 1,
        Some(GapReason::Expired) => 2,
        Some(GapReason::PastEnd) => 3,
        Some(GapReason::Corrupt) => 4,
    }
}

fn reason_of(value: u8) -> Result<Option<GapReason>, SbeError> {
    use GapReason::{Corrupt, Expired, PastEnd, TooMany};
    let field = "gapReason";
    let all = [None, Some(TooMany), Some(Expired), Some(PastEnd), Some(Corrupt)];
    all.into_iter().find(|known| reason_value(*known) == value).ok_or(SbeError::Value { field, value })
}

/// Writes a filter and the name of its subscription.
pub(crate) fn put_filter(filter: &Filter, name: &str, out: &mut BytesMut) {
    put_group(filter.sources(), out);
    put_group(filter.event_types(), out);
    put_data(name.as_bytes(), out);
    let domains: Vec<u8> = filter.domains().collect();
    put_data(&domains, out);
}

/// Reads the name of a subscription and its filter.
pub(crate) fn get_filter(rest: &mut Fields<'_>) -> Result<(Box<str>, Filter), SbeError> {
    let mut filter = Filter::all();
    for source in group(rest, "sources")? {
        filter = filter.source(&source);
    }
    for event_type in group(rest, "eventTypes")? {
        filter = filter.event_type(&event_type);
    }
    let name = rest.text("name")?.into();
    for domain in rest.data("domains")? {
        filter = filter.domain(*domain);
    }
    Ok((name, filter))
}

/// Writes a group whose entries are texts without fixed fields. The length limit of filters keeps the number
/// of entries within 16 bits.
pub(crate) fn put_group<'a>(texts: impl ExactSizeIterator<Item = &'a str>, out: &mut BytesMut) {
    out.put_u16_le(0);
    out.put_u16_le(u16::try_from(texts.len()).unwrap_or(LEN_MAX).min(LEN_MAX));
    for text in texts.take(usize::from(LEN_MAX)) {
        put_data(text.as_bytes(), out);
    }
}

pub(crate) const fn non_null(value: u64) -> Option<u64> {
    if value == NULL { None } else { Some(value) }
}

fn seq(block: &mut Fields<'_>, field: &'static str) -> Result<Seq, SbeError> {
    block.u64(field).map(Seq::new)
}

fn id(block: &mut Fields<'_>) -> Result<SubscriptionId, SbeError> {
    block.u64("id").map(SubscriptionId::new)
}

pub(crate) fn group(rest: &mut Fields<'_>, field: &'static str) -> Result<Vec<String>, SbeError> {
    let (block_len, count) = rest.group(field)?;
    let mut texts = Vec::new();
    for _ in 0..count {
        rest.entry(block_len, field)?;
        texts.push(rest.text(field)?.into());
    }
    Ok(texts)
}

#[cfg(test)]
#[path = "record_tests.rs"]
mod tests;
