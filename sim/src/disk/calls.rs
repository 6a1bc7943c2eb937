//! The steps, snapshots, crash point and faults that all disk calls share.

use std::io;

use strandline::tools::{SparseBytes, codes};

use super::directory::Inode;
use super::faults::Faults;
use super::file::Landing;
use super::names::Handles;
use super::{Call, Crashed, Detail, DiskState, Fault, SimFile, Snapshot, Survivors};

/// A longer write is large. Crashes at each of its bytes and sectors would take too much time and memory.
const SMALL_BYTES_MAX: usize = 16 * 1024;
/// The number of pieces of a large write.
const LARGE_PIECES: usize = 4;

/// The state that all handles of a disk share.
#[derive(Debug)]
pub(super) struct Inner {
    pub(super) state: DiskState,
    pub(super) faults: Faults,
    pub(super) handles: Handles,
    pub(super) steps: u64,
    pub(super) crash_at: Option<u64>,
    pub(super) crashed: bool,
    /// Whether a planned [`Fault::Error`] has occurred.
    pub(super) failed: bool,
    pub(super) recorder: Option<Recorder>,
}

/// Records a snapshot before every step that could change the result of a crash.
#[derive(Debug, Default)]
pub(super) struct Recorder {
    pub(super) detail: Detail,
    pub(super) snapshots: Vec<Snapshot>,
    /// Whether the newest snapshot still shows the current state.
    pub(super) is_current: bool,
}

/// The part of a write within one sector, or within several if the write is large.
struct Piece<'a> {
    inode: Inode,
    at: u64,
    bytes: &'a [u8],
    landing: Landing,
    /// The number of bytes of the write before this piece.
    done: usize,
    /// The number of bytes of the whole write.
    of: usize,
}

impl Inner {
    /// Counts a call as one step. Returns the fault that changes the result of the call, or the error with
    /// which the call fails.
    pub(super) fn call(&mut self, call: Call) -> io::Result<Option<Fault>> {
        self.snapshot(0, 0);
        if self.take_steps(1) == 0 {
            return Err(io::Error::other(Crashed));
        }
        let fault = self.next_fault(call);
        match fault.and_then(Fault::refusal) {
            Some(error) => Err(error),
            None => Ok(fault),
        }
    }

    /// Counts a sync as one step. If the sync fails, returns its error and the changes that become durable
    /// nevertheless.
    pub(super) fn sync_call(&mut self, call: Call) -> io::Result<Option<(io::Error, Survivors)>> {
        self.snapshot(0, 0);
        if self.take_steps(1) == 0 {
            return Err(io::Error::other(Crashed));
        }
        match self.next_fault(call) {
            Some(Fault::Error(survivors)) => {
                Ok(Some((io::Error::from_raw_os_error(codes::BROKEN_DISK), survivors)))
            }
            Some(Fault::NoSpace) => {
                Ok(Some((io::Error::from_raw_os_error(codes::NO_SPACE), Survivors::None)))
            }
            Some(fault) => fault.refusal().map_or(Ok(None), Err),
            None => Ok(None),
        }
    }

    /// Writes bytes. Each byte is a step, and an empty write is one step.
    pub(super) fn write(&mut self, file: &SimFile, offset: u64, data: &[u8]) -> io::Result<usize> {
        if data.is_empty() || self.crashed {
            return self.call(Call::Write).map(|_| 0);
        }
        writable(file)?;
        let fault = self.next_fault(Call::Write);
        if let Some(error) = fault.and_then(Fault::refusal) {
            return if self.take_steps(1) == 0 { Err(io::Error::other(Crashed)) } else { Err(error) };
        }
        let (limit, landing) = match fault {
            Some(Fault::Short(len)) => (len.clamp(1, data.len()), Landing::Right),
            Some(Fault::LostWrite) => (data.len(), Landing::Lost),
            Some(Fault::MisdirectedWrite(by)) => (data.len(), Landing::Shifted(by)),
            _ => (data.len(), Landing::Right),
        };
        if limit < data.len() {
            self.state.note_torn();
        }
        if landing != Landing::Right {
            self.state.note_lie();
        }
        let is_large = limit > SMALL_BYTES_MAX;
        let is_run = is_large
            && landing == Landing::Right
            && offset == self.state.file_state(file.inode).len()
            && SparseBytes::are_zeros(data);
        let least = match (is_run, is_large) {
            (true, _) => limit,
            (false, true) => limit.div_ceil(LARGE_PIECES),
            (false, false) => 1,
        };
        let mut done = 0;
        while done < limit {
            let at = offset + done as u64;
            let len =
                self.state.space_for(file.inode, at, self.state.to_sector_end(at, least).min(limit - done));
            if len == 0 {
                let full = || io::Error::from_raw_os_error(codes::NO_SPACE);
                return if done == 0 { Err(full()) } else { Ok(done) };
            }
            let bytes = data.get(done..done + len).unwrap_or_default();
            if is_run {
                self.append_zeros(file.inode, len)?;
            } else {
                self.write_piece(&Piece { inode: file.inode, at, bytes, landing, done, of: limit })?;
            }
            done += len;
        }
        Ok(done)
    }

