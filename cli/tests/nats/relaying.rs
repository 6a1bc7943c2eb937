//! A relay continues a stream only if that has got the events of its journal.

use std::fs;

use serde_json::{Value, json};
use strandline::bus::EventBus;
use strandline::tools::write_membership;
use strandline::{Config, Directory, EventDraft, EventJournal, OwnedDraft, Seq, SyncPolicy};
use strandline_core::cluster::{ClusterAddress, Membership};
use strandline_testkit::{PATIENCE, Servers, need};
use tempfile::TempDir;

use crate::connecting::{publish, start, wait_for_copies, wait_for_log};
use crate::flags::{directory, expect};
use crate::messages_with;

pub(crate) async fn api(servers: &Servers, subject: &str, body: Value) -> Value {
    let options = async_nats::ConnectOptions::new().request_timeout(Some(PATIENCE));
    let client = options.connect(servers.addresses()).await.unwrap();
    let answer = client.request(format!("$JS.API.STREAM.{subject}"), body.to_string().into()).await;
    let answer: Value = serde_json::from_slice(&answer.unwrap().payload).unwrap();
    assert!(answer["error"].is_null(), "{answer}");
    answer
}

/// Makes a stream like one that an older release has created.
async fn remove_name(servers: &Servers, stream: &str) {
    let mut config = api(servers, &format!("INFO.{stream}"), json!({})).await["config"].take();
    config["metadata"].as_object_mut().unwrap().remove("strandline.history").unwrap();
    api(servers, &format!("UPDATE.{stream}"), config).await;
}

#[track_caller]
fn relay(servers: &Servers, root: &TempDir, (journal, stream): (&str, &str), code: i32, part: &str) {
    let to = servers.addresses();
    expect(root, &format!("relay {journal} --stream {stream} --replicas 1 --once --to {to}"), code, part);
}

/// Publishes one event for each letter.
fn record(root: &TempDir, name: &str, letters: &str) {
    let bus = EventBus::open(root.path().join(name)).unwrap();
    bus.publish_all(letters.as_bytes().chunks(1).map(|letter| EventDraft::new("t", "s", letter))).unwrap();
    bus.close().unwrap();
}

#[tokio::test]
async fn another_journal_continues_a_stream_only_if_all_events_are_equal() {
    let (servers, root) = (Servers::start_with(need!(Nats), 1, &[]), TempDir::new().unwrap());
    let ticks = ".".repeat(1_001);
    for (name, first, last) in [("first", "A", ""), ("other", "B", "C"), ("equal", "A", "D")] {
        record(&root, name, &format!("{first}{ticks}{last}"));
    }
    relay(&servers, &root, ("first", "s"), 0, "from event 1 on");
    relay(&servers, &root, ("other", "s"), 1, "its event 1 differs");

    // The headers suffice.
    remove_name(&servers, "s").await;
    relay(&servers, &root, ("other", "s"), 1, "its event 1 differs");
    relay(&servers, &root, ("equal", "s"), 0, "from event 1003 on");
}

#[tokio::test]
async fn another_journal_does_not_continue_a_stream_that_has_removed_messages() {
    let (servers, root) = (Servers::start_with(need!(Nats), 1, &[]), TempDir::new().unwrap());
    record(&root, "first", "AB.");
    record(&root, "other", "CD.E");
    api(&servers, "CREATE.queue", json!({ "name": "queue", "retention": "workqueue" })).await;
    for stream in ["queue", "created"] {
        relay(&servers, &root, ("first", stream), 0, "from event 1 on");
        for (keep, removed) in [(1, 2), (0, 3)] {
            api(&servers, &format!("PURGE.{stream}"), json!({ "keep": keep })).await;
            let why =
                format!("another copy of this one, and {removed} messages or events up to 3 are removed");
            relay(&servers, &root, ("other", stream), 1, &why);
        }
        relay(&servers, &root, ("first", stream), 0, "from event 4 on");
    }

    // Without its manifest, a journal cannot put its own name into the stream.
    fs::remove_file(root.path().join("other/event-journal.manifest")).unwrap();
    relay(&servers, &root, ("other", "queue"), 1, "the journal has no manifest");
}

#[tokio::test]
async fn another_node_continues_a_stream_if_the_newest_remaining_messages_are_equal() {
    let (servers, root) = (Servers::start_with(need!(Nats), 1, &[]), TempDir::new().unwrap());
    for (name, letters, left_at) in
        [("a", "AB.", None), ("b", "AB.E", Some(3)), ("other", "AD.E", None), ("alone", "CB.E", Some(1))]
    {
        record(&root, name, letters);
        let mut membership = Membership::new(ClusterAddress::default());
        membership.left_at = left_at.map(Seq::new);
        write_membership(&**Directory::open(root.path().join(name)).unwrap().disk(), &membership).unwrap();
    }
    relay(&servers, &root, ("a", "s"), 0, "from event 1 on");
    api(&servers, "PURGE.s", json!({ "keep": 2 })).await;
    relay(&servers, &root, ("other", "s"), 1, "its event 2 differs");
    relay(&servers, &root, ("alone", "s"), 1, "1 messages or events up to 3 are removed");
    relay(&servers, &root, ("b", "s"), 0, "from event 4 on");
    api(&servers, "PURGE.s", json!({})).await;
    relay(&servers, &root, ("other", "s"), 1, "1 messages or events up to 4 are removed");
}

