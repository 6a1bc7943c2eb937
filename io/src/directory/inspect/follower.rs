//! Follows a journal that another process writes. The core decides, and this file lists, reads and waits.

use std::fmt;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use bytes::Bytes;
use strandline_core::base::IoFailure;
use strandline_core::directory::tail::{Files, Follow, FollowStep, Obstacle};
use strandline_core::storage::manifest::Manifest;
use strandline_core::storage::{Batch, InvalidName, Position, Refusal, TornTail};
use strandline_core::{EventFraming, Framing, JournalName, Listing, ReadRequest, ReadUpTo, Seq};

use crate::directory::files::listing::ListingError;
use crate::directory::files::manifest::manifest_of;
use crate::directory::files::switch::{Switched, pending_switch};
use crate::directory::inspect::as_opened::as_opened;
use crate::directory::inspect::segment_reader::{SegmentReader, Target};
use crate::directory::inspect::step::ReadStep;
use crate::directory::inspect::{InspectError, list, open_directory};
use crate::disk::Disk;
use crate::sync::Locked as _;

/// The first pause between two checks of the files. Each one without news doubles it.
const PAUSE_MIN: Duration = Duration::from_millis(5);
const PAUSE_MAX: Duration = Duration::from_millis(100);
/// The longest pause while the tail is torn. Each check reads the torn frame, and only a writer can repair it.
const PAUSE_TORN: Duration = Duration::from_secs(1);

/// Reads a journal that another process writes, and waits for new records. It takes no lock, writes nothing,
/// and continues across restarts of the writer.
///
/// ```
/// use std::time::Duration;
/// use strandline::{EventDraft, EventFraming, EventJournal, Follower, ReadStep, ReadUpTo, Seq};
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let root = tempfile::tempdir()?;
/// # let path = root.path();
/// let journal = EventJournal::open(path)?;
/// let mut follower = Follower::<EventFraming>::open(path, "event-journal", Seq::new(1), ReadUpTo::Durable)?;
/// assert!(matches!(follower.next_batch(Some(Duration::ZERO))?, ReadStep::TimedOut));
///
/// journal.append(EventDraft::new("order.placed", "/shop", b"7"))?;
/// let ReadStep::Records(batch) = follower.next_batch(None)? else { panic!("nothing was trimmed") };
/// assert_eq!(batch.records().next().map(|event| event.payload), Some(&b"7"[..]));
/// # Ok(())
/// # }
/// ```
///
/// With [`ReadUpTo::Durable`], a record is returned once the files prove that it is durable. The writer adds
/// the proof with its next commit, or after [`idle_mark_ms`](crate::Config::idle_mark_ms). If it is killed
/// before that, the next writer does. Format version 1 has a proof only when a segment is full or closed.
///
/// With [`ReadUpTo::Written`], a full disk or a power loss can remove a returned record. The follower then
/// reports [`FollowError::Replaced`], at the latest when another record with that number is proven durable.
/// It cannot check a record whose segment was removed meanwhile.
pub struct Follower<F: Framing> {
    core: Follow<F>,
    files: FollowedFiles,
    pause: Duration,
    /// The saved position, until its digest is checked.
    unchecked: Option<Position>,
    /// The records of the last result, from the newest one whose position was requested.
    returned: Mutex<Option<Batch<F>>>,
}

/// The error of a [`Follower`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum FollowError {
    /// The name is not valid for a journal.
    #[error(transparent)]
    Name(#[from] InvalidName),
    /// The journal does not exist, or cannot be listed.
    #[error(transparent)]
    Inspect(#[from] InspectError),
    /// The next record is corrupt, missing or unreadable.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// Records before the follower's position were rolled back, truncated or replaced, as by a restore.
    #[error(
        "the records before {next} are no longer those that were read, because the journal was rolled back, \
         truncated or replaced; follow it again from an earlier record, and replace what was derived from them"
    )]
    #[non_exhaustive]
    Replaced {
        /// The follower's position.
        next: Seq,
        /// The end of the journal (exclusive), if it is known to be before the position.
        end: Option<Seq>,
    },
    /// A bus has lost its newest files after the follower's position, and no operator has accepted that.
    #[error(transparent)]
    Lost(strandline_core::ReadError),
}

