use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::process::Command;
use std::thread;
use std::time::Duration;

use serde_json::{Value, json};
use strandline::bus::{EventBus, Received, SubscribeRequest, Subscriber};
use strandline::{Config, Directory, EventDraft, EventJournal, Seq};
use strandline_core::directory::copy::Switch;
use strandline_core::storage::names::FileName;
use strandline_core::storage::{FramingKind, names};

use crate::corrupt::{Fault, Files, Random, frames, sample, write};
use crate::program::{Place, Ran, feed, files_of, program};

/// Returns the payload of an event.
fn payload(seq: usize) -> String {
    format!("\"{seq:0100}\"")
}

/// Records 200 events in several segments.
fn several_segments() -> Place {
    let place = Place::new();
    place.append(8 << 10, (1..=200).map(payload));
    place
}

/// Runs `strandline salvage` into a directory next to that of the journal.
fn salvage(place: &Place, to: &str) -> Ran {
    let before = place.files();
    let ran = feed(program("salvage").arg(&place.journal).arg("--to").arg(place.sibling(to)), b"");
    assert_eq!(place.files(), before, "the command changed a file of its source");
    ran
}

fn cat(directory: &Path) -> Vec<Value> {
    feed(program("cat").arg(directory), b"").succeeds().json()
}

fn change(path: &Path, change: impl FnOnce(&mut Vec<u8>)) {
    let mut bytes = fs::read(path).unwrap();
    change(&mut bytes);
    fs::write(path, bytes).unwrap();
}

#[test]
fn a_flipped_bit_loses_no_event() {
    let place = several_segments();
    let sound = cat(&place.journal);
    let mut at = 0;
    change(&place.segment(), |bytes| {
        at = bytes.windows(102).position(|found| found == payload(7).as_bytes()).unwrap() + 50;
        bytes[at] ^= 0x10;
    });
    assert_eq!(place.run("cat", &[]).code, 1);
    let ran = salvage(&place, "new");
    let file = "event-journal-00000000000000000001.seg";
    let corrected =
        format!("event-journal: corrected bit 4 of the byte at offset {at} of {file}, in record 7");
    ran.fails(0, &[&corrected]);
    assert_eq!(
        ran.json(),
        [json!({
            "journal": "event-journal", "first": 1, "last": 200,
            "records": 200, "lost": 0, "corrected": 1, "changed": 0,
        })]
    );
    // Also compares the times, types, sources and domains.
    assert_eq!(cat(&place.sibling("new")), sound);
}

#[test]
fn no_other_event_gets_the_number_of_a_lost_event() {
    let place = several_segments();
    let sound = cat(&place.journal);
    let names: Vec<_> = place.segments().into_keys().collect();
    change(&place.path(&names[0]), |bytes| bytes[512..1024].fill(0));
    fs::remove_file(place.path(&names[2])).unwrap();
    let ran = salvage(&place, "new");
    assert_eq!(ran.code, 1);
    let (new, summary) = (cat(&place.sibling("new")), &ran.json()[0]);
    assert_eq!(new.len(), sound.len());
    let (lost, copied): (Vec<_>, Vec<_>) =
        new.iter().zip(&sound).partition(|(new, _)| new["type"] == "strandline.lost");
    assert!(copied.iter().all(|(new, old)| new == old));
    assert!(lost.iter().all(|(new, old)| new["sequence"] == old["sequence"]), "{lost:?}");
    assert_eq!((&summary["lost"], &summary["records"]), (&json!(lost.len()), &json!(copied.len())));
    assert!(ran.err.lines().count() == 2 && ran.err.contains("event-journal: lost records "), "{ran:?}");
    // The copy is an ordinary journal.
    let new = place.sibling("new");
    feed(program("record").arg(&new), b"1\n").succeeds();
    assert_eq!(cat(&new).last().unwrap()["sequence"], 201);
}

#[test]
fn salvage_refuses_a_target_that_contains_a_journal() {
    let place = several_segments();
    salvage(&place, "new").succeeds();
    let before = files_of(&place.sibling("new"));
    salvage(&place, "new").fails(2, &["already contains a journal"]);
    let own = feed(program("salvage").arg(&place.journal).arg("--to").arg(&place.journal), b"");
    own.fails(2, &["already contains a journal"]);
    assert_eq!(files_of(&place.sibling("new")), before);
}

