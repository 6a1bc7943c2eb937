//! An opening skips only the events of an index that is bound to its segment.

use std::time::Duration;

use super::*;

const LITTLE: u64 = 64_000;

/// Returns the bytes that a writer reads to open the store and to load an account.
fn bytes_to_load(bank: &Bank) -> u64 {
    bank.take_bytes_read();
    let store = bank.open();
    assert_eq!(load(&store, account()), events_of_account(EVENTS));
    store.close().unwrap();
    bank.take_bytes_read()
}

fn rewrite(path: &PathBuf) {
    fs::write(path, fs::read(path).unwrap()).unwrap();
}

#[test]
fn after_a_copy_without_times_only_the_first_opening_reads_the_events() {
    let bank = Bank::new();
    bank.files("seg").iter().chain(&bank.files("index")).for_each(rewrite);
    assert!(bytes_to_load(&bank) > 1_000 * EVENTS);
    assert!(bytes_to_load(&bank) < LITTLE);
}

#[test]
fn replacing_either_file_makes_an_opening_read_only_that_segment() {
    let bank = Bank::new();
    for extension in ["seg", "index"] {
        let file = fs::File::options().write(true).open(&bank.files(extension)[0]).unwrap();
        file.set_modified(file.metadata().unwrap().modified().unwrap() + Duration::from_secs(1)).unwrap();
        assert!((SEGMENT_BYTES / 2..2 * SEGMENT_BYTES).contains(&bytes_to_load(&bank)));
        assert!(bytes_to_load(&bank) < LITTLE);
    }
}

#[test]
fn a_reader_begins_near_its_event_after_a_quick_opening() {
    let bank = Bank::new();
    let journal = EventJournal::open_with(&bank.directory(), "event-journal", Config::default()).unwrap().0;
    for seq in [1_800, 1_700, 3_600] {
        bank.take_bytes_read();
        let event = journal.events(Seq::new(seq)..).next().unwrap().unwrap();
        assert_eq!(event.seq().get(), seq);
        let bytes = bank.take_bytes_read();
        assert!(bytes < SEGMENT_BYTES / 4, "{bytes} bytes for event {seq}");
    }
}
