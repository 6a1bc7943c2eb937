//! The flag `--verify` changes how much a command reads, but not its result.

use std::fs;
use std::process::Command;

use strandline::{Config, Directory, EventJournal, EventStore, OwnedDraft, Timestamp, Verify};

use crate::program::{Place, feed};

const SELECTIONS: [&str; 13] = [
    "--after 590",
    "--tag none",
    "--tag t1",
    "--tag t1 --tag all --output payload",
    "--type t --limit 4",
    "--source /s --domain 1 --after 301 --limit 7",
    "--tag t1 --after 0",
    "--tag t1 --after 0 --limit 0",
    "--tag t1 --after 600",
    "--tag t1 --after 601",
    "--tag t1 --after 18446744073709551615",
    "--tag t1 --durable",
    "--tag t1 --since 1970-01-01T00:02:00Z --until 1970-01-01T00:07:00Z",
];

/// Appends 600 events in batches of 20, which fill several segments.
fn fill(place: &Place) -> EventJournal {
    let config = Config { segment_bytes: 300_000, verify: Verify::Quick, ..Config::default() };
    let directory = Directory::open(&place.journal).unwrap();
    let (journal, _) = EventJournal::open_with(&directory, "event-journal", config).unwrap();
    let draft = |n: i64| {
        let draft = OwnedDraft::new("t", "/s", format!("payload-{n:<2000}"));
        draft.tagged([format!("t{}", n % 10), "all".into()]).at(Timestamp::from_millis(1_000 * n))
    };
    for batch in Vec::from_iter((1..=600).map(draft)).chunks(20) {
        journal.append_tagged(None, batch).unwrap();
    }
    journal
}

fn filled() -> Place {
    let place = Place::new();
    fill(&place).close().unwrap();
    place.feed("record", &["--verify", "quick"], b"").succeeds();
    place
}

fn corrupt(place: &Place, event: u64) {
    let text = format!("payload-{event} ");
    for (name, mut bytes) in place.segments() {
        if let Some(at) = bytes.windows(text.len()).position(|window| window == text.as_bytes()) {
            bytes[at..at + 9].fill(b'#');
            fs::write(place.path(&name), bytes).unwrap();
        }
    }
}

fn assert_same(place: &Place, selections: &[&str]) {
    for selection in selections {
        let cat =
            |verify| place.run("cat", &Vec::from_iter(selection.split(' ').chain(["--verify", verify])));
        let all = cat("all");
        for other in ["tail", "quick"].map(cat) {
            assert_eq!((other.code, &other.err), (all.code, &all.err), "{selection}");
            assert!(other.out == all.out, "{selection}");
        }
    }
}

#[test]
fn cat_prints_the_same_beside_a_writer_and_after_a_trim() {
    let place = Place::new();
    let journal = fill(&place);
    while place.run("cat", &["--durable", "--after", "599"]).code != 0 {}
    assert_same(&place, &SELECTIONS);
    journal.close().unwrap();
    drop(journal);
    place.run("compact", &["--through", "200"]).succeeds();
    let before = place.files();
    assert_same(&place, &SELECTIONS);
    assert!(place.files() == before);
}

#[test]
fn cat_reports_the_same_lost_segments() {
    for lost in [0, 2, 4] {
        let place = filled();
        fs::remove_file(place.path(place.segments().keys().nth(lost).unwrap())).unwrap();
        assert_same(&place, &SELECTIONS[1..7]);
    }
}

#[test]
fn cat_reports_the_same_corrupt_match_and_the_same_salvage() {
    let place = filled();
    corrupt(&place, 191);
    assert_eq!(place.run("cat", &["--tag", "t1"]).lines().len(), 18, "the batch begins with event 181");
    assert_same(&place, &["--tag t1", "--tag t1 --limit 18", "--tag t1 --limit 19"]);
    let salvaged = Place::new();
    place.run("salvage", &["--to", salvaged.journal.to_str().unwrap()]);
    assert_same(&salvaged, &SELECTIONS);
}

#[test]
fn a_command_reads_the_events_that_it_does_not_need_only_on_request() {
    let place = filled();
    corrupt(&place, 45);
    assert_eq!(place.run("cat", &["--tag", "t1", "--verify", "all"]).code, 1);
    assert_eq!(place.run("stat", &["--verify", "all"]).code, 1);
    assert_eq!(place.run("verify", &[]).code, 1);
    for command in ["record", "import"] {
        assert_eq!(place.feed(command, &["--verify", "all"], b"1\n").code, 1);
        for flags in [&["--verify", "tail"][..], &[]] {
            place.feed(command, flags, b"1\n").succeeds();
            assert_eq!(place.run("cat", &[&["--tag", "t1"], flags].concat()).succeeds().lines().len(), 60);
        }
    }
}

/// Returns the bytes that a quick `cat` reads. The counter of a shell includes its children that have ended.
fn bytes_read_by_cat(place: &Place, tag: &str) -> usize {
    let script = r#""$0" cat "$1" --tag "$2"; grep rchar /proc/$$/io"#;
    let mut shell = Command::new("sh");
    shell.args(["-c", script, env!("CARGO_BIN_EXE_strandline")]).arg(&place.journal).arg(tag);
    let ran = feed(&mut shell, b"");
    let (events, counter) = ran.text().split_once("rchar:").unwrap();
    assert_eq!(events.lines().count(), 1, "{ran:?}");
    counter.trim().parse().unwrap()
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "counts the bytes in /proc of Linux")]
fn cat_does_not_read_a_large_newest_commit_to_learn_of_a_trim() {
    const EVENTS: usize = 500;
    const PAYLOAD_BYTES: usize = 4_000;
    let place = filled();
    let assert_reads_little = |tag: &str| {
        let mut commit = vec![OwnedDraft::new("t", "/s", vec![b'x'; PAYLOAD_BYTES]); EVENTS];
        commit.push(OwnedDraft::new("t", "/s", "wanted").tag(tag));
        let store = EventStore::open(&place.journal).unwrap();
        store.append(&commit).unwrap();
        store.close().unwrap();
        let bytes = bytes_read_by_cat(&place, tag);
        assert!(bytes < EVENTS * PAYLOAD_BYTES / 4, "{tag}: {bytes} bytes");
    };
    assert_reads_little("untrimmed");
    place.run("compact", &["--through", "200"]).succeeds();
    assert_reads_little("trimmed");
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "counts the bytes in /proc of Linux")]
fn stat_and_record_read_little_of_a_store_that_begins_with_a_large_batch() {
    let place = Place::new();
    let store = EventStore::open(&place.journal).unwrap();
    store.append(&vec![OwnedDraft::new("t", "/s", "1".repeat(4_000)); 1_000]).unwrap();
    store.close().unwrap();
    for command in ["stat", "record"] {
        let script = r#"echo 1 | "$0" "$1" "$2" && grep rchar /proc/$$/io"#;
        let mut shell = Command::new("sh");
        shell.args(["-c", script, env!("CARGO_BIN_EXE_strandline"), command]).arg(&place.journal);
        let ran = feed(&mut shell, b"");
        let bytes: usize = ran.text().split_once("rchar:").unwrap().1.trim().parse().unwrap();
        assert!(bytes < 500_000, "{command} has read {bytes} bytes");
    }
}