impl<F: Framing> Follower<F> {
    /// Follows the journal `name` in the directory `path`, from the record `from` on. The follower stays with
    /// this directory if it is moved, as a writer does.
    ///
    /// # Errors
    /// Returns a [`FollowError`] if the name is invalid, or the journal does not exist or cannot be listed.
    pub fn open(path: impl AsRef<Path>, name: &str, from: Seq, until: ReadUpTo) -> Result<Self, FollowError> {
        let target = Target::Journal(JournalName::parse(name)?);
        Self::on(Arc::new(open_directory(path.as_ref())?), target, from, until)
    }

    /// Works like [`open`](Self::open) on any disk, such as that of a [directory in
    /// memory](crate::Directory::in_memory).
    ///
    /// # Errors
    /// Returns a [`FollowError`] if the target does not exist or cannot be listed.
    pub fn on(disk: Arc<dyn Disk>, target: Target, from: Seq, until: ReadUpTo) -> Result<Self, FollowError> {
        let mut files = FollowedFiles::new(disk, target);
        files.try_list()?;
        let core = Follow::new(from, until, files.manifest().as_ref());
        Ok(Self { core, files, pause: PAUSE_MIN, unchecked: None, returned: Mutex::new(None) })
    }

    /// Continues after a saved position, in place of the record `from`. If the records up to the position are not
    /// those that were read, [`next_batch`](Self::next_batch) returns no later one. It reports
    /// [`FollowError::Replaced`], or [`ReadStep::PastEnd`] until a writer opens the restored journal.
    #[must_use]
    pub fn resume(mut self, position: Position) -> Self {
        self.core.resume(position);
        self.unchecked = position.digest().map(|_| position);
        self
    }

    /// Returns the position of a record that this follower has returned. Save it instead of the number, because a
    /// restore reuses numbers. If the record is not proven durable, [`resume`](Self::resume) will refuse the position.
    ///
    /// The position of an event has its digest. For an event before the last result, the call reads the files again.
    #[must_use]
    pub fn position(&self, seq: Seq) -> Position {
        let position = self.core.position(seq);
        if F::MAGIC != EventFraming::MAGIC || !self.core.has_proven(seq) {
            return position;
        }
        let frame = self.returned_frame(seq).or_else(|| self.stored_frame(seq));
        frame.map_or(position, |frame| position.with_event(&frame))
    }

    /// Returns the next records. If there are none, checks the files until there are new ones or `timeout` has
    /// passed. The checks are at most 100 ms apart, unless the journal ends with a torn write.
    ///
    /// The result contains an atomic batch whole, apart from the records before `from`. It is
    /// [`ReadStep::PastEnd`] while the journal ends before `from`, and never [`ReadStep::Closed`], because
    /// another writer can open the journal.
    ///
    /// # Errors
    /// Returns a [`FollowError`] if the follower cannot continue without skipping or repeating a record. It
    /// keeps its position.
    pub fn next_batch(&mut self, timeout: Option<Duration>) -> Result<ReadStep<F>, FollowError> {
        let started = Instant::now();
        // The next read can then reuse the buffer.
        self.returned = Mutex::new(None);
        loop {
            let polled = self.core.poll(&mut self.files);
            // An open file would keep a removed segment on disk.
            self.files.reader.release();
            let step = polled.map_err(|obstacle| self.explain(obstacle))?;
            self.check_digest(&step)?;
            match step {
                FollowStep::Records(batch) => {
                    self.pause = PAUSE_MIN;
                    self.returned = Mutex::new(Some(batch.clone()));
                    return Ok(ReadStep::Records(batch));
                }
                FollowStep::Trimmed(first) => return Ok(ReadStep::Trimmed { first }),
                FollowStep::PastEnd(end) => return Ok(ReadStep::PastEnd { end }),
                FollowStep::CaughtUp => {}
            }

            let left = timeout.map_or(Duration::MAX, |timeout| timeout.saturating_sub(started.elapsed()));
            if left.is_zero() {
                return Ok(ReadStep::TimedOut);
            }
            std::thread::sleep(self.pause.min(left));
            let pause_max = if self.torn_tail().is_some() { PAUSE_TORN } else { PAUSE_MAX };
            self.pause = (2 * self.pause).min(pause_max);
        }
    }

    /// The next record that the follower will return, if it is retained.
    #[must_use]
    pub const fn next_seq(&self) -> Seq {
        self.core.next_seq()
    }

