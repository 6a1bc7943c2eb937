//! Every reader after a trim, a restore, a salvage and a lost segment. The manual shows the resulting table.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::ops::ControlFlow;
use std::time::Duration;

use strandline::bus::{EventBus, EventQuery, Found, Received, SubscribeRequest};
use strandline::core::storage::LOST_TYPE;
use strandline::raw::DecideError;
use strandline::{
    Condition, Config, Directory, EventFraming, EventJournal, Filter, Follower, OwnedDraft, OwnedEvent,
    Position, Query, ReadError, ReadStep, ReadUpTo, Seq, States, SyncPolicy,
};

use crate::program::{Place, Running, program};

const NOW: Option<Duration> = Some(Duration::ZERO);

/// The name of a reader, and how it has reacted.
type Cell = (&'static str, &'static str);

/// Appends events up to the number 9, each in its own segment. Returns the position of event 4.
fn fill(place: &Place) -> Position {
    let config = Config { segment_bytes: 200, ..Config::default() };
    let (journal, _) =
        EventJournal::open_with(&Directory::open(&place.journal).unwrap(), "event-journal", config).unwrap();
    for n in journal.next_seq().get()..=9 {
        journal.append_tagged(None, &[OwnedDraft::new("t", "/s", format!("payload-{n}")).tag("a")]).unwrap();
    }
    journal.position(Seq::new(4))
}

fn segment(place: &Place, first: u64) -> std::path::PathBuf {
    place.path(&format!("event-journal-{first:020}.seg"))
}

/// Replaces the directory with the copy that a command makes.
fn replace(place: &Place, command: &str, flags: &[&str]) {
    let copy = place.sibling("copy");
    place.run(command, &[&["--to", copy.to_str().unwrap()], flags].concat());
    fs::remove_dir_all(&place.journal).unwrap();
    fs::rename(copy, &place.journal).unwrap();
}

fn salvage(place: &Place, lost: u64) {
    let text = format!("payload-{lost}");
    for (name, mut bytes) in place.segments() {
        if let Some(at) = bytes.windows(9).position(|window| window == text.as_bytes()) {
            bytes[at..at + 9].fill(b'#');
            fs::write(place.path(&name), bytes).unwrap();
        }
    }
    assert!(place.run("doctor", &[]).text().contains("a unique name can become free"));
    replace(place, "salvage", &[]);
}

fn checked<T, E>(result: Result<T, E>) -> &'static str {
    result.map_or("error", |_| "continues")
}

fn iterated(events: impl Iterator<Item = Result<OwnedEvent, ReadError>>) -> &'static str {
    match events.collect::<Result<Vec<_>, _>>() {
        Ok(events) if events.iter().any(|event| event.event_type() == LOST_TYPE) => "placeholder",
        result => checked(result),
    }
}

fn stepped<E>(mut next: impl FnMut() -> Result<ReadStep<EventFraming>, E>) -> &'static str {
    loop {
        return match next() {
            Ok(ReadStep::Records(batch)) if batch.records().any(|it| it.event_type == LOST_TYPE) => {
                "placeholder"
            }
            Ok(ReadStep::Records(_)) => continue,
            Ok(ReadStep::Trimmed { .. } | ReadStep::PastEnd { .. }) => "gap",
            result => checked(result),
        };
    }
}

fn history_of(position: Position) -> String {
    position.to_string().split('.').nth(1).unwrap().into()
}

