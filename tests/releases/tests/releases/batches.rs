//! The stored directories of format version 3 keep their atomic batches.

use strandline::{Config, Directory, Journal, Seq, Verdict};
use strandline_core::storage::EventDraft;
use strandline_core::{EventFraming, Framing, RecordFraming};

use crate::place::{Place, json_lines};
use crate::stored::WRITER_OF_BATCHES;

/// The lengths of the batches that `write/batches.rs` appends.
const LENGTHS: [u64; 10] = [1, 1, 2, 3, 1, 4, 2, 1, 2, 3];

fn assert_continues<F: Framing>(directory: &Directory, name: &str, is_torn: bool, draft: F::Draft<'_>) {
    let (journal, report) = Journal::<F>::open_with(directory, name, Config::default()).unwrap();
    assert_eq!(matches!(report.verdict, Verdict::TornTail(_)), is_torn, "{report:?}");
    let end = report.first.get() + LENGTHS[..LENGTHS.len() - usize::from(is_torn)].iter().sum::<u64>();
    assert_eq!(journal.append_atomic(&[draft, draft]).unwrap(), Seq::new(end)..Seq::new(end + 2));
    journal.close().unwrap();
}

#[test]
fn journals_with_batches_continue_after_their_last_whole_batch() {
    [WRITER_OF_BATCHES, "648618e7", "fcdb7779"].map(Place::with_data).iter().for_each(continue_journals);
}

fn continue_journals(place: &Place) {
    for name in ["version-3", "version-2-to-3", "torn-batch"] {
        let (directory, is_torn) = (Directory::open(place.path(name)).unwrap(), name == "torn-batch");
        assert_continues::<RecordFraming>(&directory, "records", is_torn, b"new");
        assert_continues::<EventFraming>(
            &directory,
            "event-journal",
            is_torn,
            EventDraft::new("t", "/", b"1"),
        );
        place.run(&format!("strandline verify {name}"));
    }
}

#[test]
fn a_copy_ends_only_between_stored_batches() {
    [WRITER_OF_BATCHES, "648618e7", "fcdb7779"]
        .map(Place::with_data)
        .iter()
        .for_each(restore_until_each_event);
}

fn restore_until_each_event(place: &Place) {
    let mut end = 0;
    place.run("strandline backup version-2-to-3 --to backup");
    for len in LENGTHS {
        for last in end + 1..=end + len {
            place.run(&format!("strandline restore backup --to copy-{last} --until {last}"));
            let copied =
                json_lines(&place.run(&format!("strandline cat copy-{last} --journal event-journal")));
            assert_eq!(copied.len() as u64, if last == end + len { last } else { end });
        }
        end += len;
    }
}
