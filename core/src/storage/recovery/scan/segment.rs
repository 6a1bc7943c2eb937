//! Verifies one segment: first its header and first mark, then its frames.

use bytes::BytesMut;

use super::batch::{BatchEnd, batch_end};
use super::evidence::{BadFrame, ProofCriteria};
use super::report::{LastSegment, Proof, Refusal, SegmentReport};
use super::verdict::Diagnosis;
use crate::storage::files::Naming;
use crate::storage::framing::{Frame, Front, front, front_mark, records_in};
use crate::storage::index::{EventIndex, IndexedPrefix, PrefixEnd, SegmentView, StoredIndex, digest_of};
use crate::storage::{Layout, Links, Mark};
use crate::{Framing, SegmentFile, SegmentId, Seq, Timestamp};

/// The result of verifying one piece of a segment.
pub(super) enum Walked {
    /// The piece ends inside the frame or atomic batch at `offset`. The scan needs at least `need` bytes from
    /// there, and the file contains them.
    Needs {
        offset: u64,
        need: usize,
    },
    /// All frames up to the end of the file are valid.
    End,
    /// A frame is invalid.
    Bad(BadFrame),
    Refused(Refusal),
}

/// A segment whose frames are being verified.
#[derive(Debug)]
pub(super) struct SegmentWalk {
    file: SegmentFile,
    view: SegmentView,
    /// The index of events. `None` if events are not indexed.
    pub(super) events: Option<EventIndex>,
    /// The digest that an index of the events so far must have. `None` if some were skipped.
    digest: Option<u64>,
    /// Offset of the next frame.
    position: u64,
    /// Sequence number of the next record.
    expected: Seq,
    marks: u64,
    /// The last frame, if it is a mark.
    last_mark: Option<Mark>,
    /// The mark with the highest durable end.
    newest_mark: Option<Mark>,
    /// End of the last record.
    records_end: u64,
    /// End of the last record that a mark proves, or 0.
    proven_bytes: u64,
    /// A time that no event of a stored index exceeds.
    latest_skipped: Option<Timestamp>,
    pub(super) times: MarkTimes,
}

/// Compares the times of marks with those of the events before them. Some releases wrote the clock's time.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct MarkTimes {
    /// The latest time of all events so far.
    events: Option<Timestamp>,
    /// The latest time of an event that a later mark understates.
    pub(super) understated: Option<Timestamp>,
    /// The earliest time that a mark states.
    lowest_stated: Option<Timestamp>,
}

impl MarkTimes {
    fn note_mark(&mut self, stated: Option<Timestamp>) {
        if stated.is_some() && stated < self.events {
            self.understated = self.events;
        }
        self.lowest_stated = self.lowest_stated.into_iter().chain(stated).min();
    }

    /// Adds the times of a segment that was checked without those before it.
    pub(super) fn and(mut self, later: Self) -> Self {
        self.note_mark(later.lowest_stated);
        let events = self.events.max(later.events);
        let understated = self.understated.max(later.understated);
        Self { events, understated, ..self }
    }
}

impl SegmentWalk {
    pub(super) fn new(
        file: SegmentFile,
        head: ValidHead,
        index_seed: Option<u64>,
        mut times: MarkTimes,
    ) -> Self {
        let ValidHead { layout, first, mark, latest, records_at } = head;
        let mut view = SegmentView::new(file.id, layout, first, records_at);
        view.salt = mark.map(|mark| mark.salt);
        view.latest_before = latest;
        times.note_mark(latest);
        Self {
            file,
            view,
            times,
            events: index_seed.map(EventIndex::new),
            digest: Some(0),
            position: records_at,
            expected: first,
            marks: u64::from(mark.is_some()),
            last_mark: mark,
            newest_mark: mark,
            records_end: records_at,
            proven_bytes: 0,
            latest_skipped: None,
        }
    }

    /// Verifies the frames in `bytes`, which begin at offset `base`.
    pub(super) fn walk<F: Framing>(&mut self, bytes: &[u8], base: u64) -> Walked {
        loop {
            if self.position >= self.file.len {
                return Walked::End;
            }
            let skip = usize::try_from(self.position - base).unwrap_or(usize::MAX);
            let rest = bytes.get(skip..).unwrap_or_default();
            match front::<F>(self.view.layout(), rest) {
                Front::Incomplete { need } => return self.incomplete(need),
                Front::Unreadable => return self.corrupt(None),
                Front::Whole { frame: Frame::Record(..), .. } if F::links(rest) != Links::NONE => {
                    if let Some(stop) = self.accept_batch::<F>(rest) {
                        return stop;
                    }
                }
                Front::Whole { len, frame } => {
                    if let Some(stop) = self.accept_frame::<F>(rest.get(..len).unwrap_or(rest), &frame) {
                        return stop;
                    }
                    if matches!(frame, Frame::Mark(_)) {
                        self.times.note_mark(F::latest_before(rest));
                    }
                }
            }
        }
    }

