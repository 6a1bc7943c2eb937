//! Files of format version 1. These tests build them byte by byte, without the program's own encoder.

use std::fs;

use serde_json::json;

use crate::program::{Place, Ran, feed, program};

/// Returns a version 1 segment of opaque records.
fn pryj(first: u64, payloads: &[&[u8]]) -> Vec<u8> {
    let mut file = b"PRYJ\x01\0\0\0".to_vec();
    file.extend(first.to_le_bytes());
    for (seq, payload) in (first..).zip(payloads) {
        let len = u32::try_from(payload.len()).unwrap();
        let record = [&len.to_le_bytes()[..], &seq.to_le_bytes(), payload].concat();
        file.extend_from_slice(&record);
        file.extend(crc32c::crc32c(&record).to_le_bytes());
    }
    file
}

/// Returns the frame of a version 1 event.
fn pcpj(seq: u64, event_type: &str, source: &str, payload: &[u8]) -> Vec<u8> {
    let len = |text: &str| u16::try_from(text.len()).unwrap().to_le_bytes();
    let mut frame = b"PCPJ\x01\x02".to_vec();
    frame.extend(len(event_type));
    frame.extend(len(source));
    frame.extend(u32::try_from(payload.len()).unwrap().to_le_bytes());
    frame.extend(seq.to_le_bytes());
    frame.extend(1_700_000_000_123i64.to_le_bytes());
    frame.extend(crc32fast::hash(payload).to_le_bytes());
    [&frame, event_type.as_bytes(), source.as_bytes(), payload].concat()
}

const UNPROVEN: &str = "format version 1 has no marks";

#[test]
fn version_1_segments_are_read() {
    let place = Place::new();
    fs::create_dir(&place.journal).unwrap();
    fs::write(place.path("events-00000000000000000000.seg"), pryj(0, &[b"one", b"", b"\x00\xff"])).unwrap();
    fs::write(place.path("events-00000000000000000003.seg"), pryj(3, &[b"four"])).unwrap();
    let before = place.files();
    let printed = place.run("cat", &[]);
    assert_eq!(printed.code, 0);
    assert_eq!(
        printed.json(),
        [
            json!({"seq": 0, "payload": "b25l", "payload_utf8": "one"}),
            json!({"seq": 1, "payload": "", "payload_utf8": ""}),
            json!({"seq": 2, "payload": "AP8="}),
            json!({"seq": 3, "payload": "Zm91cg==", "payload_utf8": "four"}),
        ]
    );
    printed.fails(0, &["1 record is not proven durable", UNPROVEN]);
    let verified = place.run("verify", &[]);
    assert_eq!((verified.code, &*verified.err), (0, ""));
    assert!(verified.text().contains("sound: events (PRYJ): 4 records (0..3)"), "{verified:?}");
    let single = feed(program("cat").arg(place.path("events-00000000000000000000.seg")), b"");
    assert_eq!((single.code, single.lines().len()), (0, 3));
    assert_eq!(place.files(), before);
}

#[test]
fn a_version_1_segment_is_read_up_to_its_torn_record() {
    let place = Place::new();
    fs::create_dir(&place.journal).unwrap();
    let mut file = pryj(0, &[b"one", b"two"]);
    file.truncate(file.len() - 3);
    fs::write(place.path("events-00000000000000000000.seg"), file).unwrap();
    let printed = place.run("cat", &[]);
    assert_eq!(
        (printed.code, printed.json()),
        (1, vec![json!({"seq": 0, "payload": "b25l", "payload_utf8": "one"})])
    );
    assert!(
        printed.err.contains("stopped before record 1") && printed.err.contains("a torn write"),
        "{printed:?}"
    );
    assert_eq!(place.run("verify", &[]).code, 1);
}