/// The limit on file sizes (50 KiB, in blocks of 512 bytes) simulates a full disk.
#[test]
#[cfg_attr(windows, ignore = "needs `ulimit`")]
fn salvage_names_its_incomplete_copy_if_the_disk_is_full() {
    let place = Place::new();
    place.record(&format!("\"{}\"\n", "x".repeat(1_000)).repeat(200));
    let new = place.sibling("new");
    let mut limited = Command::new("sh");
    limited.args(["-c", "ulimit -f 100; exec \"$0\" salvage \"$1\" --to \"$2\""]);
    let ran = feed(limited.arg(env!("CARGO_BIN_EXE_strandline")).arg(&place.journal).arg(&new), b"");
    ran.fails(1, &["no space left", "new is incomplete", "run `salvage` again"]);
    assert!(!ran.err.contains("append"), "{ran:?}");
    assert!(EventJournal::open(&new).unwrap_err().to_string().contains("incomplete"));
    salvage(&place, "new").succeeds();
}

/// Returns the numbers of the received events, and the first and the last number of each gap.
fn receive(subscriber: &mut Subscriber) -> (Vec<u64>, Vec<(u64, u64)>) {
    let (mut events, mut gaps) = (Vec::new(), Vec::new());
    loop {
        match subscriber.recv(Some(Duration::ZERO)).unwrap() {
            Received::Events(batch) => events.extend(batch.events().map(|event| event.seq.get())),
            Received::Gap(gap) => gaps.push((gap.from.get(), gap.to.get())),
            Received::AwaitingAck { sequence } => subscriber.acknowledge(sequence).unwrap(),
            _ => return (events, gaps),
        }
    }
}

/// Creates a bus with 20 events. The subscriber `done` has acknowledged all of them, and `late` only five.
pub(crate) fn bus(place: &Place) {
    let bus = EventBus::open(&place.journal).unwrap();
    let connect = |name: &str| bus.subscribe(SubscribeRequest::durable(name).after(0)).unwrap();
    let (mut done, mut late) = (connect("done"), connect("late"));
    for n in 0..20 {
        bus.publish(EventDraft::new("tick", "/a", format!("{n:050}").as_bytes())).unwrap();
    }
    receive(&mut done);
    done.acknowledge(Seq::new(20)).unwrap();
    while !matches!(late.recv(Some(Duration::ZERO)).unwrap(), Received::TimedOut) {}
    late.acknowledge(Seq::new(5)).unwrap();
    drop((done, late));
    bus.close().unwrap();
}

/// Changes several bits of event 10, so that it cannot be corrected.
pub(crate) fn corrupt_event_10(place: &Place) {
    // The length of the frame of each event: the header, the type, the source and the payload.
    let event = 34 + "tick/a".len() + 50;
    change(&place.segment(), |bytes| {
        let tenth = bytes.windows(event).position(|bytes| bytes.ends_with(format!("{:050}", 9).as_bytes()));
        let payload = tenth.unwrap() + event - 20;
        bytes[payload..payload + 2].fill(0xff);
    });
}

#[test]
fn subscribers_of_a_salvaged_bus_keep_their_positions_and_get_gaps() {
    let place = Place::new();
    bus(&place);
    corrupt_event_10(&place);
    assert!(EventBus::open(&place.journal).is_err());
    let ran = salvage(&place, "new");
    ran.fails(1, &["event-journal: lost record 10"]);
    assert_eq!(ran.json().len(), 2);
    let bus = EventBus::open(place.sibling("new")).unwrap();
    let mut late = bus.subscribe(SubscribeRequest::durable("late")).unwrap();
    let (events, gaps) = receive(&mut late);
    assert_eq!((events, gaps), ((6..=9).chain(11..=20).collect(), vec![(10, 10)]));
    let mut done = bus.subscribe(SubscribeRequest::durable("done")).unwrap();
    assert_eq!(receive(&mut done), (vec![], vec![]));
}

