//! An in-memory disk, and steps that many tests share. The disk performs the effects of a journal, which are
//! the disk operations that the journal requests.

use std::collections::BTreeMap;

use bytes::Bytes;
use strandline_core::base::{EffectId, IoFailure, Monotonic};
use strandline_core::storage::{RecoveryError, ScanOptions, ScanStep};
use strandline_core::{
    Answer, Completion, Config, Cursor, CursorStep, Effect, Framing, Journal, Listing, Output, ReadRequest,
    ReadUpTo, Recovery, RecoveryStep, Report, Scan, SegmentFile, SegmentId, Seq, Timestamp, View,
};

/// Returns the failure of an effect, or `None` if the effect succeeds.
pub(crate) type Fault = Box<dyn FnMut(&Effect) -> Option<IoFailure>>;

/// The files of a journal, and the effects that were performed on them.
#[derive(Default)]
pub(crate) struct Disk {
    pub(crate) files: BTreeMap<SegmentId, Vec<u8>>,
    /// Copies of torn tails, the incomplete writes that recovery truncates. The key is the segment and the
    /// offset where the tail began.
    pub(crate) set_aside: BTreeMap<(SegmentId, u64), Vec<u8>>,
    /// All effects so far, including failed ones.
    pub(crate) log: Vec<Effect>,
    pub(crate) fault: Option<Fault>,
}

impl Disk {
    pub(crate) fn listing(&self) -> Listing {
        let file = |(id, bytes): (&SegmentId, &Vec<u8>)| SegmentFile { id: *id, len: bytes.len() as u64 };
        Listing::Segments(self.files.iter().map(file).collect())
    }

    pub(crate) fn perform(&mut self, effect: &Effect) -> Result<(), IoFailure> {
        self.log.push(effect.clone());
        if let Some(failure) = self.fault.as_mut().and_then(|fault| fault(effect)) {
            return Err(failure);
        }
        match effect {
            Effect::Create { segment, head, file_len } => {
                let mut bytes = head.to_vec();
                bytes.resize(usize::try_from(*file_len).unwrap(), 0);
                self.files.insert(*segment, bytes);
            }
            Effect::Preallocate { segment, from, to } => {
                let zeros = vec![0; usize::try_from(to - from).unwrap()];
                self.write(*segment, *from, &zeros);
            }
            Effect::Write { segment, offset, data } => self.write(*segment, *offset, data),
            Effect::Truncate { segment, len } => {
                self.files.get_mut(segment).unwrap().resize(usize::try_from(*len).unwrap(), 0);
            }
            Effect::SetAside { segment, offset, len } => {
                let bytes = self.slice(*segment, *offset, usize::try_from(*len).unwrap()).to_vec();
                self.set_aside.insert((*segment, *offset), bytes);
            }
            Effect::Remove { segment, .. } => {
                self.files.remove(segment);
            }
            Effect::Open { segment } => assert!(self.files.contains_key(segment)),
            Effect::Sync { .. } | Effect::SyncDirectory | Effect::RemoveTemporaries | Effect::Read(_) => {}
        }
        Ok(())
    }

    pub(crate) fn slice(&self, segment: SegmentId, offset: u64, len: usize) -> &[u8] {
        let file = &self.files[&segment];
        let start = usize::try_from(offset).unwrap().min(file.len());
        &file[start..file.len().min(start + len)]
    }

    /// Returns more reads than one pass over the files can need, so that a test can detect an endless loop. A
    /// pass needs at most two reads for each [`ReadRequest::LEN_MAX`] bytes, and a few more for each file.
    fn reads_max(&self) -> usize {
        let reads: usize = self.files.values().map(|file| 4 + file.len() / ReadRequest::LEN_MAX).sum();
        4 + 8 * reads
    }

    pub(crate) fn last_file(&mut self) -> &mut Vec<u8> {
        self.files.last_entry().unwrap().into_mut()
    }

    fn write(&mut self, segment: SegmentId, offset: u64, data: &[u8]) {
        let file = self.files.get_mut(&segment).unwrap();
        let start = usize::try_from(offset).unwrap();
        if file.len() < start + data.len() {
            file.resize(start + data.len(), 0);
        }
        file[start..start + data.len()].copy_from_slice(data);
    }
}

/// Returns settings with small segments, so that tests can fill them. Nothing is preallocated, so the files
/// contain no unused zeros.
pub(crate) fn small(version: u8) -> Config {
    Config {
        version,
        segment_bytes: 1 << 20,
        preallocate_bytes: 0,
        ..Config::new(7, Timestamp::from_millis(1_000))
    }
}

pub(crate) fn open<F: Framing>(
    disk: &mut Disk,
    config: Config,
) -> Result<(Box<Journal<F>>, Box<Report>), RecoveryError> {
    let mut step = Recovery::<F>::start(config, disk.listing());
    // Recovery reads the files once, and then reads and rewrites their end. It needs a few more steps before
    // and after that.
    let mut steps = 16 + 2 * disk.reads_max();
    loop {
        match step {
            RecoveryStep::Done(journal, report) => return Ok((journal, report)),
            RecoveryStep::Perform(effect, recovery) => {
                steps = steps.checked_sub(1).expect("opening takes too many steps");
                let done = disk.perform(&effect);
                let answer = match (&effect, &done) {
                    (_, Err(failure)) => Answer::Failed(*failure),
                    (Effect::Read(read), Ok(())) => {
                        Answer::Bytes(disk.slice(read.segment, read.offset, read.len))
                    }
                    (_, Ok(())) => Answer::Done,
                };
                step = recovery.resume(answer)?;
            }
        }
    }
}

