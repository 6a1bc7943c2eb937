//! Reads a journal from its files. Recovery, `verify` and all offline readers use this scan, so that they
//! always agree.

mod ahead;
mod batch;
mod carry;
mod evidence;
mod invalid;
mod report;
mod sealed;
mod segment;
mod start;
mod unmarked;
pub mod verdict;

use alloc::borrow::Cow;
use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::ops::{ControlFlow, Range};

pub use ahead::Ahead;
use bytes::Bytes;
use carry::Carry;
use evidence::EvidenceSearch;
pub(super) use evidence::is_zero;
pub(crate) use report::LastSegment;
pub use report::{Proof, Refusal, Repair, Report, SegmentReport, TornTail, Verdict};
use sealed::END_LEN;
pub(crate) use segment::ValidHead;
use segment::{MarkTimes, SegmentHead, SegmentWalk, Walked, head_len, read_head};
pub use start::StartPoint;
use verdict::Diagnosis;

use crate::base::config::BLOCK_BYTES;
use crate::base::{IoFailure, RecoveryPolicy, Verify};
use crate::storage::files::Naming;
use crate::storage::index::IndexedPrefix;
use crate::storage::{Batch, SegmentView};
use crate::{Config, Framing, Listing, ReadRequest, SegmentFile, SegmentId, Seq, View};

/// The settings of a scan.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ScanOptions {
    /// How to treat invalid bytes at the end of a journal if they may be a torn write.
    pub policy: RecoveryPolicy,
    /// Which records to verify. The report counts only the marks that were read.
    pub verify: Verify,
    /// The size in bytes of the aligned blocks that a disk writes completely or not at all. Default 512. Only
    /// simulations change it.
    pub block_bytes: u64,
    /// The seed for an index of events by source, type and domain. `None` builds no index.
    /// [`Config::salt_seed`](crate::Config::salt_seed) describes how to choose it.
    pub index_events: Option<u64>,
    /// Whether a writer may be active during the scan. When it seals the last file, it removes the zeros at
    /// the end of the file. So the scan accepts a last file that is shorter than listed.
    pub has_writer: bool,
}

impl Default for ScanOptions {
    fn default() -> Self {
        Self {
            policy: RecoveryPolicy::Standard,
            verify: Verify::All,
            block_bytes: BLOCK_BYTES,
            index_events: None,
            has_writer: false,
        }
    }
}

impl ScanOptions {
    /// Returns the settings of the scan before a journal opens for writing.
    #[must_use]
    pub fn for_recovery(config: &Config) -> Self {
        Self {
            policy: config.recovery,
            verify: config.verify,
            block_bytes: config.block_bytes,
            index_events: config.index_seed(),
            has_writer: false,
        }
    }
}

/// The next step of a scan.
#[derive(Debug)]
pub enum ScanStep<F: Framing> {
    /// The caller must read these bytes and pass them to [`Scan::resume`].
    Read(ReadRequest, Box<Scan<F>>),
    /// The scan is complete. The view ends before the first invalid byte.
    Done(Box<View<F>>, Box<Report>),
}

/// The result of handling a read. Unless there is a verdict, the scan continues with its `request`.
type Progress = ControlFlow<Verdict>;

/// The verified frames of one piece of a file, and the numbers of their records.
#[derive(Debug, Default)]
struct VerifiedFrames {
    /// The position of the frames in the piece. If `gathered` is set, their position in `gathered`.
    frames: Range<usize>,
    first: Seq,
    end: Seq,
    /// The bytes of a frame that did not fit into one piece.
    gathered: Option<Vec<u8>>,
}

