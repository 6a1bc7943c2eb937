//! Tests loading an entity, and publishing under the condition that the load returns.

use strandline::{EventDraft, Seq};
use strandline_http::client::{ClientError, Unchanged};

use crate::fetching::{numbers, page};
use crate::server::{Running, with_server};

const EVENT: &str = r#"{"specversion":"1.0","id":"1","source":"/a","type":"t"}"#;

/// Publishes events whose sources are `/a` and `/b` in turn.
fn publish(running: &Running, count: usize) {
    let drafts = ["/a", "/b"].into_iter().cycle().map(|source| EventDraft::new("t", source, b"{}"));
    running.bus.publish_all(drafts.take(count)).unwrap();
}

async fn missing(running: &Running, since: &Unchanged) -> String {
    match running.client().load(since).await {
        Err(ClientError::Incomplete(gap)) => gap.reason.into(),
        other => panic!("expected a gap, not {other:?}"),
    }
}

#[test]
fn a_load_returns_all_pages_and_continues_after_a_conflict() {
    with_server(|running| async move {
        publish(&running, 4_010);
        let client = running.client();
        let (events, unchanged) = client.load(&Unchanged::new(&["/a"], 0, None)).await.unwrap();
        assert!(events.iter().map(|(number, _)| *number).eq((1..4_010).step_by(2)));
        assert_eq!((unchanged.after(), unchanged.history()), (4_010, running.bus.history()));
        assert_eq!(client.publish(EVENT).await.unwrap(), 4_011);
        let next = [EVENT.replace(r#""1""#, r#""2""#)];
        let refused = client.publish_if(&unchanged, &next).await;
        assert!(matches!(refused, Err(ClientError::Conflict { sequence: 4_011 })), "{refused:?}");
        let (events, unchanged) = client.load(&unchanged).await.unwrap();
        assert_eq!(events, [(4_011, EVENT.to_string())]);
        assert_eq!(client.publish_if(&unchanged, &next).await.unwrap(), 4_012..4_013);
    });
}

#[test]
fn a_trimmed_entity_does_not_look_like_a_new_one() {
    with_server(|running| async move {
        publish(&running, 2);
        running.bus.trim_to(Seq::new(2)).unwrap();
        assert_eq!(page(&running, "?source=/a&after=0").await.json()[0]["data"]["reason"], "expired");
        assert_eq!(page(&running, "?source=/a&last=1000").await.json()[0]["data"]["reason"], "expired");
        assert_eq!(missing(&running, &Unchanged::new(&["/a"], 0, None)).await, "expired");
        let (events, unchanged) = running.client().load(&Unchanged::new(&["/a"], 1, None)).await.unwrap();
        assert_eq!((events.len(), unchanged.after()), (0, 2));
        // The gap is now alone in the second page.
        publish(&running, 2_000);
        assert_eq!(missing(&running, &Unchanged::new(&["/a"], 0, None)).await, "expired");
    });
}

#[test]
fn numbers_from_before_a_restore_pass_no_condition_and_select_no_page() {
    with_server(|running| async move {
        let backup = tempfile::tempdir().unwrap();
        publish(&running, 4);
        running.bus.backup(backup.path()).unwrap();
        publish(&running, 4);
        let (_, old) = running.client().load(&Unchanged::new(&["/a"], 0, None)).await.unwrap();
        let restore = |path: &std::path::Path| {
            std::fs::remove_dir_all(path).unwrap();
            strandline::maintenance::restore_directory(backup.path(), path, None).unwrap();
        };
        let running = running.restart_after(restore).await;
        publish(&running, 4);
        let refused = running.client().publish_if(&old, &[EVENT]).await;
        assert!(matches!(refused, Err(ClientError::Refused { status, .. }) if status == 410), "{refused:?}");
        assert_eq!(missing(&running, &old).await, "past_end");

        let history = old.history().unwrap();
        assert_eq!(numbers(&page(&running, &format!("?last=2&before=5&history={history}")).await), [3, 4]);
        assert_eq!(numbers(&page(&running, &format!("?last=2&history={history}")).await), [7, 8]);
        for range in ["before=6", "after=2&before=6", "before=99"] {
            let answer = page(&running, &format!("?last=2&{range}&history={history}")).await;
            assert_eq!(answer.json()[0]["data"]["reason"], "past_end", "{range}");
            assert!(!answer.head.contains("link:"), "{range}");
        }
    });
}
