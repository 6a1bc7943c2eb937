//! The ordinary event that tells read models which events were erased.

use alloc::format;
use alloc::string::ToString;
use alloc::vec::Vec;

use crate::{Event, Filter, OwnedDraft, Query, Seq};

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
    let parts = list.splitn(NUMBERS_MAX, ',');
    let numbers: Vec<_> = parts.map(|number| number.parse().ok().map(Seq::new)).collect::<Option<_>>()?;
    (notice_of(&numbers).as_draft().payload == event.payload).then_some(numbers)
}
