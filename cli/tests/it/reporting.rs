//! A loss stays on record until it is accepted, and each result that it affects reports it.

use std::fs;

use serde_json::json;
use strandline::Seq;
use strandline::bus::{EventBus, SubscribeRequest};

use crate::http::serve;
use crate::program::{Place, Running, feed, program};

/// A journal with the events 1 to 40 in several segments.
fn journal() -> Place {
    let place = Place::new();
    place.append(600, (1..=40).map(|n| n.to_string()));
    assert!(place.segments().len() > 3);
    place
}

fn shorten_newest(place: &Place) {
    let (name, bytes) = place.segments().into_iter().rfind(|(name, _)| name.starts_with("event-")).unwrap();
    fs::write(place.path(&name), &bytes[..bytes.len() - 70]).unwrap();
}

fn remove_oldest(place: &Place) {
    fs::remove_file(place.segment()).unwrap();
}

fn to(path: &std::path::Path) -> [&str; 2] {
    ["--to", path.to_str().unwrap()]
}

#[test]
fn a_journal_with_a_loss_takes_no_event_until_the_loss_is_accepted() {
    for lose in [shorten_newest, remove_oldest, |place: &Place| {
        fs::remove_file(place.path("event-journal.manifest")).unwrap();
    }] {
        let place = journal();
        lose(&place);
        let files = place.files();
        place.feed("record", &[], b"41\n").fails(1, &["strandline doctor"]);
        assert_eq!(place.files(), files);
        assert_eq!(place.run("accept-loss", &[]).code, 0);
        place.record("41\n");
        place.run("doctor", &[]).succeeds();
    }
}

#[test]
fn a_bus_opens_with_a_loss_and_keeps_it_on_record() {
    for lose in [shorten_newest, remove_oldest] {
        let place = journal();
        lose(&place);
        let bus = EventBus::open(&place.journal).unwrap();
        bus.publish_all([strandline::EventDraft::new("t", "s", b"1"); 5]).unwrap();
        bus.trim_to(Seq::new(30)).unwrap();
        bus.close().unwrap();
        drop(bus);
        let (backup, salvaged) = (place.sibling("backup"), place.sibling("salvaged"));
        for (command, flags) in [
            ("verify", &[][..]),
            ("doctor", &[]),
            ("export", &[]),
            ("backup", &to(&backup)),
            ("salvage", &to(&salvaged)),
        ] {
            let ran = place.run(command, flags);
            assert!(
                ran.code == 1 && (ran.text().to_string() + &ran.err).contains("has continued after a loss"),
                "{ran:?}"
            );
        }
        assert_eq!([&backup, &salvaged].map(|copy| feed(program("doctor").arg(copy), b"").code), [1, 1]);
        assert_eq!(place.run("accept-loss", &[]).code, 0);
        place.run("doctor", &[]).succeeds();
        place.run("backup", &to(&backup)).succeeds();
        assert_eq!(place.files()["event-journal.manifest"][4], 1, "earlier releases read it again");
    }
}

#[test]
fn no_part_of_a_transferred_backup_passes_as_complete() {
    let (place, half) = (journal(), Place::new());
    EventBus::open(&place.journal).unwrap().close().unwrap();
    place.run("backup", &to(&half.journal)).succeeds();
    // A single segment that ends with a mark looks like the backup of an earlier release.
    for name in half.files().into_keys().skip(3).rev() {
        fs::remove_file(half.path(&name)).unwrap();
        let restored = half.sibling("restored");
        let codes = [("verify", &[][..]), ("doctor", &[]), ("restore", &to(&restored))];
        assert_eq!(codes.map(|(command, flags)| half.run(command, flags).code), [1; 3], "without {name}");
    }
}

#[test]
fn a_salvage_during_writes_is_incomplete() {
    let place = journal();
    let mut writer = Running::start(program("record").arg(&place.journal).arg("--ack"));
    writer.write("41\n");
    assert_eq!(writer.line(), "41");
    place.run("salvage", &to(&place.sibling("early"))).fails(1, &["a program was writing"]);
    writer.finish();
    place.run("salvage", &to(&place.sibling("late"))).succeeds();
}

#[test]
fn a_salvage_reports_a_journal_that_has_no_file_left() {
    let place = journal();
    drop(EventBus::open(&place.journal).unwrap().subscribe(SubscribeRequest::durable("billing")).unwrap());
    for name in place.files().into_keys().filter(|name| name.starts_with("subscriptions")) {
        fs::remove_file(place.path(&name)).unwrap();
    }
    let ran = place.run("salvage", &to(&place.sibling("new")));
    let lines: Vec<_> = ran.err.lines().collect();
    assert_eq!((ran.code, lines.len()), (1, 2), "{ran:?}");
    assert!(lines[0].starts_with("strandline: ") && lines[0].contains("journal `subscriptions`"), "{ran:?}");
    assert!(lines[1].starts_with("strandline: next: check `strandline subscriptions`"), "{ran:?}");
}

#[test]
fn an_export_of_dropped_events_is_incomplete() {
    let place = journal();
    place.run("compact", &["--through", "10"]).succeeds();
    place.run("export", &["--after", "9"]).fails(1, &["records 10 to 10 are no longer retained"]);
    assert_eq!(place.run("export", &["--after", "10"]).succeeds().lines().len(), 30);
}

#[test]
fn an_export_by_time_reports_a_lost_event_that_may_be_in_its_time() {
    let (place, new) = (Place::new(), Place::new());
    let line = |hour| {
        json!({"at": format!("2026-01-01T{hour}:00:00Z"), "text": format!("hour {hour}")}).to_string() + "\n"
    };
    place
        .feed("import", &["--time-field", "at"], (10..14).map(line).collect::<String>().as_bytes())
        .succeeds();
    let mut bytes = fs::read(place.segment()).unwrap();
    let at = bytes.windows(7).position(|text| text == b"hour 11").unwrap();
    bytes[at..at + 7].fill(0xff);
    fs::write(place.segment(), bytes).unwrap();
    assert_eq!(place.run("salvage", &to(&new.journal)).code, 1);
    new.run("export", &["--since", "2026-01-01T10:30:00Z"]).fails(1, &["event 2 is lost"]);
    assert_eq!(new.run("export", &["--since", "2026-01-01T12:30:00Z"]).succeeds().lines().len(), 1);
}

#[test]
fn the_first_way_out_for_an_old_segment_is_its_copy() {
    let place = journal();
    let (name, mut bytes) = place.segments().into_iter().nth(1).unwrap();
    bytes[100..200].fill(0xff);
    fs::write(place.path(&name), bytes).unwrap();
    let way = &place.run("doctor", &["--json"]).json()[0]["journals"][0]["ways_out"][0];
    assert_eq!(way["action"], format!("copy {name} from a backup"));
}

#[test]
fn pub_counts_the_events_that_the_server_already_had() {
    let place = Place::new();
    let (_server, address) = serve(&place, "127.0.0.1:0", &[]);
    let event =
        |id| json!({"specversion": "1.0", "id": id, "source": "/shop", "type": "t"}).to_string() + "\n";
    for (ids, known) in [(&["a", "a", "b"][..], json!(1)), (&["b"], json!(1)), (&["c"], json!(null))] {
        let ran = feed(program("pub").arg(&address), ids.iter().map(event).collect::<String>().as_bytes());
        assert_eq!(
            (ran.code, &ran.json()[0]["known"], ran.err.is_empty()),
            (0, &known, known.is_null()),
            "{ran:?}"
        );
    }
}
