//! The same store in many short segments.

use strandline_core::JournalName;
use strandline_core::storage::{SelectionCursor, SelectionEnd};

use super::*;
use crate::tools::IndexedInspection;

/// These events fill 32 segments, and begin another one.
const LAST: u64 = 3_250;

fn bank_with_summaries() -> Bank {
    let bank = Bank { root: tempfile::tempdir().unwrap(), bytes_read: Arc::default() };
    let config =
        Config { verify: Verify::Quick, segment_bytes: 120_000, preallocate_bytes: 0, ..Config::default() };
    let store = EventStore::open_with(&bank.directory(), config).unwrap();
    fill(&store, 1..LAST + 1);
    store.close().unwrap();
    assert_eq!(bank.files("summary-1").len(), 2);
    bank
}

#[test]
fn a_free_name_costs_a_writer_and_a_reader_a_few_blocks() {
    let bank = bank_with_summaries();
    bank.remove("summary-1");
    let store = bank.open();
    bank.take_bytes_read();
    store.append_if(Query::tagged("free"), &[event(LAST + 1)]).unwrap();
    assert!(bank.take_bytes_read() <= 4 * 512);
    store.append_if(Query::tagged("request:9"), &[event(LAST + 2)]).unwrap_err();
    store.close().unwrap();
    drop(store);

    let disk = Arc::clone(bank.directory().disk());
    let name = JournalName::parse("event-journal").unwrap();
    let mut reader =
        IndexedInspection::new(Arc::clone(&disk), name, Verify::Quick, 1).unwrap().refresh(disk).unwrap();
    let cursor = SelectionCursor::new(Query::tagged("free"), &reader.inspection.view);
    bank.take_bytes_read();
    assert_eq!(reader.select(cursor, SelectionEnd::Oldest).count(), 0);
    assert!(bank.take_bytes_read() <= 4 * 512);
}

#[test]
fn an_index_that_fits_into_the_cache_replaces_the_reads_of_summaries() {
    let bank = bank_with_summaries();
    let store = bank.open();
    store.journal().unwrap().set_index_cache_bytes(1 << 20);
    let mut bytes_of_searches = std::iter::repeat_with(|| {
        bank.take_bytes_read();
        assert!(load(&store, Query::tagged("free")).is_empty());
        bank.take_bytes_read()
    });
    assert!(bytes_of_searches.next() > Some(0));
    assert!(bytes_of_searches.take(5_000).any(|bytes| bytes == 0));

    for seq in 1..=LAST {
        assert_eq!(load(&store, Query::tagged(&format!("request:{seq}"))), [seq]);
    }
}

#[test]
fn a_corrupt_summary_is_written_again_and_a_trimmed_one_is_removed() {
    let bank = bank_with_summaries();
    let files = bank.files("summary-1");
    let sound = fs::read(&files[0]).unwrap();
    fs::write(&files[0], [&sound[..512], &vec![0; sound.len() - 512]].concat()).unwrap();
    let store = bank.open();
    assert_eq!(load(&store, account()), events_of_account(LAST));
    store.close().unwrap();
    drop(store);
    assert!(fs::read(&files[0]).unwrap() == sound);

    let store = bank.open();
    store.journal().unwrap().trim_to(Seq::new(101)).unwrap();
    store.close().unwrap();
    assert_eq!(bank.files("summary-1"), files[1..]);
}
