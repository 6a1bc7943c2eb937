//! Only a limit that a caller has chosen drops the events of a store.

use std::fs;

use strandline::bus::{BusSettings, EventBus, Retention};
use strandline::raw::DecideError;
use strandline::{
    AppendError, Condition, Config, Directory, DraftError, EventDraft, EventStore, OwnedDraft, Query, Seq,
};
use strandline_core::storage::manifest::{BusLimits, ManifestFile};

use crate::http::serve;
use crate::program::{Place, feed, let_events_age, program};

const ANY_PORT: &str = "127.0.0.1:0";
const TAGGED: &[u8] = br#"{"specversion":"1.0","id":"1","source":"/s","type":"t","strandlinetags":"a"}"#;
const REFUSAL: &str = "refuses tags, conditions and decisions";

fn sale() -> OwnedDraft {
    OwnedDraft::new("sold", "/shop", "{}").tag("seat:1")
}

fn open(place: &Place, settings: BusSettings) -> EventBus {
    EventBus::open_with(&Directory::open(&place.journal).unwrap(), settings).unwrap().0
}

fn default_bus() -> Place {
    let place = Place::new();
    EventBus::open(&place.journal).unwrap().publish(EventDraft::new("t", "/s", b"1")).unwrap();
    place
}

/// Returns a bus with tags and the default limit, as an earlier release could leave it.
fn default_bus_with_tags() -> Place {
    let place = Place::new();
    open(&place, BusSettings::keep_all()).store().append(&[sale()]).unwrap();
    for name in ["event-journal.manifest", "subscriptions.manifest"] {
        let mut manifest = ManifestFile::decode(&fs::read(place.path(name)).unwrap()).unwrap().manifest;
        manifest.limits = BusLimits::default();
        fs::write(place.path(name), manifest.encode_file()).unwrap();
    }
    place
}

#[test]
fn a_bus_with_the_default_limit_refuses_tags_conditions_and_decisions() {
    let place = default_bus();
    let plain = OwnedDraft::new("t", "/s", "1");
    let refusal = AppendError::Draft(DraftError::DefaultLimit);
    for may_drop_at_open in [false, true] {
        let bus = open(&place, BusSettings { may_drop_at_open, ..BusSettings::default() });
        let condition = Condition::unmatched(Query::tagged("a"), Seq::ZERO);
        assert_eq!(bus.events().append_tagged(Some(&condition), std::slice::from_ref(&plain)), Err(refusal));
        let decided = bus.events().decide(Query::tagged("a"), |_| Ok::<_, DecideError>(vec![plain.clone()]));
        assert!(matches!(decided, Err(DecideError::Append(error)) if error == refusal), "{decided:?}");
        assert!(bus.store().append(&[sale()]).unwrap_err().to_string().contains(REFUSAL));
    }

    let store = EventStore::open(&place.journal).unwrap();
    assert!(store.append(&[sale()]).unwrap_err().to_string().contains(REFUSAL));
    assert_eq!(store.append(&[plain]).unwrap().start, Seq::new(2));
    drop(store);
    for command in ["import", "record"] {
        let ran = place.feed(command, &[], TAGGED);
        assert!(ran.code != 0 && ran.err.contains(REFUSAL), "{command}: {}", ran.err);
    }
    assert_eq!(place.run("cat", &[]).lines().len(), 2);
}

#[test]
fn a_server_without_flags_keeps_and_replays_everything_and_stores_that() {
    let place = default_bus();
    let (server, address) = serve(&place, ANY_PORT, &[]);
    assert_eq!(feed(program("pub").arg(&address), TAGGED).code, 0);
    assert_eq!(feed(program("pub").arg(&address), "1\n".repeat(1_000).as_bytes()).code, 0);
    let flags = ["--durable", "a", "--after", "0", "--limit", "1002"];
    let replayed = feed(program("sub").arg(&address).args(flags), b"");
    assert_eq!(replayed.succeeds().lines().len(), 1_002);
    server.stop();
    assert_eq!(EventBus::open(&place.journal).unwrap().drops_above(), None);
}

#[test]
fn permission_to_drop_does_not_bring_the_default_limit_back() {
    let place = Place::new();
    drop(open(&place, BusSettings::keep_all()));
    let bus = open(&place, BusSettings { may_drop_at_open: true, ..BusSettings::default() });
    assert_eq!(bus.drops_above(), None);
}

