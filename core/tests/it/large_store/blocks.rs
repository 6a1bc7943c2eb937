//! Lookups that meet a full block of a summary.

use strandline_core::storage::side::IndexHome::{Files, Memory};
use strandline_core::storage::side::SideFile::Summary;

use super::*;

fn tags(seq: u64) -> impl Iterator<Item = String> {
    (0..100).map(move |n| format!("{seq}.{n}"))
}

/// Returns 40 events with their own tags, in four segments with summaries of two parts, and a last segment.
fn crowded(home: IndexHome) -> Large {
    let mut large = Large::with(home, 4, 10, |seq| OwnedDraft::new("t", "/", "").tagged(tags(seq)));
    assert_eq!(large.summarise(2), [(1, 1), (1, 21), (2, 1)]);
    large
}

/// The entry of a tag that only one event has.
struct Entry {
    seq: u64,
    tag: String,
    /// The number of blocks by which it is after its home.
    distance: usize,
    fills_block: bool,
}

/// Returns the entries of the events up to `last` that fill their block, or had no room in their home.
fn entries_at_borders(file: &[u8], entry_len: usize, last: u64) -> Vec<Entry> {
    let mut places = BTreeMap::new();
    for (number, block) in file.as_chunks::<512>().0.iter().enumerate().skip(1) {
        for (at, entry) in block[4..508].chunks_exact(entry_len).take(block[0].into()).enumerate() {
            places.insert(&entry[..5], (number, at + 1 == 504 / entry_len));
        }
    }

    let homes = u64::from_le_bytes(file[40..48].try_into().unwrap());
    let mut entries = Vec::new();
    for (seq, tag) in (1..=last).flat_map(|seq| tags(seq).map(move |tag| (seq, tag))) {
        let hash = hash_of(file, &tag);
        let (block, fills_block) = places[&hash[..]];
        let hash = hash.iter().rfold(0, |number, byte| number << 8 | u64::from(*byte));
        let distance = block - 1 - usize::try_from((hash * homes) >> 40).unwrap();
        if fills_block || distance > 0 {
            entries.push(Entry { seq, tag, distance, fills_block });
        }
    }
    assert!(entries.iter().any(|it| it.fills_block) && entries.iter().any(|it| it.distance > 0));
    entries
}

/// Returns the length of each read of the last search in the summaries of a level.
fn read_lens(large: &Large, level: u8) -> Vec<usize> {
    let len = |need: &IndexNeed| match need {
        IndexNeed::ReadSummary(read) if read.kind == Summary(level) => Some(read.request.len),
        _ => None,
    };
    large.needs.iter().filter_map(len).collect()
}

#[test]
fn a_lookup_of_parts_reads_each_block_from_the_home_to_its_entry() {
    let mut large = crowded(Memory);
    for Entry { seq, tag, distance, .. } in entries_at_borders(large.file(1, Summary(2)), 7, 40) {
        assert_eq!(large.select(&Query::tagged(&tag), Oldest), [seq]);
        assert_eq!(read_lens(&large, 2), vec![512; distance + 1], "{tag}");
    }
}

#[test]
fn a_lookup_of_places_reads_pairs_of_blocks_until_no_further_place_can_follow() {
    let mut large = crowded(Files);
    for Entry { seq, tag, distance, fills_block } in entries_at_borders(large.file(1, Summary(1)), 16, 20) {
        assert_eq!(large.select(&Query::tagged(&tag), Oldest), [seq]);
        let blocks = distance + 1 + usize::from(fills_block);
        assert_eq!(read_lens(&large, 1), vec![1_024; blocks.div_ceil(2)], "{tag}");
    }
}

#[test]
fn the_indexes_decide_if_a_lookup_passes_the_last_block() {
    let mut large = Large::new(Files, 2, 1);
    large.summarise(2);
    // Each block is full of entries with the lowest hash.
    forge_blocks(large.file(1, Summary(1)), |content| {
        content.fill(0);
        content[0] = 31;
    });
    assert_eq!(large.select(&request(2), Oldest), [2]);
    assert_eq!(large.summarise(2), [(1, 1)]);
}
