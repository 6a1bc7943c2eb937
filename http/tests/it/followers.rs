//! Named followers in the metrics, and in `POST /v1/compact`.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicI32, Ordering};

use serde_json::{Value, json};
use strandline::bus::EventBus;
use strandline::disk::{DiskFile, DiskLayer, StdDisk};
use strandline::tools::codes::{BROKEN_DISK, NO_SPACE};
use strandline::{Disk, OwnedDraft, Seq, Timestamp};
use strandline_core::store::named::{CHECKPOINT_TYPE, Name, NameList};
use strandline_http::{ConnectionLimits, ServerSettings};

use crate::server::{
    ADMIN, Answer, Running, until, while_time_passes, with_disk, with_server, with_stopped_clock,
};
use crate::wrapping::Wrapper;

const JSON: &str = "Content-Type: application/json";

fn append(bus: &EventBus, event: OwnedDraft) -> u64 {
    bus.events().append_tagged(None, &[event]).unwrap().start.get()
}

fn checkpoint(name: &str, payload: &Value) -> OwnedDraft {
    OwnedDraft::new(CHECKPOINT_TYPE, format!("/strandline/follower/{name}"), payload.to_string())
}

/// Returns the checkpoint of a follower of the events whose type is its name.
fn held(name: &str) -> Value {
    let query = json!([{"types": [name]}]);
    json!({"version": 1, "state": "held", "through": 0, "patience_ms": 1000, "landmarks": [], "query": query})
}

fn start(bus: &EventBus, name: &str, payload: &Value) {
    append(bus, NameList { names: vec![Name::new(name).unwrap()], is_complete: false }.draft());
    append(bus, checkpoint(name, payload));
}

/// Returns the samples of followers, without their common prefix.
async fn samples(running: &Running) -> Vec<String> {
    let answer = running.get("/metrics").await;
    assert!(
        answer.body.contains("strandline_journal_bytes ") && answer.body.ends_with("# EOF\n"),
        "{answer:?}"
    );
    answer.body.lines().filter_map(|line| line.strip_prefix("strandline_follower_")).map(Into::into).collect()
}

async fn gauge(running: &Running, metric: &str, name: &str) -> Option<i64> {
    let series = format!("{metric}{{follower=\"{name}\"}} ");
    samples(running).await.iter().find_map(|sample| sample.strip_prefix(&series)?.parse().ok())
}

