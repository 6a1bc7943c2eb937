//! Summaries save reads, and change no answer.

use strandline_core::storage::Filter;
use strandline_core::storage::side::IndexHome::{Files, Memory};
use strandline_core::storage::side::SideFile::{Index, Summary};

use super::*;

const fn id(level: u8, first: u64) -> SummaryId {
    SummaryId { segment: segment(first), level }
}

/// Returns a journal with one event in each segment, and summaries of two parts.
fn pairs(sealed: u64) -> Large {
    let mut large = Large::new(Files, sealed, 1);
    large.summarise(2);
    large
}

#[test]
fn each_full_group_of_sealed_segments_or_summaries_gets_one() {
    let mut large = Large::new(Files, 11, 1);
    assert_eq!(large.summarise(2), [(1, 1), (1, 3), (1, 5), (1, 7), (1, 9), (2, 1), (2, 5), (3, 1)]);
    large.store.write("a");
    assert_eq!(large.summarise(2), [(1, 11), (2, 9)]);
}

#[test]
fn the_newest_summary_grows_in_four_steps() {
    let mut large = Large::new(Files, 0, 1);
    let mut written = Vec::new();
    for sealed in 1..=24 {
        large.append(event(sealed + 1));
        written.extend(large.summarise(16).into_iter().map(|(_, first)| (sealed, first)));
        large.check(&Query::tagged("account:3").or(request(sealed)));
        assert!(large.visited().iter().all(|first| *first > sealed - sealed % 4), "{sealed} segments");
    }
    assert_eq!(written, [(4, 1), (8, 1), (12, 1), (16, 1), (20, 17), (24, 17)]);
    assert_eq!(Large::new(Files, 15, 1).summarise(16), [(1, 1)]);
}

#[test]
fn a_search_for_rare_texts_visits_only_the_segments_without_a_summary() {
    let mut large = Large::new(Files, 31, 1);
    large.summarise(3);
    let account = Query::tagged("account:3");
    for (query, summary_reads, visited) in [
        (request(0), 2, vec![31]),
        (request(14), 4, vec![31]),
        (request(0).tag("account:3"), 2, vec![31]),
        (account.clone().tag("request:10"), 7, vec![31]),
        (request(2).or(request(3).tag("account:3")).or(request(29)), 13, vec![31]),
        (account, 9, vec![31]),
        (request(9).or(Filter::all().source("/0").source("/x")), 18, vec![31]),
        (Filter::all().event_type("t3").into(), 2, vec![31]),
        (Filter::all().source("t3").source("request:1").into(), 4, vec![31]),
        (request(0).or(Filter::all().domain(9)), 0, (1..=31).collect()),
    ] {
        for end in [Oldest, Newest] {
            assert_eq!(large.select(&query, end), large.scan(&query), "{query:?}");
            assert_eq!((large.summary_reads(), &large.visited()), (summary_reads, &visited), "{query:?}");
        }
    }
}

#[test]
fn a_lookup_ends_when_all_parts_are_possible() {
    let mut large = Large::new(Files, 16, 14);
    large.summarise(16);
    large.check(&Query::tagged("account:1").or(request(2)));
    assert_eq!(large.summary_reads(), 1);
}

#[test]
fn filters_in_memory_replace_the_lowest_level() {
    let mut large = Large::new(Memory, 6, 1);
    large.summarise(2);
    large.check(&request(2));
    assert_eq!(large.needs.len(), 1);
}

#[test]
fn a_sifted_search_finds_each_match_once_on_both_sides_of_a_summary() {
    let mut large = Large::new(Memory, 8, 2);
    assert_eq!(large.summarise(3), [(1, 1), (1, 7)]);
    for seq in 0..=18 {
        large.check(&request(seq));
        large.check(&request(seq).or(Query::tagged("account:3")));
        large.check(&request(seq).or(Filter::all().source("/1").source("/3")));
    }
}