/// Performs all effects of the journal. Returns its other outputs.
pub(crate) fn drain<F: Framing>(journal: &mut Journal<F>, disk: &mut Disk) -> Vec<Output> {
    let mut outputs = Vec::new();
    let mut effects = 0..10_000;
    while let Some(output) = journal.poll_output() {
        match output {
            Output::Effect { id, effect } => {
                effects.next().expect("the journal has too many effects");
                let result = disk.perform(&effect);
                journal.handle_completion(Completion { id, result });
            }
            other => outputs.push(other),
        }
    }
    outputs
}

/// Returns the outstanding effects without performing them, and the other outputs.
pub(crate) fn take<F: Framing>(journal: &mut Journal<F>) -> (Vec<(EffectId, Effect)>, Vec<Output>) {
    let (mut effects, mut outputs) = (Vec::new(), Vec::new());
    while let Some(output) = journal.poll_output() {
        match output {
            Output::Effect { id, effect } => effects.push((id, effect)),
            other => outputs.push(other),
        }
        assert!(
            effects.len() <= 3,
            "expected at most one effect for commits, one preallocation and one removal: {effects:?}"
        );
    }
    (effects, outputs)
}

/// Returns the only outstanding effect without performing it.
pub(crate) fn take_one<F: Framing>(journal: &mut Journal<F>) -> (EffectId, Effect) {
    let (mut effects, outputs) = take(journal);
    assert_eq!((effects.len(), outputs.len()), (1, 0), "{effects:?} {outputs:?}");
    effects.remove(0)
}

/// Performs an effect and passes its result to the journal.
pub(crate) fn answer<F: Framing>(
    journal: &mut Journal<F>,
    disk: &mut Disk,
    (id, effect): (EffectId, Effect),
) {
    let result = disk.perform(&effect);
    journal.handle_completion(Completion { id, result });
}

/// Advances the time until the journal has no more deadlines.
pub(crate) fn idle<F: Framing>(journal: &mut Journal<F>, disk: &mut Disk) -> Vec<Output> {
    let mut outputs = drain(journal, disk);
    for round in 0..10 {
        let Some(deadline) = journal.next_deadline() else { break };
        assert!(round < 9, "the idle journal still has a deadline");
        journal.tick(Monotonic::from_millis(deadline.as_millis()));
        outputs.extend(drain(journal, disk));
        journal.tick(Monotonic::from_millis(deadline.as_millis() + 1_000));
    }
    outputs
}

pub(crate) fn close<F: Framing>(mut journal: Box<Journal<F>>, disk: &mut Disk) {
    journal.close();
    assert_eq!(drain(&mut journal, disk).last(), Some(&Output::Closed));
}

pub(crate) fn scan<F: Framing>(
    disk: &Disk,
    listing: Listing,
    options: ScanOptions,
) -> (Box<View<F>>, Box<Report>) {
    let mut step = Scan::<F>::start(listing, options);
    let mut reads = 0..disk.reads_max();
    loop {
        match step {
            ScanStep::Done(view, report) => return (view, report),
            ScanStep::Read(ReadRequest { segment, offset, len }, scan) => {
                reads.next().expect("the scan takes too many reads");
                step = scan.resume(Ok(disk.slice(segment, offset, len)));
            }
        }
    }
}

pub(crate) fn scan_all<F: Framing>(disk: &Disk) -> (Box<View<F>>, Box<Report>) {
    scan(disk, disk.listing(), ScanOptions::default())
}

/// Reads all records with a cursor, starting with `from`.
pub(crate) fn read_from<F: Framing, T>(
    disk: &Disk,
    view: &View<F>,
    from: Seq,
    until: ReadUpTo,
    take: impl Fn(F::Record<'_>) -> T,
) -> Vec<T> {
    let mut cursor = Cursor::<F>::new(from, until);
    let mut taken = Vec::new();
    let mut reads = 0..disk.reads_max();
    loop {
        match cursor.poll(view) {
            CursorStep::Records(batch) => taken.extend(batch.records().map(&take)),
            CursorStep::Read(read) => {
                reads.next().expect("the cursor takes too many reads");
                let bytes = Bytes::copy_from_slice(disk.slice(read.segment, read.offset, read.len));
                cursor.handle_read(Ok(bytes)).unwrap();
            }
            CursorStep::CaughtUp => return taken,
            CursorStep::Trimmed { .. } => {}
            CursorStep::PastEnd { .. } => panic!("reading started past the end of the journal"),
        }
    }
}

/// Reads the payloads of an opaque journal from its files.
pub(crate) fn payloads(disk: &Disk) -> Vec<(u64, Vec<u8>)> {
    let (view, _) = scan_all::<strandline_core::RecordFraming>(disk);
    let first = view.first();
    read_from(disk, &view, first, ReadUpTo::Written, |r| (r.seq.get(), r.payload.to_vec()))
}

pub(crate) const fn at(ms: i64) -> Timestamp {
    Timestamp::from_millis(ms)
}

/// Returns the names of the logged effects, without the first `from` effects.
pub(crate) fn effects_of(disk: &Disk, from: usize) -> Vec<&'static str> {
    let name = |effect: &Effect| match effect {
        Effect::Open { .. } => "open",
        Effect::Create { .. } => "create",
        Effect::Preallocate { .. } => "preallocate",
        Effect::Write { .. } => "write",
        Effect::Sync { .. } => "sync",
        Effect::Truncate { .. } => "truncate",
        Effect::SetAside { .. } => "set aside",
        Effect::Remove { .. } => "remove",
        Effect::SyncDirectory => "sync directory",
        Effect::RemoveTemporaries => "remove temporaries",
        Effect::Read(_) => "read",
    };
    disk.log[from..].iter().map(name).collect()
}