    /// Accepts all records before `next` without reading them, up to the end of the file.
    pub(super) fn skip_to_end(&mut self, next: Seq, layout: Layout) {
        self.digest = None;
        self.events = None;
        self.view.layout = layout;
        self.view.note_unread(next);
        self.view.note_record(self.expected, self.position);
        self.expected = next;
        self.position = self.file.len;
        self.records_end = self.file.len;
    }

    /// Accepts the events of a stored index without reading them.
    pub(super) fn continue_after(&mut self, prefix: IndexedPrefix, end: &PrefixEnd) {
        self.digest = None;
        self.view.layout = end.layout;
        self.view.note_record(self.expected, self.position);
        self.view.note_record(end.next.previous(), end.last_offset);
        if let Some(events) = self.view.take_prefix(prefix) {
            self.events = Some(events);
        }
        self.latest_skipped = end.latest;
        self.last_mark = None;
        self.expected = end.next;
        self.position = end.offset;
        self.records_end = end.offset;
    }

    /// Continues at `offset` with the record `next`, without reading the records before it.
    pub(super) fn skip_to(&mut self, next: Seq, offset: u64) {
        self.digest = None;
        self.view.note_unread(next);
        self.view.note_record(next, offset);
        self.expected = next;
        self.position = offset;
        self.records_end = offset;
    }

    pub(super) const fn shorten(&mut self, len: u64) {
        self.file.len = len;
    }

    /// Offset of the next frame.
    pub(super) const fn position(&self) -> u64 {
        self.position
    }

    /// Sequence number of the next record.
    pub(super) const fn expected(&self) -> Seq {
        self.expected
    }

    /// The digest of the events so far. `None` if some were skipped.
    pub(super) const fn digest(&self) -> Option<u64> {
        self.digest
    }

    /// The start of the journal according to the newest mark.
    pub(super) fn stated_first(&self) -> Option<Seq> {
        self.newest_mark.map(|mark| mark.first)
    }

    pub(super) fn proof_criteria(&self) -> ProofCriteria {
        ProofCriteria {
            segment: self.file.id,
            layout: self.view.layout(),
            salt: self.view.salt,
            expected: self.expected,
        }
    }

    /// Returns the exclusive end of the records that the marks of this segment prove.
    pub(super) fn proven_end(&self) -> Seq {
        self.newest_mark.map_or(self.view.first(), |mark| mark.durable_end)
    }

    pub(super) fn latest(&self) -> Option<Timestamp> {
        self.view.latest_before.max(self.latest_skipped).max(self.times.events)
    }

    pub(super) fn last_segment(&self) -> LastSegment {
        LastSegment { last_mark: self.last_mark, proven_bytes: self.proven_bytes, file_bytes: self.file.len }
    }

    pub(super) fn report(&self, has_successor: bool, diagnosis: Option<Diagnosis>) -> SegmentReport {
        let proof = match self.newest_mark {
            _ if has_successor => Proof::Successor,
            Some(mark) => Proof::Mark { offset: mark.offset, durable_end: mark.durable_end },
            None => Proof::Nothing,
        };
        SegmentReport {
            id: self.file.id,
            version: self.view.layout().version,
            first: self.view.first(),
            end: self.expected,
            marks: self.marks,
            bytes: self.position,
            file_bytes: self.file.len,
            proof,
            diagnosis,
        }
    }

    /// Packs the index, because no more events are expected.
    pub(super) fn pack(&mut self) {
        self.events = self.events.as_ref().map(EventIndex::packed);
    }

    /// Returns the index of the events so far.
    pub(super) fn index(&self) -> Option<StoredIndex> {
        let mut view = self.view.clone().with_events(self.events.clone());
        view.extend(self.expected, self.position);
        StoredIndex::of(&view)
    }

    pub(super) fn into_view(mut self, has_successor: bool) -> SegmentView {
        if has_successor {
            self.pack();
        }
        let mut view = self.view.with_events(self.events);
        view.extend(self.expected, self.position);
        view.note_scanned(self.digest);
        if has_successor {
            view.mark_durable();
        } else {
            view.set_durable_bytes(self.proven_bytes);
        }
        view
    }