#[test]
fn a_search_that_stops_for_a_read_does_not_return_to_the_indexes_that_it_has_sifted_out() {
    let mut large = Large::new(Files, 4, 1);
    // The cache takes the filters first.
    large.load_tiers(4);
    assert_eq!(large.select(&request(1), Oldest), [1]);
    let reads = large.needs.len();
    assert_eq!(large.select(&request(3), Oldest), [3]);
    assert_eq!((large.needs.len(), large.visited()), (reads, vec![3]));
}

#[test]
fn entries_in_later_blocks_and_in_long_files_are_found() {
    let tags = |seq| (0..100).map(move |n| format!("{seq}.{n}"));
    let mut large = Large::with(Memory, 4, 40, |seq| OwnedDraft::new("t", "/", "").tagged(tags(seq)));
    large.summarise(2);
    assert_eq!(large.file(1, Summary(2)).len(), 512 * (16_002 / 60 + 3));
    let mut second_reads = 0;
    for seq in (1..=160).step_by(16) {
        for tag in tags(seq) {
            assert_eq!(large.select(&Query::tagged(&tag), Oldest), [seq]);
            second_reads += large.needs.len() - 1;
        }
    }
    assert!((1..20).contains(&second_reads), "{second_reads}");
}

#[test]
fn a_bad_summary_changes_no_answer_and_is_due_again() {
    let damages: [fn(&mut Vec<u8>); 4] =
        [Vec::clear, |file| file.fill(0), |file| file[517] ^= 1, |file| file.copy_within(1_024.., 512)];
    for damage in damages {
        let mut large = pairs(8);
        for level in 1..=3 {
            damage(large.file(1, Summary(level)));
            large.check(&request(2));
            assert_eq!(large.summarise(2), [(level, 1)]);
        }
    }
}

fn discard(large: &mut Large, id: SummaryId) {
    let file = large.store.view().summary_file(id).unwrap();
    assert!(large.store.journal.discard_summary(file));
}

#[test]
fn a_search_of_a_summary_that_has_grown_since_does_not_discard_the_longer_one() {
    let mut large = Large::new(Files, 2, 1);
    assert_eq!(large.summarise(3), [(1, 1)]);
    let short = large.store.view().summary_file(id(1, 1)).unwrap();
    large.store.write("a");
    assert_eq!(large.summarise(3), [(1, 1)]);

    assert!(!large.store.journal.discard_summary(short));
    assert_eq!(large.summarise(3), []);
}

#[test]
fn a_summary_is_not_merged_from_a_bad_one() {
    let mut large = pairs(4);
    assert_eq!(large.store.view().summary_file(id(2, 2)), None);
    discard(&mut large, id(2, 1));
    large.file(3, Summary(1))[517] ^= 1;
    assert_eq!(large.summarise(2), [(1, 3), (2, 1)]);
    large.check(&request(4));
}

#[test]
fn a_summary_that_keeps_failing_is_given_up() {
    let mut large = pairs(2);
    for round in 1..=7 {
        discard(&mut large, id(1, 1));
        assert_eq!(large.summarise(2).is_empty(), round == 7);
    }

    let mut large = Large::new(Files, 9, 1);
    large.store.journal.reserve_side_file(segment(4), Summary(1), 0);
    assert_eq!(large.summarise(3), [(1, 1), (1, 7)]);
    large.check(&request(5));
    assert_eq!(large.visited(), [4, 5, 6]);
}

fn with_other_second_event() -> Large {
    Large::with(Files, 4, 1, |seq| event(if seq == 2 { 9 } else { seq }))
}

#[test]
fn a_view_takes_only_a_whole_summary_of_its_own_events() {
    let file = pairs(4).file(1, Summary(1)).clone();
    assert!(!with_other_second_event().offer(id(1, 1), &file));
    assert!(!Large::new(Files, 1, 1).offer(id(1, 1), &file), "the second segment can still grow");

    let mut large = Large::new(Files, 4, 1);
    assert!(!large.offer(id(1, 3), &file));
    assert!(!large.offer(id(2, 1), &file));
    assert!(!large.offer(id(1, 1), &file[..1_024]));
    for at in (0..50).chain([511]) {
        let mut changed = file.clone();
        changed[at] ^= 1;
        assert!(!large.offer(id(1, 1), &changed), "{at}");
    }
    assert!(large.offer(id(1, 1), &file));
    assert!(!large.offer(id(1, 1), &file), "it has this one already");
}

