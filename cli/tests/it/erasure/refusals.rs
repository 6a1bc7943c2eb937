//! A refused erasure names its cause, and changes no file.

use std::fs;

use strandline::session::Session;
use strandline::{EventDraft, OwnedDraft, RecordJournal};

use super::{
    FIRST_KEPT, FIRST_SEGMENT, append, assert_clean, change_file, erase, events, hotel, open, trim_to,
};
use crate::echo::Echo;
use crate::program::Place;

#[track_caller]
fn assert_refused(place: &Place, flags: &str, code: i32, words: &[&str]) {
    let before = place.files();
    place.run("erase", &Vec::from_iter(flags.split(' '))).fails(code, words);
    assert!(place.files() == before, "{flags}");
}

#[test]
fn a_choice_that_is_missing_wrong_or_unconfirmed_is_refused() {
    let place = hotel();
    assert_refused(&place, "--yes", 2, &["no events are chosen"]);
    assert_refused(&place, "--tag ann", 2, &["nothing was erased", "--yes"]);
    assert_refused(&place, "--tag anne --yes", 2, &["no event matches"]);
    assert_refused(&place, "--tag ann --tag bob --dry-run", 2, &["all given tags"]);
    assert_refused(&place, "--event 1,99 --yes", 2, &["event 99"]);
    assert_refused(&place, "--tag ann --event 1,2 --yes", 2, &["event 2", "does not match"]);

    let _writer = open(&place);
    erase(&place, "ann").fails(2, &["open for writing"]);
    let missing = Place::new();
    assert_eq!(erase(&missing, "ann").code, 2);
    assert!(!missing.journal.exists());
}

#[cfg(target_os = "linux")]
#[test]
fn a_terminal_must_answer_yes() {
    let script = strandline_testkit::need!(Script);
    let place = hotel();
    let line =
        format!("'{}' erase '{}' --tag ann", env!("CARGO_BIN_EXE_strandline"), place.journal.display());
    for (answer, code) in [("\n", 2), ("no\n", 2), ("yes\n", 0)] {
        assert!(!events(&place)[0].is_erased());
        let mut terminal = std::process::Command::new(&script);
        let ran = crate::program::feed(terminal.args(["-qec", &line, "/dev/null"]), answer.as_bytes());
        assert!(ran.code == code && ran.text().contains("Type yes"), "{ran:?}");
    }
    assert_clean(&place);
}

#[test]
fn checkpoints_names_placeholders_and_notices_are_never_erased() {
    let place = hotel();
    let checkpoint = OwnedDraft::new("follower.checkpoint", "/strandline/follower/mailer", "{}");
    let names = OwnedDraft::new("follower.names", "/strandline/followers", "{}");
    append(&place, &[&[checkpoint, names], &[EventDraft::lost().into()]]);
    erase(&place, "bob").succeeds();
    for number in 6..=9 {
        assert_refused(&place, &format!("--event {number} --yes"), 2, &["never erased"]);
    }

    place.run("erase", &["--domain", "1", "--yes"]).succeeds();
    for event in events(&place) {
        assert_eq!(event.is_erased(), event.seq().get() <= 5, "{event:?}");
    }
}

#[test]
fn sessions_and_opaque_records_are_refused() {
    let session = Place::new();
    drop(Session::<Echo>::open_or_create(&session.journal, b"").unwrap());
    assert_refused(&session, "--event 1 --yes", 2, &["session"]);
    assert_refused(&session, "--journal events --event 1 --yes", 2, &["session"]);

    let opaque = Place::new();
    RecordJournal::open(&opaque.journal).unwrap().append(b"secret").unwrap();
    assert_refused(&opaque, "--event 0 --yes", 2, &["opaque records"]);
}

#[test]
fn a_copy_of_a_segment_in_the_directory_is_refused() {
    let place = hotel();
    let names = ["bak", "unproven", "old"].map(|suffix| format!("{FIRST_SEGMENT}.{suffix}"));
    for name in names.iter().map(String::as_str).chain(["saved"]) {
        fs::copy(place.segment(), place.path(name)).unwrap();
        assert_refused(&place, "--tag ann --yes", 2, &[name, "copy of a segment"]);
        fs::remove_file(place.path(name)).unwrap();
    }
    erase(&place, "ann").succeeds();
    assert_clean(&place);
}

#[test]
fn a_corrupt_or_missing_segment_is_refused() {
    let place = hotel();
    change_file(&place, FIRST_SEGMENT, |bytes| bytes[100] ^= 1);
    assert_refused(&place, "--event 5 --yes", 1, &["nothing was erased", "corrupt"]);
    fs::remove_file(place.segment()).unwrap();
    assert_refused(&place, "--event 5 --yes", 1, &["records 1 to 3 are missing"]);

    let place = hotel();
    trim_to(&place, 4);
    change_file(&place, FIRST_KEPT, |bytes| bytes[100] ^= 1);
    assert_refused(&place, "--event 5 --yes", 1, &[FIRST_KEPT, "corrupt"]);
}

#[test]
fn a_list_that_could_be_one_number_is_refused() {
    let place = Place::new();
    place.record(&"1\n".repeat(1_200));
    let preview = |list| place.run("erase", &["--event", list, "--dry-run"]);
    let assert_invalid = |list, words| {
        let ran = preview(list);
        assert!(ran.code == 2 && ran.err.contains(words), "{ran:?}");
    };
    for list in ["1,005", "1, 005", "7,1,005", "9,099"] {
        assert_invalid(list, "thousands separator");
    }
    for list in ["1 005", "1.005", "1,", ""] {
        assert_invalid(list, "write whole numbers");
    }
    for list in ["1,105", "7, 1,105", "1,105,1,106", "5,1,105"] {
        assert_invalid(list, "write `--event 1105` for one event, or `--event 1 --event 105`");
    }
    // The journal ends before these numbers.
    for list in ["1,201", "100,200", "1,201,202"] {
        assert_invalid(list, "is ambiguous");
    }
    for (list, numbers) in [("1, 105", "(1, 105)"), ("005,007", "(5, 7)"), ("1,5", "(1, 5)")] {
        assert!(preview(list).succeeds().text().contains(numbers), "{list}");
    }
}