/// Without its latest record, a subscription may be missing or have an older position. Its subscriber then
/// receives some events again, but misses none.
#[test]
#[cfg_attr(not(feature = "slow"), ignore = "needs the feature `slow`")]
fn a_salvaged_bus_opens_after_the_loss_of_any_single_subscription_record() {
    let place = Place::new();
    bus(&place);
    let name = place.files().into_keys().find(|name| name.starts_with("subscriptions-")).unwrap();
    let sound = fs::read(place.path(&name)).unwrap();
    let mut lost = 0;
    for at in (60..sound.len() - 60).step_by(23) {
        change(&place.path(&name), |bytes| {
            bytes.clone_from(&sound);
            bytes[at..at + 3].fill(0xff);
        });
        let to = format!("new-{at}");
        let ran = salvage(&place, &to);
        lost += ran.json()[1]["lost"].as_u64().unwrap();
        assert!(ran.json()[1]["lost"] == 0 || ran.err.contains("state its position"), "{ran:?}");
        let bus = EventBus::open(place.sibling(&to)).unwrap();
        let mut late = bus.subscribe(SubscribeRequest::durable("late").after(0)).unwrap();
        let (events, _) = receive(&mut late);
        assert!(events.ends_with(&(6..=20).collect::<Vec<_>>()), "{at}: {events:?}");
    }
    assert!(lost > 3, "{lost}");
}

/// Injects faults into a directory, salvages it, and compares the copy with a reader that tries every byte.
fn salvage_after_faults(kind: FramingKind, sound: &Files, seed: u64) {
    let mut random = Random(seed);
    let mut files = sound.clone();
    let faults: Vec<_> = (0..=random.below(3)).map(|_| Fault::ALL[random.below(Fault::ALL.len())]).collect();
    for fault in &faults {
        if files.len() > 3 {
            fault.inject(kind, &mut files, &mut random);
        }
    }
    let place = Place::new();
    write(&place.journal, &files);
    let ran = salvage(&place, "new");
    let what = format!("seed {seed}, {kind:?}, {faults:?}: {ran:?}");
    assert!(ran.code <= 1, "{what}");
    let all = |files: &Files| -> BTreeMap<u64, Vec<u8>> {
        let found = files.values().flat_map(|file| frames(kind, file));
        found.map(|(seq, (_, frame))| (seq, frame)).collect()
    };
    let (sound, valid, copy) = (all(sound), all(&files), all(&files_of(&place.sibling("new"))));
    for (seq, frame) in &valid {
        assert_eq!(copy.get(seq), Some(frame), "record {seq} is valid but was not copied, {what}");
    }
    let lost = copy.iter().filter(|(seq, frame)| sound.get(seq) != Some(frame)).count();
    for (seq, frame) in copy.iter().filter(|(seq, frame)| sound.get(seq) != Some(frame)) {
        // An empty record, or an event of this type, takes the place of a lost one.
        let is_lost = match kind {
            FramingKind::Record => frame.len() == 16,
            FramingKind::Event => frame[34..].starts_with(b"strandline.lost"),
        };
        assert!(is_lost, "record {seq} was changed, {what}");
    }
    let numbers =
        copy.first_key_value().zip(copy.last_key_value()).map(|((first, _), (last, _))| last + 1 - first);
    assert_eq!(numbers.unwrap_or(0), copy.len() as u64, "a number is missing, {what}");
    let summary = &ran.json()[0];
    // Records that are missing before the first copied one also count as lost, because marks in the remaining
    // segments state where the journal began.
    let first = |records: &BTreeMap<u64, Vec<u8>>| records.keys().next().copied();
    let missing = first(&copy).zip(first(&sound)).map_or(0, |(copy, sound)| copy - sound);
    assert_eq!(summary["lost"], json!(lost as u64 + missing), "{what}");
    assert_eq!(summary["records"], json!(copy.len() - lost), "{what}");
    let lost = lost as u64 + missing;
    // A file without a valid record may have contained records that are now lost, so the copy may be
    // incomplete.
    let is_complete = lost == 0 && !ran.err.contains("contains no valid record");
    assert_eq!(ran.code, i32::from(!is_complete), "{what}");
}

/// The environment variable `STRANDLINE_SALVAGES` sets the number of tested directories.
#[test]
fn a_salvage_finds_what_a_search_of_every_byte_finds() {
    let usual = if cfg!(feature = "slow") { 200 } else { 24 };
    let count = std::env::var("STRANDLINE_SALVAGES").map_or(usual, |count| count.parse().unwrap());
    let samples = [FramingKind::Event, FramingKind::Record].map(|kind| (kind, sample(kind, 7)));
    thread::scope(|scope| {
        for worker in 0..4u64 {
            let samples = &samples;
            scope.spawn(move || {
                for seed in (worker..count).step_by(4) {
                    let (kind, sound) = &samples[usize::try_from(seed / 4 % 2).unwrap()];
                    salvage_after_faults(*kind, sound, seed);
                }
            });
        }
    });
    println!("{count} corrupt directories; every valid record was copied");
}

