//! A simulated machine without an open journal: its disk, its clocks, and the oracle, which knows the records
//! that must exist.

use std::cell::RefCell;
use std::io;
use std::marker::PhantomData;
use std::rc::Rc;
use std::sync::Arc;

use strandline::disk::{DiskFile, DiskLayer};
use strandline::{Disk, Performer};
use strandline_core::base::{IoFailure, Monotonic};
use strandline_core::{Effect, JournalName, ReadRequest, Timestamp};

use crate::disk::{Detail, DiskState, SimDisk, Snapshot};
use crate::journal::oracle::Oracle;
use crate::journal::workload::{EPOCH_MS, Settings, SimFraming, SimRng, Stream};
use crate::violation::Loss;

/// The name of the journal on every simulated disk.
const NAME: &str = "journal";

/// Consecutive snapshots of the disk. The state outside the machine was the same at all of them.
pub(crate) struct Moment {
    pub(crate) snapshots: Vec<Snapshot>,
    pub(crate) world: Rc<World>,
}

/// The state outside the machine, which survives every crash.
#[derive(Clone)]
pub(crate) struct World {
    pub(crate) oracle: Oracle,
    pub(crate) clock: Timestamp,
    pub(crate) now: Monotonic,
    /// The number of openings of the journal.
    pub(crate) openings: u64,
    /// The number of submitted records.
    pub(crate) submitted: u64,
}

/// A read buffer that all machines of an exploration share, to avoid an allocation for each opening.
pub(crate) type SharedBuffer = Rc<RefCell<Vec<u8>>>;

/// Creates a buffer that is large enough for all reads, except those of oversized frames.
pub(crate) fn shared_buffer() -> SharedBuffer {
    Rc::new(RefCell::new(vec![0; ReadRequest::LEN_MAX]))
}

/// A machine whose journal is closed. The journal was closed cleanly, crashed or never opened.
pub(crate) struct Machine<'a, F> {
    pub(crate) settings: &'a Settings,
    pub(crate) disk: SimDisk,
    /// Whether file syncs do nothing. The explorer must then find a violation.
    pub(crate) canary: bool,
    pub(crate) world: World,
    /// Chooses which outstanding effect (disk operation) is performed next.
    pub(crate) order: SimRng,
    /// The recorded moments at which the explorer has not crashed the machine yet.
    pub(crate) moments: Vec<Moment>,
    /// The steps before which a snapshot of the disk is recorded. `None` to store no snapshots.
    pub(crate) recording: Option<Detail>,
    /// Lines for the trace. `None` if the run has no trace.
    pub(crate) log: Option<Vec<String>>,
    pub(crate) buffer: SharedBuffer,
    pub(crate) kind: PhantomData<fn() -> F>,
}

impl<'a, F: SimFraming> Machine<'a, F> {
    /// Creates a machine with an empty disk and a new journal.
    pub(crate) fn new(settings: &'a Settings, buffer: SharedBuffer) -> Self {
        let world = World {
            oracle: Oracle::new(settings.first_seq, settings.version >= 2),
            clock: Timestamp::from_millis(EPOCH_MS),
            now: Monotonic::from_millis(0),
            openings: 0,
            submitted: 0,
        };
        Self::start(settings, DiskState::of_seed(settings.seed, settings.sector_bytes), world, buffer)
    }

    /// Creates a machine with the given content of the disk and the given state outside the machine.
    pub(crate) fn start(
        settings: &'a Settings,
        state: DiskState,
        world: World,
        buffer: SharedBuffer,
    ) -> Self {
        Self {
            settings,
            disk: SimDisk::from_state(state),
            canary: false,
            world,
            order: crate::journal::workload::rng(settings.seed, Stream::Order),
            moments: Vec::new(),
            recording: None,
            log: None,
            buffer,
            kind: PhantomData,
        }
    }

    /// Starts to record a snapshot of the disk before each step that `detail` selects.
    pub(crate) fn start_recording(&mut self, detail: Detail) {
        self.recording = Some(detail);
        self.disk.record(detail);
    }

