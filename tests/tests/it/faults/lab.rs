//! A simulated disk with one journal. Nothing runs in the background: a test performs each step.

use std::collections::BTreeMap;
use std::sync::Arc;

use strandline::core::base::Monotonic;
use strandline::core::storage::{Accepted, AppendError, RecoveryError, Refusal, ScanOptions, Verdict};
use strandline::core::verdict::Diagnosis;
use strandline::core::{
    Completion, Config, JournalName, Output, ReadUpTo, RecordFraming, Report, SegmentId, Seq, Timestamp,
};
use strandline::disk::{DiskFile, ListingError, recover};
use strandline::maintenance::{Inspection, Target};
use strandline::tools::{files_of, inspect_on};
use strandline::{Access, Disk, Performer, ReadStep, core};
use strandline_sim::disk::{DiskState, SimDisk, Survivors};

pub(crate) const JOURNAL: &str = "events";

/// A simulated disk.
pub(crate) struct Lab {
    pub(crate) disk: SimDisk,
}

/// An open journal on the disk of a [`Lab`].
pub(crate) struct Open {
    pub(crate) core: core::Journal<RecordFraming>,
    pub(crate) report: Report,
    performer: Performer,
    now: u64,
}

pub(crate) fn config() -> Config {
    Config { preallocate_bytes: 0, ..Config::new(42, Timestamp::from_millis(1_000)) }
}

pub(crate) fn name() -> JournalName {
    JournalName::parse(JOURNAL).unwrap()
}

/// Returns the file name of the segment that starts with record `first`.
pub(crate) fn file(first: u64) -> String {
    name().segment_file(SegmentId(Seq::new(first)))
}

impl Lab {
    pub(crate) fn new() -> Self {
        Self { disk: SimDisk::new(512) }
    }

    pub(crate) fn from(state: DiskState) -> Self {
        Self { disk: SimDisk::from_state(state) }
    }

    /// Creates a journal with these commits. A commit is a list with the payload length of each record. The
    /// journal is not closed, as after a process kill.
    pub(crate) fn with_commits(config: Config, commits: &[&[usize]]) -> Self {
        let lab = Self::new();
        let mut open = lab.open(config);
        for commit in commits {
            open.commit(commit);
        }
        lab
    }

    pub(crate) fn try_open(&self, config: Config) -> Result<Open, RecoveryError> {
        let performer = Performer::new(Arc::new(self.disk.clone()), name());
        let listing = match files_of(&self.disk, &name()) {
            Ok(files) => files.listing,
            // The simulated machine crashed before the files were listed.
            Err(ListingError::Io(failure)) => {
                let (step, segment) = ("list", SegmentId(Seq::ZERO));
                return Err(RecoveryError::Failed { step, segment, failure });
            }
            Err(other) => panic!("{other}"),
        };
        let (core, report) = recover(&performer, config, listing)?;
        Ok(Open { core, report, performer, now: 0 })
    }

    pub(crate) fn open(&self, config: Config) -> Open {
        self.try_open(config).unwrap()
    }

    /// Opens the journal and returns its refusal. Checks that no file changed, and that an inspection returns
    /// the same refusal.
    pub(crate) fn refusal(&self, config: Config) -> Refusal {
        let before = self.files();
        let refusal = match self.try_open(config) {
            Err(RecoveryError::Refused { refusal, .. }) => refusal,
            Err(other) => panic!("{other}"),
            Ok(open) => panic!("the journal was not refused: {:?}", open.report),
        };
        assert_eq!(self.files(), before, "the refusal changed a file");
        assert_eq!(
            self.inspect().report.verdict,
            Verdict::Refused(refusal),
            "the inspection returned a different verdict"
        );
        refusal
    }

    /// Returns the diagnosis, segment and offset of a refusal because of corruption.
    pub(crate) fn corruption(&self) -> (Diagnosis, u64, u64) {
        match self.refusal(config()) {
            Refusal::Corrupt { segment, offset, diagnosis: row, .. } => (row, segment.0.get(), offset),
            other => panic!("{other}"),
        }
    }

    pub(crate) fn inspect(&self) -> Inspection<RecordFraming> {
        inspect_on(Arc::new(self.disk.clone()), Target::Journal(name()), ScanOptions::default()).unwrap()
    }

