use std::fs::{self};
use std::io;
use std::sync::Arc;

use serde_json::json;
use strandline::disk::{DiskFile, DiskLayer, StdDisk};
use strandline::maintenance::JournalSalvage;
use strandline::tools::write_membership;
use strandline::{Disk, JournalName, Seq};
use strandline_core::cluster::{ClusterAddress, Membership};
use strandline_core::storage::FramingKind;

use crate::corrupt::{Fault, Random, sample, write};
use crate::program::Place;
use crate::salvage::{bus, corrupt_event_10};

/// The cause that `doctor` must report.
fn cause(fault: Fault) -> &'static str {
    match fault {
        Fault::BitInHeader | Fault::BitInType | Fault::BitInPayload | Fault::BitInChecksum => "flipped_bit",
        Fault::Zeroed512 | Fault::Zeroed4096 => "zeroed_block",
        Fault::TruncatedMiddle => "truncated_file",
        Fault::MissingSegment => "missing_file",
        Fault::ExchangedSegments | Fault::RenamedSegment => "misplaced_file",
        Fault::ForeignFile => "foreign_file",
        Fault::TornTail => "torn_write",
        Fault::Garbage => "overwritten",
    }
}

/// The minimum percentage of trials in which `doctor` must find the right cause. Marks in a segment state
/// which records are durable. Invalid bytes after the last mark look like a torn write, whatever their cause.
fn share_min(fault: Fault) -> usize {
    match fault {
        Fault::Zeroed512 | Fault::Zeroed4096 | Fault::Garbage | Fault::TruncatedMiddle => 90,
        _ => 100,
    }
}

#[test]
fn the_cause_of_every_kind_of_fault_is_found() {
    const TRIALS: usize = 40;
    println!("| fault | right cause | other causes |\n|---|---|---|");
    let mut random = Random(1);
    let samples = [FramingKind::Event, FramingKind::Record].map(|kind| (kind, sample(kind, 7)));
    for fault in Fault::ALL {
        let mut others = Vec::new();
        for (trial, (kind, sound)) in samples.iter().cycle().take(TRIALS).enumerate() {
            let mut files = sound.clone();
            fault.inject(*kind, &mut files, &mut random);
            if files == *sound {
                continue;
            }
            let root = tempfile::tempdir().unwrap();
            write(root.path(), &files);
            let name = if *kind == FramingKind::Event { "event-journal" } else { "records" };
            let disk = Arc::new(StdDisk::open(root.path()).unwrap());
            let salvage = JournalSalvage::new(disk, &JournalName::parse(name).unwrap()).unwrap();
            let problems = salvage.examine().unwrap();
            let mut causes: Vec<_> = problems.iter().map(|problem| problem.cause.label()).collect();
            causes.dedup();
            if causes != [cause(fault)] {
                others.push(format!("{trial}: {}", causes.join(" and ")));
            }
        }
        let share = (TRIALS - others.len()) * 100 / TRIALS;
        println!("| {fault:?} | {share} % | {} |", others.join(", "));
        assert!(share >= share_min(fault), "{fault:?}: {share} %: {others:?}");
    }
}

#[test]
fn a_flipped_bit_is_explained_with_every_way_out() {
    let place = Place::new();
    write(&place.journal, &sample(FramingKind::Event, 7));
    assert_eq!(place.run("doctor", &[]).succeeds().text(), "event-journal: sound\n");
    let mut bytes = fs::read(place.segment()).unwrap();
    bytes[1_000] ^= 4;
    fs::write(place.segment(), bytes).unwrap();
    let before = place.files();
    let ran = place.run("doctor", &["--json"]);
    assert_eq!((ran.code, &*ran.err), (1, ""));
    let journal = &ran.json()[0]["journals"][0];
    let problem = &journal["problems"][0];
    assert_eq!((&problem["cause"], &problem["offset"]), (&json!("flipped_bit"), &json!(1_000)));
    assert_eq!(problem["is_correctable"], true);
    let salvage = &journal["ways_out"][0];
    let journal = place.journal.display();
    let action = format!("strandline salvage {journal} --to {journal}.new");
    assert_eq!(*salvage, json!({"action": action, "loses": "nothing"}));
    let text = place.run("doctor", &[]);
    for words in
        ["one bit flipped", "offset 1000", "bit 2 of this byte", "restore a backup", "all older segments"]
    {
        assert!(text.text().contains(words), "{words:?} is not in {text:?}");
    }
    assert_eq!(place.files(), before, "the command changed a file");
}

