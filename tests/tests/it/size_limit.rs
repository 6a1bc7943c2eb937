//! A plain journal at its size limit.

use strandline::{AppendError, Config, Directory, EventDraft, EventJournal, Seq};
use strandline_testkit::wait_until;

fn limited() -> Config {
    Config { segments_bytes_max: 4_000, ..Config::default() }
}

#[test]
fn a_full_journal_accepts_events_after_a_trim_and_closes() {
    for (len, keeps_half) in (0..60).map(|n| (10 + 3 * n, n % 2 == 0)) {
        let (journal, _) = EventJournal::open_with(&Directory::in_memory(), "a", limited()).unwrap();
        let append = || journal.append(EventDraft::new("t", "/s", &vec![1; len]));
        for _ in 0..3 {
            append().unwrap();
            assert_eq!(std::iter::repeat_with(append).find_map(Result::err), Some(AppendError::NoSpace));
            let (first, end) = (journal.first().get(), journal.next_seq().get());
            journal.trim_to(Seq::new(if keeps_half { first.midpoint(end) } else { end })).unwrap();
        }
        journal.close().unwrap();
    }
}

#[test]
fn a_close_refuses_the_events_that_wait_for_room() {
    let config = Config { waits_for_room: true, ..limited() };
    let (journal, _) = EventJournal::open_with(&Directory::in_memory(), "a", config).unwrap();
    let ticket = journal.append_nowait(EventDraft::new("t", "/s", &[1; 5_000])).unwrap();
    let close = std::thread::spawn(move || journal.close());
    wait_until("the close returns", || close.is_finished());
    assert_eq!((close.join().unwrap(), ticket.wait()), (Ok(()), Err(AppendError::NoSpace)));
}
