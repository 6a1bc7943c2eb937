//! Directories that have lost files, and their backups.

use std::fs;

use strandline::bus::{EventBus, GapReason, Received, SubscribeRequest};
use strandline_testkit::PATIENCE;

use crate::program::{Place, Ran, feed, files_of, program, segments_of};

fn record(place: &Place, key: &str, count: usize) {
    let lines: String = (0..count).map(|n| format!("{{\"{key}\":{n}}}\n")).collect();
    place.feed("record", &["--segment-size", "4KiB"], lines.as_bytes()).succeeds();
}

/// Returns a journal of 400 events in seven segments.
fn old_journal() -> Place {
    let (place, payloads) = (Place::new(), (0..400).map(|n| format!("{{\"old\":{n}}}")));
    place.append_commits(4 << 10, payloads.collect::<Vec<_>>().chunks(22));
    assert_eq!(place.segments().len(), 7);
    place
}

fn back_up(place: &Place) -> Ran {
    place.run("backup", &["--to", place.sibling("copy").to_str().unwrap()])
}

fn in_backup(place: &Place) -> usize {
    feed(program("cat").arg(place.sibling("copy")), b"").succeeds().lines().len()
}

/// Returns a journal of 400 events with a backup, and the names of its segments.
fn backed_up() -> (Place, Vec<String>) {
    let place = old_journal();
    back_up(&place).succeeds();
    let names = place.segments().into_keys().collect();
    (place, names)
}

fn cause(place: &Place) -> String {
    assert_eq!(["stat", "verify", "doctor"].map(|command| place.run(command, &[]).code), [1; 3]);
    place.run("doctor", &["--json"]).json()[0]["journals"][0]["problems"][0]["cause"].as_str().unwrap().into()
}

#[test]
fn a_lost_oldest_segment_stays_in_the_backup_and_can_be_put_back() {
    let (place, names) = backed_up();
    fs::remove_file(place.path(&names[0])).unwrap();
    place.feed("record", &[], b"1\n").fails(1, &["gone without a trim"]);
    EventBus::open(&place.journal).unwrap().publish(strandline::EventDraft::new("t", "s", b"1")).unwrap();
    assert_eq!(cause(&place), "oldest_missing");
    place.run("export", &[]).fails(1, &["gone without a trim"]);
    assert_eq!((back_up(&place).code, in_backup(&place)), (1, 401));

    fs::copy(place.sibling("copy").join(&names[0]), place.path(&names[0])).unwrap();
    place.record("2\n");
    assert_eq!(place.run("cat", &[]).succeeds().lines().len(), 402);
}

#[test]
fn an_accepted_loss_does_not_remove_the_last_copy() {
    let (place, names) = backed_up();
    fs::remove_file(place.path(&names[0])).unwrap();
    assert!(place.run("accept-loss", &[]).succeeds().text().contains("records 1 to"));
    place.run("verify", &[]).succeeds();
    back_up(&place).fails(1, &["has the last copy of records 1 to"]);
    assert_eq!(in_backup(&place), 400);
}

#[test]
fn a_journal_without_its_newest_segments_opens_only_after_the_loss_is_accepted() {
    for keeps in [2, 0] {
        let (place, names) = backed_up();
        names[keeps..].iter().for_each(|name| fs::remove_file(place.path(name)).unwrap());
        let before = place.files();
        assert_eq!(cause(&place), "newest_missing");
        place.feed("record", &[], b"1\n").fails(1, &["newest files are missing"]);
        back_up(&place).fails(1, &["nothing was copied"]);
        assert_eq!(place.files(), before);

        place.run("accept-loss", &[]).succeeds();
        record(&place, "new", 500);
        assert_ne!(back_up(&place).code, 0);
        assert_eq!(in_backup(&place), 400);
    }
}

#[test]
fn a_segment_of_another_journal_is_refused_although_its_numbers_fit() {
    let (place, other) = (Place::new(), Place::new());
    place.record("1\n");
    other.record("2\n");
    fs::copy(other.segment(), place.segment()).unwrap();
    assert_eq!(cause(&place), "foreign_segment");
    place.run("export", &[]).fails(1, &["belongs to another journal"]);
    place.feed("record", &[], b"1\n").fails(1, &["belongs to another journal"]);
}