/// A scan in progress. The caller provides the buffers, except for long frames and atomic batches that
/// span several reads. Apart from the index, the memory of a scan does not grow with the journal. It
/// holds up to 48 MiB for a long atomic batch, or after an invalid frame of version 1.
///
/// ```
/// use strandline_core::storage::{ScanOptions, ScanStep, Verdict};
/// use strandline_core::{Listing, RecordFraming, Scan, SegmentFile, SegmentId, Seq};
///
/// // A version 1 segment with one record "hi" at sequence number 0.
/// let mut file = b"PRYJ\x01\0\0\0\0\0\0\0\0\0\0\0".to_vec();
/// let record = [&2u32.to_le_bytes()[..], &0u64.to_le_bytes(), b"hi"].concat();
/// file.extend_from_slice(&record);
/// file.extend_from_slice(&crc32c::crc32c(&record).to_le_bytes());
///
/// let files = vec![SegmentFile { id: SegmentId(Seq::ZERO), len: file.len() as u64 }];
/// let mut step = Scan::<RecordFraming>::start(Listing::Segments(files), ScanOptions::default());
/// let report = loop {
///     match step {
///         ScanStep::Read(request, scan) => {
///             let from = request.offset as usize;
///             step = scan.resume(Ok(&file[from..from + request.len]));
///         }
///         ScanStep::Done(_, report) => break report,
///     }
/// };
/// assert_eq!((report.verdict, report.end), (Verdict::Sound, Seq::new(1)));
/// ```
#[derive(Debug)]
pub struct Scan<F: Framing> {
    options: ScanOptions,
    files: Vec<SegmentFile>,
    naming: Naming,
    /// The position of the current file in `files`.
    at: usize,
    stage: ScanStage,
    /// The outstanding read.
    request: ReadRequest,
    /// The offset of the latest invalid frame of the last file that was read a second time.
    reread: Option<u64>,
    /// The records that the last read has completed.
    verified: VerifiedFrames,
    /// The findings so far. It gets its verdict at the end.
    report: Report,
    view: View<F>,
    times: MarkTimes,
    /// Marks that state this start or an earlier one do not count.
    undone: Seq,
    /// Where to continue after the header and first mark of the first file. `None` to read all records.
    start: Option<StartPoint>,
    stored: BTreeMap<SegmentId, IndexedPrefix>,
    /// The segments of which the caller needs only the ends.
    unneeded: BTreeSet<SegmentId>,
    /// The segments that are verified, but whose index the caller already has.
    unindexed: BTreeSet<SegmentId>,
    /// The valid frames that were found [ahead](Ahead).
    checked: BTreeMap<SegmentId, Box<SegmentWalk>>,
}

/// The purpose of the outstanding read.
#[derive(Debug)]
enum ScanStage {
    /// The beginning of a file: its header, its first mark and the frames after them.
    Head,
    /// The last record of a segment, or of its stored index. The records before it are not verified.
    End(SegmentWalk),
    Frames(SegmentWalk),
    /// More bytes of a frame or batch that the last read has not completed.
    Carry(SegmentWalk, Carry),
    /// The bytes from an invalid frame to the end of the file, which decide the verdict.
    Search(SegmentWalk, EvidenceSearch),
}

const fn refuse(refusal: Refusal) -> Progress {
    ControlFlow::Break(Verdict::Refused(refusal))
}

impl<F: Framing> Scan<F> {
    /// Starts to read the files of a journal. A journal without files is sound and empty.
    #[must_use]
    pub fn start(listing: Listing, options: ScanOptions) -> ScanStep<F> {
        let files = listing.files();
        let naming = listing.naming();
        let start = files.first().map_or(Seq::ZERO, |file| file.id.0);
        let mut scan = Box::new(Self {
            options,
            files,
            naming,
            at: 0,
            stage: ScanStage::Head,
            request: ReadRequest { segment: Listing::BARE, offset: 0, len: 0 },
            reread: None,
            verified: VerifiedFrames::default(),
            report: Report::empty(start),
            view: View::empty(start),
            times: MarkTimes::default(),
            undone: Seq::ZERO,
            start: None,
            stored: BTreeMap::new(),
            unneeded: BTreeSet::new(),
            unindexed: BTreeSet::new(),
            checked: BTreeMap::new(),
        });
        let progress = scan.begin_file();
        scan.into_step(progress)
    }

