//! The file follower, which reads a journal that another process writes.
//! The caller lists and reads the files, and waits.
//!
//! The files can change between any two reads. These rules keep the results right:
//!
//! 1. A *scout* reads ahead to the end of the newest segment, and collects the proofs of its marks. A durable
//!    record is read again *after* its proof, because a rollback can replace it until then.
//! 2. Each place remembers the frame before it, which is checked after each read. If that frame has changed,
//!    the follower searches its position again by number.
//! 3. After that search, an *audit* compares the last returned records with the files. Records that were
//!    returned without a proof are audited again when their proof appears.
//! 4. The history in the manifest must share all records before the position. After an erasure, the follower
//!    searches its position again.
//! 5. Only a scan declares corruption. An error counts only if a second attempt from scratch has it too.
//! 6. An idle follower does not list the directory, which can have many other journals. It waits until the
//!    manifest changes, the scout finds something, or the next segment appears.

mod locate;
mod returned;
mod walk;

use core::marker::PhantomData;

use bytes::Bytes;
use locate::{ListedFiles, WrittenUpTo};
use returned::Returned;
use walk::{Chunk, ChunkEnd, WalkPlace};

use crate::base::{IoCause, IoFailure};
use crate::storage::manifest::Manifest;
use crate::storage::{Batch, HistoryId, Refusal, StartPoint, TornTail, Verdict};
use crate::{Framing, Listing, ReadRequest, ReadUpTo, SegmentId, Seq};

/// The number of attempts of one poll. The next poll continues if the files change during all of them.
const ATTEMPTS_MAX: u32 = 8;
/// The number of polls after which unchanged invalid bytes are scanned again. A later mark may prove them
/// corrupt.
const POLLS_PER_SCAN: u32 = 64;
const NO_LIMIT: Seq = Seq::new(u64::MAX);

/// The files of one journal, as they are at the moment of each call.
pub trait Files {
    /// Lists the segments, and forgets all open files. Returns `None` if that fails.
    fn list(&mut self) -> Option<Listing>;

    /// Returns the manifest, if there is a valid one.
    fn manifest(&mut self) -> Option<Manifest>;

    /// Reads bytes, possibly more than [`ReadRequest::LEN_MAX`]. Returns fewer only at the end of the file.
    ///
    /// # Errors
    /// Returns the failure if the file cannot be opened or read.
    fn read(&mut self, request: ReadRequest) -> Result<Bytes, IoFailure>;
}

/// The result of [`Follow::poll`].
#[derive(Debug)]
pub enum FollowStep<F: Framing> {
    /// The next records.
    Records(Batch<F>),
    /// The records before this one were trimmed.
    Trimmed(Seq),
    /// The journal ends here, before the position.
    PastEnd(Seq),
    /// There is nothing new.
    CaughtUp,
}

/// The reason why a follower cannot continue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Obstacle {
    /// The files cannot be listed, or there are none.
    Unlisted,
    /// The next record is corrupt or unreadable.
    Refused(Refusal),
    /// The journal has lost or replaced records before the position. The number is its end, if that is
    /// before the position.
    Replaced(Option<Seq>),
    /// The journal has lost its newest events after the position, and no operator has accepted that.
    Lost(crate::ReadError),
}

/// The reason why an attempt ends without a result.
enum Setback {
    /// The files have changed.
    Stale,
    Obstacle(Obstacle),
}

impl From<Refusal> for Setback {
    fn from(refusal: Refusal) -> Self {
        Self::Obstacle(Obstacle::Refused(refusal))
    }
}

/// The position of a reader in a journal that another process writes.
#[derive(Debug, Default)]
pub struct Follow<F: Framing> {
    /// The next record to return.
    next: Seq,
    until: ReadUpTo,
    trusts_unmarked: bool,
    passes_losses: bool,
    history: Option<HistoryId>,
    /// The id of the newest erasure that the follower has seen.
    erasure: Option<u64>,
    /// Whether the history is from a saved position, and no manifest has confirmed it yet.
    is_unconfirmed: bool,
    returned: Option<Returned>,
    /// Whether any record was returned, even if a trim has since removed the file that `returned` needs.
    has_returned: bool,
    /// The highest trim for which the position was searched.
    checked_trim: Seq,
    /// Everything that is known about the files. `None` if it is stale.
    position: Option<Bookmark>,
    doubt: Option<Doubt>,
    /// The manifest, if the last attempt found nothing to return and nothing to doubt.
    idle_with: Option<Manifest>,
    framing: PhantomData<fn() -> F>,
}

