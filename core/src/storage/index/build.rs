//! Builds the index of events for a running journal that was opened without one, or whose index file is bad.
//!
//! From the start of a build, commits add their events to an index of the last segment, as always. So the
//! events to read from the files do not grow, and the build ends however fast the writers are. Each finished
//! index is put in front of the one that the commits have filled.

use alloc::sync::Arc;
use core::ops::Range;

use bytes::Bytes;

use super::{EventIndex, IndexFileId, SegmentView, SparseIndex, View};
use crate::base::{IoCause, IoFailure};
use crate::storage::Layout;
use crate::storage::framing::{Frame, Front, front};
use crate::{EventFraming, Framing, ReadError, ReadRequest, SegmentId, Seq};

/// Reads the events of one segment that are missing in its index. It needs no access to the journal.
///
/// Events that are corrupt or missing count as lost. So a selection or a condition that reaches them fails.
#[derive(Debug)]
pub struct IndexBuilder {
    segment: SegmentId,
    layout: Layout,
    /// The events that are not indexed yet.
    left: Range<Seq>,
    /// The offset of the next frame.
    offset: u64,
    /// The offset at which all these events have ended.
    end: u64,
    /// The length of the next frame, if the last read did not cover it.
    need: usize,
    /// The places where reading can continue after corruption.
    known: SparseIndex,
    /// More such places: the offsets of all events, if the file that is replaced has them in memory.
    pinned: Option<EventIndex>,
    index: EventIndex,
    /// Whether no more events can follow, so that the finished index can be packed.
    is_whole: bool,
    has_unreadable: bool,
    /// Keeps the view from creating a second builder.
    _turn: Arc<()>,
}

impl IndexBuilder {
    /// Returns the bytes to pass to [`handle_read`](Self::handle_read). `None` if the index is finished.
    #[must_use]
    pub fn next_read(&self) -> Option<ReadRequest> {
        let left = usize::try_from(self.end.saturating_sub(self.offset)).unwrap_or(usize::MAX);
        let len = ReadRequest::LEN_MAX.max(self.need).min(left);
        (!self.left.is_empty()).then_some(ReadRequest { segment: self.segment, offset: self.offset, len })
    }

    /// Takes the result of [`next_read`](Self::next_read).
    ///
    /// # Errors
    /// Returns a [`ReadError`] if the read failed, but may succeed later.
    pub fn handle_read(&mut self, answer: Result<Bytes, IoFailure>) -> Result<(), ReadError> {
        let Some(ReadRequest { segment, offset, len }) = self.next_read() else { return Ok(()) };
        let bytes = match answer {
            Ok(bytes) => bytes,
            Err(failure) if matches!(failure.cause, IoCause::NotFound | IoCause::EndOfFile) => Bytes::new(),
            Err(failure) => {
                return Err(ReadError::Failed { segment, offset, expected: self.left.start, failure });
            }
        };

        let mut rest = &bytes[..];
        self.need = 0;
        while !self.left.is_empty() {
            let frame_len = match front::<EventFraming>(self.layout, rest) {
                Front::Whole { len, frame: Frame::Record(event, _) } if event.seq == self.left.start => {
                    self.index.note(&event, rest, self.offset);
                    self.left.start = event.seq.next();
                    len
                }
                Front::Whole { len, frame: Frame::Mark(_) } => len,
                Front::Incomplete { need } if bytes.len() >= len && self.offset + need as u64 <= self.end => {
                    self.need = need;
                    break;
                }
                Front::Whole { .. } | Front::Unreadable | Front::Incomplete { .. } => {
                    self.skip_unreadable();
                    break;
                }
            };
            rest = rest.get(frame_len..).unwrap_or_default();
            self.offset += frame_len as u64;
        }

        if self.left.is_empty() && self.is_whole {
            self.index = self.index.packed();
        }
        Ok(())
    }

    /// Whether some events were corrupt or missing.
    #[must_use]
    pub const fn has_unreadable(&self) -> bool {
        self.has_unreadable
    }

    /// Returns the digest of the events. `None` unless all of them were read.
    pub(super) fn digest(&self) -> Option<u64> {
        let is_complete = self.left.is_empty() && !self.has_unreadable;
        is_complete.then(|| self.index.fingerprint(self.segment.0).digest)
    }

