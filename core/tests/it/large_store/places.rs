//! A summary lists the events of a rare text, and a selection reads them without an index.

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

/// Changes the entries of a tag, and corrects the checksums as `FORMAT.md` defines them.
fn forge(large: &mut Large, tag: &str, change: impl Fn(&mut [u8])) {
    let file = large.file(1, Summary(1));
    let hash = hash_of(file, tag);
    let stamp = crc32c::crc32c(&file[..48]);
    let mut changed = 0;
    for (number, block) in (0u64..).zip(file.as_chunks_mut::<512>().0).skip(1) {
        let (content, checksum) = block.split_last_chunk_mut().unwrap();
        for entry in content[4..].as_chunks_mut::<ENTRY_LEN>().0.iter_mut().filter(|it| it[..5] == hash) {
            change(entry);
            changed += 1;
        }
        let place = crc32c::crc32c_append(stamp, &number.to_le_bytes());
        *checksum = crc32c::crc32c_append(place, content).to_le_bytes();
    }
    assert!(changed > 0);
}

fn hash_of(file: &[u8], tag: &str) -> [u8; 5] {
    let key = u64::from_le_bytes(file[24..32].try_into().unwrap());
    let hash = siphasher::sip::SipHasher13::new_with_keys(key, 0).hash(tag.as_bytes());
    *(hash >> 24).to_le_bytes().first_chunk().unwrap()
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