#[derive(Clone, Copy, Debug)]
struct Bookmark {
    /// A place at or before the next record.
    place: WalkPlace,
    /// A later place in the same segment, after all valid frames that were seen.
    scout: WalkPlace,
    /// The highest durable end in the marks that the scout has seen.
    proven: Seq,
    /// The start of the journal according to the newest of these marks.
    trimmed: Seq,
    /// The first retained record when the position was searched.
    first: Seq,
    /// A segment, and an offset before which zeros cannot be its end.
    written: WrittenUpTo,
    /// The returned records as far as they were read again.
    audit: Option<Returned>,
}

/// Invalid bytes that a scan did not refuse.
#[derive(Clone, Copy, Debug)]
struct Doubt {
    at: (StartPoint, ChunkEnd),
    torn: Option<TornTail>,
    polls: u32,
}

impl<F: Framing> Follow<F> {
    /// Creates a follower whose first record is `from`.
    #[must_use]
    pub fn new(from: Seq, until: ReadUpTo, manifest: Option<&Manifest>) -> Self {
        let history = manifest.and_then(|manifest| manifest.history.current());
        let erasure = manifest.and_then(Manifest::erasure_id);
        Self { next: from, until, history, erasure, ..Self::default() }
    }

    /// Starts again after a saved position. The next poll checks its history, and the caller its digest.
    pub fn resume(&mut self, position: crate::storage::Position) {
        let from =
            if position == crate::storage::Position::START { F::FIRST_SEQ } else { position.seq().next() };
        let history = if from > F::FIRST_SEQ { Some(position.history()) } else { None };
        let is_unconfirmed = history.is_some();
        let trusts_unmarked = self.trusts_unmarked;
        *self = Self { history, is_unconfirmed, trusts_unmarked, ..Self::new(from, self.until, None) };
    }

    /// Returns the position of a record that the follower has returned. It has no history unless the record is proven
    /// durable.
    #[must_use]
    pub fn position(&self, seq: Seq) -> crate::storage::Position {
        let history = if self.has_proven(seq) { self.history } else { None };
        crate::storage::Position::new(seq, history)
    }

    /// Whether the follower has passed a record that is proven durable.
    #[must_use]
    pub fn has_proven(&self, seq: Seq) -> bool {
        let unproven = self.returned.filter(|returned| !returned.is_proven);
        seq < unproven.map_or(self.next, |returned| returned.first)
    }

    /// Continues over lost files, because the caller reports them itself.
    pub const fn pass_losses(&mut self) {
        self.passes_losses = true;
    }

    /// Also returns the written records of version 1 segments, which have no marks.
    pub const fn trust_unmarked(&mut self) {
        self.trusts_unmarked = true;
        self.position = None;
    }

    /// The next record to return.
    #[must_use]
    pub const fn next_seq(&self) -> Seq {
        self.next
    }

    /// The torn tail that the last polls have found unchanged.
    #[must_use]
    pub fn torn_tail(&self) -> Option<TornTail> {
        let doubt = self.doubt?;
        if doubt.polls > 0 { doubt.torn } else { None }
    }

    /// Checks once for new records. `files` must have no file open from an earlier check.
    ///
    /// # Errors
    /// Returns an [`Obstacle`], and keeps the position.
    pub fn poll(&mut self, files: &mut dyn Files) -> Result<FollowStep<F>, Obstacle> {
        let mut before = None;
        for _ in 0..ATTEMPTS_MAX {
            let setback = match self.attempt(files) {
                Ok(FollowStep::CaughtUp) => return Ok(FollowStep::CaughtUp),
                Ok(step) => {
                    self.doubt = None;
                    return Ok(step);
                }
                Err(setback) => setback,
            };
            self.position = None;
            self.doubt = None;
            match setback {
                Setback::Obstacle(obstacle) if before == Some(obstacle) => return Err(obstacle),
                Setback::Obstacle(obstacle) => before = Some(obstacle),
                Setback::Stale => before = None,
            }
        }

        // A busy writer can remove a segment during each attempt, so a missing file is not an error here.
        match before {
            Some(obstacle) if !is_removal(&obstacle) => Err(obstacle),
            _ => Ok(FollowStep::CaughtUp),
        }
    }

