//! The histories of a journal. After a restore or a loss, new records reuse numbers. So a number identifies a
//! record only together with its history.

use alloc::vec::Vec;
use core::fmt;
use core::num::NonZeroU64;
use core::str::FromStr;

use crate::{Framing, ReadError, Seq};

/// The name of one history of a journal. As text, it has 16 hexadecimal digits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct HistoryId(pub(crate) u64);

impl HistoryId {
    /// The highest 24 bits of the id of a store whose events get [long ids](crate::store::EventIds). Every release
    /// keeps the id of a store and passes it to its cluster, whereas an earlier one would drop a new field.
    const LONG_IDS: u64 = 0x51_d002;
    const RANDOM_BITS: u32 = 40;

    /// Returns the first history of a new journal, or of a separate copy.
    pub(crate) const fn of_new_store(random: u64) -> Self {
        Self((Self::LONG_IDS << Self::RANDOM_BITS) | (random & ((1 << Self::RANDOM_BITS) - 1)))
    }

    pub(crate) const fn has_long_ids(self) -> bool {
        self.0 >> Self::RANDOM_BITS == Self::LONG_IDS
    }
}

/// A text that is not the name of a history.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a history has 16 hexadecimal digits; use the value that the bus has reported")]
#[non_exhaustive]
pub struct InvalidHistory;

impl fmt::Display for HistoryId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // A selection in Python prints two ids for each event, and `{:016x}` takes several times as long.
        let digits: [u8; 16] = core::array::from_fn(|index| {
            let value = ((self.0 >> (60 - 4 * index)) & 0xf) as u8;
            if value < 10 { b'0' + value } else { b'a' + value - 10 }
        });
        f.write_str(str::from_utf8(&digits).map_err(|_| fmt::Error)?)
    }
}

impl FromStr for HistoryId {
    type Err = InvalidHistory;

    fn from_str(text: &str) -> Result<Self, InvalidHistory> {
        let is_valid = text.len() == 16 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
        if !is_valid {
            return Err(InvalidHistory);
        }
        u64::from_str_radix(text, 16).map(Self).map_err(|_| InvalidHistory)
    }
}

/// The number of the last record that a saved state or a read model covers, together with its history and a digest
/// of that event.
///
/// After a restore, new records reuse numbers, and a number alone would silently name another record. The digest
/// also detects a directory that was replaced by an earlier copy of its files. Store a position as its whole text,
/// such as `42@v2.9f3b5c0d12e4a678.c0de41d7a09b33f2`, and [parse](str::parse) it again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Position {
    seq: Seq,
    history: HistoryId,
    /// `None` in version 1.
    digest: Option<NonZeroU64>,
}

impl Position {
    /// The position before the first event of any journal.
    pub const START: Self = Self::new(Seq::ZERO, Some(HistoryId(0)));

    /// Without a history, the position gets one that no journal has. So it is never accepted.
    pub(crate) const fn new(seq: Seq, history: Option<HistoryId>) -> Self {
        Self { seq, history: if let Some(id) = history { id } else { HistoryId(u64::MAX) }, digest: None }
    }

    /// The number of the last record. 0 before the first event.
    #[must_use]
    pub const fn seq(self) -> Seq {
        self.seq
    }

    /// The digest that a position of version 2 has besides its history.
    #[must_use]
    pub fn digest(self) -> Option<HistoryId> {
        self.digest.map(|digest| HistoryId(digest.get()))
    }

    /// Returns the position in version 2, or in version 1 if there is no digest.
    #[must_use]
    pub fn with_digest(self, digest: Option<HistoryId>) -> Self {
        Self { digest: digest.and_then(|digest| NonZeroU64::new(digest.0)), ..self }
    }

    /// The first number that the position does not cover. The first event can have the number 0.
    pub(crate) fn end(self) -> Seq {
        if self.seq == Seq::ZERO { Seq::ZERO } else { self.seq.next() }
    }

    pub(crate) const fn history(self) -> HistoryId {
        self.history
    }
}

/// A text that is not a [`Position`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "a position looks like `42@v2.9f3b5c0d12e4a678.c0de41d7a09b33f2` or `42@9f3b5c0d12e4a678`; store its whole text, or upgrade if it has a later version"
)]
#[non_exhaustive]
pub struct InvalidPosition;

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.digest() {
            Some(digest) => write!(f, "{}@v2.{}.{digest}", self.seq, self.history),
            None => write!(f, "{}@{}", self.seq, self.history),
        }
    }
}

