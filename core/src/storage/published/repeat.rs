//! Decides whether an event with a known id is a duplicate. Otherwise, a success would hide that it is not stored.
//!
//! The time does not count, because a retry often has a new one. An erased original has lost its payload, so any
//! payload repeats it.

use alloc::collections::BTreeSet;

use crate::base::content::is_same_cloud_event;
use crate::base::content::json::is_same_value;
use crate::storage::{EventDraft, Tags};

/// Whether a CloudEvent repeats the original that has its source and id.
#[must_use]
pub fn repeats_cloud_event(event: EventDraft<'_>, stored: EventDraft<'_>) -> bool {
    let has_same_meaning = if stored.tags.is_erased() {
        event.event_type == stored.event_type
    } else {
        is_same_cloud_event(event.payload, stored.payload)
    };
    has_same_meaning && has_same_readers(event, stored)
}

/// Whether an event of an append repeats the one at its place in the stored append with the same id.
pub(crate) fn repeats_appended(event: EventDraft<'_>, stored: EventDraft<'_>) -> bool {
    event.event_type == stored.event_type
        && event.source == stored.source
        && has_same_readers(event, stored)
        && (stored.tags.is_erased() || is_same_value(event.payload, stored.payload))
}

/// Whether two events have the same domain and the same set of tags.
fn has_same_readers(one: EventDraft<'_>, other: EventDraft<'_>) -> bool {
    let set_of = |tags| BTreeSet::from_iter(Tags::without_call(tags));
    one.domain == other.domain && set_of(one.tags) == set_of(other.tags)
}

#[cfg(test)]
mod tests {
    use alloc::format;

    use super::*;
    use crate::storage::OwnedDraft;

    fn event(event_type: &str, members: &str) -> OwnedDraft {
        let json =
            format!(r#"{{"specversion":"1.0","id":"1","source":"/s","type":"{event_type}"{members}}}"#);
        OwnedDraft::new(event_type, "/s", json)
    }

    #[test]
    fn a_cloud_event_repeats_only_one_with_the_same_meaning() {
        let with = |members| event("t", members);
        let meanings: &[&[OwnedDraft]] = &[
            &[
                with(""),
                with(r#","data":null,"subject":null"#),
                with(r#","time":"2026-01-01T00:00:00Z","trace":1"#),
            ],
            &[event("u", "")],
            &[with(r#","subject":"a""#)],
            &[with("").domain(2)],
            &[with("").tagged(["a", "b"]), with("").tagged(["b", "a", "b"])],
            &[with("").tag("a")],
            &[
                with(r#","data":{"a":1,"b":2}"#),
                with(r#","data":{"b":2.0, "a":1},"datacontenttype":"text/json""#),
            ],
            &[with(r#","data":"1.0","datacontenttype":"text/plain""#), with(r#","data_base64":"MS4w""#)],
            &[with(r#","data":"1.00","datacontenttype":"text/plain""#), with(r#","data":"1.00""#)],
            &[with(r#","data_base64":"YWJj""#)],
        ];
        let numbered = || (0..).zip(meanings).flat_map(|(at, all)| all.iter().map(move |event| (at, event)));
        for (new_at, new) in numbered() {
            for (stored_at, stored) in numbered() {
                let is_repeat = repeats_cloud_event(new.as_draft(), stored.as_draft());
                assert_eq!(is_repeat, new_at == stored_at, "meanings {new_at} and {stored_at}");
            }
        }
    }

    #[test]
    fn any_data_repeats_an_erased_original_with_the_same_type_and_tags() {
        let erased = event("t", "").tag("a").erased(Some([1; 16]));
        for repeats in [repeats_cloud_event, repeats_appended] {
            assert!(repeats(event("t", r#","data":7"#).tag("a").as_draft(), erased.as_draft()));
            assert!(!repeats(event("u", "").tag("a").as_draft(), erased.as_draft()));
            assert!(!repeats(event("t", "").as_draft(), erased.as_draft()));
        }
    }
}
