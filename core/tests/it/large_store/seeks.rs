//! A reader begins near its first record, even in a segment that the opening has not read.

use strandline_core::base::Verify;
use strandline_core::directory::{Accepts, Intent, Opening, Survey};
use strandline_core::storage::side::IndexHome::{Files, Memory};
use strandline_core::storage::{ScanOptions, ScanStep};
use strandline_core::{Cursor, CursorStep, EventFraming, JournalName, ReadUpTo, Scan};

use super::*;
use crate::store::run_recovery;

/// Returns a sealed segment of 300 events and about 300 KiB, and a last one.
fn long_segments(home: IndexHome) -> Large {
    Large::with(home, 1, 300, |_| OwnedDraft::new("t", "/", vec![0; 1_000]))
}

impl Large {
    /// Opens the journal again, with the index file of its first segment.
    fn reopen(&mut self) {
        let config = Config { verify: Verify::Quick, ..uncached() };
        let index_events = Some(config.salt_seed);
        let options = ScanOptions { verify: config.verify, index_events, ..ScanOptions::default() };
        let mut step = Scan::start(self.store.disk.listing(), options);
        if let ScanStep::Read(_, scan) = &mut step {
            scan.add_stored(IndexFile::of_bytes(self.file(1, SideFile::Index), Files).unwrap());
        }
        let (mut view, mut report) = loop {
            match step {
                ScanStep::Done(view, report) => break (view, report),
                ScanStep::Read(read, scan) => step = scan.resume(Ok(&self.store.read(read))),
            }
        };

        let disk = &mut self.store.disk;
        let mut survey = Survey::new(JournalName::parse("a").unwrap(), disk.listing(), None);
        survey.add_scan(&mut view, &mut report, config.verify);
        let opening = Opening::plan::<EventFraming>(&survey, &[], &config, Intent::new(Accepts::Everything));
        self.store.journal = run_recovery(disk, opening.unwrap().recover(config, *view, *report));
    }

    /// Returns the offset at which a reader of this event begins.
    fn read_start(&self, seq: u64) -> u64 {
        match Cursor::new(Seq::new(seq), ReadUpTo::Durable).poll(self.store.view()) {
            CursorStep::Read(read) => read.offset,
            _ => panic!("event {seq} needs a read"),
        }
    }
}

#[test]
fn one_load_lets_each_reader_of_a_segment_begin_within_64_kibibytes_of_its_event() {
    let exact = long_segments(Memory);
    let mut large = long_segments(Files);
    large.reopen();
    assert_eq!(large.read_start(290), exact.read_start(1));
    for with_known_offset in [1, 400] {
        assert!(large.store.view().plan_seek(Seq::new(with_known_offset)).is_none());
    }

    let mut load = large.store.view().plan_seek(Seq::new(290)).unwrap();
    load.handle_read(&large.read(SideFile::Index, load.request())).unwrap();
    large.store.journal.add_seek_points(load);
    let mut starts = Vec::new();
    for seq in 1..300 {
        let start = large.read_start(seq);
        assert!((start..start + 64 * 1_024).contains(&exact.read_start(seq)), "event {seq}");
        assert!(large.store.view().plan_seek(Seq::new(seq)).is_none());
        starts.push(start);
    }
    starts.dedup();
    assert_eq!(starts, [1, 61, 121, 181, 241].map(|seq| exact.read_start(seq)), "only a few offsets stay");
}