#[test]
fn trimmed_events_do_not_count_as_lost() {
    let place = several_segments();
    let directory = Directory::open(&place.journal).unwrap();
    let (journal, _) = EventJournal::open_with(&directory, "event-journal", Config::default()).unwrap();
    journal.trim_to(Seq::new(15)).unwrap();
    journal.close().unwrap();
    drop((journal, directory));
    let sound = cat(&place.journal);
    let ran = salvage(&place, "new");
    assert_eq!((&ran.succeeds().json()[0]["first"], &sound[0]["sequence"]), (&json!(15), &json!(15)));
    assert_eq!(cat(&place.sibling("new")), sound);
}

/// `event-journal-1.seg` is the first segment, although its name has too few digits.
#[test]
fn a_segment_with_an_invalid_name_is_found() {
    let place = several_segments();
    let sound = cat(&place.journal);
    fs::rename(place.segment(), place.path("event-journal-1.seg")).unwrap();
    place.run("cat", &[]).fails(1, &["looks like a segment"]);
    let ran = place.run("doctor", &["--json"]);
    let journal = &ran.json()[0]["journals"][0];
    assert_eq!((ran.code, &journal["problems"][0]["cause"]), (1, &json!("misplaced_file")));
    let rename = "rename event-journal-1.seg to event-journal-00000000000000000001.seg";
    assert_eq!(journal["ways_out"][0], json!({"action": rename, "loses": "nothing"}));
    salvage(&place, "new").succeeds();
    assert_eq!(cat(&place.sibling("new")), sound);
}

#[test]
fn records_that_are_missing_at_the_start_are_reported_as_lost() {
    let place = several_segments();
    let second = place.files().into_keys().nth(1).unwrap();
    let first: u64 = second.split(['-', '.']).nth(2).unwrap().parse().unwrap();
    fs::write(place.segment(), b"").unwrap();
    let doctor = place.run("doctor", &[]);
    assert!(doctor.code == 1 && !doctor.text().contains("nothing\n"), "{doctor:?}");
    let ran = salvage(&place, "new");
    ran.fails(1, &[&format!("lost records 1 to {}", first - 1)]);
    assert_eq!((&ran.json()[0]["lost"], &ran.json()[0]["first"]), (&json!(first - 1), &json!(first)));
    assert_eq!(cat(&place.sibling("new")).len() as u64, 201 - first);
}

/// Records 200 events in several segments, and trims those before `first`.
pub(crate) fn trimmed(first: u64, keeps_old: bool) -> Place {
    let place = several_segments();
    let (directory, config) =
        (Directory::open(&place.journal).unwrap(), Config { keeps_old, ..Config::default() });
    let (journal, _) = EventJournal::open_with(&directory, "event-journal", config).unwrap();
    journal.trim_to(Seq::new(first)).unwrap();
    journal.close().unwrap();
    place
}

/// Overwrites the bytes from the payload of the event `first` to that of `last`.
fn overwrite(path: &Path, first: usize, last: usize) {
    change(path, |bytes| {
        let at = |seq| bytes.windows(102).position(|found| found == payload(seq).as_bytes()).unwrap();
        let range = at(first)..at(last) + 9;
        bytes[range].fill(0xff);
    });
}

#[test]
fn a_corrupt_trimmed_event_is_lost_only_if_the_journal_keeps_it() {
    for (keeps_old, last, lost, records) in
        [(true, 7, 1, 186), (true, 16, 10, 184), (false, 7, 0, 186), (false, 16, 2, 184)]
    {
        let place = trimmed(15, keeps_old);
        overwrite(&place.segment(), 7, last);
        let ran = salvage(&place, "new");
        let summary = &ran.json()[0];
        assert_eq!((ran.code, &summary["lost"]), (i32::from(lost > 0), &json!(lost)), "{ran:?}");
        assert_eq!((&summary["first"], &summary["records"]), (&json!(15), &json!(records)), "{ran:?}");
    }
}

