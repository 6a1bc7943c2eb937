//! Tests atomic batches and conditions.

use std::path::Path;
use std::sync::Arc;

use serde_json::json;
use strandline::disk::StdDisk;
use strandline::tools::{Destination, SalvageSource, known_journals};
use strandline::{Config, Disk, Seq};
use strandline_http::client::{ClientError, Unchanged};

use crate::server::{Answer, Running, answered, with_server, with_threads};

const BATCH: &str = "Content-Type: application/cloudevents-batch+json";

/// Returns the event `a1`, which has the source `/a` and the id `a1`.
fn event(name: &str) -> String {
    format!(r#"{{"specversion":"1.0","id":"{name}","source":"/{}","type":"t"}}"#, &name[..1])
}

fn body(names: &str) -> String {
    format!("[{}]", names.split_whitespace().map(event).collect::<Vec<_>>().join(","))
}

async fn post(running: &Running, query: &str, names: &str) -> Answer {
    running.send("POST", &format!("/v1/events?{query}"), &[BATCH], body(names).as_bytes()).await
}

#[track_caller]
fn assert_stored(answer: &Answer, status: u16, sequences: &[u64]) {
    assert_eq!((answer.status, answer.json()), (status, json!({ "sequences": sequences })));
}

#[track_caller]
fn assert_conflict(answer: &Answer, event: u64) {
    answer.refuses(409, &format!("event {event} "));
    assert_eq!(answer.json()["conflict"], event);
}

#[test]
fn only_a_complete_repetition_of_an_atomic_batch_gets_its_numbers() {
    with_server(|running| async move {
        assert_stored(&post(&running, "atomic=true", "a1 b1 a2").await, 201, &[1, 2, 3]);
        assert_eq!(running.bus.events().view().batch_start(Seq::new(3)), Seq::new(1));
        let running = running.restart().await;
        assert_stored(&post(&running, "atomic=true", "a1 b1 a2").await, 200, &[1, 2, 3]);
        for (names, index) in [("a3 b1", 1), ("a2 a3", 0), ("a1 a2", 0), ("b1 a1", 0), ("a3 a4 a3", 2)] {
            let answer = post(&running, "atomic=true", names).await;
            answer.refuses(409, &format!("event {index} of the batch"));
            assert_eq!(answer.json().get("conflict"), None, "reading again would not help");
        }
        assert_stored(&post(&running, "atomic=false", "a3 b1").await, 201, &[4, 2]);
    });
}

#[test]
fn a_condition_covers_the_written_or_the_named_sources() {
    with_server(|running| async move {
        assert_stored(&post(&running, "unchanged_after=0", "a1").await, 201, &[1]);
        assert_stored(&post(&running, "unchanged_after=0", "b1").await, 201, &[2]);
        assert_conflict(&post(&running, "unchanged_after=1", "a2 b2").await, 2);
        assert_conflict(
            &post(&running, "unchanged_after=1&unchanged_source=/c&unchanged_source=/b", "a2").await,
            2,
        );
        let query = "unchanged_after=1&unchanged_source=/a";
        assert_stored(&post(&running, query, "a2 b2").await, 201, &[3, 4]);
        assert_stored(&post(&running, query, "a2 b2").await, 200, &[3, 4]);

        // Without an id, the server cannot recognise a repetition.
        let path = "/v1/events?type=t&source=/a&unchanged_after=3";
        let plain = || running.send("POST", path, &["Content-Type: application/json"], b"1");
        assert_eq!(plain().await.json(), json!({"sequence": 5}));
        assert_conflict(&plain().await, 5);
    });
}

#[test]
fn a_condition_that_cannot_be_checked_is_not_a_conflict() {
    with_server(|running| async move {
        assert_stored(&post(&running, "", "a1 a2 a3").await, 201, &[1, 2, 3]);
        post(&running, "unchanged_after=4", "b1").await.refuses(422, "the last event, which is 3");
        running.bus.trim_to(Seq::new(3)).unwrap();
        post(&running, "unchanged_after=1", "b1").await.refuses(410, "up to 2 were trimmed");
        // Event 3 conflicts, but this request may repeat event 2.
        post(&running, "unchanged_after=1", "a2").await.refuses(410, "up to 2 were trimmed");
        assert_conflict(&post(&running, "unchanged_after=2", "a4").await, 3);

        let history = running.bus.history().unwrap().to_string();
        let other = history.chars().map(|digit| if digit == '1' { '2' } else { '1' }).collect();
        for (history, status) in [(other, 410), (history, 201)] {
            let (header, body) = (format!("Strandline-History: {history}"), body("b1"));
            let answer = running
                .send("POST", "/v1/events?unchanged_after=3", &[BATCH, &header], body.as_bytes())
                .await;
            assert_eq!(answer.status, status, "{answer:?}");
        }
    });
}

#[test]
fn a_bad_atomic_request_stores_nothing() {
    with_server(|running| async move {
        for (query, names, words) in [
            ("atomic", "a1", "use `true` or `false`"),
            ("atomic=1&unchanged_after=0", "a1", "use `true` or `false`"),
            ("atomic=true&atomic=false", "a1", "present twice"),
            ("atomic=false&unchanged_after=0", "a1", "remove `atomic=false`"),
            ("unchanged_after=", "a1", "not a sequence number"),
            ("unchanged_after=-1", "a1", "not a sequence number"),
            ("unchanged_after=0&unchanged_after=1", "a1", "present twice"),
            ("unchanged_after=0&unchanged_source=", "a1", "`unchanged_source` is empty"),
            ("atomic=true&unchanged_source=/a", "a1", "add `unchanged_after`"),
            ("atomic=true", "", "batch is empty"),
            ("unchanged_after=0", "", "batch is empty"),
        ] {
            post(&running, query, names).await.refuses(400, words);
        }
        let long = |name| event(name).replace('}', &format!(r#","data":"{}"}}"#, "x".repeat(8 << 20)));
        let body = format!("[{},{}]", long("a1"), long("a2"));
        let answer = running.send("POST", "/v1/events?atomic=true", &[BATCH], body.as_bytes()).await;
        answer.refuses(413, "but the limit is ");
        assert_stored(&post(&running, "atomic=true", "a1 a2").await, 201, &[1, 2]);
    });
}

#[test]
fn of_clients_with_the_same_condition_one_succeeds() {
    with_threads(|running| async move {
        let client = running.client();
        let first = [event("a0"), event("b0")];
        assert_eq!(answered(|| client.publish_atomic(&first)).await.unwrap(), 1..3);
        let batches: Vec<_> =
            (1..=8).map(|id| [event(&format!("a{id}")), event(&format!("c{id}"))]).collect();
        let unchanged = Unchanged::new(&["/a", "/d&e"], 1, None);
        // In the second round, each client repeats its request.
        for _ in 0..2 {
            let attempts = batches.iter().map(|batch| answered(|| client.publish_if(&unchanged, batch)));
            let (stored, refused): (Vec<_>, Vec<_>) =
                futures_util::future::join_all(attempts).await.into_iter().partition(Result::is_ok);
            assert!(matches!(&stored[..], [Ok(numbers)] if *numbers == (3..5)), "{stored:?}");
            assert!(
                refused.iter().all(|it| matches!(it, Err(ClientError::Conflict { sequence: 3 }))),
                "{refused:?}"
            );
        }
        let (unchanged, last) = (Unchanged::new(&[], 1, None), [event("b1")]);
        let refused = answered(|| client.publish_if(&unchanged, &last)).await;
        assert!(matches!(refused, Err(ClientError::Conflict { sequence: 2 })), "{refused:?}");
    });
}

#[test]
fn a_condition_from_before_a_copy_is_refused_only_if_its_number_was_reused() {
    with_server(|running| async move {
        assert_stored(&post(&running, "atomic=true", "a1 a2").await, 201, &[1, 2]);
        let load = Unchanged::new(&["/a"], 0, None);
        let (_, before) = running.client().load(&load).await.unwrap();
        running.client().publish_if(&before, &[event("b1"), event("b2")]).await.unwrap();
        let backup = tempfile::tempdir().unwrap();
        running.bus.backup(backup.path()).unwrap();
        assert_stored(&post(&running, "", "a9").await, 201, &[5]);
        let (_, undone) = running.client().load(&before).await.unwrap();
        let restore = |path: &Path| {
            std::fs::remove_dir_all(path).unwrap();
            strandline::maintenance::restore_directory(backup.path(), path, None).unwrap();
        };
        let running = running.restart_after(restore).await;
        let client = running.client();
        assert_stored(&post(&running, "", "b9").await, 201, &[5]);
        let refused = client.publish_if(&undone, &[event("a3")]).await.unwrap_err();
        assert!(refused.to_string().contains("may differ"), "{refused}");
        let repeated = client.publish_if(&before, &[event("b1"), event("b2")]).await;
        assert_eq!(repeated.unwrap(), 3..5, "the batch is in the backup");
        let (later, _) = client.load(&before).await.unwrap();
        assert_eq!(later, [], "the restore has lost nothing");
        client.publish_if(&before, &[event("a3")]).await.unwrap();
        let everything = client.load(&Unchanged::new(&[], 0, None)).await;
        assert!(matches!(everything, Err(ClientError::NoSources)), "{everything:?}");
    });
}

#[test]
fn a_saved_state_is_continued_after_a_salvage_only_if_it_has_the_lost_event() {
    with_server(|running| async move {
        assert_stored(&post(&running, "", "a1").await, 201, &[1]);
        let (_, early) = running.client().load(&Unchanged::new(&["/a"], 0, None)).await.unwrap();
        assert_stored(&post(&running, "", "a2 a3 b1").await, 201, &[2, 3, 4]);
        let (_, saved) = running.client().load(&early).await.unwrap();
        let running = running.restart_after(|path| salvage_without(path, br#""a2""#)).await;
        let loaded = running.client().load(&early).await;
        assert!(matches!(loaded, Err(ClientError::Incomplete(_))), "{loaded:?}");
        assert_eq!(running.client().load(&saved).await.unwrap().0, []);
        let accepted = Unchanged::new(&["/a"], 2, running.bus.history());
        assert_eq!(running.client().load(&accepted).await.unwrap().0.len(), 1);
    });
}

/// Replaces a directory with its salvage, in which the event with `text` is lost.
fn salvage_without(path: &Path, text: &[u8]) {
    for file in std::fs::read_dir(path).unwrap().map(|file| file.unwrap().path()) {
        let mut bytes = std::fs::read(&file).unwrap();
        if let Some(at) = bytes.windows(text.len()).position(|window| window == text) {
            bytes[at..at + text.len()].fill(b'x');
            std::fs::write(file, bytes).unwrap();
        }
    }
    let aside = tempfile::tempdir().unwrap();
    let damaged = aside.path().join("damaged");
    std::fs::rename(path, &damaged).unwrap();
    let disk: Arc<dyn Disk> = Arc::new(StdDisk::create(&damaged).unwrap());
    let source = SalvageSource::new(Arc::clone(&disk), known_journals(&*disk).unwrap()).unwrap();
    let config = Config::new(1, strandline::timestamp());
    source.copy(&Destination::open(path, None).unwrap(), &config, &mut |_, _| {}).unwrap();
}

#[test]
fn a_source_or_type_that_a_cloudevent_would_ignore_is_refused_beside_a_condition() {
    with_server(|running| async move {
        let (body, plain) = (format!("[{}]", event("a0")), ["Content-Type: application/json"]);
        for query in ["source=/a&source=/b", "type=t"] {
            let path = format!("/v1/events?unchanged_after=0&{query}");
            running.send("POST", &path, &[BATCH], body.as_bytes()).await.refuses(400, "`unchanged_source`");
        }
        let path = "/v1/events?unchanged_after=0&source=/b&type=t";
        assert_eq!(running.send("POST", path, &plain, b"1").await.status, 201);
        assert_eq!(running.send("POST", "/v1/events?source=/b", &[BATCH], body.as_bytes()).await.status, 201);
    });
}