#[test]
fn a_server_refuses_an_age_without_a_size_limit() {
    let place = Place::new();
    let refuses =
        || place.run("serve", &["--listen", ANY_PORT, "--retain", "1d"]).fails(2, &["add --max-size"]);
    refuses();
    assert!(!place.journal.exists());
    serve(&place, ANY_PORT, &["--retain", "forever"]).0.stop();
    refuses();
    serve(&place, ANY_PORT, &["--max-size", "1GiB"]).0.stop();
    serve(&place, ANY_PORT, &["--retain", "1d"]).0.stop();
}

#[test]
fn a_stored_bus_with_tags_and_the_default_limit_keeps_all_events() {
    for may_drop_at_open in [false, true] {
        let place = default_bus_with_tags();
        for _ in 0..2 {
            let bus = open(&place, BusSettings { may_drop_at_open, ..BusSettings::default() });
            assert_eq!(bus.drops_above(), None);
            bus.store().append(&[sale()]).unwrap();
        }
    }
    let place = default_bus_with_tags();
    EventStore::open(&place.journal).unwrap().append(&[sale()]).unwrap();
}

#[test]
fn a_chosen_limit_stays_and_allows_tags() {
    let place = Place::new();
    let retention = Retention { age_ms_max: None, compact_above: 60 << 20, bytes_max: 60 << 20 };
    open(&place, BusSettings::with_retention(retention)).store().append(&[sale()]).unwrap();
    serve(&place, ANY_PORT, &[]).0.stop();
    assert_eq!(EventBus::open(&place.journal).unwrap().drops_above(), Some(60 << 20));
}

#[test]
fn no_repair_of_lost_manifests_brings_the_default_limit_back() {
    for repair in ["accept-loss", "salvage"] {
        let place = Place::new();
        open(&place, BusSettings::keep_all()).publish(EventDraft::new("t", "/s", b"1")).unwrap();
        for name in ["event-journal.manifest", "subscriptions.manifest"] {
            fs::write(place.path(name), "corrupt").unwrap();
        }
        let salvaged = place.sibling("salvaged");
        let repaired = if repair == "salvage" {
            place.run(repair, &["--to", salvaged.to_str().unwrap()]);
            &salvaged
        } else {
            place.run(repair, &[]);
            &place.journal
        };
        let bus = EventBus::open(repaired).unwrap();
        assert_eq!((bus.events().durable_end(), bus.drops_above()), (Seq::new(2), None), "{repair}");
    }
}

#[test]
fn neither_default_settings_nor_a_repair_turn_the_archive_off() {
    let place = Place::new();
    let append_and_trim = |keeps_old| {
        let config = Config { keeps_old, ..Config::default() };
        let store = EventStore::open_with(&Directory::open(&place.journal).unwrap(), config).unwrap();
        let appended = store.append(&[sale()]).unwrap();
        store.journal().unwrap().trim_to(appended.end).unwrap();
        store.close().unwrap();
        place.files().keys().filter(|name| name.ends_with(".seg.old")).count()
    };
    let first = append_and_trim(true);
    assert_eq!(append_and_trim(false), first + 1);

    fs::write(place.path("event-journal.manifest"), "corrupt").unwrap();
    place.run("accept-loss", &[]).succeeds();
    assert_eq!(append_and_trim(false), first + 2);
}

#[test]
fn compact_drops_tagged_events_only_by_number_unless_a_limit_is_chosen() {
    let place = Place::new();
    let store = EventStore::open(&place.journal).unwrap();
    for _ in 0..3 {
        store.append(&[sale()]).unwrap();
    }
    drop(store);
    let_events_age();
    let refuses =
        |flags: &[&str]| place.run("compact", flags).fails(2, &["nothing was dropped", "--through"]);

    refuses(&["--max-age", "0ms"]);
    refuses(&["--max-age", "0ms", "--dry-run"]);
    refuses(&["--max-age", "0ms", "--through", "1"]);
    place.run("compact", &["--max-age", "1d"]).succeeds();
    let (server, _) = serve(&place, ANY_PORT, &[]);
    refuses(&["--max-age", "0ms"]);
    server.stop();
    assert_eq!(place.run("cat", &[]).lines().len(), 3);

    assert_eq!(place.run("compact", &["--through", "1", "--json"]).json()[0]["dropped"], 1);
    serve(&place, ANY_PORT, &["--max-size", "1GiB"]).0.stop();
    assert_eq!(place.run("compact", &["--max-age", "0ms", "--json"]).json()[0]["dropped"], 2);
}