    /// Returns all valid records, as an offline reader reads them.
    pub(crate) fn records(&self) -> Vec<(u64, Vec<u8>)> {
        let mut reader = self.inspect().reader(Seq::ZERO, ReadUpTo::Written);
        let mut records = Vec::new();
        loop {
            match reader.next_batch().unwrap() {
                ReadStep::Records(batch) => {
                    records.extend(batch.records().map(|r| (r.seq.get(), r.payload.to_vec())));
                }
                ReadStep::Trimmed { .. } => {}
                ReadStep::Closed => return records,
                step => panic!("an offline reader returned {step:?}"),
            }
        }
    }

    /// Returns the sequence numbers of all valid records.
    pub(crate) fn seqs(&self) -> Vec<u64> {
        self.records().into_iter().map(|(seq, _)| seq).collect()
    }

    pub(crate) fn files(&self) -> BTreeMap<String, Vec<u8>> {
        self.disk.state().files().map(|(name, bytes)| (name.to_owned(), bytes.to_vec())).collect()
    }

    pub(crate) fn bytes(&self, name: &str) -> Vec<u8> {
        self.disk.state().file(name).unwrap().to_vec()
    }

    /// Creates or replaces a file durably, as another program could.
    pub(crate) fn put(&self, name: &str, bytes: &[u8]) {
        let _ = self.disk.remove(name);
        let file = self.disk.create(name).unwrap();
        write(&self.disk, &file, bytes);
        self.disk.sync(&file).unwrap();
        self.disk.sync_directory().unwrap();
    }

    /// Changes the content of a file durably.
    pub(crate) fn edit(&self, name: &str, change: impl FnOnce(&mut Vec<u8>)) {
        let mut bytes = self.bytes(name);
        change(&mut bytes);
        let file = self.disk.open(name, Access::ReadWrite).unwrap();
        self.disk.set_len(&file, 0).unwrap();
        write(&self.disk, &file, &bytes);
        self.disk.sync(&file).unwrap();
    }

    pub(crate) fn flip(&self, name: &str, offset: usize) {
        self.edit(name, |bytes| bytes[offset] ^= 1);
    }

    /// Returns the disk after a power loss. `survivors` selects the unsynced changes that are still there.
    pub(crate) fn power_loss(&self, survivors: Survivors) -> Self {
        Self::from(self.disk.state().power_loss(survivors))
    }

    /// Returns the disk after a process kill, which keeps all written bytes.
    pub(crate) fn kill(&self) -> Self {
        Self::from(self.disk.state())
    }
}

impl Open {
    pub(crate) fn append(&mut self, payload: &[u8]) -> Result<Accepted, AppendError> {
        self.core.append(Timestamp::from_millis(2_000), payload)
    }

    /// Appends records with payloads of these lengths. Each payload is filled with a byte that depends on the
    /// sequence number. Then performs all effects.
    pub(crate) fn commit(&mut self, lens: &[usize]) -> Vec<Output> {
        for len in lens {
            let fill = self.core.next_seq().get().to_le_bytes()[0] | 0x80;
            self.append(&vec![fill; *len]).unwrap();
        }
        self.drain()
    }

    /// Performs all effects that the journal requests. Returns its other outputs.
    pub(crate) fn drain(&mut self) -> Vec<Output> {
        let mut outputs = Vec::new();
        while let Some(output) = self.core.poll_output() {
            match output {
                Output::Effect { id, effect } => {
                    let result = self.performer.perform(&effect);
                    self.core.handle_completion(Completion { id, result });
                }
                other => outputs.push(other),
            }
        }
        outputs
    }

    /// Advances the clock so far that an idle journal writes a mark, which states the durable records.
    /// Returns the outputs of the journal.
    pub(crate) fn idle(&mut self) -> Vec<Output> {
        let mut outputs = Vec::new();
        for _ in 0..2 {
            self.now += 1_000;
            self.core.tick(Monotonic::from_millis(self.now));
            outputs.extend(self.drain());
        }
        outputs
    }

    pub(crate) fn close(mut self) {
        self.core.close();
        assert_eq!(self.drain().last(), Some(&Output::Closed));
    }

    pub(crate) fn durable_end(&self) -> u64 {
        self.core.view().durable_end().get()
    }
}

fn write(disk: &SimDisk, file: &DiskFile, mut bytes: &[u8]) {
    let mut offset = 0;
    while !bytes.is_empty() {
        let written = disk.write_at(file, offset, bytes).unwrap();
        bytes = &bytes[written..];
        offset += written as u64;
    }
}