async fn drop_all(running: &Running) -> Answer {
    let now = strandline::timestamp();
    until("the events have an age", || strandline::timestamp() > now).await;
    running.send("POST", "/v1/compact", &[ADMIN], br#"{"max_age_ms":0}"#).await
}

#[test]
fn the_metrics_show_each_name_as_soon_as_it_exists() {
    with_server(|running| async move {
        let bus = &running.bus;
        let an_hour_ago = Timestamp::from_millis(strandline::timestamp().as_millis() - 3_600_000);
        append(bus, OwnedDraft::new("late", "/s", "1").at(an_hour_ago));
        assert!(!running.get("/metrics").await.body.contains("strandline_follower"));

        let mut failing = held("late");
        failing["failed"] = json!(1);
        start(bus, "late", &failing);
        start(bus, "idle", &held("idle"));
        start(bus, "broken", &json!({}));
        for (metric, expected) in [
            ("lag_events", [Some(0), Some(1), None]),
            ("handler_failing", [Some(0), Some(1), Some(0)]),
            ("needs_operator", [Some(0), Some(0), Some(1)]),
        ] {
            for (name, expected) in ["idle", "late", "broken"].into_iter().zip(expected) {
                assert_eq!(gauge(&running, metric, name).await, expected, "{metric} of {name}");
            }
        }
        assert_eq!(gauge(&running, "lag_seconds", "idle").await, Some(0));
        assert!(gauge(&running, "lag_seconds", "late").await >= Some(3600));

        failing["state"] = json!("retired");
        append(bus, checkpoint("late", &failing));
        assert_eq!(gauge(&running, "needs_operator", "late").await, None);
    });
}

#[test]
fn a_scrape_searches_the_checkpoints_for_names_only_after_a_trim() {
    with_server(|running| async move {
        start(&running.bus, "old", &held("old"));
        // No list has this name.
        append(&running.bus, checkpoint("ghost", &held("ghost")));
        assert_eq!(gauge(&running, "needs_operator", "ghost").await, None);

        running.bus.trim_to(Seq::new(2)).unwrap();
        let running = running.restart().await;
        assert_eq!(gauge(&running, "needs_operator", "old").await, Some(1));
        assert_eq!(gauge(&running, "needs_operator", "ghost").await, Some(1));
    });
}

#[test]
fn only_a_thousand_names_get_series_and_a_troubled_one_is_among_them() {
    with_server(|running| async move {
        let names: Vec<String> = (0..1000).map(|number| format!("n{number}")).collect();
        let list = NameList {
            names: names.iter().map(|name| Name::new(name).unwrap()).collect(),
            is_complete: false,
        };
        let mut events: Vec<_> = names.iter().map(|name| checkpoint(name, &held(name))).collect();
        events.push(list.draft());
        running.bus.events().append_tagged(None, &events).unwrap();
        start(&running.bus, "z", &json!({}));

        let samples = samples(&running).await;
        assert_eq!(samples.iter().filter(|sample| sample.starts_with("needs_operator")).count(), 1000);
        assert!(samples.contains(&"needs_operator{follower=\"z\"} 1".to_string()));
    });
}

#[test]
fn a_failed_reading_keeps_the_other_metrics_and_the_old_values() {
    with_server(|running| async move {
        start(&running.bus, "idle", &held("idle"));
        let before = samples(&running).await;
        running.bus.clone().close().unwrap();
        assert_eq!(samples(&running).await, before);
    });
}

#[test]
fn a_backend_that_drops_more_than_planned_reports_who_is_really_stranded() {
    with_stopped_clock(async {
        let running = Running::on(Wrapper).await;
        // Whether the trim drops the new checkpoint depends on the clock, and both answers must be true.
        for name in ["a", "b", "c"] {
            start(&running.bus, name, &held(name));
            let answer = drop_all(&running).await.json();
            let stranded = answer["followers"]["stranded"].as_array().unwrap();
            let is_reported = stranded.iter().any(|follower| follower["name"] == name);
            let is_usable = gauge(&running, "needs_operator", name).await == Some(0);
            assert_ne!(is_reported, is_usable, "{answer}");
        }
    });
}

/// A disk on which the next write of a checkpoint fails with an error number, unless that is 0.
struct Failing(StdDisk, Arc<AtomicI32>);

impl DiskLayer for Failing {
    fn below(&self) -> &dyn Disk {
        &self.0
    }

    fn write_at(&self, file: &DiskFile, offset: u64, data: &[u8]) -> io::Result<usize> {
        let is_checkpoint =
            data.windows(CHECKPOINT_TYPE.len()).any(|part| part == CHECKPOINT_TYPE.as_bytes());
        match if is_checkpoint { self.1.swap(0, Ordering::SeqCst) } else { 0 } {
            0 => self.0.write_at(file, offset, data),
            code => Err(io::Error::from_raw_os_error(code)),
        }
    }
}

fn with_failing_renewal<T: Future<Output = ()>>(code: i32, test: impl FnOnce(Running) -> T) {
    let next = Arc::new(AtomicI32::new(0));
    let layer = |disk| Failing(disk, Arc::clone(&next));
    with_disk(ServerSettings::default(), ConnectionLimits::default(), layer, |running| {
        start(&running.bus, "idle", &held("idle"));
        next.store(code, Ordering::SeqCst);
        test(running)
    });
    assert_eq!(next.load(Ordering::SeqCst), 0, "the write has failed");
}

#[test]
fn a_full_disk_is_trimmed_before_the_renewal() {
    with_failing_renewal(NO_SPACE, |running| async move {
        let answer = while_time_passes(drop_all(&running)).await.json();
        assert_eq!(answer["followers"], json!({"renewed": ["idle"], "stranded": []}), "{answer}");
        assert_eq!(running.bus.events().first().get(), 3);
    });
}

#[test]
fn any_other_failure_of_the_renewal_drops_nothing() {
    with_failing_renewal(BROKEN_DISK, |running| async move {
        drop_all(&running).await.refuses(503, "nothing was dropped");
        assert_eq!(running.bus.events().first().get(), 1);
    });
}

#[test]
fn the_route_of_the_store_hides_bookkeeping_only_on_request() {
    with_server(|running| async move {
        append(&running.bus, OwnedDraft::new("sold", "/s", "1"));
        start(&running.bus, "idle", &held("idle"));
        let body = br#"{"reads":[{"query":[{}]}]}"#;
        for (headers, count) in [(&[JSON][..], 3), (&[JSON, "Strandline-Hide: bookkeeping"], 1)] {
            let answer = running.send("POST", "/v1/store", headers, body).await.json();
            assert_eq!(answer["reads"][0]["events"].as_array().unwrap().len(), count);
        }
        let answer = running.send("POST", "/v1/store", &[JSON, "Strandline-Hide: all"], body).await;
        answer.refuses(400, "send `bookkeeping`");
    });
}

#[test]
fn no_route_stores_a_forged_notice_and_no_publisher_a_checkpoint() {
    with_server(|running| async move {
        let notice = r#"{"events":[1]}"#;
        for event_type in [CHECKPOINT_TYPE, "follower.names", "strandline-erasure"] {
            let path = format!("/v1/events?type={event_type}&source=/strandline/follower/mailer");
            running.send("POST", &path, &[JSON], notice.as_bytes()).await.refuses(400, "reserved");
            let event = json!({"specversion": "1.0", "id": "1", "source": "s", "type": event_type, "data": {"events": [1]}});
            running.publish(&event.to_string()).await.refuses(400, "reserved");
        }
        let event = json!({"type": "strandline-erasure", "source": "strandline", "text": notice});
        let request = json!({"append": {"id": "0".repeat(32), "events": [event]}}).to_string();
        running.send("POST", "/v1/store", &[JSON], request.as_bytes()).await.refuses(400, "reserved");
        assert_eq!(running.bus.events().next_seq(), Seq::new(1));
    });
}