    /// Starts to read the files from a point that [`StartPoint::find`] returned. The verdict then covers only
    /// the records after this point.
    #[must_use]
    pub fn start_at(listing: Listing, options: ScanOptions, start: StartPoint) -> ScanStep<F> {
        let listing = match listing {
            Listing::Segments(mut files) => {
                files.retain(|file| file.id >= start.segment);
                Listing::Segments(files)
            }
            bare @ Listing::Bare { .. } => bare,
        };
        match Self::start(listing, options) {
            ScanStep::Read(request, mut scan) => {
                scan.start = Some(start);
                scan.undone = start.undone;
                ScanStep::Read(request, scan)
            }
            done @ ScanStep::Done(..) => done,
        }
    }

    /// Continues with the result of the last read: all requested bytes, or the failure. A failed read never
    /// counts as a torn write.
    #[must_use]
    pub fn resume(mut self: Box<Self>, answer: Result<&[u8], IoFailure>) -> ScanStep<F> {
        let progress = self.handle_read(answer);
        self.verified = VerifiedFrames::default();
        self.into_step(progress)
    }

    /// Like [`resume`](Self::resume), but also returns the records that this step verified. Each record is
    /// returned once, in order, so that a caller can process the whole journal in one pass. The verdict
    /// follows only at the end.
    #[must_use]
    pub fn resume_with_records(
        mut self: Box<Self>,
        answer: Result<Bytes, IoFailure>,
    ) -> (ScanStep<F>, Option<Batch<F>>) {
        let progress = self.handle_read(answer.as_deref().map_err(|failure| *failure));
        let VerifiedFrames { frames, first, end, gathered } = core::mem::take(&mut self.verified);
        let bytes = gathered.map(Bytes::from).or(answer.ok()).unwrap_or_default();
        let batch = (first < end).then(|| Batch::new(bytes.slice(frames), first, end));
        (self.into_step(progress), batch)
    }

    fn into_step(self: Box<Self>, progress: Progress) -> ScanStep<F> {
        match progress {
            ControlFlow::Continue(()) => ScanStep::Read(self.request, self),
            ControlFlow::Break(verdict) => self.finish(verdict),
        }
    }

    fn handle_read(&mut self, answer: Result<&[u8], IoFailure>) -> Progress {
        let request = self.request;
        let bytes = match answer {
            Ok(bytes) if bytes.len() >= request.len => bytes.get(..request.len).unwrap_or(bytes),
            Ok(bytes) => return self.shorten_file(request.offset + bytes.len() as u64),
            Err(failure) => {
                let ReadRequest { segment, offset, .. } = request;
                let walk = self.take_walk();
                return self.stop_inside_segment(walk, Refusal::Unreadable { segment, offset, failure });
            }
        };
        match core::mem::replace(&mut self.stage, ScanStage::Head) {
            ScanStage::Head => self.read_head(bytes),
            ScanStage::End(walk) if self.needs_index() => self.check_prefix(walk, bytes, request.offset),
            ScanStage::End(walk) => self.check_end(walk, bytes, request.offset),
            ScanStage::Frames(walk) => self.walk(walk, bytes, request.offset),
            ScanStage::Carry(walk, carry) => self.gather(walk, carry, bytes),
            ScanStage::Search(walk, mut search) => {
                search.feed::<F>(bytes, request.offset);
                self.search(walk, search)
            }
        }
    }

    /// Whether a writer may change the current file.
    fn may_be_written(&self) -> bool {
        self.options.has_writer && self.at + 1 == self.files.len()
    }