    /// Starts to record snapshots of the disk. If `detail` is `None`, no further snapshots are stored.
    pub(crate) fn recording(mut self, detail: Option<Detail>) -> Self {
        self.recording = detail;
        detail.into_iter().for_each(|detail| self.disk.record(detail));
        self
    }

    /// Crashes the machine in the given way, and restarts it.
    pub(crate) fn lose(mut self, loss: Loss) -> Self {
        self.world.oracle.lost(loss);
        let recording = self.recording;
        let state = match loss {
            Loss::Kill => self.disk.state(),
            Loss::Power(survivors) => self.disk.state().power_loss(survivors),
        };
        let disk = self.disk.restarted(state);
        Self { disk, ..self }.recording(recording)
    }

    /// Stores the snapshots since the last call together with the current world.
    pub(crate) fn record_moment(&mut self) {
        if self.recording.is_none() {
            return;
        }
        let snapshots = self.disk.take_snapshots();
        if !snapshots.is_empty() {
            self.moments.push(Moment { snapshots, world: Rc::new(self.world.clone()) });
        }
    }

    /// Adds a line to the log. Does not build the line if there is no log.
    pub(crate) fn log(&mut self, line: impl FnOnce() -> String) {
        if let Some(log) = &mut self.log {
            log.push(line());
        }
    }

    /// Creates the performer of a reader, which has its own file handles.
    pub(crate) fn performer(&self) -> Performer {
        Performer::new(self.process_disk(), journal_name())
    }

    /// Returns the disk as a process sees it.
    pub(super) fn process_disk(&self) -> Arc<dyn Disk> {
        let disk = self.disk.clone();
        if self.canary { Arc::new(NeverSyncs(disk)) } else { Arc::new(disk) }
    }
}

/// Reads the requested bytes into the buffer. The buffer grows for an oversized frame.
pub(crate) fn read_into<'b>(
    performer: &Performer,
    request: ReadRequest,
    buffer: &'b mut Vec<u8>,
) -> Result<&'b [u8], IoFailure> {
    if buffer.len() < request.len {
        buffer.resize(request.len, 0);
    }
    let read = performer.read(request, buffer)?;
    Ok(buffer.get(..read).unwrap_or_default())
}

/// Describes an effect in the trace.
pub(crate) fn describe(effect: &Effect) -> String {
    match effect {
        Effect::Create { segment, head, file_len } => {
            format!("create {} head {} file_len {file_len}", segment.0, head.len())
        }
        Effect::Preallocate { segment, from, to } => format!("preallocate {} {from}..{to}", segment.0),
        Effect::Write { segment, offset, data } => {
            format!("write {} {offset}..{}", segment.0, offset + data.len() as u64)
        }
        Effect::Sync { segment } => format!("sync {}", segment.0),
        Effect::Truncate { segment, len } => format!("truncate {} to {len}", segment.0),
        Effect::SetAside { segment, offset, len } => format!("set aside {} {offset}+{len}", segment.0),
        Effect::Remove { segment, .. } => format!("remove {}", segment.0),
        Effect::Open { segment } => format!("open {}", segment.0),
        Effect::SyncDirectory => "sync directory".to_owned(),
        Effect::RemoveTemporaries => "remove temporaries".to_owned(),
        Effect::Read(request) => format!("read {} {}", request.segment.0, request.offset),
    }
}

/// Describes the result of an effect in the trace.
pub(crate) fn outcome(result: Result<(), IoFailure>) -> String {
    result.map_or_else(|failure| failure.to_string(), |()| "done".to_owned())
}

pub(super) fn journal_name() -> JournalName {
    JournalName::parse(NAME).expect("NAME is valid")
}

/// The canary: a disk whose file syncs report success and do nothing. A run on it must find a violation.
struct NeverSyncs(SimDisk);

impl DiskLayer for NeverSyncs {
    fn below(&self) -> &dyn Disk {
        &self.0
    }

    fn sync(&self, _: &DiskFile) -> io::Result<()> {
        Ok(())
    }
}