#[test]
fn the_size_of_a_torn_write_is_the_same_everywhere() {
    let place = Place::new();
    place.record("1\n");
    let mut bytes = fs::read(place.segment()).unwrap();
    // An incomplete event, followed by zeros.
    bytes.extend_from_within(58..58 + 41);
    bytes.extend_from_slice(b"\0\0\0\0\0");
    fs::write(place.segment(), bytes).unwrap();
    let journal = place.run("doctor", &["--json"]).json()[0]["journals"][0].take();
    let first_number = |value: &serde_json::Value| {
        value.as_str().unwrap().split(' ').find_map(|word| word.parse::<u64>().ok()).unwrap()
    };
    let evidence = first_number(&journal["problems"][0]["evidence"]);
    assert_eq!(first_number(&journal["ways_out"][0]["loses"]), evidence, "{journal}");
    let verdict = place.verdict()["verdict"]["message"].take();
    assert!(verdict.as_str().unwrap().contains(&format!(" {evidence} bytes at offset")), "{verdict}");
}

#[test]
fn only_subscribers_that_still_need_a_corrupt_event_are_named() {
    let place = Place::new();
    bus(&place);
    corrupt_event_10(&place);
    let ran = place.run("doctor", &["--json"]);
    let journals = &ran.json()[0]["journals"];
    let problem = &journals[0]["problems"][0];
    assert_eq!(
        (&problem["cause"], &problem["affected"]),
        (&json!("overwritten"), &json!({"first": 10, "last": 10}))
    );
    assert_eq!(problem["unacknowledged_by"], json!(["late"]));
    assert_eq!(journals[1]["problems"], json!([]));
}

#[test]
fn the_first_way_out_for_a_node_is_a_copy_of_another_one() {
    let place = Place::new();
    bus(&place);
    corrupt_event_10(&place);
    let first_way = || place.run("doctor", &["--json"]).json()[0]["journals"][0]["ways_out"][0].to_string();
    assert!(!first_way().contains("node"));
    let membership = Membership::new(ClusterAddress::default());
    write_membership(&StdDisk::open(&place.journal).unwrap(), &membership).unwrap();
    assert!(first_way().contains("a copy of another node"));
}

#[test]
fn an_open_bus_is_sound() {
    let place = Place::new();
    let bus = strandline::bus::EventBus::open(&place.journal).unwrap();
    bus.publish(strandline::EventDraft::new("tick", "/a", b"1")).unwrap();
    let ran = place.run("doctor", &[]);
    assert_eq!(ran.succeeds().text(), "event-journal: sound\nsubscriptions: sound\n");
    bus.close().unwrap();
}

/// A disk that cannot read the bytes 4,096 to 8,191 of any file.
struct BadSector(StdDisk);

impl DiskLayer for BadSector {
    fn below(&self) -> &dyn Disk {
        &self.0
    }

    fn read_at(&self, file: &DiskFile, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        if offset < 8_192 && offset + buffer.len() as u64 > 4_096 {
            return Err(io::Error::from_raw_os_error(strandline::tools::codes::BROKEN_DISK));
        }
        Disk::read_at(&self.0, file, offset, buffer)
    }
}

#[test]
fn records_around_an_unreadable_block_are_found() {
    let place = Place::new();
    write(&place.journal, &sample(FramingKind::Event, 7));
    let disk = Arc::new(BadSector(StdDisk::open(&place.journal).unwrap()));
    let salvage = JournalSalvage::new(disk, &JournalName::parse("event-journal").unwrap()).unwrap();
    let problems = salvage.examine().unwrap();
    // The seventh segment ends before the block.
    assert_eq!((problems.len(), salvage.files().len()), (6, 7));
    for problem in problems {
        assert_eq!((problem.cause.label(), problem.offset), ("unreadable_disk", 4_096));
        let lost = problem.lost.start.until(problem.lost.end);
        assert!((5..60).contains(&lost) && problem.lost.start > Seq::new(1), "{problem:?}");
    }
}
