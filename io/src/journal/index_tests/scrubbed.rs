//! A running journal finds the corruption that nobody reads.

use std::time::Duration;

use super::*;

/// Starts the scrubber early, and waits for its report.
fn scrubbed(journal: &EventJournal) -> u64 {
    assert_eq!(journal.corrupt_event(), None);
    let shared = journal.shared();
    assert!(shared.lock().housekeeping.shifts.cancel_timer(), "the opening has set a timer");
    shared.scrub_after(0);
    for _ in 0..12_000 {
        if let Some(seq) = journal.corrupt_event() {
            return seq.get();
        }
        std::thread::sleep(Duration::from_millis(10));
    }
    panic!("the scrubber reports nothing");
}

/// Changes a file, but not its time.
fn change(path: &PathBuf, change: impl FnOnce(&mut Vec<u8>)) {
    let time = fs::metadata(path).unwrap().modified().unwrap();
    let mut bytes = fs::read(path).unwrap();
    change(&mut bytes);
    fs::write(path, bytes).unwrap();
    fs::File::options().write(true).open(path).unwrap().set_modified(time).unwrap();
}

#[test]
fn a_corrupt_event_in_an_old_segment_is_reported_and_appends_continue() {
    let bank = Bank::new();
    change(&bank.files("seg")[1], |bytes| {
        let at = bytes.windows(6).position(|text| text == b"<2500>").unwrap();
        bytes[at] ^= 1;
    });
    let store = bank.open();
    assert_eq!(scrubbed(store.journal().unwrap()), 2_501 - BATCH, "the first event of the batch");
    store.append(&[event(EVENTS + 1)]).unwrap();
    store.close().unwrap();
}