    /// Accepts the atomic batch with which `bytes` begin, but only if all its records are valid.
    fn accept_batch<F: Framing>(&mut self, bytes: &[u8]) -> Option<Walked> {
        let layout = self.view.layout();
        let offset = self.position;
        let first = self.expected;
        let len = match batch_end::<F>(layout, first, bytes, self.file.len - offset) {
            BatchEnd::Whole(len) => len,
            BatchEnd::Needs(need) => return Some(Walked::Needs { offset, need }),
            BatchEnd::Bad(bad) => return Some(Walked::Bad(BadFrame { offset: offset + bad.offset, ..bad })),
        };

        for (_, frame, record) in records_in::<F>(bytes.get(..len).unwrap_or_default()) {
            if self.expected > first {
                self.view.note_linked(self.expected);
            }
            let stop = self.accept_frame::<F>(frame, &Frame::Record(record, layout));
            assert!(stop.is_none(), "the records of a whole batch are valid");
        }
        debug_assert_eq!(self.position, offset + len as u64, "a batch is accepted as a whole");
        None
    }

    fn accept_frame<F: Framing>(&mut self, bytes: &[u8], frame: &Frame<'_, F>) -> Option<Walked> {
        let len = bytes.len();
        match frame {
            Frame::Record(record, layout) => {
                if F::seq(*record) != self.expected || self.expected > Seq::LAST {
                    return Some(self.misplaced(len));
                }
                self.view.layout = *layout;
                self.view.note_record(self.expected, self.position);
                if let Some(event) = F::as_event(record) {
                    self.times.events = self.times.events.max(Some(event.timestamp));
                    if let Some(digest) = &mut self.digest {
                        *digest = digest.wrapping_add(digest_of(bytes, self.position));
                    }
                    if let Some(events) = &mut self.events {
                        events.note(event, bytes, self.position);
                    }
                }
                self.position += len as u64;
                self.records_end = self.position;
                self.expected = self.expected.next();
                self.last_mark = None;
                None
            }
            Frame::Mark(_) if !self.view.layout().has_marks() => {
                Some(Walked::Refused(Refusal::MarkInVersion1 {
                    segment: self.file.id,
                    offset: self.position,
                }))
            }
            Frame::Mark(mark) => self.accept_mark(len, mark),
            Frame::Foreign => Some(self.misplaced(len)),
            Frame::Corrupt => Some(self.corrupt(Some(len))),
        }
    }

    fn accept_mark(&mut self, len: usize, mark: &Mark) -> Option<Walked> {
        if !mark.fits(self.view.salt, self.position, self.expected) {
            return Some(self.misplaced(len));
        }
        if self.newest_mark.is_none_or(|newest| mark.durable_end > newest.durable_end) {
            self.proven_bytes = self.end_of_records_before(mark.durable_end);
        }
        if self.newest_mark.is_none_or(|newest| mark.durable_end >= newest.durable_end) {
            self.newest_mark = Some(*mark);
        }
        self.last_mark = Some(*mark);
        self.marks += 1;
        self.position += len as u64;
        None
    }

    /// Returns the offset after the last record before the number `end`. The sparse index may know only an
    /// earlier offset. Recovery then rewrites some records that are already proven, which is safe.
    fn end_of_records_before(&self, end: Seq) -> u64 {
        if end == self.expected {
            return self.records_end;
        }
        if let Some(events) = &self.events
            && let Some(exact) = events.offset(end)
        {
            return exact;
        }
        self.view.seek(end).map_or(0, |(_, offset)| offset)
    }

    fn incomplete(&self, need: usize) -> Walked {
        let left = self.file.len - self.position;
        if need as u64 <= left {
            return Walked::Needs { offset: self.position, need };
        }
        // The file ends inside the length field of the frame, or inside the rest of the frame.
        Walked::Bad(BadFrame { offset: self.position, len: None, cut_short: true, checksum_right: false })
    }

    /// Reports that the next frame is corrupt. `len` is `None` if even its length is invalid.
    fn corrupt(&self, len: Option<usize>) -> Walked {
        let len = len.map(|len| len as u64);
        Walked::Bad(BadFrame { offset: self.position, len, cut_short: false, checksum_right: false })
    }

    /// Reports that the next frame has a correct checksum, but does not belong here.
    fn misplaced(&self, len: usize) -> Walked {
        let len = Some(len as u64);
        Walked::Bad(BadFrame { offset: self.position, len, cut_short: false, checksum_right: true })
    }
}

/// The result of checking the beginning of a file.
pub(super) enum SegmentHead {
    /// The header or the first mark is incomplete or invalid.
    Bad(BadHead),
    /// The header and the first mark are valid.
    Valid(ValidHead),
}

/// The beginning of a file that is incomplete or invalid.
#[derive(Clone, Copy)]
pub(super) struct BadHead {
    /// The format version, or 0 if the file is too short for it.
    pub(super) version: u8,
    /// The offset of the invalid part. `None` if the file is shorter than its header and first mark.
    pub(super) invalid_at: Option<u64>,
}

/// A valid header and first mark.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ValidHead {
    /// The layout of the frames.
    pub(crate) layout: Layout,
    /// The sequence number of the first record.
    pub(crate) first: Seq,
    /// The first mark. `None` if the version has no marks.
    pub(crate) mark: Option<Mark>,
    /// A time that no event in earlier segments exceeds. `None` if it is unknown.
    pub(crate) latest: Option<Timestamp>,
    /// The offset of the first record.
    pub(crate) records_at: u64,
}