#[test]
fn a_shortened_segment_of_a_closed_journal_is_reported_as_a_loss() {
    let place = Place::new();
    place.record("1\n");
    let shorter = fs::read(place.segment()).unwrap();
    place.record("2\n3\n");
    fs::write(place.segment(), shorter).unwrap();
    assert_eq!(cause(&place), "shortened");
    for command in ["cat", "export", "tail"] {
        place.run(command, &[]).fails(1, &["records 2 to 3 were durable"]);
    }
    place.feed("record", &[], b"4\n").fails(1, &["records 2 to 3 were durable"]);
}

#[test]
fn an_emptied_directory_never_replaces_its_backup() {
    for has_manifest in [true, false] {
        let (place, _) = backed_up();
        if !has_manifest {
            fs::remove_file(place.sibling("copy").join("event-journal.manifest")).unwrap();
        }
        let before = files_of(&place.sibling("copy"));
        fs::remove_dir_all(&place.journal).unwrap();
        record(&place, "new", 900);
        trim(&place.journal, 800);
        back_up(&place).fails(2, &["different history"]);
        assert_eq!(files_of(&place.sibling("copy")), before);
    }
}

#[test]
fn the_next_backup_repairs_a_corrupt_copy() {
    let (place, names) = backed_up();
    let (copy, sound) = (place.sibling("copy"), segments_of(&place.sibling("copy")));
    for name in &names {
        let mut bytes = sound[name].clone();
        bytes[40..100].fill(7);
        fs::write(copy.join(name), bytes).unwrap();
    }
    fs::write(copy.join("event-journal.manifest"), "corrupt").unwrap();
    back_up(&place).succeeds();
    assert_eq!(segments_of(&copy), sound);
}

#[test]
fn another_journal_does_not_replace_a_backup_that_cannot_be_compared() {
    let place = Place::new();
    strandline::RecordJournal::open(&place.journal).unwrap().append_all([&b"old"[..]; 9]).unwrap();
    back_up(&place).succeeds();
    let before = files_of(&place.sibling("copy"));
    fs::remove_dir_all(&place.journal).unwrap();
    place.feed("record", &["--journal", "records"], "1\n".repeat(20).as_bytes()).succeeds();
    back_up(&place).fails(2, &["different history"]);
    assert_eq!(files_of(&place.sibling("copy")), before);
}

#[test]
fn a_corrupt_last_copy_stays_in_the_backup() {
    let (place, names) = backed_up();
    fs::remove_file(place.path(&names[0])).unwrap();
    let copy = place.sibling("copy").join(&names[0]);
    fs::write(&copy, [7; 4_000]).unwrap();
    assert_eq!(back_up(&place).code, 1);
    assert_eq!(fs::read(copy).unwrap(), [7; 4_000]);
}

#[test]
fn a_salvage_leaves_its_source_alone_although_only_the_manifest_is_left() {
    let (place, names) = backed_up();
    names.iter().for_each(|name| fs::remove_file(place.path(name)).unwrap());
    let before = place.files();
    place.run("salvage", &["--to", place.journal.to_str().unwrap()]).fails(2, &["the directory to salvage"]);
    assert_eq!(place.files(), before);
}

#[test]
fn a_salvage_reports_a_bus_that_has_lost_all_files_of_its_events() {
    let (place, _) = bus_with_subscriber();
    for name in place.files().into_keys().filter(|name| name.starts_with("event-journal")) {
        fs::remove_file(place.path(&name)).unwrap();
    }
    place.run("salvage", &["--to", place.sibling("new").to_str().unwrap()]).fails(1, &["are gone"]);
}

fn trim(directory: &std::path::Path, first: u64) {
    strandline::EventJournal::open(directory).unwrap().trim_to(strandline::Seq::new(first)).unwrap();
}

#[test]
fn segments_that_are_put_back_after_a_trim_or_an_accepted_loss_are_retained() {
    for is_trimmed in [true, false] {
        let (place, names) = backed_up();
        if is_trimmed {
            trim(&place.journal, 300);
        } else {
            fs::remove_file(place.path(&names[0])).unwrap();
            place.run("accept-loss", &[]).succeeds();
        }
        record(&place, "new", 200);
        for name in names.iter().filter(|name| !place.path(name).exists()) {
            fs::copy(place.sibling("copy").join(name), place.path(name)).unwrap();
        }
        assert_eq!(place.run("export", &[]).succeeds().lines().len(), 600);
        for count in [601, 602] {
            if count == 602 {
                fs::remove_file(place.path("event-journal.manifest")).unwrap();
                place.run("accept-loss", &[]).succeeds();
            }
            place.record("1\n");
            assert_eq!(place.run("replay", &["--after", "1"]).succeeds().lines().len(), count - 1);
            assert_eq!(place.run("cat", &[]).succeeds().lines().len(), count);
        }
        back_up(&place).succeeds();
        assert_eq!(in_backup(&place), 602);
        let salvaged = place.run("salvage", &["--to", place.sibling("new").to_str().unwrap()]);
        assert_eq!(salvaged.succeeds().json()[0]["records"], 602);
    }
}