/// Changes one number of a head, and corrects the checksum as `FORMAT.md` defines it.
fn with_number(file: &[u8], position: usize, number: u64) -> Vec<u8> {
    let mut file = file.to_vec();
    file[8 * position..][..8].copy_from_slice(&number.to_le_bytes());
    let checksum = crc32c::crc32c(&[&file[..48], &[0; 8], &file[..508]].concat());
    file[508..512].copy_from_slice(&checksum.to_le_bytes());
    file
}

#[test]
fn all_summaries_of_a_view_have_one_key_and_a_possible_shape() {
    let mut source = pairs(4);
    let mut large = Large::new(Files, 4, 1);
    let first = source.file(1, Summary(1));
    assert!(!large.offer(id(1, 1), &with_number(first, 0, u64::from_le_bytes(*b"SLSU\x03\0\0\0"))));
    assert!(!large.offer(id(3, 1), &with_number(&with_number(first, 1, 3), 2, u64::MAX)));
    assert!(large.offer(id(1, 1), &with_number(first, 3, 99)));
    assert!(!large.offer(id(1, 3), source.file(3, Summary(1))));
    large.summarise(2);
    assert_eq!(large.file(1, Summary(2))[24..32], 99_u64.to_le_bytes());
}

#[test]
fn a_summary_of_segments_in_version_1_rules_out_parts_until_their_filters_are_in_memory() {
    let mut file = pairs(2).file(1, Summary(1)).clone();
    file = with_number(&file, 0, u64::from_le_bytes(*b"SLSU\x01\0\0\0"));
    forge_blocks(&mut file, |content| {
        // Each segment has one event, so the number in a place is that of its part.
        let places = Vec::from_iter(content[4..].as_chunks::<16>().0.iter().take(content[0].into()).copied());
        content.fill(0);
        for (at, places) in places.chunk_by(|a, b| a[..5] == b[..5]).enumerate() {
            content[0] += 1;
            content[4 + 7 * at..][..5].copy_from_slice(&places[0][..5]);
            content[9 + 7 * at] = places.iter().fold(0, |parts, place| parts | 1 << place[5]);
        }
    });

    let mut large = Large::new(Files, 2, 1);
    assert!(large.offer(id(1, 1), &file));
    for (tiers, summary_reads) in [(0, 1), (4, 0)] {
        large.load_tiers(tiers);
        assert_eq!(large.select(&request(2), Oldest), [2]);
        assert_eq!((large.summary_reads(), large.visited()), (summary_reads, vec![2]));
    }
}

#[test]
fn the_bytes_of_version_1_stay_the_same() {
    assert_eq!(crc32fast::hash(pairs(4).file(1, Summary(2))), 322_957_626);
}

#[test]
fn a_summary_is_not_made_from_the_index_of_other_events() {
    let other = with_other_second_event();
    let builder = Large::new(Files, 4, 1).store.journal.summary_builder(2).unwrap();
    assert!(builder.with_indexes(|segment| other.index_of(segment.id())).is_none());
}

#[test]
fn a_rebuild_that_finds_other_events_ends_the_summaries_of_its_segment() {
    let mut large = pairs(4);
    let other = with_other_second_event();
    large.store.disk = other.store.disk;
    large.events = other.events;
    for first in [2, 3] {
        large.file(first, Index).clear();
    }
    // No summary knows the domains, so this needs each index.
    large.check(&Filter::all().domain(9).into());
    large.check(&request(9));
    assert_eq!(large.summarise(2), [(1, 1), (2, 1)]);
}

