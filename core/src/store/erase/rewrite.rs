//! Encodes a segment again without the chosen payloads.
//!
//! All other events keep their bytes, including their checksums. So they need no check here, and a wrong read cannot turn
//! into a valid event. The caller verifies the new file.

use alloc::vec::Vec;
use core::hash::Hasher as _;

use bytes::BytesMut;
use siphasher::sip::SipHasher13;

use super::files::OldSegment;
use super::notice::{NUMBERS_MAX, notice_of};
use super::plan::{Plan, Unerasable};
use crate::base::config::Salts;
use crate::storage::framing::frames_in;
use crate::storage::journal::push_mark;
use crate::storage::manifest::{Erasure, Manifest};
use crate::storage::side::Identify;
use crate::storage::{Bounds, Event, EventDraft, Frame, Layout, Mark, Verdict};
use crate::{EventFraming, Framing as _, ReadRequest, Report, Seq, Timestamp};

/// The values that all new files of one erasure share.
#[derive(Clone, Debug)]
pub struct Stamp {
    manifest: Manifest,
    id: u64,
    now: Timestamp,
    identify: Identify,
}

impl Stamp {
    /// Chooses the id of an erasure. `manifest` is that of the closed journal, and `seed` is random.
    #[must_use]
    pub fn new(manifest: Manifest, seed: u64, now: Timestamp, identify: Identify) -> Self {
        let mut hasher = SipHasher13::new_with_keys(seed, 3);
        hasher.write(&manifest.encode_file());
        Self { manifest, id: hasher.finish(), now, identify }
    }

    /// Returns the manifest of the journal whose notices end at `end`.
    #[must_use]
    pub fn into_manifest(self, end: Seq) -> Manifest {
        assert!(end > self.manifest.end, "each erasure appends a notice");
        let erasure = Erasure { id: self.id, unreached_end: Seq::ZERO };
        let mut manifest = self.manifest;
        // The original of a backup may have given the numbers of the notices to other events.
        if manifest.copied_from.is_some() {
            manifest.history.branch(self.id.rotate_left(32).max(1), manifest.end);
        }
        Manifest { end, erasure: Some(erasure), ..manifest }
    }
}

/// Turns the bytes of an old file into those of the new one.
#[derive(Debug)]
pub struct Rewriter<'a> {
    plan: &'a Plan,
    stamp: &'a Stamp,
    old: &'a OldSegment,
    layout: Layout,
    /// Tells the new file from the old one, for quick backups and for indexes.
    salt: u64,
    read_bytes: u64,
    /// The length of the next read, unless the file ends earlier.
    read_len: usize,
    /// The offset of `out` in the new file.
    offset: u64,
    out: BytesMut,
    /// The number of the next event.
    next: Seq,
    next_chosen: Option<Seq>,
    /// The number from which no notice has named the events yet.
    unannounced: Seq,
    /// The start of the journal according to the last mark.
    stated_first: Seq,
    /// The latest time that a mark has stated.
    latest: Timestamp,
}

impl<'a> Rewriter<'a> {
    /// Begins the new version of a scanned file.
    #[must_use]
    pub fn new(plan: &'a Plan, stamp: &'a Stamp, old: &'a OldSegment) -> Self {
        let mut salts = Salts::new(stamp.id ^ old.id.0.get()).with_tag(stamp.manifest.tag);
        Self {
            plan,
            stamp,
            old,
            layout: EventFraming::layout(old.version).with_erasures(),
            salt: salts.next(),
            read_bytes: 0,
            read_len: ReadRequest::LEN_MAX,
            offset: 0,
            out: BytesMut::new(),
            next: old.id.0,
            next_chosen: plan.events.since(old.id.0).next(),
            unannounced: Seq::ZERO,
            stated_first: Seq::ZERO,
            latest: stamp.now,
        }
    }

    /// Returns the bytes of the old file that [`rewrite`](Self::rewrite) needs next. `None` at its end.
    #[must_use]
    pub fn next_read(&self) -> Option<ReadRequest> {
        let left = usize::try_from(self.old.bytes.saturating_sub(self.read_bytes)).unwrap_or(usize::MAX);
        let request =
            ReadRequest { segment: self.old.id, offset: self.read_bytes, len: self.read_len.min(left) };
        (left > 0).then_some(request)
    }