#[test]
fn a_manifest_does_not_trim_the_files_of_another_journal() {
    let (place, (other, names)) = (Place::new(), backed_up());
    place.record(&"1\n".repeat(300));
    fs::remove_file(place.path("event-journal.manifest")).unwrap();
    trim(&place.journal, 200);
    names.iter().for_each(|name| _ = fs::copy(other.path(name), place.path(name)).unwrap());
    assert_eq!(cause(&place), "foreign_segment");
    place.run("accept-loss", &[]).succeeds();
    assert_eq!(place.run("cat", &[]).succeeds().lines().len(), 400);
}

#[test]
fn valid_records_that_only_the_manifest_proves_are_not_truncated() {
    let place = Place::new();
    let journal = strandline::EventJournal::open(&place.journal).unwrap();
    journal.append_all([strandline::EventDraft::new("t", "s", &[b'1'; 50]); 30]).unwrap();
    drop(journal);
    let mut bytes = fs::read(place.segment()).unwrap();
    bytes[512..1024].fill(0);
    fs::write(place.segment(), &bytes[..bytes.len() - 70]).unwrap();
    let before = place.files();
    place.feed("record", &[], b"1\n").fails(1, &["were durable"]);
    place.run("accept-loss", &[]).fails(1, &["were durable"]);
    assert!(place.run("doctor", &[]).text().contains("strandline salvage"));
    assert_eq!(place.files(), before);
}

#[test]
fn a_backup_with_swapped_arguments_does_not_change_the_original() {
    let (place, _) = backed_up();
    let before = place.files();
    let restored = place.sibling("restored");
    strandline::maintenance::restore_directory(place.sibling("copy"), &restored, None).unwrap();
    trim(&restored, 401);
    feed(program("backup").arg(restored).arg("--to").arg(&place.journal), b"")
        .fails(2, &["order of the arguments"]);
    assert_eq!(place.files(), before);
}

#[test]
fn the_intact_beginning_of_a_damaged_backup_can_be_restored() {
    let (place, names) = backed_up();
    fs::remove_file(place.path(names.last().unwrap())).unwrap();
    let new = place.sibling("new");
    place.run("restore", &["--to", new.to_str().unwrap()]).fails(1, &["nothing was copied"]);
    assert_eq!(
        place.run("restore", &["--to", new.to_str().unwrap(), "--until", "100"]).succeeds().json()[0]["last"],
        100
    );
}

/// Returns a journal of 400 events whose trimmed segments were put back, with the older manifest or without
/// any.
fn put_back(has_manifest: bool) -> Place {
    let place = old_journal();
    let before = place.files();
    trim(&place.journal, 301);
    fs::remove_file(place.path("event-journal.manifest")).unwrap();
    for (name, bytes) in before {
        if !place.path(&name).exists() && (has_manifest || name.ends_with(".seg")) {
            fs::write(place.path(&name), bytes).unwrap();
        }
    }
    place
}

#[test]
fn no_command_hides_or_removes_segments_that_only_marks_call_trimmed() {
    for has_manifest in [false, true] {
        let place = put_back(has_manifest);
        if !has_manifest {
            let ran = place.run("cat", &[]);
            assert_eq!((ran.code, ran.lines().len()), (1, 400));
            place.run("accept-loss", &[]).succeeds();
        }
        let count = |place: &Place| place.run("cat", &[]).succeeds().lines().len();
        assert_eq!(count(&place), 400);
        assert!(place.run("stat", &[]).succeeds().text().contains("(1..400)"));
        for command in ["backup", "restore", "salvage"] {
            let copy = Place::new();
            place.run(command, &["--to", copy.journal.to_str().unwrap()]).succeeds();
            if command == "backup" {
                strandline::EventJournal::open(&copy.journal).unwrap().close().unwrap();
                assert_eq!(count(&copy), 400);
            } else {
                copy.record("1\n");
                assert_eq!(count(&copy), 401, "{command}");
            }
        }
        place.run("compact", &["--max-age", "1h"]).succeeds();
        assert_eq!(count(&place), 400);
    }
}

