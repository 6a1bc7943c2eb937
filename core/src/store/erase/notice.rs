//! The ordinary event that tells read models which events were erased.

use alloc::format;
use alloc::string::ToString;
use alloc::vec::Vec;

use crate::{Event, EventDraft, Filter, OwnedDraft, Query, Seq};

/// The type of a notice. Released clients refuse the types that begin with `strandline.`.
pub const NOTICE_TYPE: &str = "strandline-erasure";
const SOURCE: &str = "strandline";
const BEFORE_NUMBERS: &str = r#"{"events":["#;
const AFTER_NUMBERS: &str = "]}";
/// The most events of one notice.
pub(super) const NUMBERS_MAX: usize = 1_000;

/// Returns the query for all notices.
#[must_use]
pub fn notices() -> Query {
    Filter::all().event_type(NOTICE_TYPE).source(SOURCE).into()
}

pub(super) fn notice_of(events: &[Seq]) -> OwnedDraft {
    let numbers = Vec::from_iter(events.iter().map(ToString::to_string)).join(",");
    OwnedDraft::new(NOTICE_TYPE, SOURCE, format!("{BEFORE_NUMBERS}{numbers}{AFTER_NUMBERS}"))
}

/// Returns the events that a notice names. Returns `None` for any other event, even if it has the same type.
#[must_use]
pub fn numbers_in_notice(event: &Event<'_>) -> Option<Vec<Seq>> {
    if event.event_type != NOTICE_TYPE || event.source != SOURCE {
        return None;
    }
    let text = str::from_utf8(event.payload).ok()?;
    let list = text.strip_prefix(BEFORE_NUMBERS)?.strip_suffix(AFTER_NUMBERS)?;
    // The last part of a longer list still has commas, and so is not a number.
    let parts = list.splitn(NUMBERS_MAX, ',').filter(|part| !part.is_empty());
    let numbers: Vec<_> = parts.map(|number| number.parse().ok().map(Seq::new)).collect::<Option<_>>()?;
    (notice_of(&numbers).as_draft().payload == event.payload).then_some(numbers)
}

/// Returns the event that replaces a notice if an import gives it another number. `None` for any other event.
///
/// The old numbers would make a read model remove other events. It needs none, because it gets these events erased.
#[must_use]
pub fn renumbered_notice(draft: &OwnedDraft) -> Option<OwnedDraft> {
    let EventDraft { domain, event_type, source, payload, timestamp } = draft.as_draft();
    let event = Event { seq: Seq::ZERO, timestamp: timestamp?, domain, event_type, source, payload };
    numbers_in_notice(&event)?;
    Some(notice_of(&[]).at(event.timestamp))
}