#[test]
fn a_corrupt_kept_segment_is_copied_and_reported() {
    let (place, kept) = (trimmed(100, true), "event-journal-00000000000000000001.seg.old");
    salvage(&place, "sound").succeeds();
    overwrite(&place.path(kept), 7, 7);
    salvage(&place, "new").fails(1, &[&format!("{kept} is corrupt")]);
    assert_eq!(files_of(&place.sibling("new"))[kept], place.files()[kept]);
}

/// Puts a complete copy into the state that a kill leaves after `renamed` renames of its switch.
fn interrupt(directory: &Path, renamed: usize) {
    let mut switch = Switch::default();
    for (index, name) in
        files_of(directory).into_keys().filter(|name| FileName::of(name).is_copied()).enumerate()
    {
        let staged = FileName::Staged(&name).to_string();
        if index >= renamed {
            fs::rename(directory.join(&name), directory.join(&staged)).unwrap();
        }
        switch.add(staged, Some(name));
    }
    switch.add(names::FILLING.to_string(), None);
    fs::write(directory.join(names::SWITCH), switch.encode()).unwrap();
}

#[test]
fn a_salvage_that_was_killed_during_its_renames_can_be_repeated() {
    let place = several_segments();
    overwrite(&place.segment(), 7, 7);
    for renamed in 0..=2 {
        let to = format!("new-{renamed}");
        let (first, events) = (salvage(&place, &to), cat(&place.sibling(&to)));
        interrupt(&place.sibling(&to), renamed);
        let again = salvage(&place, &to);
        assert_eq!((again.code, &again.err, again.json()), (1, &first.err, first.json()));
        assert_eq!(cat(&place.sibling(&to)), events);
        salvage(&place, &to).fails(2, &["already contains a journal"]);
    }
}

#[test]
#[cfg_attr(windows, ignore = "needs `ulimit`")]
fn a_repeated_salvage_that_fails_keeps_the_earlier_copy_and_can_be_repeated() {
    let place = several_segments();
    let new = place.sibling("new");
    salvage(&place, "new").succeeds();
    interrupt(&new, 1);
    let mut limited = Command::new("sh");
    limited.args(["-c", "ulimit -f 10; exec \"$0\" salvage \"$1\" --to \"$2\""]);
    let ran = feed(limited.arg(env!("CARGO_BIN_EXE_strandline")).arg(&place.journal).arg(&new), b"");
    ran.fails(1, &["run `salvage` again"]);
    assert_eq!(cat(&new), cat(&place.journal));
    salvage(&place, "new").succeeds();
}

#[test]
fn a_salvage_leaves_no_segment_of_the_interrupted_copy_that_it_replaces() {
    let place = several_segments();
    let new = place.sibling("new");
    feed(program("restore").arg(&place.journal).arg("--to").arg(&new), b"").succeeds();
    interrupt(&new, 2);
    salvage(&place, "new").succeeds();
    assert_eq!(cat(&new), cat(&place.journal));
}

#[test]
fn a_salvage_replaces_no_interrupted_copy_that_was_used_or_is_a_backup() {
    let place = several_segments();
    let (used, backup) = (place.sibling("used"), place.sibling("backup"));
    salvage(&place, "used").succeeds();
    interrupt(&used, 1);
    feed(program("record").arg(&used), b"1\n").succeeds();
    salvage(&place, "used").fails(2, &["already contains a journal"]);
    assert_eq!(cat(&used).len(), 201);
    feed(program("backup").arg(&place.journal).arg("--to").arg(&backup), b"").succeeds();
    interrupt(&backup, 0);
    salvage(&place, "backup").fails(2, &["already contains a journal"]);
}

#[test]
fn a_salvage_replaces_no_copy_to_which_a_release_without_switches_has_appended() {
    let place = several_segments();
    let (used, manifest) = (place.sibling("used"), place.sibling("used").join("event-journal.manifest"));
    salvage(&place, "used").succeeds();
    let unchanged = fs::read(&manifest).unwrap();
    feed(program("record").arg(&used), b"1\n").succeeds();
    fs::write(manifest, unchanged).unwrap();
    interrupt(&used, 1);
    salvage(&place, "used").fails(2, &["already contains a journal"]);
    assert_eq!(cat(&used).len(), 201);
}
