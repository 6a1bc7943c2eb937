//! The ordinary event that tells read models which events were erased.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use crate::Seq;
use crate::base::content::content_of;
use crate::base::content::json::for_each_member;
use crate::storage::{Event, EventDraft, Filter, OwnedDraft, Query};

/// The type of a notice. Released clients refuse the types that begin with `strandline.`.
pub const NOTICE_TYPE: &str = "strandline-erasure";
pub(super) const SOURCE: &str = "strandline";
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

pub(super) fn with_payload(draft: &OwnedDraft, payload: &str) -> OwnedDraft {
    OwnedDraft::from(EventDraft { payload: payload.as_bytes(), ..draft.as_draft() })
}

/// Returns the payload of a notice without its numbers. On its way, the notice may have got other spacing, or become
/// the data of a CloudEvent.
pub(super) fn emptied_notice(event: EventDraft<'_>) -> Option<String> {
    if event.event_type != NOTICE_TYPE {
        return None;
    }
    let content = content_of(event.payload);
    let emptied = with_member(&content, &["events"], r#""events":[]"#)?;
    if content.len() == event.payload.len() {
        return Some(emptied);
    }
    with_member(event.payload, &["data", "data_base64", "datacontenttype"], &format!(r#""data":{emptied}"#))
}

/// Whether a payload is that of a notice without numbers, in any spacing, also as the data of a CloudEvent.
pub(in crate::store) fn is_empty_notice(payload: &[u8]) -> bool {
    let content = content_of(payload);
    let Ok(json) = str::from_utf8(&content) else { return false };
    let mut lists = Vec::new();
    let read = for_each_member(json, |name, value| {
        if name.text().is_some_and(|name| name == "events") {
            lists.push(value);
        }
    });
    matches!((read, &lists[..]), (Some(()), [list]) if list.items().is_some_and(|items| items.is_empty()))
}

/// Replaces the members with these names by a new one. `None` unless the JSON is an object with one of them.
fn with_member(json: &[u8], names: &[&str], new: &str) -> Option<String> {
    let mut members = Vec::new();
    let mut has_name = false;
    for_each_member(str::from_utf8(json).ok()?, |name, value| {
        if name.text().is_some_and(|name| names.contains(&&*name)) {
            has_name = true;
        } else {
            members.push(format!("{}:{}", name.json(), value.json()));
        }
    })?;
    members.push(new.into());
    has_name.then(|| format!("{{{}}}", members.join(",")))
}
