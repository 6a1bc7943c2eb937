//! The cost of a trim for decisions, and saved states that replace the trimmed events.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{Write, read_to_string};
use std::net::TcpStream;

use strandline::{EventStore, Filter, OwnedDraft, Position, Query, States, StoreError};

use crate::program::{Place, Running, let_events_age, program};

fn with_tags(tags: &str) -> Place {
    let place = Place::new();
    let lines = format!("{{\"t\":{tags}}}\n").repeat(3);
    place.feed("import", &["--tags-field", "t"], lines.as_bytes()).succeeds();
    let_events_age();
    place
}

fn warns(place: &Place, flags: &[&str]) -> bool {
    place.run("compact", flags).succeeds().text().contains("queries and decisions")
}

#[test]
fn compact_warns_of_failing_decisions_if_it_drops_events_of_a_journal_with_tags() {
    assert!(!warns(&with_tags("[]"), &["--through", "1"]));
    let place = with_tags("[7]");
    assert!(!warns(&place, &["--max-age", "30d"]));
    assert!(warns(&place, &["--through", "1", "--dry-run"]));
    assert!(warns(&place, &["--through", "1", "--json"]));
    let flags = ["--listen", "127.0.0.1:0", "--max-size", "1GiB"];
    let server = Running::start(program("serve").arg(&place.journal).args(flags));
    let mut socket = TcpStream::connect(server.line().split_once("http://").unwrap().1).unwrap();
    let_events_age();
    let secret = std::fs::read_to_string(place.path("server.secret")).unwrap();
    let authorization = format!("Authorization: Bearer {}", secret.trim());
    let head =
        format!("POST /v1/compact HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n{authorization}");
    let body = r#"{"max_age_ms":0,"dry_run":true}"#;
    write!(socket, "{head}\r\nContent-Length: {}\r\n\r\n{body}", body.len()).unwrap();
    let response = read_to_string(socket).unwrap();
    assert!(response.contains(r#""warning":"the journal has tags"#), "{response}");
    assert!(warns(&place, &["--max-age", "0s", "--dry-run", "--json"]));
    assert!(warns(&place, &["--max-age", "0s"]));
}

struct Saved {
    cut: Position,
    states: BTreeMap<String, (u32, Position)>,
}

impl Saved {
    fn start(&self, tag: &str) -> (u32, Position) {
        self.states.get(tag).copied().unwrap_or((0, self.cut))
    }
}

#[test]
fn archiving_keeps_every_state_although_a_writer_decides_between_all_steps() {
    let place = Place::new();
    let store = EventStore::open(&place.journal).unwrap();
    let counts = States::new(100, 0_u32, |count, _| {
        *count += 1;
        Ok(())
    });
    let state = |saved: &Saved, tag: &str| {
        let (value, position) = saved.start(tag);
        counts.of(Query::tagged(tag)).start_from(value, position)
    };
    let mut expected = BTreeMap::<String, u32>::new();
    // Changes one busy entity, and creates another that stays idle.
    let mut write = |saved: &Saved| {
        for tag in ["busy".to_string(), format!("idle:{}", expected.len())] {
            let event = OwnedDraft::new("t", "/s", "1").tag(&tag);
            store.decide_on(state(saved, &tag), |_| Ok::<_, StoreError>(vec![event.clone()])).unwrap();
            *expected.entry(tag).or_default() += 1;
        }
    };
    let mut saved = Saved { cut: Position::START, states: BTreeMap::new() };
    for _ in 0..2 {
        write(&saved);
        let recent = Query::of(Filter::all()).after(saved.cut);
        let cut = store.select(recent.clone()).backwards().limit(1).load().unwrap().position();
        write(&saved);
        let mut entities: BTreeSet<String> = saved.states.keys().cloned().collect();
        for event in store.select(recent) {
            entities.extend(event.unwrap().tags().iter().map(String::from));
        }
        let mut states = BTreeMap::new();
        for tag in entities {
            write(&saved);
            states.insert(tag.clone(), store.read_state(state(&saved, &tag)).unwrap());
        }
        saved = Saved { cut, states };
        write(&saved);
        store.journal().unwrap().trim_to(saved.cut.seq().next()).unwrap();
        write(&saved);
    }
    assert!(store.read_state(counts.of(Query::tagged("new"))).is_err());
    for (tag, count) in expected {
        assert_eq!(store.read_state(state(&saved, &tag)).unwrap().0, count, "{tag}");
    }
}