    /// Continues with the next event whose offset is known. A search for frames could find one in a payload.
    fn skip_unreadable(&mut self) {
        self.has_unreadable = true;
        let following = self.left.start.next();
        let exact = self.pinned.as_ref().and_then(|pinned| Some((following, pinned.offset(following)?)));
        let known = exact.or_else(|| self.known.points.iter().copied().find(|(seq, _)| *seq >= following));
        let (next, offset) = known.unwrap_or((self.left.end, self.end));
        while self.left.start < next.min(self.left.end) {
            self.index.note_unreadable(self.left.start, self.offset);
            self.left.start = self.left.start.next();
        }
        self.offset = offset;
    }
}

impl SegmentView {
    /// The events that are not in the index in memory.
    pub(super) fn unindexed(&self) -> Range<Seq> {
        let indexed = self.events.as_deref().map_or(0, EventIndex::len);
        self.first..Seq::new(self.end.get().saturating_sub(indexed))
    }

    /// Identifies the index file, if the first events are indexed only there.
    #[must_use]
    pub fn index_file(&self) -> Option<IndexFileId> {
        self.file_in_use().map(super::IndexFile::id)
    }

    fn builder(&self, seed: u64, turn: Arc<()>) -> IndexBuilder {
        let left = self.unindexed();
        IndexBuilder {
            segment: self.id,
            layout: self.layout,
            // Files of events have no header.
            offset: 0,
            end: self.end_before(left.end),
            is_whole: self.events.is_none(),
            left,
            need: 0,
            known: self.index.clone(),
            pinned: self.pinned().cloned(),
            index: EventIndex::new(seed),
            has_unreadable: false,
            _turn: turn,
        }
    }

    /// Returns a builder for some events, which follow an offset.
    pub(super) fn builder_of(&self, events: Range<Seq>, offset: u64, seed: u64) -> IndexBuilder {
        IndexBuilder {
            left: events,
            offset,
            end: self.bytes,
            is_whole: false,
            ..self.builder(seed, Arc::default())
        }
    }
}

impl View<EventFraming> {
    /// Whether all events are indexed, and new ones will be.
    #[must_use]
    pub fn is_indexed(&self) -> bool {
        // A build ends with the oldest segment.
        self.segments.front().is_none_or(SegmentView::is_indexed)
    }

    /// Returns a builder for the newest segment that needs one, unless another builder exists. From now on, new
    /// events of the last segment are indexed.
    pub(crate) fn index_builder(&mut self, seed: u64) -> Option<IndexBuilder> {
        if self.builder.strong_count() > 0 {
            return None;
        }
        let turn = Arc::new(());
        self.builder = Arc::downgrade(&turn);

        let last = self.segments.back_mut()?;
        last.events.get_or_insert_with(|| Arc::new(EventIndex::new(seed)));
        let segment = self.segments.iter().rfind(|segment| !segment.is_indexed())?;
        Some(segment.builder(seed, turn))
    }
}

impl<F: Framing> View<F> {
    /// Returns a builder for the events of a bad index file. `None` if the view no longer uses that file.
    #[must_use]
    pub fn rebuilder(&self, bad: IndexFileId, seed: u64) -> Option<IndexBuilder> {
        let segment = self.segment(bad.segment).filter(|segment| segment.index_file() == Some(bad))?;
        Some(segment.builder(seed, Arc::default()))
    }

    /// Returns a builder for the oldest segment that a scan has left without an index.
    #[must_use]
    pub fn builder_after_scan(&self, seed: u64) -> Option<IndexBuilder> {
        let segment = self.segments.iter().find(|segment| !segment.is_indexed())?;
        Some(segment.builder(seed, Arc::default()))
    }

    /// Takes the index of a finished builder. Ignores it if its segment was removed, or no longer needs it.
    pub fn add_index(&mut self, built: IndexBuilder) {
        self.sealed = None;
        let Some(at) = self.position_of(built.segment) else { return };
        let Some(segment) = self.segments.get_mut(at) else { return };
        let earlier = segment.fingerprint();
        let mut index = built.index;
        let unindexed_len = segment.first.until(segment.unindexed().end);
        if segment.events().is_some() || unindexed_len != index.len() {
            return;
        }

        if let Some(later) = &segment.events {
            index.append(later);
        }
        segment.events = Some(Arc::new(index));
        if segment.file.take().is_some() {
            segment.side.rebuilds = segment.side.rebuilds.saturating_add(1);
            segment.side.indexed_bytes = Some(0);
        }
        debug_assert!(segment.unindexed().is_empty(), "a build completes the index");
        if segment.fingerprint() != earlier {
            self.summaries.forget_around(segment.first);
        }
        self.update_lossy(at);
    }
}