impl ValidHead {
    /// Checks the header and the first mark of a file. Returns `None` if they are incomplete or invalid.
    pub(crate) fn of<F: Framing>(head: &[u8], segment: SegmentId, naming: Naming) -> Option<Self> {
        let Ok(SegmentHead::Valid(head)) = read_head::<F>(head, segment, naming, None) else { return None };
        Some(head)
    }

    const fn without_mark(layout: Layout, first: Seq, records_at: u64) -> SegmentHead {
        SegmentHead::Valid(Self { layout, first, mark: None, latest: None, records_at })
    }
}

/// Number of bytes that [`read_head`] needs from the beginning of a file.
pub(super) const fn head_len<F: Framing>() -> usize {
    F::HEADER_LEN + F::MARK_LEN
}

/// Checks the beginning of a file, before the verdict table applies. `held` contains the first [`head_len`]
/// bytes, or the whole file if it is shorter. `before` is the layout of the previous segment.
pub(super) fn read_head<F: Framing>(
    held: &[u8],
    id: SegmentId,
    naming: Naming,
    before: Option<Layout>,
) -> Result<SegmentHead, Refusal> {
    let magic_len = held.len().min(F::MAGIC.len());
    if !F::MAGIC.starts_with(held.get(..magic_len).unwrap_or_default()) {
        return Err(Refusal::Magic { segment: id, expected: F::LABEL });
    }
    if held.is_empty() && F::HEADER_LEN == 0 && before.is_none_or(|before| !before.has_marks()) {
        // Version 1 event files have no header and are created empty, so nothing is missing. But after a
        // segment with marks, an empty file is an unfinished creation.
        let first = if naming == Naming::Numbered { id.0 } else { Seq::ZERO };
        return Ok(ValidHead::without_mark(F::layout(1), first, 0));
    }

    let Some(stated) = F::stated_version(held) else {
        return Ok(SegmentHead::Bad(BadHead { version: 0, invalid_at: None }));
    };
    let version = u8::try_from(stated).ok().filter(|version| (1..=F::VERSION_MAX).contains(version));
    let version = version.ok_or(Refusal::UnsupportedVersion { segment: id, version: stated })?;
    let layout = F::layout(version);
    let first = match naming {
        Naming::Numbered => id.0,
        Naming::Bare => F::stated_first(held).unwrap_or_default(),
    };
    check_header::<F>(held, version, id, first)?;

    if layout.has_marks() {
        return first_mark::<F>(held, layout, id, first, naming);
    }
    if held.len() < F::HEADER_LEN {
        return Ok(SegmentHead::Bad(BadHead { version, invalid_at: None }));
    }
    Ok(ValidHead::without_mark(layout, first, F::HEADER_LEN as u64))
}

/// Compares the header with the one that the file name requires. If the file ends inside the header, compares
/// only the existing bytes.
fn check_header<F: Framing>(held: &[u8], version: u8, id: SegmentId, first: Seq) -> Result<(), Refusal> {
    let mut header = BytesMut::with_capacity(F::HEADER_LEN);
    F::encode_header(version, first, &mut header);
    match header.iter().zip(held).position(|(wanted, found)| wanted != found) {
        Some(offset) => Err(Refusal::HeaderMismatch { segment: id, offset: offset as u64 }),
        None => Ok(()),
    }
}

fn first_mark<F: Framing>(
    held: &[u8],
    layout: Layout,
    id: SegmentId,
    first: Seq,
    naming: Naming,
) -> Result<SegmentHead, Refusal> {
    let version = layout.version;
    let Some(bytes) = held.get(F::HEADER_LEN..head_len::<F>()) else {
        return Ok(SegmentHead::Bad(BadHead { version, invalid_at: None }));
    };
    let offset = F::HEADER_LEN as u64;
    let invalid = SegmentHead::Bad(BadHead { version, invalid_at: Some(offset) });
    let Some(mark) = front_mark::<F>(layout, bytes) else { return Ok(invalid) };
    if F::HEADER_LEN == 0 && naming == Naming::Numbered && mark.durable_end != first {
        return Err(Refusal::HeaderMismatch { segment: id, offset });
    }
    if mark.durable_end != first || !mark.fits(Some(mark.salt), offset, first) {
        return Ok(invalid);
    }

    // If no event precedes the first mark, the mark states the time of its creation instead.
    let latest = if first > F::FIRST_SEQ { F::latest_before(bytes) } else { None };
    let records_at = head_len::<F>() as u64;
    Ok(SegmentHead::Valid(ValidHead { layout, first, mark: Some(mark), latest, records_at }))
}
