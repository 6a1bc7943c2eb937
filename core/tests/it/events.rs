//! Searches with the index of events. A search must find the same events as a read of the whole journal.

use strandline_core::storage::{EventDraft, EventPlace, Filter, ScanOptions};
use strandline_core::{Config, EventFraming, Journal, ReadUpTo, Seq, View};

use crate::disk::{Disk, at, drain, open, read_from, scan, small};

const SOURCES: [&str; 3] = ["audio", "compositor", "net"];
const TYPES: [&str; 2] = ["opened", "closed"];

fn settings() -> Config {
    Config { segment_bytes: 700, index_events: true, ..small(2) }
}

/// Appends 60 events with different sources, types, domains and lengths, in commits of different sizes.
fn filled(disk: &mut Disk) -> Box<Journal<EventFraming>> {
    let (mut journal, _) = open::<EventFraming>(disk, settings()).unwrap();
    for n in 0..60usize {
        let domain = u8::try_from(1 + n % 5 / 4).unwrap();
        let (source, event_type) = (SOURCES[n * n % 3], TYPES[n / 7 % 2]);
        let draft = EventDraft { domain, ..EventDraft::new(event_type, source, &[b'x'; 40][..n % 41]) };
        journal.append(at(1_000 + 90 * i64::try_from(n).unwrap()), draft).unwrap();
        if n % 4 == n % 3 {
            drain(&mut journal, disk);
        }
    }
    drain(&mut journal, disk);
    journal
}

fn filters() -> Vec<Filter> {
    vec![
        Filter::all(),
        Filter::all().source("audio"),
        Filter::all().source("audio").source("nobody"),
        Filter::all().source("nobody"),
        Filter::all().event_type("closed"),
        Filter::all().domain(2),
        Filter::all().domain(2).source("compositor").event_type("opened"),
    ]
}

/// Checks that the index counts and finds the same events as a read of the whole journal.
fn check(disk: &Disk, view: &View<EventFraming>) {
    for filter in filters() {
        let expected = read_from(disk, view, view.first(), ReadUpTo::Written, |event| {
            (event.seq, filter.matches(&event))
        });
        let expected: Vec<Seq> = expected.into_iter().filter(|(_, fits)| *fits).map(|(seq, _)| seq).collect();
        for from in (0..64).step_by(3) {
            for to in from..66 {
                let (from, to) = (Seq::new(from), Seq::new(to));
                let within: Vec<_> = expected.iter().filter(|seq| **seq >= from && **seq < to).collect();
                assert_eq!(
                    view.count_matches(&filter, from, to),
                    within.len() as u64,
                    "{filter:?} {from}..{to}"
                );
                let found = |place: Option<EventPlace>| place.map(|place| place.seq);
                assert_eq!(found(view.first_match(&filter, from, to)), within.first().map(|seq| **seq));
                assert_eq!(found(view.last_match(&filter, from, to)), within.last().map(|seq| **seq));
            }
        }
    }
}

#[test]
fn the_index_stays_correct_after_a_trim_and_after_reopening() {
    let mut disk = Disk::default();
    let mut journal = filled(&mut disk);
    assert!(disk.files.len() > 5, "more than one segment");
    check(&disk, journal.view());
    let since = |view: &View<EventFraming>, ms: i64| view.first_since(at(ms), at(10_000)).get();
    let (begins, middle) = (since(journal.view(), 1_000), since(journal.view(), 1_000 + 90 * 40));
    assert_eq!((begins, since(journal.view(), 9_000)), (1, 61));
    assert!(
        (40..=42).contains(&middle),
        "event 41 has this time, and the index is precise to 100 ms: {middle}"
    );
    journal.trim_to(Seq::new(31));
    drain(&mut journal, &mut disk);
    check(&disk, journal.view());
    drop(journal);
    let (journal, _) = open::<EventFraming>(&mut disk, settings()).unwrap();
    check(&disk, journal.view());
    let first = journal.view().first().get();
    assert_eq!(since(journal.view(), 1_000), first, "the result starts at the first retained event");
    assert!(since(journal.view(), 1_000 + 90 * 40).abs_diff(middle) <= 1);
    let options = ScanOptions { index_events: Some(7), ..ScanOptions::default() };
    check(&disk, &scan::<EventFraming>(&disk, disk.listing(), options).0);
}

#[test]
fn wrong_clocks_do_not_hide_new_events_from_a_search_by_time() {
    let mut disk = Disk::default();
    let (mut journal, _) = open::<EventFraming>(&mut disk, settings()).unwrap();
    // Append ten events with each of these times: two hours ago, in the future, recently, in 1970, and
    // recently.
    for ms in [1_000_000, 90_000_000, 8_000_000, 0, 8_200_000] {
        for n in 0..10 {
            let draft = EventDraft::new("t", "s", b"{}");
            journal.append(at(ms + n), draft).unwrap();
            drain(&mut journal, &mut disk);
        }
    }
    let hour_ago = at(8_300_000 - 3_600_000);
    let first = journal.view().first_since(hour_ago, at(8_300_000));
    assert!((11..=21).contains(&first.get()), "only old events are excluded: {first}");
    assert_eq!(journal.view().first_since(at(0), at(8_300_000)), Seq::new(1));
}

#[test]
fn a_match_contains_the_position_of_its_event() {
    let mut disk = Disk::default();
    let journal = filled(&mut disk);
    let place = journal.view().first_match(&Filter::all().source("net"), Seq::new(20), Seq::new(99));
    assert_eq!(place, None, "no event has this source, because a square modulo 3 is never 2");
    let filter = Filter::all().source("compositor").domain(2);
    let place = journal.view().first_match(&filter, Seq::new(30), Seq::new(99)).unwrap();
    let frame = disk.slice(place.segment, place.offset, 46);
    assert_eq!(frame[..4], *b"PCPJ");
    assert_eq!(frame[14..22], place.seq.get().to_le_bytes());
    assert_eq!(frame[40..], *b"compos"[..].first_chunk::<6>().unwrap(), "the source follows the type");
}