#[test]
fn segments_that_return_with_their_manifest_are_retained_until_the_next_trim() {
    let place = put_back(true);
    place.record("1\n");
    assert_eq!(place.run("cat", &[]).succeeds().lines().len(), 401);
    trim(&place.journal, 201);
    assert_eq!(place.run("cat", &[]).succeeds().lines().len(), 201);
}

#[test]
fn a_missing_or_corrupt_middle_segment_cannot_be_accepted() {
    for is_missing in [true, false] {
        let (place, names) = backed_up();
        let path = place.path(&names[1]);
        let mut bytes = fs::read(&path).unwrap();
        bytes[200..220].fill(7);
        if is_missing { fs::remove_file(path) } else { fs::write(path, bytes) }.unwrap();
        let before = place.files();
        place.run("accept-loss", &[]).fails(1, &["nothing was accepted", "strandline doctor"]);
        assert_eq!(place.files(), before);
    }
}

/// Returns a bus of 400 events whose subscriber `x` has acknowledged 10, and the name of its newest segment.
fn bus_with_subscriber() -> (Place, String) {
    let (place, mut names) = backed_up();
    let bus = EventBus::open(&place.journal).unwrap();
    bus.subscribe(SubscribeRequest::durable("x").after(10)).unwrap();
    bus.close().unwrap();
    (place, names.pop().unwrap())
}

fn shorten(place: &Place, name: &str) {
    let bytes = fs::read(place.path(name)).unwrap();
    fs::write(place.path(name), &bytes[..bytes.len() / 2]).unwrap();
}

fn assert_refused(place: &Place, command: &str, flags: &[&str]) {
    let before = place.files();
    let ran = place.run(command, flags);
    assert!(ran.code == 1 && ran.err.contains("doctor") && ran.err.contains("accept-loss"), "{ran:?}");
    assert!(place.files() == before, "{command} has changed the files");
}

#[test]
fn maintenance_of_a_bus_accepts_no_loss() {
    for is_missing in [true, false] {
        let (place, newest) = bus_with_subscriber();
        if is_missing {
            fs::remove_file(place.path(&newest)).unwrap();
        } else {
            shorten(&place, &newest);
        }
        let commands: [(_, &[_]); 4] = [
            ("compact", &["--max-age", "1d", "--dry-run"]),
            ("compact", &["--max-age", "1d"]),
            ("ack", &["x", "20", "--force"]),
            ("subscriptions", &["--remove", "x"]),
        ];
        commands.iter().for_each(|(command, flags)| assert_refused(&place, command, flags));
        place.run("accept-loss", &[]).succeeds();
        commands.iter().for_each(|(command, flags)| _ = place.run(command, flags).succeeds());
    }
}

#[test]
fn compacting_a_journal_keeps_the_evidence_of_a_loss() {
    let (place, names) = backed_up();
    fs::remove_file(place.path(&names[0])).unwrap();
    place.run("compact", &["--max-size", "9MiB"]).fails(1, &["gone without a trim"]);
    assert_eq!(cause(&place), "oldest_missing");
    shorten(&place, names.last().unwrap());
    assert_refused(&place, "compact", &["--max-age", "1d"]);
}