impl FromStr for Position {
    type Err = InvalidPosition;

    fn from_str(text: &str) -> Result<Self, InvalidPosition> {
        let parse_id = |text: &str| text.parse::<HistoryId>().map_err(|_| InvalidPosition);
        let (seq, ids) = text.split_once('@').ok_or(InvalidPosition)?;
        let seq = Seq::new(seq.parse().map_err(|_| InvalidPosition)?);
        if seq > Seq::LAST {
            return Err(InvalidPosition);
        }
        let Some(ids) = ids.strip_prefix("v2.") else {
            let id = parse_id(ids)?;
            return Ok(Self::new(seq, Some(id)));
        };

        let (history, digest) = ids.split_once('.').ok_or(InvalidPosition)?;
        let digest = NonZeroU64::new(parse_id(digest)?.0).ok_or(InvalidPosition)?;
        Ok(Self { seq, history: parse_id(history)?, digest: Some(digest) })
    }
}

/// The current history of a journal, and those from which it branched. Empty if it is unknown.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct History {
    /// Each history, oldest first, with the first number that it does not share with the one before.
    pub(crate) branches: Vec<(HistoryId, Seq)>,
    /// Whether durable events were lost at a branch, and the bus has not recorded the gaps for them yet.
    pub(crate) has_new_loss: bool,
}

impl History {
    /// The number of histories that a journal remembers. An older one counts as that of another journal.
    pub(crate) const LEN_MAX: usize = 1_000;

    /// Starts a history that shares only the records before `at` with the current one. The first history of a
    /// new journal starts at 0.
    pub fn branch(&mut self, random: u64, at: Seq) {
        if self.branches.len() >= Self::LEN_MAX {
            self.branches.remove(0);
        }
        self.branches.push((HistoryId(random), at));
    }

    /// Makes the journal another store, by giving it a first history that shares no record with the others. Earlier
    /// positions still fit.
    pub fn separate(&mut self, random: u64) {
        // The journal needs room for this history, and for the one that its first writer starts.
        let excess = self.branches.len().saturating_sub(Self::LEN_MAX - 2);
        self.branches.drain(..excess);
        // A journal without a history gets its first one when it opens.
        if let Some((_, at)) = self.branches.first_mut() {
            *at = Seq::ZERO;
            self.branches.insert(0, (HistoryId::of_new_store(random), Seq::ZERO));
        }
    }

    /// Makes the history of a new journal that of one whose events are older, and so keep their numbers as ids.
    pub(crate) fn without_long_ids(mut self) -> Self {
        for (id, _) in self.branches.iter_mut().filter(|(id, _)| id.has_long_ids()) {
            id.0 = !id.0;
        }
        self
    }

    /// Whether a journal of events was [separated](Self::separate) from its original.
    #[must_use]
    pub fn is_separated(&self) -> bool {
        self.branches.get(1).is_some_and(|(_, at)| *at == Seq::ZERO)
    }

    /// Whether two journals have a common past, but are different stores now.
    pub(crate) fn is_separate_from(&self, other: &Self) -> bool {
        let is_either_separated = self.is_separated() || other.is_separated();
        is_either_separated && self.first() != other.first() && self.shared_with(other).is_some()
    }

    /// The history to which new records belong.
    #[must_use]
    pub fn current(&self) -> Option<HistoryId> {
        self.branches.last().map(|(id, _)| *id)
    }

    /// The oldest history that the journal remembers.
    #[must_use]
    pub fn first(&self) -> Option<HistoryId> {
        self.branches.first().map(|(id, _)| *id)
    }

    /// Returns the position of an event. `last` is the last durable one. A later event belongs to no history yet,
    /// because a power loss can reuse its number without a trace.
    #[must_use]
    pub fn position(&self, seq: Seq, last: Seq) -> Position {
        let history = if seq <= last { self.current() } else { None };
        Position::new(seq, history)
    }

    /// Decides for every reader whether a position still fits: no number up to `last` was reused since the history
    /// `followed`. The number 0 stands for the start. An earlier event that a salvage has lost does not matter, because
    /// the reader has already processed it.
    #[must_use]
    pub fn fits(&self, followed: HistoryId, last: Seq) -> bool {
        last == Seq::ZERO || self.shares(followed, last)
    }

