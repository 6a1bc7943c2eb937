//! The stored summary is used. A journal rebuilds one that it cannot use, which no other test would notice.

use std::fs;

use strandline::{Filter, Query};

use crate::place::Place;
use crate::stored::FOLLOWER_RELEASES;

const SUMMARY: &str = "indexed-store/event-journal-00000000000000000001.summary-1";
const BLOCK_LEN: usize = 512;

/// Returns the numbers that a server finds for the tag, the source and the type of one small segment.
fn find(place: &Place, part: u64) -> [Vec<u64>; 3] {
    // With the filters of the indexes in its cache, the server would not need the summary.
    let (server, address) = place.serve("indexed-store --max-size none --verify quick --index-cache 0");
    let store = strandline_http::connect(&address).unwrap();
    let queries = [
        Query::tagged(&format!("part:{part}")),
        Query::of(Filter::all().source(&format!("/part/{part}"))),
        Query::of(Filter::all().event_type(&format!("part-{part}"))),
    ];
    let found = queries.map(|query| store.select(query).map(|it| it.unwrap().seq().get()).collect());
    server.terminate();
    found
}

/// Removes a part from all entries, and corrects the checksums as `core/FORMAT.md` defines them.
fn hide(place: &Place, part: u64) {
    let mut bytes = fs::read(place.path(SUMMARY)).unwrap();
    let stamp = crc32c::crc32c(&bytes[..6 * 8]);
    for (number, block) in (0_u64..).zip(bytes.chunks_mut(BLOCK_LEN)).skip(1) {
        let (content, checksum) = block.split_at_mut(BLOCK_LEN - 4);
        for entry in content[4..].chunks_mut(7) {
            let parts = u16::from_le_bytes([entry[5], entry[6]]) & !(1 << part);
            entry[5..].copy_from_slice(&parts.to_le_bytes());
        }
        let start = crc32c::crc32c_append(stamp, &number.to_le_bytes());
        checksum.copy_from_slice(&crc32c::crc32c_append(start, content).to_le_bytes());
    }
    fs::write(place.path(SUMMARY), bytes).unwrap();
}

/// The parts 0 and 1 have the first 600 events, and each further part has one.
fn event_of(part: u64) -> [Vec<u64>; 3] {
    [(); 3].map(|()| vec![599 + part])
}

#[test]
fn the_stored_summary_leads_to_each_part_and_stays_when_the_store_continues() {
    for place in FOLLOWER_RELEASES.map(Place::with_data) {
        let stored = fs::read(place.path(SUMMARY)).unwrap();
        assert!(stored.starts_with(b"SLSU\x01"));
        for part in 2..16 {
            assert_eq!(find(&place, part), event_of(part));
        }

        let event =
            r#"{"specversion":"1.0","id":"2","source":"/part/7","type":"part-7","strandlinetags":"part:7"}"#;
        place.feed("strandline record indexed-store", event);
        assert_eq!(find(&place, 7), [[606, 616]; 3]);
        // A new summary would have another key.
        assert_eq!(fs::read(place.path(SUMMARY)).unwrap(), stored);
    }
}

#[test]
fn a_wrong_summary_hides_a_part_until_it_is_deleted() {
    for place in FOLLOWER_RELEASES.map(Place::with_data) {
        hide(&place, 7);
        assert!(find(&place, 7)[0].is_empty());
        assert_eq!(find(&place, 8), event_of(8));

        fs::remove_file(place.path(SUMMARY)).unwrap();
        assert_eq!(find(&place, 7), event_of(7));
    }
}