    /// Appends a run of zeros. All writes of one run share the snapshots before and after it.
    fn append_zeros(&mut self, inode: Inode, len: usize) -> io::Result<()> {
        if !self.state.file_state(inode).ends_with_run() {
            self.snapshot(0, 0);
        }
        let allowed = self.take_steps(len);
        self.change().append_zeros(inode, allowed);
        if allowed < len { Err(io::Error::other(Crashed)) } else { Ok(()) }
    }

    fn write_piece(&mut self, piece: &Piece<'_>) -> io::Result<()> {
        let Piece { inode, at, bytes, landing, done, of } = *piece;
        self.snapshot(done, of);
        if let Some(recorder) = &mut self.recorder {
            let mut len = recorder.detail.next_shown(done + 1, of) - done;
            while len < bytes.len() {
                let mut state = self.state.clone();
                state.write_piece(inode, at, bytes.get(..len).unwrap_or_default(), landing);
                recorder.snapshots.push(Snapshot { step: self.steps + len as u64, state });
                len = recorder.detail.next_shown(done + len + 1, of) - done;
            }
        }
        let allowed = self.take_steps(bytes.len());
        self.change().write_piece(inode, at, bytes.get(..allowed).unwrap_or_default(), landing);
        if allowed < bytes.len() { Err(io::Error::other(Crashed)) } else { Ok(()) }
    }

    fn next_fault(&mut self, call: Call) -> Option<Fault> {
        let fault = self.faults.next(call);
        self.failed |= matches!(fault, Some(Fault::Error(_)));
        fault
    }

    /// Takes up to `wanted` steps and returns their number. If the crash point comes earlier, takes only the
    /// steps before it, and crashes the disk.
    fn take_steps(&mut self, wanted: usize) -> usize {
        let left = match (self.crashed, self.crash_at) {
            (true, _) => 0,
            (false, None) => u64::MAX,
            (false, Some(crash_at)) => crash_at.saturating_sub(self.steps),
        };
        let taken = usize::try_from(left).map_or(wanted, |left| left.min(wanted));
        self.steps += taken as u64;
        self.crashed |= taken < wanted;
        taken
    }

    /// Records a snapshot unless the newest one is current. During a write, `done` is the number of complete
    /// bytes, and `of` is the length of the write. Both are 0 before other calls.
    fn snapshot(&mut self, done: usize, of: usize) {
        if let Some(recorder) = &mut self.recorder
            && !recorder.is_current
            && recorder.detail.next_shown(done, of) == done
        {
            recorder.is_current = true;
            recorder.snapshots.push(Snapshot { step: self.steps, state: self.state.clone() });
        }
    }

    /// Returns the state for a change, and marks the newest snapshot as outdated.
    pub(super) fn change(&mut self) -> &mut DiskState {
        if let Some(recorder) = &mut self.recorder {
            recorder.is_current = false;
        }
        &mut self.state
    }
}

impl Detail {
    /// Returns the number of complete bytes, at least `done`, at which a write of `of` bytes gets its next
    /// snapshot. Returns `of` if there is none.
    fn next_shown(self, done: usize, of: usize) -> usize {
        if done <= 1 || (self == Self::EveryStep && of <= SMALL_BYTES_MAX) {
            return done;
        }
        [of / 2, of - 1].into_iter().find(|landmark| *landmark >= done).unwrap_or(of)
    }
}

pub(super) fn writable(file: &SimFile) -> io::Result<()> {
    if file.writable { Ok(()) } else { Err(io::Error::from_raw_os_error(codes::NOT_WRITABLE)) }
}
