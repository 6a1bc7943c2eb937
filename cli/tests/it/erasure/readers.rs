//! Readers see that an event is erased, and those that stay open continue with the new payloads.

use serde_json::{Value, json};
use strandline::{
    EventFraming, Follower, OwnedDraft, Position, Query, ReadStep, ReadUpTo, Seq, States, StoreError,
};
use strandline_core::store::{self, LookedUp, Request};
use strandline_testkit::{PATIENCE, ReservedPort};

use super::{SECRET, append, assert_clean, erase, events, hotel, open, registered};
use crate::http::serve;
use crate::program::{Place, feed, program};

fn cloud_event(id: &str, data: &str) -> Value {
    json!({"specversion": "1.0", "id": id, "source": "/s", "type": "t", "strandlinetags": id, "data": data})
}

#[test]
fn only_erased_events_are_shown_as_erased() {
    let place = Place::new();
    let mut claiming = cloud_event("a", "b");
    claiming["strandlineerased"] = true.into();
    let payloads = [SECRET, "", "strandline:erased", &claiming.to_string()];
    append(&place, &[&payloads.map(|payload| OwnedDraft::new("t", "/s", payload).tag("a"))]);
    place.run("erase", &["--event", "1", "--yes"]).succeeds();
    let expected = [true, false, false, false];
    let flags =
        |lines: Vec<Value>, path| Vec::from_iter(lines.iter().map(|line| line.pointer(path).is_some()));
    assert_eq!(flags(place.run("cat", &["--type", "t"]).json(), "/erased"), expected);

    let (_server, address) = serve(&place, "127.0.0.1:0", &["--max-size", "none"]);
    for filter in ["--type=t", "--tag=a"] {
        let lines = feed(program("sub").args([&address, filter, "--after=0", "--limit=4"]), b"").json();
        assert!(lines[0]["event"].get("data_base64").is_none());
        assert_eq!(flags(lines, "/event/strandlineerased"), expected);
    }
    let store = strandline_http::connect(&address).unwrap();
    assert!(store.select(Query::tagged("a")).map(|event| event.unwrap().is_erased()).eq(expected));
}

#[test]
fn a_repeated_cloud_event_is_a_duplicate_also_after_an_import() {
    let line = format!("{}\n", cloud_event("ann", SECRET));
    let place = Place::new();
    // The first segment is large enough for a file of identities.
    let first =
        [OwnedDraft::new("t", "/s", line.trim()).tag("ann"), OwnedDraft::new("t", "/s", vec![1; 70_000])];
    append(&place, &[&first, &[registered("bob")]]);
    erase(&place, "ann").succeeds();
    let imported = Place::new();
    imported.feed("import", &[], &place.run("export", &[]).out).succeeds();

    for place in [place, imported] {
        for limit in ["10MiB", "none"] {
            let (server, address) = serve(&place, "127.0.0.1:0", &["--max-size", limit]);
            assert_eq!(feed(program("pub").arg(&address), line.as_bytes()).code, 0);
            server.stop();
            assert_clean(&place);
        }
    }
}

#[test]
fn the_cached_states_of_a_client_equal_a_fresh_fold_after_each_erasure() {
    let place = hotel();
    let port = ReservedPort::take();
    let start = || serve(&place, &port.to_string(), &["--max-size", "none"]);
    let (mut server, address) = start();
    let store = strandline_http::connect(&address).unwrap();
    let lengths = States::new(10, 0, |sum: &mut usize, event| {
        *sum += event.payload().len();
        Ok(())
    });
    let state = |tag| lengths.of(Query::tagged(tag));

    for guest in ["ann", "bob"] {
        // The cursor of the second state names an event that is then erased.
        store.append(&[registered("bob")]).unwrap();
        assert!(store.read_state(state(guest)).unwrap().0 > 0);
        server.stop();
        erase(&place, guest).succeeds();
        (server, _) = start();
        assert_eq!(store.read_state(state(guest)).unwrap().0, 0);
    }

    // A state that starts at the newest event must get the same cursor as one that was folded up to there.
    let (_, end) = store.read_state(state("ann")).unwrap();
    let decided = store.decide_on((state("ann"), state("eve").start_from(7, end)), |(ann, eve)| {
        assert_eq!([*ann, *eve], [0, 7]);
        Ok::<_, StoreError>(vec![registered("eve")])
    });
    decided.unwrap();
}

#[test]
fn a_position_with_the_digest_of_an_erased_event_stays_valid() {
    let place = hotel();
    let found = open(&place).look_up(store::Place::Node, &Request::reading(Vec::new()), None);
    let Ok(LookedUp::Answer(answer)) = found else { panic!("{found:?}") };
    place.run("erase", &["--event", "5", "--yes"]).succeeds();

    let journal = open(&place);
    assert_eq!(journal.resume(answer.cursor), Ok(Seq::new(5)));
    let of_other_event: Position = answer.cursor.to_string().replace("5@", "4@").parse().unwrap();
    assert!(journal.resume(of_other_event).is_err());
}

#[test]
fn a_follower_continues_whether_or_not_the_frames_have_moved() {
    for payload in ["", SECRET] {
        let place = Place::new();
        append(&place, &[&[OwnedDraft::new("t", "/s", payload).tag("ann"), registered("bob")]]);
        let opened =
            Follower::<EventFraming>::open(&place.journal, "event-journal", Seq::new(1), ReadUpTo::Durable);
        let mut follower = opened.unwrap();
        let mut next = || match follower.next_batch(Some(PATIENCE)) {
            Ok(ReadStep::Records(batch)) => batch.first().get()..batch.end().get(),
            other => panic!("{other:?}"),
        };
        assert_eq!(next(), 1..3);
        erase(&place, "ann").succeeds();
        assert_eq!(next(), 3..4);
        append(&place, &[&[registered("eve")]]);
        assert_eq!(next(), 4..5);
        assert!(events(&place)[0].is_erased());
    }
}