    /// Works like [`fits`](Self::fits) for a reader that continues with the record `next`. That is exact even if the
    /// first record has the number 0.
    #[must_use]
    pub fn fits_before<F: Framing>(&self, followed: HistoryId, next: Seq) -> bool {
        next <= F::FIRST_SEQ || self.shares(followed, next.previous())
    }

    fn shares(&self, followed: HistoryId, last: Seq) -> bool {
        self.shared_end(followed).is_some_and(|end| last < end)
    }

    /// Returns the position of a reader that has all events before `end`, in a journal that began with `origin`. No
    /// position can state that only the event 0 was read, so [`first_after`](Self::first_after) refuses that one.
    pub(crate) fn position_before(&self, end: Seq, origin: Seq) -> Position {
        let has_only_event_0 = origin == Seq::ZERO && end == Seq::new(1);
        let history = if has_only_event_0 { None } else { self.current() };
        Position::new(end.previous(), history)
    }

    /// Works like [`resume`](Self::resume), but returns the first number that the position does not cover.
    pub(crate) fn first_after(&self, position: Position, last: Seq) -> Result<Seq, ReadError> {
        if position == Position::new(Seq::ZERO, None) {
            return Err(ReadError::OtherHistory { position });
        }
        self.resume(position, last)?;
        Ok(position.end())
    }

    /// Returns the number of a position, if the events up to it are still the same. `last` is the last durable
    /// event.
    ///
    /// # Errors
    /// Returns [`ReadError::OtherHistory`] or [`ReadError::PastEnd`] if they are not. A position with a digest is
    /// refused too, because only a [read](crate::store::Source::check_digest) can show that it fits.
    pub fn resume(&self, position: Position, last: Seq) -> Result<Seq, ReadError> {
        let Position { seq: after, history, digest } = position;
        if digest.is_some() || !self.fits(history, after) {
            return Err(ReadError::OtherHistory { position });
        }
        if after > last { Err(ReadError::PastEnd { after, last }) } else { Ok(after) }
    }

    /// Returns each number from which numbers may have been used twice.
    pub fn branch_points(&self) -> impl Iterator<Item = Seq> {
        self.branches.iter().map(|(_, at)| *at).filter(|at| *at > Seq::ZERO)
    }

    /// Returns the end (exclusive) of the records that the history `id` shares with the current one. `None`
    /// if the journal never had that history.
    #[must_use]
    pub fn shared_end(&self, id: HistoryId) -> Option<Seq> {
        let position = self.branches.iter().rposition(|(known, _)| *known == id)?;
        let later = self.branches.iter().skip(position + 1);
        Some(later.map(|(_, at)| *at).min().unwrap_or(Seq::new(u64::MAX)))
    }

    /// Returns the end (exclusive) of the records that two journals share. `None` if they are unrelated.
    #[must_use]
    pub fn shared_with(&self, other: &Self) -> Option<Seq> {
        let mut newest_first = self.branches.iter().rev();
        newest_first.find_map(|(id, _)| {
            let theirs = other.shared_end(*id)?;
            let ours = self.shared_end(*id)?;
            Some(theirs.min(ours))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::{History, HistoryId, Seq};

    #[test]
    fn only_a_separated_copy_is_another_store_with_a_common_past() {
        let [mut original, mut unrelated] = [History::default(), History::default()];
        original.branch(1, Seq::ZERO);
        unrelated.branch(2, Seq::ZERO);
        let mut restored = original.clone();
        restored.branch(3, Seq::new(5));
        let mut separated = original.clone();
        separated.separate(4);
        let mut shortened = restored.clone();
        shortened.branches.remove(0);

        assert!(separated.is_separate_from(&original));
        assert!(original.is_separate_from(&separated));
        assert!(!separated.is_separate_from(&separated));
        assert!(!separated.is_separate_from(&unrelated));
        assert!(!restored.is_separate_from(&original));
        assert!(!shortened.is_separate_from(&restored));
    }

    #[test]
    fn a_history_without_long_ids_keeps_its_branches_and_its_other_ids() {
        let mut history = History::default();
        history.branch(HistoryId::of_new_store(1).0, Seq::ZERO);
        history.branch(2, Seq::new(5));

        let history = history.without_long_ids();
        assert!(history.first().is_some_and(|id| !id.has_long_ids()));
        assert_eq!(history.current(), Some(HistoryId(2)));
        assert!(history.branch_points().eq([Seq::new(5)]));
    }
}