    /// Compares the saved position with its event. This comes after the poll, so that the event cannot appear in between.
    fn check_digest(&mut self, step: &FollowStep<F>) -> Result<(), FollowError> {
        let Some(position) = self.unchecked else { return Ok(()) };
        let frame = self.stored_frame(position.seq());
        if frame.as_ref().is_some_and(|frame| position.contradicts(frame)) {
            self.core.resume(position);
            return Err(self.explain(Obstacle::Replaced(None)));
        }
        if frame.is_some() || matches!(step, FollowStep::Records(_) | FollowStep::Trimmed(_)) {
            self.unchecked = None;
        }
        Ok(())
    }

    /// Returns a frame of the last result. Ascending calls pass each record only once.
    fn returned_frame(&self, seq: Seq) -> Option<Bytes> {
        let mut returned = self.returned.locked();
        let batch = returned.as_mut().filter(|batch| (batch.first()..batch.end()).contains(&seq))?;
        while batch.first() < seq {
            batch.pop_frame()?;
        }
        batch.clone().pop_frame()
    }

    /// Reads one frame from the files. `None` if its record is absent or unreadable.
    fn stored_frame(&self, seq: Seq) -> Option<Bytes> {
        let mut files = FollowedFiles::new(Arc::clone(&self.files.disk), self.files.target.clone());
        let mut follow = Follow::<F>::new(seq, ReadUpTo::Written, files.manifest().as_ref());
        match follow.poll(&mut files) {
            Ok(FollowStep::Records(mut batch)) if batch.first() == seq => batch.pop_frame(),
            _ => None,
        }
    }

    fn explain(&mut self, obstacle: Obstacle) -> FollowError {
        match obstacle {
            Obstacle::Unlisted => self.files.unlisted.take().expect("a failed listing has an error").into(),
            Obstacle::Refused(refusal) => refusal.into(),
            Obstacle::Lost(error) => FollowError::Lost(error),
            Obstacle::Replaced(end) => FollowError::Replaced { next: self.next_seq(), end },
        }
    }
}

#[doc(hidden)]
impl<F: Framing> Follower<F> {
    /// Continues over lost files, because the caller reports them itself.
    pub const fn pass_losses(&mut self) {
        self.core.pass_losses();
    }

    /// Also returns the written records of format version 1, which has no marks.
    pub const fn trust_unmarked(&mut self) {
        self.core.trust_unmarked();
    }

    /// The torn tail at which the follower waits for a writer.
    #[must_use]
    pub fn torn_tail(&self) -> Option<TornTail> {
        self.core.torn_tail()
    }
}

impl<F: Framing> fmt::Debug for Follower<F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut out = f.debug_struct("Follower");
        out.field("target", &self.files.target).field("next", &self.next_seq()).finish_non_exhaustive()
    }
}

struct FollowedFiles {
    disk: Arc<dyn Disk>,
    target: Target,
    reader: SegmentReader,
    /// The error of the last listing that failed.
    unlisted: Option<InspectError>,
}

impl FollowedFiles {
    fn new(disk: Arc<dyn Disk>, target: Target) -> Self {
        let reader = SegmentReader::new(Arc::clone(&disk), target.clone());
        Self { disk, target, reader, unlisted: None }
    }

    fn try_list(&mut self) -> Result<Listing, InspectError> {
        let mut disk = Arc::clone(&self.disk);
        let (listing, _) = match list(&*disk, &self.target) {
            // A writer is renaming the files, or has not yet given the only file a number.
            Err(InspectError::NoJournal(_) | InspectError::Listing(ListingError::Unfinished)) => {
                disk = as_opened(disk)?;
                list(&*disk, &self.target)?
            }
            listed => listed?,
        };
        self.reader = SegmentReader::new(disk, self.target.clone());
        Ok(listing)
    }
}

impl Files for FollowedFiles {
    fn list(&mut self) -> Option<Listing> {
        match self.try_list() {
            Ok(listing) => Some(listing),
            Err(error) => {
                self.unlisted = Some(error);
                None
            }
        }
    }

    fn manifest(&mut self) -> Option<Manifest> {
        let Target::Journal(name) = &self.target else { return None };
        // During a switch, the listing already has the new segments.
        match pending_switch(&*self.disk) {
            Ok(Some(switch)) => manifest_of(&Switched::new(Arc::clone(&self.disk), switch), name),
            _ => manifest_of(&*self.disk, name),
        }
    }

    fn read(&mut self, request: ReadRequest) -> Result<Bytes, IoFailure> {
        self.reader.read(request)
    }
}