/// Publishes an event and connects `x`. If it gets a gap, acknowledges it and returns its start and reason.
fn gap_of_subscriber(bus: &EventBus) -> Option<(u64, GapReason)> {
    bus.publish(strandline::EventDraft::new("t", "s", b"1")).unwrap();
    let mut subscriber = bus.subscribe(SubscribeRequest::durable("x")).unwrap();
    match subscriber.recv(Some(PATIENCE)).unwrap() {
        Received::Gap(gap) => {
            subscriber.acknowledge(gap.resume_after).unwrap();
            Some((gap.from.get(), gap.reason))
        }
        Received::Events(_) => None,
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_subscriber_that_had_not_reached_the_lost_events_gets_one_gap() {
    for (is_missing, is_accepted) in [(true, true), (true, false), (false, true), (false, false)] {
        let (place, newest) = bus_with_subscriber();
        if is_missing {
            fs::remove_file(place.path(&newest)).unwrap();
        } else {
            shorten(&place, &newest);
        }
        if is_accepted {
            place.run("accept-loss", &[]).succeeds();
            record(&place, "new", 200);
        }
        for expected in [Some((11, GapReason::PastEnd)), None] {
            assert_eq!(gap_of_subscriber(&EventBus::open(&place.journal).unwrap()), expected);
        }
    }
}

#[test]
fn a_subscriber_gets_a_gap_if_the_manifest_is_lost_with_the_newest_segment() {
    let (place, newest) = bus_with_subscriber();
    [&*newest, "event-journal.manifest"].iter().for_each(|name| fs::remove_file(place.path(name)).unwrap());
    assert_eq!(gap_of_subscriber(&EventBus::open(&place.journal).unwrap()), Some((11, GapReason::PastEnd)));
}

#[test]
fn a_lost_subscription_skips_no_event_until_the_loss_is_accepted() {
    let (place, _) = bus_with_subscriber();
    for name in place.segments().keys().filter(|name| name.starts_with("subscriptions")) {
        fs::remove_file(place.path(name)).unwrap();
    }
    let bus = EventBus::open(&place.journal).unwrap();
    (0..10).for_each(|n| drop(bus.subscribe(SubscribeRequest::durable(&format!("s{n}"))).unwrap()));
    drop(bus);
    let first_of = |name| {
        let bus = EventBus::open(&place.journal).unwrap();
        let mut subscriber = bus.subscribe(SubscribeRequest::durable(name)).unwrap();
        bus.publish(strandline::EventDraft::new("t", "s", b"1")).unwrap();
        let Received::Events(batch) = subscriber.recv(None).unwrap() else { panic!("no events") };
        batch.events().next().unwrap().seq.get()
    };
    assert_eq!(first_of("x"), 1);
    assert!(place.run("accept-loss", &[]).succeeds().text().contains("has continued after a loss"));
    assert_eq!(first_of("y"), 402);
}

#[test]
fn a_salvage_that_does_not_know_the_lost_numbers_still_causes_a_gap() {
    let ((place, newest), copy) = (bus_with_subscriber(), Place::new());
    place.forget_end();
    fs::remove_file(place.path(&newest)).unwrap();
    assert_eq!(place.run("salvage", &["--to", copy.journal.to_str().unwrap()]).code, 1);
    assert_eq!(gap_of_subscriber(&EventBus::open(&copy.journal).unwrap()), Some((11, GapReason::PastEnd)));
}

#[test]
fn a_subscriber_that_is_behind_gets_no_gap_after_a_restore_or_on_a_node() {
    let ((place, newest), copy) = (bus_with_subscriber(), Place::new());
    place.run("restore", &["--to", copy.journal.to_str().unwrap(), "--until", "200"]).succeeds();
    assert_eq!(gap_of_subscriber(&EventBus::open(&copy.journal).unwrap()), None);

    fs::remove_file(place.path(&newest)).unwrap();
    let node = EventBus::open(&place.journal).unwrap();
    node.ignore_history();
    assert_eq!(gap_of_subscriber(&node), None);
}

#[test]
fn a_bus_without_any_file_of_its_subscriptions_is_reported() {
    let ((place, _), events) = (bus_with_subscriber(), Place::new());
    EventBus::open(&place.journal).unwrap().events().backup(&events.journal).unwrap();
    events.run("verify", &[]).succeeds();

    for name in place.files().keys().filter(|name| name.starts_with("subscriptions")) {
        fs::remove_file(place.path(name)).unwrap();
    }
    place.run("verify", &[]).fails(1, &["`subscriptions`", "missing"]);
    assert_eq!(place.run("doctor", &[]).code, 1);
    assert_refused(&place, "compact", &["--max-age", "1d"]);
    place.run("accept-loss", &[]).succeeds();
    place.run("doctor", &[]).succeeds();
}

#[test]
fn the_ways_out_of_lost_commands_name_the_steps_of_the_session() {
    let place = Place::new();
    let directory = strandline::Directory::open(&place.journal).unwrap();
    let (input, _) =
        strandline::RecordJournal::open_with(&directory, "input", strandline::Config::default()).unwrap();
    input.append_all([&b"command"[..]; 50]).unwrap();
    drop((input, directory));
    shorten(&place, "input-00000000000000000000.seg");
    let doctor = place.run("doctor", &[]);
    let is_named = |way: &[&str]| way[0].contains("salvage") && way.concat().contains("`skip`");
    assert!(doctor.lines().windows(2).any(is_named), "{doctor:?}");
    assert!(place.run("accept-loss", &[]).succeeds().text().contains("`rebuild_events`"));
}