fn library(place: &Place, saved: Position) -> Vec<Cell> {
    let bus = EventBus::open(&place.journal).unwrap();
    let (journal, last, all) = (bus.events(), saved.seq(), || Query::of(Filter::all()).after(saved));
    let state = States::new(0, (), |(), _| Ok(())).of(Filter::all()).start_from((), saved);
    let (mut feed, mut reader) = (journal.follow(all()), journal.reader(last.next(), ReadUpTo::Durable));
    let selected = iterated(journal.matching(all()));
    let alike = [
        iterated(journal.matching(all()).rev()),
        checked((0..3).try_for_each(|_| feed.next_batch(NOW).map(drop))),
        checked(journal.read_state(state.clone())),
        checked(journal.decide_on(state, |()| Ok::<_, DecideError>(vec![]))),
        checked(journal.decide(all(), |_| Ok::<_, DecideError>(vec![]))),
    ];
    assert_eq!(alike, [selected; 5]);
    let retained = iterated(journal.events(last.next()..));
    assert_eq!(iterated(journal.events(..)) == "error", retained == "error");

    let mut has_gap = false;
    let queried = bus.query(EventQuery { after: Some(last), ..EventQuery::default() }, |found| {
        has_gap |= matches!(found, Found::Missing(_));
        ControlFlow::Continue(())
    });
    let [gets_gap, unnamed] = [SubscribeRequest::durable("s"), SubscribeRequest::default()].map(|request| {
        let mut subscriber =
            bus.subscribe_in(history_of(saved).parse().unwrap(), request.after(last.get())).unwrap();
        (0..9).any(|_| matches!(subscriber.recv(NOW).unwrap(), Received::Gap(_)))
    });
    assert_eq!(unnamed, gets_gap);
    let follower = Follower::open(&place.journal, "event-journal", Seq::ZERO, ReadUpTo::Durable);
    let mut follower = follower.unwrap().resume(saved);
    let unchanged = Condition::unmatched(Query::tagged("b"), last);
    vec![
        ("`follow`, `matching`, `decide_on`, `read_state`, `decide`", selected),
        ("a subscriber", if gets_gap { "gap" } else { "continues" }),
        ("`Follower`", stepped(|| follower.next_batch(NOW))),
        ("`reader`¹", stepped(|| reader.next_batch(NOW))),
        ("`events`¹ ²", retained),
        ("`EventBus::query`¹", if has_gap { "gap" } else { checked(queried) }),
        (
            "a `Condition`¹",
            checked(journal.append_tagged(Some(&unchanged), &[OwnedDraft::new("t", "/s", "")])),
        ),
    ]
}