    /// Handles a file that is shorter than listed: it has only `len` bytes. If a writer may have sealed the
    /// file meanwhile, the scan continues with the next frame. Otherwise, it refuses the journal.
    fn shorten_file(&mut self, len: u64) -> Progress {
        let segment = self.request.segment;
        let can_be_sealed = self.may_be_written();
        let walk = self.take_walk();
        let has_lost_frames = walk.as_ref().is_some_and(|walk| len < walk.position());
        match self.files.get_mut(self.at) {
            Some(file) if can_be_sealed && !has_lost_frames => file.len = len,
            _ => return self.stop_inside_segment(walk, Refusal::Shrank { segment, len }),
        }

        let Some(mut walk) = walk else { return self.begin_file() };
        walk.shorten(len);
        let position = walk.position();
        self.walk(walk, &[], position)
    }

    /// Ends the current stage, and returns its walk if it has one.
    fn take_walk(&mut self) -> Option<SegmentWalk> {
        match core::mem::replace(&mut self.stage, ScanStage::Head) {
            ScanStage::Head => None,
            ScanStage::End(walk)
            | ScanStage::Frames(walk)
            | ScanStage::Carry(walk, _)
            | ScanStage::Search(walk, _) => Some(walk),
        }
    }

    /// Stops inside a segment and keeps the valid records before the failure.
    fn stop_inside_segment(&mut self, walk: Option<SegmentWalk>, refusal: Refusal) -> Progress {
        if let Some(walk) = walk {
            self.add_segment(walk, None);
        }
        refuse(refusal)
    }

    fn begin_file(&mut self) -> Progress {
        match self.files.get(self.at).copied() {
            None => ControlFlow::Break(Verdict::Sound),
            Some(file) if file.len == 0 => self.read_head(&[]),
            Some(file) => {
                self.stage = ScanStage::Head;
                let is_known = self.is_skipped(self.at) || self.checked.contains_key(&file.id);
                // The first read is requested before the caller can add the stored indexes.
                let len = if is_known || self.options.verify == Verify::Quick {
                    END_LEN
                } else {
                    ReadRequest::LEN_MAX
                };
                self.request_read(0, len)
            }
        }
    }

    fn read_head(&mut self, bytes: &[u8]) -> Progress {
        let Some(file) = self.files.get(self.at).copied() else { return ControlFlow::Break(Verdict::Sound) };
        let held = bytes.get(..head_len::<F>()).unwrap_or(bytes);
        let before = self.view.last().map(SegmentView::layout);
        match read_head::<F>(held, file.id, self.naming, before) {
            Err(refusal) => refuse(refusal),
            Ok(SegmentHead::Bad(bad)) => self.judge_head(file, bad, bytes),
            Ok(SegmentHead::Valid(head)) => self.begin_frames(file, head, bytes),
        }
    }

    /// Continues after a valid head, at the first frame that must be verified. `bytes` begin at offset 0.
    fn begin_frames(&mut self, file: SegmentFile, head: ValidHead, bytes: &[u8]) -> Progress {
        let first = head.first;
        if self.at == 0 {
            self.report = Report::empty(first);
            self.view = View::empty(first);
        }

        if let Some(mut walk) = self.checked.remove(&file.id) {
            walk.times = self.times.and(walk.times);
            let position = walk.position();
            return self.walk(*walk, &[], position);
        }

        let mut walk = SegmentWalk::new(file, head, self.index_seed_of(file.id), self.times);
        // The files may have changed since the point was found.
        if let Some(start) = self.start.take()
            && start.offset > 0
            && start.segment == file.id
            && start.next >= first
        {
            self.report = Report::empty(start.next);
            walk.skip_to(start.next, start.offset.max(head.records_at));
            return self.read_all(walk);
        }

        if self.is_skipped(self.at) && head.layout.has_marks() {
            return self.skip_records(walk);
        }
        self.walk(walk, bytes, 0)
    }