    fn attempt(&mut self, files: &mut dyn Files) -> Result<FollowStep<F>, Setback> {
        let manifest = files.manifest();
        let idle_with = self.idle_with.take();
        let was_idle = idle_with.is_some() && idle_with == manifest;
        if was_idle && self.position.is_some_and(|position| position.scout.is_last::<F>(files)) {
            self.idle_with = manifest;
            return Ok(FollowStep::CaughtUp);
        }

        self.check_history(manifest.as_ref())?;
        self.check_erasure(manifest.as_ref())?;
        if !self.passes_losses
            && let Some(manifest) = &manifest
            && let Err(lost) = manifest.check_files(&(self.next..crate::storage::OPEN_END))
        {
            return Err(Setback::Obstacle(Obstacle::Lost(lost)));
        }

        let listing = files.list().ok_or(Setback::Obstacle(Obstacle::Unlisted))?;
        let listed = ListedFiles::new(listing, manifest);
        let position = match self.position {
            Some(known) => Some(known),
            None => self.locate(files, &listed)?,
        };
        let Some(mut position) = position else { return Ok(FollowStep::CaughtUp) };

        let step = loop {
            if let Some(step) = self.advance(files, &listed, &mut position)? {
                break step;
            }
        };
        // An empty file of version 1 has no frame that could show its replacement.
        let is_kept = position.place.offset > 0 && !matches!(step, FollowStep::Trimmed(_));
        self.position = is_kept.then_some(position);
        Ok(step)
    }

    /// Adopts the current history if it shares all records before the position.
    fn check_history(&mut self, manifest: Option<&Manifest>) -> Result<(), Setback> {
        let Some(Manifest { history, .. }) = manifest.filter(|known| known.history.current().is_some())
        else {
            return if self.is_unconfirmed {
                Err(Setback::Obstacle(Obstacle::Replaced(None)))
            } else {
                Ok(())
            };
        };

        let followed = self.history;
        if followed.is_some_and(|id| !history.fits_before::<F>(id, self.next)) {
            return Err(Setback::Obstacle(Obstacle::Replaced(None)));
        }
        self.is_unconfirmed = false;
        self.history = history.current();
        let is_new = self.history != followed;
        // The proofs that the scout has collected belong to the old history.
        if is_new && followed.is_some() { Err(Setback::Stale) } else { Ok(()) }
    }

    /// Adopts the newest erasure, which has moved the frames and changed the salts.
    fn check_erasure(&mut self, manifest: Option<&Manifest>) -> Result<(), Setback> {
        let newest = manifest.map_or(self.erasure, Manifest::erasure_id);
        if newest == self.erasure {
            return Ok(());
        }
        self.erasure = newest;
        if let Some(returned) = &mut self.returned {
            returned.may_be_erased = true;
        }
        Err(Setback::Stale)
    }

    /// Searches the position by number. Returns `None` if its segment has no complete beginning yet.
    fn locate(&mut self, files: &mut dyn Files, listed: &ListedFiles) -> Result<Option<Bookmark>, Setback> {
        let from = self.returned.map_or(self.next, |returned| returned.first);
        let even_trimmed = self.returned.is_some();
        let found = listed.locate::<F>(files, from, even_trimmed)?;
        let Some(place) = found.place else {
            self.judge(files, listed, StartPoint::at(found.segment, 0, found.segment.0), ChunkEnd::End)?;
            return match self.returned {
                Some(_) => Err(Setback::Obstacle(Obstacle::Replaced(Some(found.segment.0)))),
                None => Ok(None),
            };
        };

        // Records whose file is gone cannot be compared.
        if self.returned.is_some_and(|returned| returned.first < place.seq) {
            self.returned = None;
        }
        Ok(Some(Bookmark {
            place,
            scout: place,
            proven: Seq::ZERO,
            trimmed: Seq::ZERO,
            first: found.first,
            written: found.written,
            audit: self.returned.map(|returned| Returned::new(returned.first, place)),
        }))
    }

