//! The programs of the released guides run, and print what they printed.

use std::time::{Duration, Instant};

use strandline::{EventJournal, OwnedDraft};

use crate::place::{PATIENCE, Place};

#[test]
fn the_programs_of_the_guides_run_and_continue() {
    const FIRST: &str = "1 order.placed {\"id\":7}\n";
    const SECOND: &str = "2 order.placed {\"id\":7}\n";
    let runs: [&[(&str, &[&str])]; 18] = [
        &[
            ("readme", &["event 1 is durable\n", FIRST]),
            ("journal", &[FIRST, SECOND]),
            ("journal_settings", &["2 events, sound\n"]),
        ],
        &[("bus", &[FIRST]), ("bus", &[SECOND]), ("bus_retention", &["2 events\n"])],
        &[
            ("old_session", &["5\n1 events follow from 1 commands\n"]),
            ("session", &["10\n2 events follow from 2 commands\n"]),
        ],
        &[("session_trim", &[]), ("session_save", &["5 1\n"]), ("simulator", &[])],
        &[("cluster", &["buy 7\n"]), ("old_journal", &["0 events, sound\n", FIRST])],
        &[("cluster_repeat", &["buy 7\n"])],
        &[("transfer", &[]), ("in_memory", &[])],
        &[("decide", &[]), ("decide_once", &[]), ("saved_state", &[]), ("session_restore", &["5 1\n"])],
        &[("cluster_tags", &["30\n"]), ("cluster_token", &["buy 7\n"])],
        &[("tickets", &["event 1 is durable\n"]), ("tickets", &["event 2 is durable\n"])],
        &[("claim", &[]), ("decide_on", &[]), ("decide_on_once", &[]), ("start_from", &[])],
        &[("store_readme", &["event 1 is durable\n", "1 order.placed {\"cents\":700}\n"])],
        &[("store_tickets", &[]), ("store_sell", &["sold as event 2\n"])],
        &[("store_bus", &[FIRST]), ("store_in_memory", &[]), ("store_start_from", &[])],
        &[("store_decide_on", &[]), ("store_decide_on_once", &[]), ("store_append_if", &[])],
        &[("store_booking", &[]), ("store_new_shape", &[])],
        &[("store_bad_event", &[]), ("store_report", &[])],
        &[("mailer", &["mail for {\"id\":7}\n"]), ("earlier_state", &[]), ("versioned_state", &[])],
    ];
    for programs in runs {
        let place = Place::new();
        for (program, printed) in programs {
            assert_eq!(place.run(&format!("guide {program}")), printed.concat(), "{program}");
        }
    }
}

#[test]
fn the_selection_of_the_guide_has_the_last_ten_events_of_one_source() {
    let place = Place::new();
    for (account, kind, count) in [(7, "opened", 3), (7, "credited", 9), (8, "debited", 1)] {
        place.feed(
            &format!("strandline record bank --source /accounts/{account} --type {kind}"),
            &"1\n".repeat(count),
        );
    }
    assert_eq!(place.run("guide select"), "credited\n".repeat(9) + "opened\n");
}

#[test]
fn the_fold_of_the_guide_forgets_an_erased_profile() {
    let place = Place::new();
    place.feed("strandline record guests", "\"ann\"\n");
    assert_eq!(place.run("guide erased_fold"), "Some(String(\"ann\"))\n");
    place.run("strandline erase guests --event 1 --yes");
    assert_eq!(place.run("guide erased_fold"), "None\n");
}

#[test]
fn the_readers_of_the_guides_receive_each_event() {
    let place = Place::new();
    place.run("guide readme");
    let follower = place.start("guide follower");
    assert_eq!(follower.line().unwrap(), "1");
    place.run("guide readme");
    assert_eq!(follower.line().unwrap(), "2");
    let reader = place.start("guide reader_async");
    assert_eq!([reader.line().unwrap(), reader.line().unwrap()], ["1", "2"]);
}

#[test]
fn the_read_model_of_the_guide_continues_after_a_position_that_python_saved() {
    let place = Place::with_data("fcdb7779");
    let saved = crate::positions::saved(&place, "python-shop");
    let model = place.start(&format!("guide read_model {}", saved[1]));
    assert_eq!(model.line().unwrap(), r#"ordered ["tea"]"#);
    assert_eq!(model.line().unwrap(), format!("now at {}", saved[2]));
}

#[test]
fn the_follower_of_a_query_gets_only_the_matching_events_after_its_position() {
    let place = Place::new();
    let journal = EventJournal::open(place.path("tickets")).unwrap();
    let sales = ["concert:9", "concert:8", "concert:9"];
    let sales = sales.map(|concert| OwnedDraft::new("sold", "/shop", "{}").tag(concert));
    journal.append_tagged(None, &sales).unwrap();
    let [saved, last] = [1, 3].map(|seq| journal.position(seq.into()));
    journal.close().unwrap();
    for program in ["follow_query", "store_follow_query"] {
        let follower = place.start(&format!("guide {program} {saved}"));
        assert_eq!(follower.line().unwrap(), "3 sold");
        assert_eq!(follower.line().unwrap(), format!("now at {last}"));
    }
}

/// Waits until the subscriber in the directory `bus` has acknowledged event 1.
fn await_acknowledgement(place: &Place) {
    let deadline = Instant::now() + PATIENCE;
    loop {
        let listed = place.output("strandline subscriptions bus --json", "");
        if String::from_utf8_lossy(&listed.stdout).contains("\"acknowledged\":1,") {
            break;
        }
        assert!(Instant::now() < deadline, "{listed:?}");
        std::thread::sleep(Duration::from_millis(10));
    }
}

#[test]
fn the_http_client_of_the_guide_publishes_receives_and_acknowledges() {
    let place = Place::new();
    let (_server, address) = place.serve("bus");
    let client = place.start(&format!("guide client {address}"));
    assert_eq!(
        client.line().unwrap(),
        r#"1 {"specversion":"1.0","id":"8","source":"/shop","type":"order.placed"}"#
    );
    await_acknowledgement(&place);
}

#[test]
fn the_async_subscriber_of_the_guide_receives_and_acknowledges() {
    let place = Place::new();
    let program = place.start("guide bus_async");
    assert_eq!(program.line().unwrap(), "1 order.placed");
    await_acknowledgement(&place);
}

#[test]
fn the_subscriber_of_the_first_readme_acknowledges() {
    let place = Place::new();
    let _program = place.start("guide old_bus");
    await_acknowledgement(&place);
}

/// `.ci/release` checks all public types. This one is checked here too, because each new setting invites a field.
#[test]
fn a_config_literal_with_all_released_fields_compiles() {
    let strandline::Config {
        version,
        first_seq,
        sync,
        recovery,
        verify,
        segment_bytes,
        preallocate_bytes,
        payload_bytes_max,
        commit_bytes_max,
        pending_bytes_max,
        tail_bytes_max,
        idle_mark_ms,
        removal_retry_ms,
        keeps_old,
        index_events,
        segments_bytes_max,
        waits_for_room,
        salt_seed,
        opened_at,
        block_bytes,
    } = strandline::Config::default();
    assert_eq!(
        strandline::Config {
            version,
            first_seq,
            sync,
            recovery,
            verify,
            segment_bytes,
            preallocate_bytes,
            payload_bytes_max,
            commit_bytes_max,
            pending_bytes_max,
            tail_bytes_max,
            idle_mark_ms,
            removal_retry_ms,
            keeps_old,
            index_events,
            segments_bytes_max,
            waits_for_room,
            salt_seed,
            opened_at,
            block_bytes
        },
        strandline::Config::default()
    );
}