fn over_http(place: &Place, saved: Position) -> Vec<Cell> {
    let server = Running::start(program("serve").arg(&place.journal).args(["--listen", "127.0.0.1:0"]));
    let (address, history) = (server.line().split_once("http://").unwrap().1.to_owned(), history_of(saved));
    let send = |method: &str, query: &str, body: &str| {
        let (mut stream, mut answer) = (TcpStream::connect(&address).unwrap(), String::new());
        let types =
            "Accept: application/cloudevents-batch+json\r\nContent-Type: application/cloudevents+json";
        let head =
            format!("Host: {address}\r\nConnection: close\r\n{types}\r\nStrandline-History: {history}");
        let request = format!(
            "{method} /v1/events?{query} HTTP/1.1\r\n{head}\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        );
        stream.write_all(request.as_bytes()).unwrap();
        stream.read_to_string(&mut answer).unwrap();
        match &answer[9..12] {
            "200" if answer.contains("strandline.gap") => "gap",
            "200" | "201" => "continues",
            "410" => "error",
            _ => panic!("{answer}"),
        }
    };
    let loaded = send("GET", "tag=a&after=4", "");
    assert_eq!(send("GET", "source=/s&last=100&after=4", ""), loaded);
    if place.run("verify", &[]).code == 1 {
        assert_eq!(send("GET", "tag=a&after=4&limit=1", ""), loaded, "the links would end before the loss");
    }
    let event = r#"{"specversion":"1.0","id":"1","source":"/s","type":"t"}"#;
    vec![
        ("an HTTP page with `tag`, `query` or `last`", loaded),
        ("any other HTTP page", send("GET", "source=/s&after=4", "")),
        ("an HTTP condition", send("POST", "unchanged_tag=b&unchanged_after=4", event)),
    ]
}

#[test]
fn every_reader_reacts_to_missing_events_as_the_manual_states() {
    let accidents: [fn(&Place); 7] = [
        |place| EventBus::open(&place.journal).unwrap().events().trim_to(Seq::new(7)).unwrap(),
        |place| {
            replace(place, "restore", &["--until", "2"]);
            fill(place);
        },
        |place| salvage(place, 2),
        |place| salvage(place, 6),
        |place| {
            salvage(place, 6);
            place.run("accept-loss", &[]).succeeds();
        },
        |place| (1..=6).for_each(|first| fs::remove_file(segment(place, first)).unwrap()),
        |place| fs::remove_file(segment(place, 9)).unwrap(),
    ];
    let columns = accidents.map(|accident| {
        let place = Place::new();
        let saved = fill(&place);
        EventBus::open(&place.journal).unwrap().subscribe(SubscribeRequest::durable("s").after(4)).unwrap();
        accident(&place);
        let mut cells = [library(&place, saved), over_http(&place, saved)].concat();
        let codes = ["cat", "export"].map(|command| place.run(command, &["--after", "4", "--tag", "a"]).code);
        assert!(codes == [0; 2] || codes == [1; 2], "{codes:?}");
        cells.push(("`cat` and `export` with a filter¹", if codes[0] == 0 { "continues" } else { "error" }));
        cells
    });
    let row = |at: usize| {
        format!("| {} | {} |\n", columns[0][at].0, columns.each_ref().map(|it| it[at].1).join(" | "))
    };
    let table: String = (0..columns[0].len()).map(row).collect();
    assert!(
        strandline_testkit::page("docs/journal-reference.md").contains(&table),
        "the manual lacks this table:\n{table}"
    );
}

#[test]
fn an_acceptance_outlasts_copies_and_covers_no_later_loss() {
    let place = Place::new();
    let count = || {
        EventJournal::open(&place.journal)
            .unwrap()
            .select(Filter::all())
            .try_fold(0, |n, it| it.map(|_| n + 1))
    };
    let lost = |seq| Err(ReadError::Lost { from: Seq::new(seq), to: Seq::new(seq) });
    let accept = || place.run("accept-loss", &[]).succeeds().lines()[0].to_owned();
    fill(&place);
    salvage(&place, 6);
    assert!(place.run("doctor", &[]).err.contains("a salvage has lost record 6"));
    assert_eq!(
        (count(), &*accept(), count()),
        (lost(6), "accepted: event-journal: a salvage has lost record 6", Ok(8))
    );
    assert!(accept().starts_with("no loss to accept"));
    place.run("doctor", &[]).succeeds();

    replace(&place, "backup", &[]);
    salvage(&place, 1);
    assert_eq!(
        (count(), &*accept(), count()),
        (lost(1), "accepted: event-journal: a salvage has lost record 1", Ok(7))
    );

    // Another event gets the number 6.
    replace(&place, "restore", &["--until", "4"]);
    fill(&place);
    assert_eq!(count(), Ok(8));
    salvage(&place, 6);
    assert_eq!(count(), lost(6));
}

#[test]
fn limited_reads_and_fetched_gaps_report_lost_files_that_new_events_hide() {
    let place = Place::new();
    fill(&place);
    fs::remove_file(segment(&place, 9)).unwrap();
    let bus = EventBus::open(&place.journal).unwrap();
    bus.events().append_tagged(None, &vec![OwnedDraft::new("t", "/s", "new"); 3]).unwrap();
    bus.close().unwrap();
    drop(bus);
    assert_eq!(["8", "9"].map(|limit| place.run("cat", &["--limit", limit]).code), [0, 1]);

    let server = Running::start(program("serve").arg(&place.journal).args(["--listen", "127.0.0.1:0"]));
    let url = format!("http://{}", server.line().split_once("http://").unwrap().1);
    let fetched =
        program("sub").args([&url, "--after", "4", "--fetch-missed", "--limit", "11"]).output().unwrap();
    let text = String::from_utf8([fetched.stdout, fetched.stderr].concat()).unwrap();
    assert_eq!((text.matches(r#""type":"t""#).count(), text.contains("past_end")), (11, true), "{text}");
}

#[test]
fn a_durable_read_fails_if_it_leaves_out_acknowledged_events() {
    let place = Place::new();
    fill(&place);
    let config = Config { sync: SyncPolicy::Never, ..Config::default() };
    let (journal, _) =
        EventJournal::open_with(&Directory::open(&place.journal).unwrap(), "event-journal", config).unwrap();
    journal.append_tagged(None, &[OwnedDraft::new("t", "s", "")]).unwrap();
    let partial = place.run("export", &["--durable"]);
    assert!(partial.code == 1 && partial.err.contains("left out record 10"), "{}", partial.err);
    journal.close().unwrap();
    assert_eq!(place.run("cat", &["--durable"]).succeeds().lines().len(), 10);
}

#[test]
fn the_subscriptions_of_a_bus_do_not_pass_for_its_lost_events() {
    let place = Place::new();
    fill(&place);
    EventBus::open(&place.journal).unwrap().subscribe(SubscribeRequest::durable("s")).unwrap();
    (1..=9).for_each(|first| fs::remove_file(segment(&place, first)).unwrap());
    assert_eq!(["cat", "tail", "export"].map(|command| place.run(command, &[]).code), [1; 3]);
}

#[test]
fn after_a_salvage_an_update_replaces_no_backup_file_that_it_cannot_compare() {
    let (place, backup) = (Place::new(), Place::new());
    let update = || place.run("backup", &["--to", backup.journal.to_str().unwrap()]);
    fill(&place);
    update().succeeds();
    let mut bytes = fs::read(segment(&backup, 6)).unwrap();
    let at = bytes.windows(9).position(|window| window == b"payload-6").unwrap();
    bytes[at..at + 9].fill(0);
    fs::write(segment(&backup, 6), &bytes).unwrap();
    salvage(&place, 6);
    update().fails(2, &["different history"]);
    assert_eq!(fs::read(segment(&backup, 6)).unwrap(), bytes);
}