    /// Reads one chunk, or moves to the next segment. Returns `None` if there is no result yet.
    fn advance(
        &mut self,
        files: &mut dyn Files,
        listed: &ListedFiles,
        position: &mut Bookmark,
    ) -> Result<Option<FollowStep<F>>, Setback> {
        // Events start with 1, so a follower at 0 has missed no record.
        if position.audit.is_none() && position.first > self.next.max(F::FIRST_SEQ) {
            self.next = position.first;
            self.returned = None;
            return Ok(Some(FollowStep::Trimmed(position.first)));
        }

        let successor = listed.successor(position.place.segment);
        let stop = if successor.is_some() { ChunkEnd::End } else { position.scout::<F>(files)? };
        let stored_trim = listed.manifest.as_ref().map_or(Seq::ZERO, |manifest| manifest.trimmed);
        let stored_end = listed.manifest.as_ref().map_or(Seq::ZERO, |manifest| manifest.end);
        let trimmed = position.trimmed.max(stored_trim);
        if trimmed > self.next.max(self.checked_trim).max(F::FIRST_SEQ) {
            self.checked_trim = trimmed;
            return Err(Setback::Stale);
        }

        let end = successor.unwrap_or(position.scout.seq);
        let proven = successor.unwrap_or(position.proven.max(stored_end).min(end));
        // Records that were returned without a proof are audited once they have one.
        if let Some(returned) = self.returned
            && !returned.is_proven
            && proven >= self.next
            && position.audit.is_none()
        {
            position.place = returned.place;
            position.audit = Some(Returned::new(returned.first, returned.place));
            return Ok(None);
        }

        let is_trusted = self.trusts_unmarked && !position.place.layout.has_marks();
        let wanted = if self.until == ReadUpTo::Written || is_trusted { end } else { proven };
        let limit = if position.audit.is_some() { self.next } else { wanted.max(self.next) };
        let limit = limit.min(end);
        if position.place.seq < limit {
            let chunk = position.place.read::<F>(files, limit)?;
            if chunk.after_records.offset > position.place.offset {
                return self.take(files, position, chunk, proven);
            }
            match chunk.stop {
                ChunkEnd::Limit if successor.is_none() || limit < end => {}
                // The scout has seen these records, so they have changed.
                _ if successor.is_none() => return Err(Setback::Stale),
                stop => {
                    self.judge(files, listed, chunk.after_marks.point(), stop)?;
                    return Err(Setback::Stale);
                }
            }
        } else if successor == Some(position.place.seq) {
            return self.enter_next(files, listed, position);
        }

        let scout = position.scout;
        let written = position.written;
        let has_hole = written.segment == scout.segment && scout.offset < written.offset;
        if successor.is_none() && (stop != ChunkEnd::End || has_hole || end < stored_end) {
            self.judge(files, listed, scout.point(), stop)?;
        } else {
            self.doubt = None;
            let is_idle = successor.is_none() && end >= self.next;
            self.idle_with = if is_idle { listed.manifest.clone() } else { None };
        }
        self.step_at_end(position, end).map(Some)
    }

    /// Returns the result of an attempt that has no more records to read. `end` is the end of the valid records.
    fn step_at_end(&self, position: &Bookmark, end: Seq) -> Result<FollowStep<F>, Setback> {
        // An unfinished audit has not found all returned records again.
        let is_auditing = position.audit.is_some();
        if end < self.next {
            if is_auditing || self.has_returned {
                return Err(Setback::Obstacle(Obstacle::Replaced(Some(end))));
            }
            return Ok(FollowStep::PastEnd(end));
        }
        if is_auditing {
            return Err(Setback::Obstacle(Obstacle::Replaced(None)));
        }
        Ok(FollowStep::CaughtUp)
    }

