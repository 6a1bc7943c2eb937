//! Recognises a repeated request of a client, by two tags on the events of its decision.
//!
//! `request:ID` shows that the id is used. The other tag has a digest, which shows whether a later request has the same
//! content.
//!
//! No erasure reaches a tag, and with a plain digest, anyone could test guesses of erased data. So the digest does not
//! cover a word that the payloads contain, but only its place in them. Together with the payloads, these places still
//! determine the content. Without them, they show only its shape.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use sha2::{Digest as _, Sha256};

use super::{Cause, Failure};
use crate::storage::{OwnedDraft, Position};

const ID_PREFIX: &str = "request:";
const DIGEST_PREFIX: &str = "strandline.content:";

/// The id that a client has given its request. Convert a string into it, or a string and the position after which the
/// store is searched for the id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RequestId {
    tag: String,
    after: Position,
}

/// An event that has the tag of a request.
#[derive(Clone, Debug)]
pub struct RequestEvent<'a> {
    /// All its tags.
    pub tags: Vec<&'a str>,
    /// Its payload. `None` if it is erased.
    pub payload: Option<&'a [u8]>,
}

/// The refusal of a request whose id is used.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReusedId {
    /// The id, the cause and the next step.
    pub message: String,
    /// Whether the content may be the same, because it cannot be compared.
    pub may_be_retry: bool,
}

impl<T: AsRef<str> + ?Sized> From<&T> for RequestId {
    fn from(id: &T) -> Self {
        (id, Position::START).into()
    }
}

impl<T: AsRef<str> + ?Sized> From<(&T, Position)> for RequestId {
    fn from((id, after): (&T, Position)) -> Self {
        Self { tag: format!("{ID_PREFIX}{}", id.as_ref()), after }
    }
}

impl RequestId {
    /// Returns the tag of the id.
    ///
    /// # Errors
    /// Fails if the id is empty, or does not fit into a tag.
    pub fn tag(&self) -> Result<&str, Failure> {
        let fits = OwnedDraft::new("t", "/", []).tag(&self.tag).check().is_ok();
        if !fits || self.tag == ID_PREFIX {
            let message = "the request id must have 1 to 247 bytes, and no control characters; use a UUID";
            return Err(Failure::new(Cause::Invalid, message));
        }
        Ok(&self.tag)
    }

    /// The position after which the store is searched for the id.
    #[must_use]
    pub const fn after(&self) -> Position {
        self.after
    }

    /// Returns the tags for each new event of the request. The payloads are those of all these events, in their order.
    #[must_use]
    pub fn tags<'a>(&self, content: &[u8], payloads: impl Iterator<Item = &'a [u8]>) -> [String; 2] {
        [self.tag.clone(), digest_tag(content, payloads)]
    }

    /// Takes all stored events with the tag of the id, and returns the indexes of those that answer this content. That
    /// leaves out the events to which a program has added the tag itself, or has copied both tags.
    ///
    /// # Errors
    /// Fails if the id is used, unless the content is certainly the same.
    pub fn answer(&self, content: &[u8], events: &[RequestEvent<'_>]) -> Result<Vec<usize>, ReusedId> {
        // The rule may have copied the tags of another request, which then come first.
        let count_of = |event: &RequestEvent<'_>| event.tags.iter().rev().find_map(|tag| count_in(tag));
        let Some(count) = events.iter().find_map(count_of) else {
            let cause = "its events were stored without a digest of the content";
            return if events.is_empty() { Ok(Vec::new()) } else { Err(self.incomparable(cause)) };
        };
        let has_digest = |(_, event): &(usize, &RequestEvent<'_>)| count_of(event).is_some();
        let own: Vec<_> = events.iter().enumerate().filter(has_digest).take(count).collect();
        if own.len() < count {
            return Err(self.incomparable("some of its events are missing"));
        }

        let payloads: Option<Vec<&[u8]>> = own.iter().map(|(_, event)| event.payload).collect();
        let payloads = payloads.ok_or_else(|| self.incomparable("one of its events is erased"))?;
        let digest = digest_tag(content, payloads.into_iter());
        if own.iter().all(|(_, event)| event.tags.contains(&digest.as_str())) {
            return Ok(own.into_iter().map(|(index, _)| index).collect());
        }
        let message = format!(
            "{}: the id was used for other content, so nothing was stored; give each request a new id",
            self.tag
        );
        Err(ReusedId { message, may_be_retry: false })
    }

    fn incomparable(&self, cause: &str) -> ReusedId {
        let message = format!(
            "{}: the id is used, so nothing was stored, but this may be a retry, because {cause}; select the events with this tag to find out",
            self.tag
        );
        ReusedId { message, may_be_retry: true }
    }
}

/// Returns the number of events that the tag of a digest states.
fn count_in(tag: &str) -> Option<usize> {
    let (count, _digest) = tag.strip_prefix(DIGEST_PREFIX)?.split_once(':')?;
    count.parse().ok().filter(|count| *count > 0)
}

/// Splits bytes into runs of letters and digits, and single other bytes.
fn words(bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    let is_letter = |byte: &u8| byte.is_ascii_alphanumeric() || !byte.is_ascii();
    bytes.chunk_by(move |left, right| is_letter(left) && is_letter(right))
}

fn digest_tag<'a>(content: &[u8], payloads: impl Iterator<Item = &'a [u8]>) -> String {
    let payloads = Vec::from_iter(payloads);
    let count = payloads.len();
    let mut places: BTreeMap<&[u8], Option<u64>> = words(content).map(|word| (word, None)).collect();
    for (place, word) in (0..).zip(payloads.into_iter().flat_map(words)) {
        if let Some(first) = places.get_mut(word) {
            first.get_or_insert(place);
        }
    }

    let mut hasher = Sha256::new();
    for word in words(content) {
        let (kind, number, rest) = match places.get(word) {
            Some(Some(place)) => (0, *place, &[][..]),
            _ => (1, word.len() as u64, word),
        };
        hasher.update([kind]);
        hasher.update(number.to_le_bytes());
        hasher.update(rest);
    }
    let start = hasher.finalize().iter().take(8).fold(0_u64, |start, byte| start << 8 | u64::from(*byte));
    format!("{DIGEST_PREFIX}{count}:{start:016x}")
}
