//! Listing and steering named followers.

use serde_json::{Value, json};

use super::Facts;
use super::commands::note_run;
use super::server::{Answer, note_as_owner, note_metrics};
use crate::place::Place;

const JSON: &str = "Content-Type: application/json";

/// Returns an append after which `failing` fails on the first event, `idle` has caught up, and `broken` is malformed.
fn append() -> Value {
    let event = |event_type: &str, source: &str, data: Value| json!({"type": event_type, "source": source, "text": data.to_string(), "time": 1000});
    let checkpoint =
        |name: &str, data| event("follower.checkpoint", &format!("/strandline/follower/{name}"), data);
    let idle = json!({
        "version": 1, "state": "held", "through": 0, "holder": "a", "patience_ms": 1000, "landmarks": [],
        "query": [{"types": ["u"]}],
    });
    let mut failing = idle.clone();
    failing["failed"] = json!(1);
    failing["query"] = json!([{"types": ["t"]}]);
    let names = json!({"version": 1, "names": ["broken", "failing", "idle"], "complete": true});
    let events = [
        event("t", "/s", json!(1)),
        event("follower.names", "/strandline/followers", names),
        checkpoint("broken", json!({})),
        checkpoint("failing", failing),
        checkpoint("idle", idle),
    ];
    json!({"append": {"id": "00000000000000000000000000000001", "events": events}})
}

pub(super) fn probe(place: &Place, facts: &mut Facts) {
    let (_server, address) = place.serve("followed --max-size 1TiB");
    Answer::request(&address, ("POST /v1/store", JSON, &append().to_string())).finish();
    note_run(place, "strandline followers URL --json", &address, facts);
    note_run(place, "strandline compact followed --max-age 0s --dry-run --json", &address, facts);
    let request = ("POST /v1/compact", JSON, r#"{"max_age_ms":0,"dry_run":true}"#);
    note_as_owner(&place.path("followed"), &address, request, facts);

    // A slow machine can answer a scrape before it has read the names.
    let scrapes = std::iter::repeat_with(|| Answer::request(&address, ("GET /metrics", "", "")).finish().1);
    let metrics = scrapes.take(60).find(|text| text.contains("{follower=")).unwrap();
    note_metrics(&metrics, facts);
    note_run(place, "strandline followers URL --move idle --through 5 --json", &address, facts);
    note_run(place, "strandline followers URL --retire broken --json", &address, facts);
}
