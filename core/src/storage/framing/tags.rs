//! The tags of an event, and the draft that carries them.

use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;
use core::hash::{Hash, Hasher};
use core::iter::Skip;
use core::str::Split;

use super::event::check_label;
use super::{DraftError, EventDraft, EventFraming, Framing};
use crate::Timestamp;
use crate::base::PAYLOAD_BYTES_MAX;
use crate::storage::CallId;
use crate::storage::side::{Identify, Identity};

/// The most tags of one event: 128.
pub const TAGS_MAX: usize = 128;
/// The longest tag: 255 bytes.
pub const TAG_BYTES_MAX: usize = 255;

/// Precedes each stored tag. It is a control character, so no source and no tag contains it.
const TAG_START: char = '\x1f';

pub(super) fn starts_tag(byte: u8) -> bool {
    char::from(byte) == TAG_START
}

/// Whether one of the stored tags equals `tag`. For such short texts, splitting bytes is faster than splitting a `str`.
pub(super) fn contains_tag(stored: &[u8], tag: &str) -> bool {
    let mut tags = stored.split(|byte| starts_tag(*byte)).skip(1);
    tags.any(|own| own == tag.as_bytes())
}

/// The tags of an event, in the order in which they were added. A tag names something that the event
/// concerns, such as `course:c1`.
///
/// This value also shows whether its event [is erased](Self::is_erased). Comparisons ignore that.
#[derive(Clone, Copy, Default)]
pub struct Tags<'a> {
    stored: &'a str,
    /// For an erased event, its identity or no bytes.
    pub(super) remains: Option<&'a [u8]>,
    form: Form,
}

/// It fills a word, because copies of a draft are slow if the tags have padding.
#[derive(Clone, Copy, Default)]
#[repr(usize)]
enum Form {
    /// [All stored tags](Tags::verbatim).
    #[default]
    Verbatim,
    /// The tags as a program reads them.
    Shown,
}

impl<'a> Tags<'a> {
    /// The tags of an event that has none.
    pub const NONE: Self = Self { stored: "", remains: None, form: Form::Verbatim };

    /// Returns the tags of a decoded event. They are not parsed until a caller asks for them.
    pub(super) const fn read(stored: &'a str, remains: Option<&'a [u8]>) -> Self {
        Self { stored, remains, form: Form::Shown }
    }

    /// Iterates over the tags.
    pub fn iter(self) -> impl Iterator<Item = &'a str> + Clone {
        self.into_iter()
    }

    /// Whether one of the tags equals `tag`.
    #[must_use]
    pub fn contains(self, tag: &str) -> bool {
        contains_tag(self.as_stored().as_bytes(), tag)
    }

    /// Whether there are no tags.
    #[must_use]
    #[inline]
    pub fn is_empty(self) -> bool {
        self.as_stored().is_empty()
    }

    /// Whether `strandline erase` has removed the payload of the event. The tags themselves are never erased.
    #[must_use]
    pub const fn is_erased(self) -> bool {
        self.remains.is_some()
    }

    /// Returns the identity of the event with these tags and this payload. An erased event has kept it.
    #[must_use]
    pub fn identity(self, payload: &[u8], identify: Identify) -> Option<Identity> {
        if self.is_erased() { self.kept_identity() } else { identify(payload) }
    }

    /// Returns the identity of an erased CloudEvent.
    #[must_use]
    pub fn kept_identity(self) -> Option<Identity> {
        self.remains?.try_into().ok()
    }

    /// Returns the same tags for the event after its erasure.
    pub(crate) fn erased(self, identity: Option<&'a Identity>) -> Self {
        Self { remains: Some(identity.map_or(&[], Identity::as_slice)), ..self.verbatim() }
    }

    /// Returns the tags as an append stores them: each one follows the byte `0x1f`.
    #[must_use]
    #[inline]
    pub fn as_stored(self) -> &'a str {
        match self.form {
            Form::Shown => before_call(self.stored).unwrap_or(self.stored),
            Form::Verbatim => self.stored,
        }
    }

    /// Reads the result of [`as_stored`](Self::as_stored). Returns `None` if it has text before the first tag.
    pub(crate) fn from_stored(stored: &'a str) -> Option<Self> {
        (stored.is_empty() || stored.starts_with(TAG_START)).then_some(Self { stored, ..Self::NONE })
    }

    /// Returns the tags that a program has appended. That leaves out a last tag with the id of a request, which a
    /// server has added.
    #[must_use]
    pub const fn without_call(self) -> Self {
        Self { form: Form::Shown, ..self }
    }

    /// Returns all stored tags, for an index or an exact copy. They include the id of a request. With them, an append
    /// stores an erased event as erased, instead of refusing it.
    #[must_use]
    pub const fn verbatim(self) -> Self {
        Self { form: Form::Verbatim, ..self }
    }

    /// Checks that a program may append these tags.
    ///
    /// # Errors
    /// Returns [`DraftError::TagReserved`] if the last tag looks like the id of a request, because readers would not
    /// get that tag.
    #[inline]
    pub fn check_unreserved(self) -> Result<(), DraftError> {
        if before_call(self.as_stored()).is_some() { Err(DraftError::TagReserved) } else { Ok(()) }
    }

    /// Whether a program has copied these tags from an erased event. Not every way to a journal can carry the mark.
    const fn is_copy_of_erased(self) -> bool {
        matches!(self.form, Form::Shown) && self.is_erased()
    }

    #[inline]
    pub(super) fn check(self) -> Result<(), DraftError> {
        if self.is_copy_of_erased() {
            return Err(DraftError::CopyOfErased);
        }
        if self.is_empty() {
            return Ok(());
        }

        let count = self.as_stored().bytes().filter(|byte| starts_tag(*byte)).count();
        if count > TAGS_MAX {
            return Err(DraftError::TooManyTags { count, max: TAGS_MAX });
        }
        self.iter().try_for_each(|tag| check_label("tag", tag, TAG_BYTES_MAX))
    }
}

