//! A journal of events that a text describes. Each word is an atomic batch, each letter is an event with that
//! source, and `?` is an event that a salvage has lost.

use std::ops::Range;

use bytes::Bytes;
use strandline_core::base::{CommitId, IoCause, IoFailure, IoOperation, Verify};
use strandline_core::directory::{Accepts, Intent, Opening, Survey};
use strandline_core::storage::{
    EventDraft, Filter, History, Position, Query, ScanOptions, SelectionCursor, SelectionEnd, SelectionStep,
};
use strandline_core::{
    Answer, Config, Effect, EventFraming, Framing, Journal, JournalName, ReadError, ReadRequest,
    RecoveryStep, Seq, View,
};

use crate::disk::{Disk, at, drain, open, scan, small};

/// The length of each event that is not lost.
pub(crate) const EVENT_BYTES: usize = 36;

pub(crate) struct Store {
    pub(crate) disk: Disk,
    pub(crate) journal: Box<Journal<EventFraming>>,
    pub(crate) history: History,
}

impl Store {
    pub(crate) fn new(events: &str) -> Self {
        Self::with(indexed(), events)
    }

    pub(crate) fn with(config: Config, events: &str) -> Self {
        let (mut disk, mut history) = (Disk::default(), History::default());
        history.branch(1, Seq::ZERO);
        let mut store = Self { journal: open(&mut disk, config).unwrap().0, disk, history };
        store.write(events);
        store
    }

    /// Accepts one batch, but does not write it.
    pub(crate) fn accept(&mut self, batch: &str) -> CommitId {
        let draft = |at| match &batch[at..=at] {
            "?" => EventDraft::lost(),
            source => EventDraft::new("t", source, b""),
        };
        self.journal.append_atomic(at(1), (0..batch.len()).map(draft)).unwrap().commit
    }

    /// Writes each batch in a commit of its own.
    pub(crate) fn write(&mut self, events: &str) {
        for batch in events.split_whitespace() {
            self.accept(batch);
            self.run();
        }
    }

    pub(crate) fn run(&mut self) {
        drain(&mut self.journal, &mut self.disk);
    }

    /// Lets the accepted events run out of space.
    pub(crate) fn roll_back(&mut self) {
        let full = IoFailure::new(IoOperation::Write, IoCause::NoSpace);
        self.disk.fault =
            Some(Box::new(move |effect| matches!(effect, Effect::Write { .. }).then_some(full)));
        self.run();
        self.disk.fault = None;
    }

    pub(crate) fn view(&self) -> &View<EventFraming> {
        self.journal.view()
    }

    pub(crate) fn position(&self, seq: u64) -> Position {
        self.history.position(Seq::new(seq), Seq::LAST)
    }

    pub(crate) fn read(&self, read: ReadRequest) -> Bytes {
        Bytes::copy_from_slice(self.disk.slice(read.segment, read.offset, read.len))
    }

    pub(crate) fn select(
        &self,
        mut cursor: SelectionCursor,
        end: SelectionEnd,
    ) -> Result<Vec<u64>, ReadError> {
        let mut frames = Vec::new();
        for _ in 0..100 {
            match cursor.poll(end) {
                SelectionStep::Event(frame) => frames.push(frame),
                SelectionStep::Plan => cursor.plan(end, self.view())?,
                SelectionStep::Read(read) => cursor.handle_read(end, Ok(self.read(read))),
                SelectionStep::Index(_) => panic!("the index is in memory"),
                SelectionStep::End => return Ok(numbers(&frames)),
            }
        }
        panic!("the selection does not end");
    }
}

/// Opens the files with a manifest that `change` has edited.
pub(crate) fn open_with(
    disk: &mut Disk,
    change: impl FnOnce(&mut Opening, &View<EventFraming>),
) -> Box<Journal<EventFraming>> {
    open_configured(disk, indexed(), change)
}

pub(crate) fn open_configured(
    disk: &mut Disk,
    config: Config,
    change: impl FnOnce(&mut Opening, &View<EventFraming>),
) -> Box<Journal<EventFraming>> {
    let mut survey = Survey::new(JournalName::parse("a").unwrap(), disk.listing(), None);
    let options = ScanOptions { index_events: Some(config.salt_seed), ..ScanOptions::default() };
    let (mut view, mut report) = scan(disk, disk.listing(), options);
    survey.add_scan(&mut view, &mut report, Verify::All);
    let operator = Intent::new(Accepts::Everything);
    let mut opening = Opening::plan::<EventFraming>(&survey, &[], &config, operator).unwrap();
    change(&mut opening, &view);
    run_recovery(disk, opening.recover(config, *view, *report))
}

/// Performs the effects of a recovery until its journal is open.
pub(crate) fn run_recovery(
    disk: &mut Disk,
    mut step: RecoveryStep<EventFraming>,
) -> Box<Journal<EventFraming>> {
    for _ in 0..100 {
        let (effect, recovery) = match step {
            RecoveryStep::Done(journal, _) => return journal,
            RecoveryStep::Perform(effect, recovery) => (effect, recovery),
        };
        disk.perform(&effect).unwrap();
        let answer = match effect {
            Effect::Read(read) => Answer::Bytes(disk.slice(read.segment, read.offset, read.len)),
            _ => Answer::Done,
        };
        step = recovery.resume(answer).unwrap();
    }
    panic!("opening takes too many steps");
}

/// Opens the files as those of a journal that once lost its newest events, from this number on.
pub(crate) fn open_after_loss(disk: &mut Disk, from: u64) -> Box<Journal<EventFraming>> {
    open_with(disk, |opening, _| opening.manifest.unaccepted.push(seqs(from..from)))
}

pub(crate) fn indexed() -> Config {
    Config { index_events: true, ..small(2) }
}

/// Returns settings with which no event stays in memory.
pub(crate) fn uncached() -> Config {
    Config { tail_bytes_max: 0, ..indexed() }
}

pub(crate) fn source(name: &str) -> Query {
    Filter::all().source(name).into()
}

pub(crate) fn seqs(range: Range<u64>) -> Range<Seq> {
    Seq::new(range.start)..Seq::new(range.end)
}

pub(crate) fn lost(from: u64, to: u64) -> ReadError {
    ReadError::Lost { from: Seq::new(from), to: Seq::new(to) }
}

pub(crate) fn numbers(frames: &[Bytes]) -> Vec<u64> {
    frames.iter().map(|frame| EventFraming::decode(frame).unwrap().seq.get()).collect()
}
