//! Parses the payloads of named followers and the notices of erasures, which any writer can append.

use strandline::core::base::content::content_of;
use strandline::core::storage::{Event, EventDraft};
use strandline::core::store::erase::{Copies, NOTICE_TYPE, numbers_in_notice};
use strandline::core::store::named::{Checkpoint, NameList};
use strandline::core::{Seq, Timestamp};

pub(super) fn run(bytes: &[u8]) {
    if let Ok(checkpoint) = Checkpoint::parse(bytes) {
        encodes_again(checkpoint);
    }
    if let Some(list) = NameList::parse(bytes) {
        assert_eq!(NameList::parse(list.draft().as_draft().payload), Some(list), "a list keeps its names");
    }
    check_notice(bytes);
    check_copy(bytes);
}

fn check_notice(payload: &[u8]) {
    let timestamp = Timestamp::default();
    let event = Event {
        seq: Seq::LAST,
        timestamp,
        domain: 1,
        event_type: NOTICE_TYPE,
        source: "strandline",
        tags: strandline::Tags::NONE,
        payload,
    };
    let Some(numbers) = numbers_in_notice(&event) else { return };
    let expected = serde_json::json!({"events": Vec::from_iter(numbers.into_iter().map(Seq::get))});
    assert_eq!(expected.to_string().as_bytes(), payload, "a notice has nothing but its numbers");
}

/// A read model finds no number in the copy of a notice.
fn check_copy(payload: &[u8]) {
    let renumber = |payload| Copies::default().renumber(EventDraft::new(NOTICE_TYPE, "strandline", payload));
    let changed = renumber(payload);
    let stored = changed.as_ref().map_or(payload, String::as_bytes);
    assert_eq!(renumber(stored), None, "a second copy changes nothing");
    let content = serde_json::from_slice::<serde_json::Value>(&content_of(stored)).unwrap_or_default();
    assert!(content["events"].as_array().is_none_or(Vec::is_empty), "a copy names no events");
}

fn encodes_again(checkpoint: Checkpoint) {
    let payload = checkpoint.encode();
    let parsed = Checkpoint::parse(payload.as_bytes()).expect("an encoded checkpoint is valid");
    assert_eq!(parsed.encode(), payload, "a checkpoint keeps its payload");
    // The encoding sorts the parts of a query, so only the payloads show that two queries are equal.
    assert_eq!(parsed.query.is_some(), checkpoint.query.is_some(), "a checkpoint keeps its query");
    let without_query = |checkpoint| Checkpoint { query: None, ..checkpoint };
    assert_eq!(without_query(parsed), without_query(checkpoint), "a checkpoint keeps its members");
}