    fn walk(&mut self, mut walk: SegmentWalk, bytes: &[u8], base: u64) -> Progress {
        let start = walk.position();
        let first = walk.expected();
        let walked = walk.walk::<F>(bytes, base);
        let in_piece = |offset: u64| usize::try_from(offset - base).unwrap_or(usize::MAX);
        let frames = in_piece(start)..in_piece(walk.position());
        // The same step can continue in the next file, but without its bytes.
        if first < walk.expected() {
            self.verified = VerifiedFrames { frames, first, end: walk.expected(), gathered: None };
        }

        match walked {
            Walked::Needs { offset, need } => self.read_more(walk, Carry::new(offset, need, bytes, base)),
            Walked::End => self.end_of_segment(walk, None),
            Walked::Bad(bad) => self.begin_search(walk, bad),
            Walked::Refused(refusal) => self.stop_inside_segment(Some(walk), refusal),
        }
    }

    fn read_more(&mut self, walk: SegmentWalk, carry: Carry) -> Progress {
        let offset = carry.end();
        self.stage = ScanStage::Carry(walk, carry);
        self.request_read(offset, ReadRequest::LEN_MAX)
    }

    fn gather(&mut self, walk: SegmentWalk, mut carry: Carry, piece: &[u8]) -> Progress {
        let Some(bytes) = carry.add(piece) else { return self.read_more(walk, carry) };
        let progress = self.walk(walk, &bytes, carry.offset);
        if let Cow::Owned(gathered) = bytes {
            self.verified.gathered = Some(gathered);
        }
        progress
    }

    fn end_of_segment(&mut self, walk: SegmentWalk, diagnosis: Option<Diagnosis>) -> Progress {
        let expected = walk.expected();
        let segment = self.file().map_or(Listing::BARE, |file| file.id);
        self.add_segment(walk, diagnosis);
        self.at += 1;
        match self.files.get(self.at).map(|next| next.id) {
            Some(next) if next.0 > expected => {
                refuse(Refusal::MissingRecords { segment, missing: expected, next })
            }
            Some(next) if next.0 < expected => refuse(Refusal::Overlap { segment, end: expected, next }),
            _ => self.begin_file(),
        }
    }

    /// Adds the valid part of a segment to the view and the report.
    fn add_segment(&mut self, walk: SegmentWalk, diagnosis: Option<Diagnosis>) {
        let has_successor = self.at + 1 < self.files.len();
        self.report.end = walk.expected();
        self.report.proven_end = if has_successor { self.report.end } else { walk.proven_end() };
        if let Some(stated) = walk.stated_first()
            && stated > self.undone
        {
            self.report.first = self.report.first.max(stated);
        }
        self.report.latest = self.report.latest.max(walk.latest());
        self.report.stated_first = self.report.stated_first.max(walk.stated_first());
        self.times = walk.times;

        self.report.last = Some(walk.last_segment());
        self.report.segments.push(walk.report(has_successor, diagnosis));
        self.view.push(walk.into_view(has_successor));
    }

    fn file(&self) -> Option<&SegmentFile> {
        self.files.get(self.at)
    }

    fn request_read(&mut self, offset: u64, len: usize) -> Progress {
        let Some(file) = self.file().copied() else { return ControlFlow::Break(Verdict::Sound) };
        let left = usize::try_from(file.len.saturating_sub(offset)).unwrap_or(usize::MAX);
        self.request = ReadRequest { segment: file.id, offset, len: len.min(left) };
        ControlFlow::Continue(())
    }

    fn finish(self: Box<Self>, verdict: Verdict) -> ScanStep<F> {
        assert!(
            verdict != Verdict::Sound || self.at == self.files.len(),
            "a sound journal was read to its end"
        );
        let Self { mut view, report, times, .. } = *self;
        let Report { first, end, proven_end, .. } = report;
        assert!(first <= end, "marks trim only existing records");
        if let Verdict::TornTail(tail) = verdict {
            assert_eq!(tail.first_lost, end, "a torn tail begins after the valid records");
        }

        view.set_first(first);
        view.set_written_end(end);
        view.set_durable_end(proven_end);
        let report = Report { verdict, understated: times.understated, ..report };
        ScanStep::Done(Box::new(view), Box::new(report))
    }
}
