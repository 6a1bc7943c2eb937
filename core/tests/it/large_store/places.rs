//! A summary lists the events of a rare text, and a selection reads them without an index.

use strandline_core::storage::Condition;
use strandline_core::storage::side::IndexHome::Files;
use strandline_core::storage::side::SideFile::Summary;

use super::*;

const ENTRY_LEN: usize = 16;

/// Returns 40 events in four segments with one summary, and a last segment. These events have the tag `x`.
fn with_tag(tagged: &[u64]) -> Large {
    let draft = |seq| if tagged.contains(&seq) { event(seq).tag("x") } else { event(seq) };
    let mut large = Large::with(Files, 4, 10, draft);
    assert_eq!(large.summarise(4), [(1, 1)]);
    large
}

/// Changes the entries of a tag.
fn forge(large: &mut Large, tag: &str, change: impl Fn(&mut [u8])) {
    let file = large.file(1, Summary(1));
    let hash = hash_of(file, tag);
    let mut changed = 0;
    forge_blocks(file, |content| {
        for entry in content[4..].as_chunks_mut::<ENTRY_LEN>().0.iter_mut().filter(|it| it[..5] == hash) {
            change(entry);
            changed += 1;
        }
    });
    assert!(changed > 0);
}

fn entry_of(large: &mut Large, tag: &str) -> Vec<u8> {
    let entry = std::cell::RefCell::new(Vec::new());
    forge(large, tag, |found| *entry.borrow_mut() = found.to_vec());
    entry.take()
}

#[test]
fn up_to_sixteen_events_are_found_without_an_index() {
    for (count, visited) in [(1, vec![]), (16, vec![]), (17, vec![1, 11, 21, 31])] {
        let mut large = with_tag(&Vec::from_iter((1..=count).map(|number| 2 * number)));
        large.check(&Query::tagged("x"));
        assert_eq!(large.visited(), visited, "{count} events");
    }
}

#[test]
fn each_combination_of_rare_and_frequent_texts_gives_the_answer_of_a_scan() {
    let mut large = with_tag(&Vec::from_iter(5..=35));
    let tags = ["x", "account:3", "account:4", "request:17", "request:3", "request:44", "absent"];
    for first in tags {
        for second in tags {
            large.check(&Query::tagged(first).tag(second));
            large.check(&Query::tagged(first).or(Query::tagged(second)));
            let of_type = Query::of(strandline_core::storage::Filter::all().event_type("t1"));
            large.check(&of_type.tag(first).or(Query::tagged(second).tag("x")));
        }
    }
}

#[test]
fn a_selection_with_limits_needs_no_index_either() {
    let mut large = with_tag(&[7, 18, 25, 33]);
    let mut cursor = large.cursor(&Query::tagged("x"));
    cursor.after(Seq::new(7));
    cursor.before(Seq::new(33));
    assert_eq!(numbers(&large.frames(cursor, Oldest).unwrap()), [18, 25]);
    assert_eq!(large.visited(), [0; 0]);
}

#[test]
fn a_place_leads_to_the_same_read_as_an_index() {
    let (mut listed, mut indexed) = (with_tag(&[]), Large::new(Files, 4, 10));
    for seq in [1, 7, 10, 11, 40] {
        for large in [&mut listed, &mut indexed] {
            assert_eq!(large.select(&request(seq), Oldest), [seq]);
        }
        assert_eq!(listed.event_reads, indexed.event_reads);
    }
}

#[test]
fn a_listed_event_is_read_only_if_its_segment_has_the_frequent_tag_too() {
    let mut large = with_tag(&Vec::from_iter(11..=30));
    for seq in 1..=40 {
        let expected = Vec::from_iter((11..=30).contains(&seq).then_some(seq));
        for query in [request(seq).tag("x"), Query::tagged("x").tag(&format!("request:{seq}"))] {
            assert_eq!(large.select(&query, Oldest), expected);
            assert_eq!((large.event_reads.len(), large.visited()), (expected.len(), vec![]), "{query:?}");
        }
    }
}

#[test]
fn filters_in_memory_replace_a_summary_for_a_condition_but_not_for_a_selection() {
    let mut large = with_tag(&[7]);
    // These are the offsets and the filters of each segment.
    large.load_tiers(8);
    assert_eq!(large.select(&Query::tagged("x"), Oldest), [7]);
    assert_eq!((large.summary_reads(), large.visited()), (1, vec![]));

    large.needs.clear();
    let sealed = large.store.journal.view_to_search().shared_sealed().unwrap().clone();
    let condition = Condition::unmatched(request(0), Seq::ZERO);
    let searched = condition.searched_in(&sealed, |need| Some(large.serve(need))).unwrap().unwrap();
    assert_eq!(searched.check(large.store.view()), Ok(()));
    assert_eq!(large.needs, []);
}

#[test]
fn a_place_after_the_last_of_sixteen_parts_is_ignored() {
    let mut large = Large::new(Files, 16, 1);
    large.summarise(16);
    forge(&mut large, "request:3", |entry| entry[5] = 16);
    assert_eq!(large.select(&request(3).or(request(17)), Oldest), [17]);
}

#[test]
fn an_event_of_another_text_with_the_same_hash_is_not_returned() {
    let mut large = with_tag(&[7]);
    let other = entry_of(&mut large, "request:23");
    forge(&mut large, "x", |entry| entry[5..].copy_from_slice(&other[5..]));
    for end in [Oldest, Newest] {
        assert_eq!(large.select(&Query::tagged("x"), end), [0; 0]);
    }
}

#[test]
fn the_indexes_decide_if_a_place_has_no_valid_event() {
    let mut large = with_tag(&[7, 18, 33, 45]);
    forge(&mut large, "x", |entry| entry[9] ^= 1);
    large.check(&Query::tagged("x"));
    assert_eq!(large.visited(), [1, 11, 31]);
}

#[test]
fn a_corrupt_listed_event_fails_the_selection() {
    let mut large = with_tag(&[7]);
    let offset = u32::from_le_bytes(entry_of(&mut large, "x")[9..13].try_into().unwrap());
    large.store.disk.files.get_mut(&segment(1)).unwrap()[offset as usize + 20] ^= 1;
    let error = large.try_select(&Query::tagged("x"), Oldest).unwrap_err();
    assert!(matches!(error, ReadError::Corrupt { expected, .. } if expected.get() == 7), "{error}");
    large.check(&request(8));
}

#[test]
fn the_bytes_of_version_2_stay_the_same() {
    assert_eq!(crc32fast::hash(with_tag(&[7, 18]).file(1, Summary(1))), 2_609_170_066);
}