#[test]
fn a_version_1_file_without_a_number_in_its_name_is_read() {
    let place = Place::new();
    fs::create_dir(&place.journal).unwrap();
    let file = place.path("event-journal.bin");
    let events = [pcpj(41, "a", "/x", b"{\"n\": 1.0}"), pcpj(42, "b", "", b"not json")].concat();
    fs::write(&file, &events).unwrap();
    let run = |command: &str, flags: &[&str]| feed(program(command).arg(&file).args(flags), b"");
    let printed = run("cat", &[]);
    printed.fails(0, &["2 records are not proven durable", UNPROVEN]);
    let time = "2023-11-14T22:13:20.123Z";
    assert_eq!(
        printed.json(),
        [
            json!({"sequence": 41, "time": time, "domain": 2, "type": "a", "source": "/x", "data": {"n": 1.0}}),
            json!({"sequence": 42, "time": time, "domain": 2, "type": "b", "source": "", "data_base64": "bm90IGpzb24="}),
        ]
    );
    assert_eq!(run("cat", &["--type", "b", "-o", "payload"]).text(), "not json\n");
    assert_eq!(run("tail", &["-n", "1", "-o", "hex"]).text(), "42 6e6f74206a736f6e\n");
    let verified = run("verify", &["--json"]);
    assert_eq!((verified.code, &verified.json()[0]["count"]), (0, &json!(2)));
    assert_eq!(fs::read(&file).unwrap(), events);

    let mut damaged = events.clone();
    damaged[40] ^= 1;
    fs::write(&file, &damaged).unwrap();
    let printed = run("cat", &[]);
    assert_eq!((printed.code, printed.out.len()), (1, 0), "{printed:?}");
    assert_eq!(run("verify", &[]).code, 1);
}

/// Version 1 allowed domain 0, control characters in a type, and types that begin with `strandline.`.
#[test]
fn salvage_changes_and_reports_an_event_that_is_no_longer_allowed() {
    let place = Place::new();
    fs::create_dir(&place.journal).unwrap();
    let mut refused = pcpj(2, "a\nb", "/s", b"2");
    refused[5] = 0;
    let file = [pcpj(1, "t", "/s", b"1"), refused, pcpj(3, "strandline.x", "/s", b"3")].concat();
    fs::write(place.segment(), file).unwrap();
    let new = place.sibling("new");
    let ran = feed(program("salvage").arg(&place.journal).arg("--to").arg(&new), b"");
    assert_eq!((ran.code, &ran.json()[0]["changed"], &ran.json()[0]["lost"]), (1, &json!(2), &json!(0)));
    assert!(ran.err.contains("event 2 has a domain, type or source that is no longer allowed"), "{ran:?}");
    let events = feed(program("cat").arg(&new), b"").succeeds().json();
    let fields = |name: &str| events.iter().map(|event| event[name].clone()).collect::<Vec<_>>();
    assert_eq!(fields("type"), ["t", "a\u{fffd}b", "salvaged.strandline.x"]);
    assert_eq!(
        (fields("domain"), fields("data")),
        (vec![json!(2), json!(1), json!(2)], vec![json!(1), json!(2), json!(3)])
    );
}

fn segment(first: u64) -> String {
    format!("event-journal-{first:020}.seg")
}

/// Writes version 1 segments that begin and end at these numbers. The data of each event is its number.
fn events(bounds: &[u64]) -> Place {
    let place = Place::new();
    fs::create_dir(&place.journal).unwrap();
    for pair in bounds.windows(2) {
        let frames = (pair[0]..pair[1]).flat_map(|seq| pcpj(seq, "t", "/s", seq.to_string().as_bytes()));
        fs::write(place.path(&segment(pair[0])), frames.collect::<Vec<_>>()).unwrap();
    }
    place
}

fn salvage(place: &Place) -> Ran {
    feed(program("salvage").arg(&place.journal).arg("--to").arg(place.sibling("new")), b"")
}