#[test]
fn an_equal_payload_with_another_type_source_or_tag_is_another_event() {
    let (servers, root) = (Servers::start_with(need!(Nats), 1, &[]), TempDir::new().unwrap());
    let event = |words: [&str; 3]| OwnedDraft::new(words[0], words[1], "{}").tag(words[2]);
    for (name, words, code, part) in [
        ("first", ["t", "s", "g"], 0, "from event 1 on"),
        ("type", ["x", "s", "g"], 1, "its event 1 differs"),
        ("source", ["t", "x", "g"], 1, "its event 1 differs"),
        ("tag", ["t", "s", "x"], 1, "its event 1 differs"),
        ("equal", ["t", "s", "g"], 0, "from event 2 on"),
    ] {
        EventJournal::open(root.path().join(name)).unwrap().append_tagged(None, &[event(words)]).unwrap();
        relay(&servers, &root, (name, "s"), code, part);
    }
}

#[test]
fn an_erased_cloud_event_gets_a_reserved_id_and_its_stream_continues() {
    let (servers, root) = (Servers::start_with(need!(Nats), 1, &[]), TempDir::new().unwrap());
    let cloud_event =
        OwnedDraft::new("t", "/s", r#"{"specversion":"1.0","id":"2","source":"/s","type":"t"}"#);
    let event = [cloud_event.at(strandline::Timestamp::from_millis(7))];
    EventBus::open(root.path().join("bus")).unwrap().events().append_tagged(None, &event).unwrap();
    relay(&servers, &root, ("bus", "old"), 0, "from event 1 on");
    expect(&root, "erase bus --event 1 --yes", 0, "erased: 1 event");
    relay(&servers, &root, ("bus", "old"), 0, "from event 2 on");
    relay(&servers, &root, ("bus", "new"), 0, "from event 1 on");
    assert_eq!(messages_with(&servers, "new", "ce-id")[0].2, Some("strandline.erased:1:7".into()));
}

#[test]
fn a_relay_continues_after_its_last_message_was_erased_in_the_journal() {
    let (servers, root) = (Servers::start_with(need!(Nats), 1, &[]), TempDir::new().unwrap());
    record(&root, "bus", "AB");
    relay(&servers, &root, ("bus", "old"), 0, "from event 1 on");
    expect(&root, "erase bus --event 2 --yes", 0, "erased: 1 event");
    relay(&servers, &root, ("bus", "old"), 0, "from event 3 on");
    relay(&servers, &root, ("bus", "new"), 0, "from event 1 on");

    for (stream, payload, header) in [("old", "B", None), ("new", "", Some("true".into()))] {
        let expected =
            [(1, "A".into(), None), (2, payload.into(), header), (3, r#"{"events":[2]}"#.into(), None)];
        assert_eq!(messages_with(&servers, stream, "ce-strandlineerased"), expected);
    }
}

#[test]
fn an_event_with_tags_differs_from_its_copy_without_them() {
    let (servers, root) = (Servers::start_with(need!(Nats), 1, &[]), TempDir::new().unwrap());
    record(&root, "plain", "A");
    let tagged = [OwnedDraft::new("t", "s", "A").tag("g")];
    EventJournal::open(root.path().join("tagged")).unwrap().append_tagged(None, &tagged).unwrap();
    relay(&servers, &root, ("plain", "s"), 0, "from event 1 on");
    relay(&servers, &root, ("tagged", "s"), 1, "its event 1 differs");
}

#[tokio::test]
async fn a_running_relay_names_the_history_that_a_writer_begins() {
    let (servers, root) = (Servers::start_with(need!(Nats), 1, &[]), directory());
    expect(&root, "backup bus --to copy", 0, "");
    expect(&root, "restore copy --to restored", 0, "");
    let running =
        start(&root, &format!("relay restored --stream s --replicas 1 --to {}", servers.addresses()));
    wait_for_log(&root, "from event 1 on");
    wait_for_copies(&servers, 1);
    record(&root, "restored", "AB");
    wait_for_copies(&servers, 3);
    drop(running);
    api(&servers, "PURGE.s", json!({})).await;
    record(&root, "bus", "CDE");
    relay(&servers, &root, ("bus", "s"), 1, "another copy of this one");
    relay(&servers, &root, ("restored", "s"), 0, "from event 4 on");
}

#[tokio::test]
async fn a_stream_that_names_no_history_is_compared_too() {
    let (servers, root) = (Servers::start_with(need!(Nats), 1, &[]), TempDir::new().unwrap());
    for (name, letters) in [("first", "A."), ("other", "B.C")] {
        record(&root, name, letters);
    }
    fs::remove_file(root.path().join("first/event-journal.manifest")).unwrap();
    relay(&servers, &root, ("first", "s"), 0, "from event 1 on");
    relay(&servers, &root, ("other", "s"), 1, "its event 1 differs");
}

#[tokio::test]
async fn without_the_right_to_update_a_relay_leaves_no_wrong_history_in_a_stream() {
    let users = r#"no_auth_user: admin
        authorization { users: [{ user: admin, password: a },
            { user: app, password: hush, permissions: { publish: { deny: "$JS.API.STREAM.UPDATE.*" } } }] }
    "#;
    let (servers, root) = (Servers::start_with(need!(Nats), 1, &[("", users)]), directory());
    let restricted = |name| format!("{name} --nats-user app --nats-password-file secret");
    relay(&servers, &root, (&restricted("bus"), "s"), 0, "from event 1 on");
    strandline::maintenance::restore_directory(root.path().join("bus"), root.path().join("copy"), None)
        .unwrap();
    record(&root, "copy", "A");
    relay(&servers, &root, (&restricted("copy"), "s"), 2, "allow $JS.API.STREAM.UPDATE.s,");
    assert_eq!(api(&servers, "INFO.s", json!({})).await["state"]["last_seq"], 1);

    remove_name(&servers, "s").await;
    relay(&servers, &root, (&restricted("copy"), "s"), 0, "allow $JS.API.STREAM.UPDATE.s,");
    assert_eq!(api(&servers, "INFO.s", json!({})).await["state"]["last_seq"], 2);
}

#[tokio::test]
async fn a_relay_passes_removed_messages_after_a_restore_only_if_the_stream_names_its_history() {
    let (servers, root) = (Servers::start_with(need!(Nats), 1, &[]), directory());
    let api = async |subject: &str, body| api(&servers, subject, body).await;
    let relay =
        |journal: &str, stream: &str, code, part: &str| relay(&servers, &root, (journal, stream), code, part);
    expect(&root, "backup bus --to copy", 0, "");
    publish(&root);
    relay("bus", "old", 0, "from event 1 on");
    api("PURGE.old", json!({})).await;
    remove_name(&servers, "old").await;
    (3..=5).for_each(|_| publish(&root));
    fs::rename(root.path().join("bus"), root.path().join("original")).unwrap();
    expect(&root, "restore copy --to bus", 0, "");
    (2..=3).for_each(|_| publish(&root));
    relay("bus", "old", 1, "reused the numbers from 2 on, and 1 messages or events up to 2 are removed");

    // A stream that began after the restore gets the name, and keeps its settings.
    let config = json!({ "name": "new", "retention": "workqueue", "max_msgs": 9, "metadata": { "a": "b" } });
    let created = api("CREATE.new", config).await;
    relay("bus", "new", 0, "from event 1 on");
    api("PURGE.new", json!({})).await;
    relay("original", "new", 1, "another copy of this one, and 3 messages or events up to 3 are removed");
    relay("bus", "new", 0, "from event 4 on");
    let mut new = api("INFO.new", json!({})).await;
    let history = new["config"]["metadata"].as_object_mut().unwrap().remove("strandline.history").unwrap();
    assert_eq!(new["config"], created["config"]);

    // The numbers before the start of a stream were not removed.
    api("CREATE.later", json!({ "name": "later", "first_seq": 3 })).await;
    relay("bus", "later", 0, "from event 3 on");

    // The refusal outlasts a trim and copies nothing, and its advice works.
    expect(&root, "compact bus --through 2", 0, "");
    relay("bus", "old", 1, &format!("strandline.history={}", history.as_str().unwrap()));
    let mut old = api("INFO.old", json!({})).await;
    assert_eq!(old["state"]["last_seq"], 2);
    old["config"]["metadata"]["strandline.history"] = history;
    api("UPDATE.old", old["config"].take()).await;
    relay("bus", "old", 0, "from event 3 on");
    assert_eq!(api("INFO.old", json!({})).await["state"]["last_seq"], 3);
}

#[test]
fn a_single_run_fails_if_it_leaves_out_acknowledged_events() {
    let (servers, root) = (Servers::start_with(need!(Nats), 1, &[]), TempDir::new().unwrap());
    record(&root, "bus", "AB");
    let config = Config { sync: SyncPolicy::Never, ..Config::default() };
    let (journal, _) =
        EventJournal::open_with(&Directory::open(root.path().join("bus")).unwrap(), "event-journal", config)
            .unwrap();
    journal.append_tagged(None, &[OwnedDraft::new("t", "s", "")]).unwrap();
    relay(&servers, &root, ("bus", "s"), 1, "left out record 3");
    journal.close().unwrap();
    relay(&servers, &root, ("bus", "s"), 0, "from event 3 on");
}
