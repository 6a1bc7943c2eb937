//! Opens a journal of many segments without reading all of them. `tests/deep/run.sh large` runs this with
//! 20 GiB, and prints the times.

use std::time::Instant;

use strandline::maintenance::Target;
use strandline::{
    Config, Directory, EventDraft, EventFraming, EventJournal, ScanOptions, Seq, SyncPolicy, Timestamp,
    Verify, VerifyingReader,
};

const PAYLOAD_BYTES: u64 = 2_000;

#[test]
fn a_journal_opens_after_verifying_only_its_tail() {
    let gib = std::env::var("STRANDLINE_LARGE_GIB").ok().and_then(|gib| gib.parse::<u64>().ok());
    let (events, segment_bytes) = match gib {
        Some(gib) => ((gib << 30) / PAYLOAD_BYTES, Config::default().segment_bytes),
        None => (3_000, 1 << 20),
    };
    let root = tempfile::tempdir().unwrap();
    let directory = Directory::open(root.path()).unwrap();
    let open = |verify| {
        let sync = SyncPolicy::Never;
        let config = Config { segment_bytes, preallocate_bytes: 0, sync, verify, ..Config::default() };
        EventJournal::open_with(&directory, "event-journal", config).unwrap()
    };
    let payload = vec![b'7'; usize::try_from(PAYLOAD_BYTES).unwrap()];
    let (journal, _) = open(Verify::All);
    let time = |seq: u64| Timestamp::from_millis(i64::try_from(seq).unwrap());
    let draft = |seq| EventDraft::new("order", "/shop", &payload).at(time(seq));
    journal.append_all((1..=events).map(draft)).unwrap();
    journal.close().unwrap();
    drop(journal);
    if gib.is_some() {
        // Otherwise, the first sync would also wait for the gigabytes that this test has just written.
        assert!(std::process::Command::new("sync").status().unwrap().success());
    }
    let begun = Instant::now();
    let (journal, report) = open(Verify::Tail);
    let opened = begun.elapsed();
    assert_eq!((report.first, report.end), (Seq::new(1), Seq::new(events + 1)));
    assert!(report.segments.len() > 5);
    let (begun, middle) = (Instant::now(), Seq::new(events / 2));
    let event = journal.events(middle..).next().unwrap().unwrap();
    assert_eq!((event.seq(), event.payload()), (middle, &*payload));
    let read = begun.elapsed();
    let (begun, late) = (Instant::now(), events / 4 * 3);
    let (target, options) = (Target::Journal(journal.name().clone()), ScanOptions::default());
    let disk = std::sync::Arc::clone(directory.disk());
    let mut reader =
        VerifyingReader::<EventFraming>::start(disk, target, options, None, Some(time(late))).unwrap();
    assert_eq!(reader.first_since(time(late)), Some(Seq::new(late)));
    if let Some(gib) = gib {
        let found = begun.elapsed();
        let segments = report.segments.len();
        println!(
            "{gib} GiB in {segments} segments: opened in {opened:?}, an event in the middle read in {read:?}, \
             the first event since a time in {found:?}"
        );
    }
}