#[test]
fn salvage_lists_the_records_of_oldest_version_1_segments_that_have_none_left() {
    for (left, emptied, lost) in
        [(&[][..], &[5][..], "5 to 8"), (&[], &[5, 9], "5 to 11"), (&[0; 99], &[5], "5 to 8")]
    {
        let place = events(&[5, 9, 12, 15]);
        for first in emptied {
            fs::write(place.path(&segment(*first)), left).unwrap();
        }
        let ran = salvage(&place);
        assert!(ran.code == 1 && ran.err.contains(&format!("lost records {lost}\n")), "{ran:?}");
    }
    let place = Place::new();
    fs::create_dir(&place.journal).unwrap();
    fs::write(place.path("records-00000000000000000000.seg"), b"").unwrap();
    fs::write(place.path("records-00000000000000000003.seg"), pryj(3, &[b"four"])).unwrap();
    salvage(&place).fails(1, &["lost records 0 to 2"]);
}

/// Returns the numbers of the salvaged events, and checks that each one is the original number.
fn salvaged_numbers(place: &Place) -> Vec<u64> {
    let mut events = feed(program("cat").arg(place.sibling("new")), b"").succeeds().json();
    events.retain(|event| event["type"] != "strandline.lost");
    assert!(events.iter().all(|event| event["sequence"] == event["data"]), "{events:?}");
    events.iter().map(|event| event["sequence"].as_u64().unwrap()).collect()
}

fn flip_first_number(place: &Place, name: &str, bit: usize) {
    let mut bytes = fs::read(place.path(name)).unwrap();
    bytes[14 + bit / 8] ^= 1 << (bit % 8);
    fs::write(place.path(name), bytes).unwrap();
}

/// Segments with several events, with two and with one, at the start, in the middle and at the end.
const LAYOUTS: [&[u64]; 3] = [&[1, 9, 11, 12, 16], &[1, 2, 5, 6], &[3, 5]];

#[test]
#[cfg_attr(not(feature = "slow"), ignore = "needs the feature `slow`")]
fn a_wrong_first_number_in_a_version_1_segment_loses_only_that_event() {
    for bounds in LAYOUTS {
        let (end, firsts) = bounds.split_last().unwrap();
        for (first, bit) in
            firsts.iter().flat_map(|first| [0, 1, 2, 3, 6, 12, 32, 63].map(|bit| (*first, bit)))
        {
            let place = events(bounds);
            flip_first_number(&place, &segment(first), bit);
            let (doctor, ran) = (place.run("doctor", &[]), salvage(&place));
            let what = format!("bit {bit} of event {first} in {bounds:?}: {doctor:?} {ran:?}");
            assert!(doctor.code == 1 && !doctor.text().contains("rename"), "{what}");
            assert_eq!(ran.code, 1, "{what}");
            assert_eq!(ran.json()[0]["lost"], u64::from(first + 1 < *end), "{what}");
            let others: Vec<_> = (bounds[0]..*end).filter(|seq| *seq != first).collect();
            assert_eq!(salvaged_numbers(&place), others, "{what}");
        }
    }
}

#[test]
fn a_version_1_segment_with_a_wrong_name_loses_nothing() {
    for bounds in LAYOUTS {
        let (end, firsts) = bounds.split_last().unwrap();
        for first in firsts {
            let place = events(bounds);
            fs::rename(place.path(&segment(*first)), place.path(&segment(65))).unwrap();
            let rename = format!("rename {} to {}", segment(65), segment(*first));
            assert!(place.run("doctor", &[]).text().contains(&rename), "{first} in {bounds:?}");
            salvage(&place).succeeds();
            assert_eq!(salvaged_numbers(&place), (bounds[0]..*end).collect::<Vec<_>>());
        }
    }
}

#[test]
fn later_version_1_events_overrule_a_wrong_name_and_a_wrong_first_number() {
    let place = events(&[1, 5, 9]);
    fs::rename(place.path(&segment(1)), place.path(&segment(30))).unwrap();
    flip_first_number(&place, &segment(30), 6);
    assert!(!place.run("doctor", &[]).text().contains("rename event"));
    let ran = salvage(&place);
    assert!(ran.code == 1 && ran.err.contains("lost record 1\n"), "{ran:?}");
    assert_eq!(salvaged_numbers(&place), (2..9).collect::<Vec<_>>());
}
