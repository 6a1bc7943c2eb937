//! The warnings before and after a store loses its oldest events.

use std::fs::{self, File};
use std::process::Stdio;

use strandline::{EventStore, OwnedDraft, Query, Seq, States, StoreError, Timestamp};
use strandline_testkit::wait_until;

use crate::program::{Place, Running, feed, program};

const LIMIT_WARNING: &str = "its size limit will drop old events";
const PARTIAL_WARNING: &str = "the events before 2 are not retained";

/// Returns a store with three events of the entity `a`, at the minutes 1 to 3.
fn store() -> Place {
    let place = Place::new();
    let store = EventStore::open(&place.journal).unwrap();
    for minute in 1..=3 {
        let time = Timestamp::from_millis(minute * 60_000);
        store.append(&[OwnedDraft::new("t", "/s", "1").tag("a").at(time)]).unwrap();
    }
    store.close().unwrap();
    place
}

fn trim(place: &Place, through: &str) {
    place.run("compact", &["--through", through]).succeeds();
}

/// Returns a server and its address.
fn serve(place: &Place, flags: &str) -> (Running, String) {
    let mut command = program("serve");
    command.arg(&place.journal).args(["--listen", "127.0.0.1:0"]).args(flags.split_whitespace());
    let log = File::create(place.sibling("log")).unwrap();
    let server = Running::start_with_stderr(command.stdout(Stdio::piped()), log);
    let address = server.line().replace("listening on ", "");
    (server, address)
}

fn limit_warnings(place: &Place) -> usize {
    fs::read_to_string(place.sibling("log")).unwrap().matches(LIMIT_WARNING).count()
}

fn load(address: &str) {
    strandline_http::connect(address).unwrap().select(Query::tagged("a")).load().unwrap();
}

#[test]
fn a_server_of_a_store_warns_at_its_start_until_the_stored_limit_is_removed() {
    let place = store();
    let starts = [("--max-size 4MiB --retain forever", 1), ("", 1), ("--max-size none --retain 1s", 0)];
    for (flags, warnings) in starts {
        let (server, address) = serve(&place, flags);
        wait_until("the server has warned", || limit_warnings(&place) == warnings);
        load(&address);
        server.stop();
        assert_eq!(limit_warnings(&place), warnings, "{flags}");
    }
}

#[test]
fn a_server_with_a_limit_warns_at_the_first_call_or_tag() {
    let publish_tag = |address: &str| {
        let event = br#"{"specversion":"1.0","id":"1","source":"/s","type":"t","strandlinetags":"a"}"#;
        assert_eq!(feed(program("pub").arg(address), event).code, 0);
    };
    for use_as_store in [load, publish_tag] {
        let place = Place::new();
        place.record("1\n");
        let (server, _) = serve(&place, "--max-size 4MiB");
        server.stop();
        assert_eq!(limit_warnings(&place), 0);

        let (_server, address) = serve(&place, "");
        use_as_store(&address);
        wait_until("the server has warned", || limit_warnings(&place) == 1);
    }
}

#[test]
fn a_backup_update_names_the_events_of_a_store_that_it_drops() {
    for verify in ["all", "quick"] {
        let place = store();
        let to = place.sibling("backup");
        let back_up = || place.run("backup", &["--to", to.to_str().unwrap(), "--verify", verify]);
        back_up().succeeds();
        for (through, dropped) in [("1", "dropped record 1 "), ("3", "dropped records 2 to 3 ")] {
            trim(&place, through);
            back_up().fails(0, &[dropped]);
            back_up().succeeds();
        }
    }
}

#[test]
fn a_filter_warns_only_if_it_reaches_trimmed_events() {
    let place = store();
    let run = |line: &str| {
        let words = Vec::from_iter(line.split(' '));
        place.run(words[0], &words[1..])
    };
    run("cat --tag a").succeeds();
    trim(&place, "1");

    for command in ["cat", "cat --limit 2", "cat --since 1970-01-01", "export", "tail"] {
        run(command).succeeds();
        for (filter, code) in [("--tag a", 1), ("--source /s", 0), ("--type t", 0)] {
            let ran = run(&format!("{command} {filter}"));
            ran.fails(code, &[PARTIAL_WARNING]);
            assert_eq!(ran.lines().len(), 2);
        }
    }
    for command in ["cat --after 1", "export --since 1970-01-01T00:03:00Z", "tail -n 2", "replay --after 1"] {
        run(&format!("{command} --tag a")).succeeds();
    }

    let (server, address) = serve(&place, "");
    let flags = ["--source", "/s", "--after", "0", "--limit", "2"];
    for ran in [feed(program("sub").arg(address).args(flags), b""), run("replay --source /s --after 0")] {
        let lines = ran.json();
        assert_eq!((ran.code, lines[0]["gap"]["to"].as_u64(), lines.len()), (1, Some(1), 3), "{ran:?}");
    }
    server.stop();

    trim(&place, "3");
    assert_eq!(run("replay --tag a --after 0").json()[0]["gap"]["to"], 3);
    for line in ["cat --tag a", "tail --tag a -n 1"] {
        run(line).fails(1, &["the events before 4"]);
    }
}

#[test]
fn the_advice_for_a_stale_position_keeps_a_state_that_the_store_cannot_rebuild() {
    let counts = States::new(10, 0_u32, |count, _| {
        *count += 1;
        Ok(())
    });
    let state = || counts.of(Query::tagged("a"));
    let original = store();
    let (count, stale) = EventStore::open(&original.journal).unwrap().read_state(state()).unwrap();
    trim(&original, "1");
    let imported = Place::new();
    imported.feed("import", &[], &original.run("export", &[]).out);
    imported.run("cat", &["--tag", "a"]).fails(0, &[PARTIAL_WARNING]);

    let follow_advice = |store: EventStore| {
        let other_history = store.read_state(state().start_from(count, stale)).unwrap_err();
        let past_end = store.position(Seq::new(9)).unwrap_err();
        for error in [other_history, past_end] {
            assert!(error.to_string().contains("keep the saved state"), "{error}");
        }
        assert!(matches!(store.read_state(state()), Err(StoreError::MissingEvents { .. })));
        for (count, seq) in [(count, stale.seq()), (1, Seq::new(1))] {
            let renewed = state().start_from(count, store.position(seq).unwrap());
            assert_eq!(store.read_state(renewed).unwrap().0, 3);
        }
        store.close().unwrap();
    };
    follow_advice(EventStore::open(&imported.journal).unwrap());
    let (_server, address) = serve(&imported, "");
    follow_advice(strandline_http::connect(&address).unwrap());
}