#[test]
fn a_trim_ends_the_summaries_that_begin_with_its_segments() {
    let mut large = pairs(8);
    for (first, summary_reads, visited) in [(2, 2, vec![2]), (3, 2, vec![]), (5, 1, vec![])] {
        large.store.journal.trim_to(Seq::new(first));
        large.store.run();
        assert_eq!(large.summarise(2), []);
        large.check(&request(0));
        assert_eq!((large.summary_reads(), large.visited()), (summary_reads, visited));
    }
}

#[test]
fn the_first_summary_of_a_trimmed_journal_outlasts_some_further_trims() {
    let mut large = Large::new(Files, 10, 1);
    large.store.journal.trim_to(Seq::new(2));
    assert_eq!(large.summarise(6), [(1, 5)]);
}

#[test]
fn a_trimmed_journal_with_few_segments_gets_no_first_summary() {
    for (first, written) in [(1, vec![(1, 1)]), (2, vec![])] {
        let mut large = Large::new(Files, 5, 1);
        large.store.journal.trim_to(Seq::new(first));
        large.store.run();
        assert_eq!(large.summarise(16), written);
    }
}

#[test]
fn a_tier_is_due_after_one_read_for_each_of_its_kibibytes() {
    let mut large = Large::new(Files, 1, 1_000);
    let mut lens = Vec::new();
    for _ in 0..3 {
        let load = large.store.journal.plan_index_memory(usize::MAX).unwrap();
        // The request has whole blocks, and their checksums.
        let kibibytes = load.request().len.div_ceil(1_024) as u64;
        assert!(load.is_due_after(kibibytes) && load.is_due_after(u64::MAX));
        assert!(!load.is_due_after(kibibytes.saturating_sub(3)));
        lens.push(kibibytes);
        large.load_tiers(1);
    }
    assert!(lens.iter().any(|kibibytes| *kibibytes > 10), "{lens:?}");
}

#[test]
fn the_cache_takes_the_offsets_before_the_filters_that_a_summary_replaces() {
    let mut large = pairs(3);
    let mut order = Vec::new();
    while let Some(mut load) = large.store.journal.plan_index_memory(usize::MAX) {
        order.push(load.request().segment.0.get());
        assert!(order.len() <= 9);
        load.handle_read(&large.read(Index, load.request())).unwrap();
        large.store.journal.add_tier(load);
    }
    assert_eq!(order, [3, 3, 3, 2, 1, 2, 1, 2, 1]);

    let needed = large.store.view().index_file_bytes();
    for (bytes_max, summary_reads) in [(needed, 0), (needed - 1, 1)] {
        assert!(large.store.journal.plan_index_memory(bytes_max).is_none());
        large.check(&request(1));
        assert_eq!((large.summary_reads(), large.visited()), (summary_reads, vec![]));
    }
}

#[test]
fn a_summary_whose_last_block_overflows_is_not_used() {
    let key = u64::from_le_bytes(pairs(2).file(1, Summary(1))[24..32].try_into().unwrap());
    let hasher = siphasher::sip::SipHasher13::new_with_keys(key, 0);
    let names = (0..u64::MAX).map(|number| number.to_string());
    let mut in_last_home = names.filter(|name| hasher.hash(name.as_bytes()) > u64::MAX / 64 * 63);
    // The last home and the 24 spare blocks have room for 775 entries.
    let tags = [(); 30].map(|()| Vec::from_iter(in_last_home.by_ref().take(50)));
    let event = |seq: u64| OwnedDraft::new("t", "/", "").tagged(&tags[usize::try_from(seq).unwrap() - 1]);
    let mut large = Large::with(Files, 2, 10, event);

    let builder = large.store.journal.summary_builder(2).unwrap();
    let builder = builder.with_indexes(|segment| large.index_of(segment.id())).unwrap();
    let (_, blocks) = builder.encode(&|_| Bytes::new());
    assert!(!large.offer(builder.id(), &Vec::from_iter(blocks).concat()));
}
