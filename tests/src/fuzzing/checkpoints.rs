//! Parses the payloads of named followers, which any writer can append.

use strandline::core::named::{Checkpoint, NameList};

pub(super) fn run(bytes: &[u8]) {
    if let Ok(checkpoint) = Checkpoint::parse(bytes) {
        encodes_again(checkpoint);
    }
    if let Some(list) = NameList::parse(bytes) {
        assert_eq!(NameList::parse(list.draft().as_draft().payload), Some(list), "a list keeps its names");
    }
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