    /// Takes the requested bytes. Returns the next bytes of the new file, with their offset.
    ///
    /// # Errors
    /// Returns [`Unerasable::Changed`] if they are not the frames that the scan has found.
    pub fn rewrite(&mut self, bytes: &[u8]) -> Result<(u64, &[u8]), Unerasable> {
        self.begin_output();
        let mut taken = 0;
        for (_, frame) in frames_in::<EventFraming>(bytes) {
            self.add_frame(frame)?;
            taken += frame.len();
        }

        self.read_bytes += taken as u64;
        self.read_len = match EventFraming::bounds(bytes) {
            _ if taken > 0 => ReadRequest::LEN_MAX,
            Bounds::Len(len) if len > self.read_len => len,
            _ => return Err(Unerasable::Changed),
        };
        if self.next_read().is_none() && self.next != self.old.end {
            return Err(Unerasable::Changed);
        }
        Ok((self.offset, &self.out))
    }

    /// Returns the next notice and its mark, for the end of the newest segment. `None` after the last one.
    ///
    /// # Errors
    /// Returns [`Unerasable::Exhausted`] if the notice would have no number.
    pub fn next_notice(&mut self) -> Result<Option<(u64, &[u8])>, Unerasable> {
        assert!(self.next_read().is_none(), "the notices follow all events");
        let events = Vec::from_iter(self.plan.announced.since(self.unannounced).take(NUMBERS_MAX));
        let Some(last) = events.last() else { return Ok(None) };
        if self.next > Seq::LAST {
            return Err(Unerasable::Exhausted);
        }

        self.begin_output();
        self.unannounced = last.next();
        EventFraming::encode(
            self.layout,
            self.next,
            self.stamp.now,
            notice_of(&events).as_draft(),
            &mut self.out,
        );
        self.next = self.next.next();
        self.add_mark(self.next, self.latest);
        Ok(Some((self.offset, &self.out)))
    }

    /// Checks the scan of the new file, and returns the end of its events.
    ///
    /// # Errors
    /// Returns [`Unerasable::Changed`] unless the file has all events.
    pub fn confirm(self, scanned: &Report) -> Result<Seq, Unerasable> {
        assert!(self.next_chosen.is_none_or(|seq| seq >= self.old.end), "each chosen event is erased");
        let len = self.offset + self.out.len() as u64;
        let is_whole =
            matches!(&scanned.segments[..], [file] if file.first == self.old.id.0 && file.bytes == len);
        if is_whole && scanned.verdict == Verdict::Sound && scanned.end == self.next {
            return Ok(self.next);
        }
        Err(Unerasable::Changed)
    }

    fn begin_output(&mut self) {
        self.offset += self.out.len() as u64;
        self.out.clear();
    }

    fn add_frame(&mut self, frame: &[u8]) -> Result<(), Unerasable> {
        if !EventFraming::is_mark(frame) && self.next_chosen != Some(self.next) {
            self.out.extend_from_slice(frame);
            self.next = self.next.next();
            return Ok(());
        }

        match EventFraming::check(self.layout, frame) {
            Frame::Mark(mark) if mark.may_belong_to(None) && mark.durable_end <= self.next => {
                let latest = EventFraming::latest_before(frame).ok_or(Unerasable::Changed)?;
                self.stated_first = mark.first;
                self.latest = self.latest.max(latest);
                self.add_mark(mark.durable_end, latest);
            }
            Frame::Record(event, _) if event.seq == self.next => self.add_erased(event, frame),
            _ => return Err(Unerasable::Changed),
        }
        Ok(())
    }

    fn add_erased(&mut self, event: Event<'_>, frame: &[u8]) {
        // No frame may grow, or else its atomic batch could exceed the limit. Each CloudEvent is longer than its identity.
        let identity = (self.stamp.identify)(event.payload).filter(|it| it.len() <= event.payload.len());
        let erased = EventDraft { tags: event.tags.erased(identity.as_ref()), payload: &[], ..event.into() };
        let place = (self.layout, EventFraming::links(frame));
        EventFraming::encode_linked(place, event.seq, event.timestamp, erased, &mut self.out);

        self.next = self.next.next();
        self.next_chosen = self.plan.events.since(self.next).next();
    }

    fn add_mark(&mut self, durable_end: Seq, latest: Timestamp) {
        let offset = self.offset + self.out.len() as u64;
        let mark = Mark { durable_end, salt: self.salt, offset, first: self.stated_first };
        push_mark::<EventFraming>(self.layout, &mark, latest, &mut self.out);
    }
}