    /// Audits, skips or returns the records of a chunk.
    fn take(
        &mut self,
        files: &mut dyn Files,
        position: &mut Bookmark,
        chunk: Chunk<F>,
        proven: Seq,
    ) -> Result<Option<FollowStep<F>>, Setback> {
        let before = core::mem::replace(&mut position.place, chunk.after_records);
        if let Some(audit) = &mut position.audit {
            debug_assert!(position.place.seq <= self.next, "an audit reads only returned records");
            audit.add(&chunk.records.clone().since(audit.first), proven);
            if position.place.seq == self.next {
                if self.returned.is_some_and(|returned| !returned.is_confirmed_by(audit)) {
                    return Err(Setback::Obstacle(Obstacle::Replaced(None)));
                }
                self.returned = position.audit.take();
            }
            return Ok(None);
        }

        let records = chunk.records.since(self.next);
        if records.is_empty() {
            return Ok(None);
        }
        debug_assert!(records.first() <= self.next.max(F::FIRST_SEQ), "a follower skips no record");
        debug_assert!(
            records.end() <= proven || self.until == ReadUpTo::Written || self.trusts_unmarked,
            "a durable record has a proof"
        );

        // A restore may have replaced the files since the first check.
        self.check_history(files.manifest().as_ref())?;
        let unproven = self.returned.filter(|returned| !returned.is_proven);
        let mut returned = unproven.unwrap_or(Returned::new(records.first(), before));
        returned.add(&records, proven);
        self.next = records.end();
        self.returned = Some(returned);
        self.has_returned = true;
        Ok(Some(FollowStep::Records(records)))
    }

    /// Moves from the end of a sealed segment to the next one.
    fn enter_next(
        &mut self,
        files: &mut dyn Files,
        listed: &ListedFiles,
        position: &mut Bookmark,
    ) -> Result<Option<FollowStep<F>>, Setback> {
        let rest = position.place.read::<F>(files, position.place.seq)?;
        if rest.stop != ChunkEnd::End {
            self.judge(files, listed, rest.after_marks.point(), rest.stop)?;
            return Err(Setback::Stale);
        }

        let next = SegmentId(position.place.seq);
        match WalkPlace::start::<F>(files, next, listed.naming)? {
            Some(place) => {
                position.place = place;
                position.scout = place;
            }
            None => self.judge(files, listed, StartPoint::at(next, 0, next.0), ChunkEnd::End)?,
        }
        if position.place.segment == next {
            return Ok(None);
        }
        match position.audit {
            Some(_) => Err(Setback::Obstacle(Obstacle::Replaced(Some(next.0)))),
            None => Ok(Some(FollowStep::CaughtUp)),
        }
    }

    /// Fails if a scan refuses the bytes at a place. Unchanged bytes are scanned only now and then.
    fn judge(
        &mut self,
        files: &mut dyn Files,
        listed: &ListedFiles,
        start: StartPoint,
        stop: ChunkEnd,
    ) -> Result<(), Setback> {
        let at = (start, stop);
        let polls = match self.doubt {
            Some(doubt) if doubt.at == at => doubt.polls.wrapping_add(1),
            _ => 0,
        };
        let torn = match self.doubt {
            Some(doubt) if !polls.is_multiple_of(POLLS_PER_SCAN) => doubt.torn,
            // The file has grown since it was listed.
            _ if !listed.reaches(start.segment, start.offset) => return Ok(()),
            _ => match listed.judge::<F>(files, start) {
                Verdict::Sound => None,
                Verdict::TornTail(torn) => Some(torn),
                Verdict::Refused(Refusal::Shrank { .. }) => return Err(Setback::Stale),
                Verdict::Refused(refusal) => return Err(refusal.into()),
            },
        };
        self.doubt = Some(Doubt { at, torn, polls });
        Ok(())
    }
}

impl Bookmark {
    /// Moves the scout to the end of the valid frames, and returns what follows them.
    fn scout<F: Framing>(&mut self, files: &mut dyn Files) -> Result<ChunkEnd, Setback> {
        let mut may_restart = true;
        loop {
            let chunk = match self.scout.read::<F>(files, NO_LIMIT) {
                // A rollback or a recovery has removed frames. If the place has survived, no search is needed.
                Err(Setback::Stale) if may_restart => {
                    may_restart = false;
                    self.scout = self.place;
                    self.proven = Seq::ZERO;
                    continue;
                }
                chunk => chunk?,
            };
            self.scout = chunk.after_marks;
            if let Some(mark) = chunk.last_mark {
                self.proven = self.proven.max(mark.durable_end);
                self.trimmed = mark.first;
            }
            if !matches!(chunk.stop, ChunkEnd::More(_)) {
                return Ok(chunk.stop);
            }
        }
    }
}

fn is_removal(obstacle: &Obstacle) -> bool {
    matches!(obstacle, Obstacle::Refused(Refusal::Unreadable { failure, .. }) if failure.cause == IoCause::NotFound)
}