/// Returns the stored tags before the last one, if that is the id of a request.
#[inline]
fn before_call(stored: &str) -> Option<&str> {
    let start = stored.len().checked_sub(CallId::TAG_LEN + TAG_START.len_utf8())?;
    let (own, last) = stored.split_at_checked(start)?;
    CallId::of_tag(last.strip_prefix(TAG_START)?)?;
    Some(own)
}

impl<'a> IntoIterator for Tags<'a> {
    type Item = &'a str;
    type IntoIter = Skip<Split<'a, char>>;

    fn into_iter(self) -> Self::IntoIter {
        self.as_stored().split(TAG_START).skip(1)
    }
}

impl PartialEq for Tags<'_> {
    fn eq(&self, other: &Self) -> bool {
        self.as_stored() == other.as_stored()
    }
}

impl Eq for Tags<'_> {}

impl Hash for Tags<'_> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.as_stored().hash(state);
    }
}

impl fmt::Debug for Tags<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(*self).finish()
    }
}

/// An event to append that owns its bytes.
///
/// ```
/// use strandline_core::storage::OwnedDraft;
///
/// let joined = OwnedDraft::new("joined", "/school", "{}").tag("course:c1").tag("student:s7");
/// assert!(joined.tags().contains("student:s7"));
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OwnedDraft {
    domain: u8,
    event_type: String,
    source: String,
    tags: String,
    payload: Vec<u8>,
    timestamp: Option<Timestamp>,
    remains: Option<Box<[u8]>>,
    /// Whether a program has copied it from an erased event, so that an append refuses it.
    is_copy_of_erased: bool,
}

impl OwnedDraft {
    /// Creates an event of domain 1 with the time of the append. The limits are those of an [`EventDraft`].
    #[must_use]
    pub fn new(
        event_type: impl Into<String>,
        source: impl Into<String>,
        payload: impl Into<Vec<u8>>,
    ) -> Self {
        Self {
            domain: 1,
            event_type: event_type.into(),
            source: source.into(),
            tags: String::new(),
            payload: payload.into(),
            timestamp: None,
            remains: None,
            is_copy_of_erased: false,
        }
    }

    /// Adds a tag of 1 to 255 bytes without control characters. An event can have 128 tags. The append
    /// checks these limits.
    #[must_use]
    pub fn tag(mut self, tag: &str) -> Self {
        self.push_tag(tag);
        self
    }

    pub(crate) fn push_tag(&mut self, tag: &str) {
        self.tags.reserve(TAG_START.len_utf8() + tag.len());
        self.tags.push(TAG_START);
        // `TAG_START` inside a tag would divide it into two. Replace it with another control character, so
        // that the append refuses the tag.
        if tag.bytes().any(starts_tag) {
            self.tags.push_str(&tag.replace(TAG_START, "\0"));
        } else {
            self.tags.push_str(tag);
        }
    }

    /// Adds several [tags](Self::tag), except those that the draft had before this call. So the copy of an event
    /// cannot get its tags twice.
    #[must_use]
    pub fn tagged(mut self, tags: impl IntoIterator<Item: AsRef<str>>) -> Self {
        let earlier = self.tags.clone();
        for tag in tags {
            if !contains_tag(earlier.as_bytes(), tag.as_ref()) {
                self.push_tag(tag.as_ref());
            }
        }
        self
    }

    /// Sets the time of the event, for events that happened before they are appended.
    #[must_use]
    pub fn at(self, timestamp: Timestamp) -> Self {
        Self { timestamp: Some(timestamp), ..self }
    }

    /// Sets the domain, 1 to 255.
    #[must_use]
    pub fn domain(self, domain: u8) -> Self {
        Self { domain, ..self }
    }

    /// Makes this the copy of an erased event, for an import or for the page of a client.
    #[must_use]
    pub fn erased(self, identity: Option<Identity>) -> Self {
        let remains = identity.map(Box::from).unwrap_or_default();
        Self { payload: Vec::new(), remains: Some(remains), is_copy_of_erased: false, ..self }
    }

    /// Returns all fields, including the tags, borrowed.
    #[must_use]
    pub fn as_draft(&self) -> EventDraft<'_> {
        let Self { domain, event_type, source, payload, timestamp, .. } = self;
        EventDraft { domain: *domain, event_type, source, tags: self.tags(), payload, timestamp: *timestamp }
    }

    /// Returns the tags.
    #[must_use]
    pub fn tags(&self) -> Tags<'_> {
        let form = if self.is_copy_of_erased { Form::Shown } else { Form::Verbatim };
        Tags { stored: &self.tags, remains: self.remains.as_deref(), form }
    }

    /// Returns the length of the frame.
    ///
    /// # Errors
    /// Returns a [`DraftError`] if no journal can store the event.
    pub fn check(&self) -> Result<usize, DraftError> {
        EventFraming::measure(self.as_draft(), PAYLOAD_BYTES_MAX)
    }
}

impl From<EventDraft<'_>> for OwnedDraft {
    fn from(draft: EventDraft<'_>) -> Self {
        let EventDraft { domain, event_type, source, tags, payload, timestamp } = draft;
        Self {
            domain,
            timestamp,
            tags: tags.as_stored().into(),
            remains: tags.remains.map(Box::from),
            is_copy_of_erased: tags.is_copy_of_erased(),
            ..Self::new(event_type, source, payload)
        }
    }
}
