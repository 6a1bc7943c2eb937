//! Sets of events in one segment, and the search in their unions and intersections. An event is named by its
//! position, which counts from the segment's first event.

use alloc::boxed::Box;
use alloc::collections::BinaryHeap;
use alloc::vec::Vec;
use core::ops::Range;

use super::numbers::Packed;
use super::sections::FromFile;
use crate::storage::SelectionEnd;

/// A union of more sets keeps them in a heap.
const NARROW_SETS_MAX: usize = 8;

/// Where the positions of a [`List`] are.
#[derive(Clone, Copy)]
pub(super) enum Stored<'a> {
    /// Each position equals its index.
    Run,
    Plain(&'a [u32]),
    /// Each position has this many bytes, the lowest first.
    Inline(&'a [u8], usize),
    Packed(&'a Packed, FromFile<'a>),
}

/// Ascending positions.
#[derive(Clone)]
pub(super) struct List<'a> {
    stored: Stored<'a>,
    /// The indexes of the positions.
    left: Range<usize>,
}

impl<'a> List<'a> {
    pub(super) const EMPTY: Self = Self::new(Stored::Run, 0..0);

    pub(super) const fn new(stored: Stored<'a>, left: Range<usize>) -> Self {
        Self { stored, left }
    }

    fn get(&self, at: usize) -> usize {
        let position = match self.stored {
            Stored::Run => return at,
            Stored::Plain(positions) => positions.get(at).map(|position| u64::from(*position)),
            Stored::Inline(bytes, width) => bytes
                .get(at * width..(at + 1) * width)
                .map(|bytes| bytes.iter().rfold(0, |number, byte| number << 8 | u64::from(*byte))),
            Stored::Packed(positions, fetched) => positions.get(at, fetched),
        };
        position.and_then(|position| usize::try_from(position).ok()).unwrap_or(usize::MAX)
    }

    /// Drops the positions before `from`.
    fn drop_before(&mut self, from: usize) {
        self.left.start += count_while(self.len(), |n| self.get(self.left.start + n) < from);
    }

    /// Drops `end` and all later positions.
    fn drop_from(&mut self, end: usize) {
        self.left.end -= count_while(self.len(), |n| self.get(self.left.end - 1 - n) >= end);
    }

    /// Returns the position that is nearest to one end of `range`, and drops those beyond that end.
    fn find(&mut self, range: Range<usize>, end: SelectionEnd) -> Option<usize> {
        let at = match end {
            SelectionEnd::Oldest => {
                self.drop_before(range.start);
                self.left.clone().next()?
            }
            SelectionEnd::Newest => {
                self.drop_from(range.end);
                self.left.clone().next_back()?
            }
        };
        let found = self.get(at);
        range.contains(&found).then_some(found)
    }

    /// Whether the list has a position. Later calls must ask for positions that are further from the same end.
    pub(super) fn has(&mut self, at: usize, end: SelectionEnd) -> bool {
        self.find(at..at.saturating_add(1), end).is_some()
    }

    pub(super) fn within(mut self, range: &Range<usize>) -> Self {
        self.drop_before(range.start);
        self.drop_from(range.end);
        self
    }

    pub(super) fn len(&self) -> usize {
        self.left.len()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = usize> {
        self.left.clone().map(|at| self.get(at))
    }
}

/// The positions of a text in two adjacent indexes.
pub(super) struct Joined<'a> {
    pub(super) earlier: List<'a>,
    pub(super) later: List<'a>,
    /// The position of the first event of the later index.
    pub(super) shift: usize,
}

impl Joined<'_> {
    pub(super) fn len(&self) -> usize {
        self.earlier.len() + self.later.len()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = usize> {
        let later = self.later.iter().map(|at| at.saturating_add(self.shift));
        self.earlier.iter().chain(later)
    }
}

/// Counts the numbers of `0..len` for which the test holds. They must all precede those for which it fails. The
/// search widens from 0, because most results are small. So its cost grows with the logarithm of the result.
pub(super) fn count_while(len: usize, holds: impl Fn(usize) -> bool) -> usize {
    let mut low = 0;
    let mut high = 0;
    while high < len && holds(high) {
        low = high + 1;
        high = high.saturating_mul(4).saturating_add(1).min(len);
    }
    while low < high {
        let middle = low.midpoint(high);
        if holds(middle) { low = middle + 1 } else { high = middle }
    }
    low
}

/// The events that match a query. A search drops the positions that it has passed, so that no later search
/// looks at them again.
pub(super) enum Set<'a> {
    List(List<'a>),
    /// The events in one of these sets.
    Any(Vec<Self>),
    /// The events in one of many sets.
    Wide(Box<WideUnion<'a>>),
    /// The events in all of these sets.
    All(Vec<Self>),
    /// The events of a set that are not in a list.
    Except(Box<Self>, List<'a>),
}

impl<'a> Set<'a> {
    pub(super) const EMPTY: Self = Self::Any(Vec::new());

    pub(super) fn or(self, other: Self) -> Self {
        match self {
            _ if other.len_max() == 0 => self,
            Self::Any(sets) if sets.is_empty() => other,
            Self::Any(mut sets) => {
                sets.push(other);
                Self::Any(sets)
            }
            one => Self::Any([one, other].into()),
        }
    }

    pub(super) fn and(self, other: Self) -> Self {
        match self {
            Self::All(mut sets) => {
                sets.push(other);
                Self::All(sets)
            }
            one => Self::All([one, other].into()),
        }
    }

    pub(super) fn except(self, list: List<'a>) -> Self {
        if list.len() == 0 { self } else { Self::Except(Box::new(self), list) }
    }

    /// Returns a limit for the number of events, and so for the steps of a search. It is exact for one list,
    /// and for a union of lists that share no event.
    pub(super) fn len_max(&self) -> usize {
        match self {
            Self::List(list) => list.len(),
            Self::Any(sets) => sets.iter().map(Self::len_max).fold(0, usize::saturating_add),
            Self::Wide(union) => union.sets.iter().map(Self::len_max).fold(0, usize::saturating_add),
            Self::All(sets) => sets.iter().map(Self::len_max).min().unwrap_or(0),
            Self::Except(set, _) => set.len_max(),
        }
    }

    /// Returns the event that is nearest to one end of `range`.
    fn find(&mut self, range: Range<usize>, end: SelectionEnd) -> Option<usize> {
        match self {
            Self::List(list) => list.find(range, end),
            Self::Any(sets) if sets.len() <= NARROW_SETS_MAX => Self::find_in_any(sets, range, end),
            Self::Any(sets) => {
                let union = WideUnion { sets: core::mem::take(sets), nearest: BinaryHeap::new(), end: None };
                *self = Self::Wide(Box::new(union));
                self.find(range, end)
            }
            Self::Wide(union) => union.find(range, end),
            Self::All(sets) => Self::find_in_all(sets, range, end),
            Self::Except(set, list) => set.find_except(list, range, end),
        }
    }

    fn find_except(
        &mut self,
        list: &mut List<'_>,
        mut range: Range<usize>,
        end: SelectionEnd,
    ) -> Option<usize> {
        loop {
            let found = self.find(range.clone(), end)?;
            if !list.has(found, end) {
                return Some(found);
            }
            match end {
                SelectionEnd::Oldest => range.start = found + 1,
                SelectionEnd::Newest => range.end = found,
            }
        }
    }

    /// Searches a union. Each set is searched only for an event that is nearer than the nearest one so far.
    fn find_in_any(sets: &mut [Self], mut range: Range<usize>, end: SelectionEnd) -> Option<usize> {
        let mut nearest = None;
        for set in sets {
            let Some(found) = set.find(range.clone(), end) else { continue };
            nearest = Some(found);
            match end {
                SelectionEnd::Oldest => range.end = found,
                SelectionEnd::Newest => range.start = found + 1,
            }
        }
        nearest
    }

    /// Searches an intersection. Each set in turn skips to the candidate of the one before it, until all have the
    /// same one.
    fn find_in_all(sets: &mut [Self], mut range: Range<usize>, end: SelectionEnd) -> Option<usize> {
        let mut candidate = None;
        let mut agreeing = 0;
        for turn in (0..sets.len()).cycle() {
            let found = sets.get_mut(turn)?.find(range.clone(), end)?;
            debug_assert!(range.contains(&found), "an intersection never searches backwards");
            if candidate == Some(found) {
                agreeing += 1;
            } else {
                candidate = Some(found);
                agreeing = 1;
            }
            if agreeing == sets.len() {
                break;
            }
            match end {
                SelectionEnd::Oldest => range.start = found,
                SelectionEnd::Newest => range.end = found + 1,
            }
        }
        candidate
    }
}

/// A union whose search does not ask each set for each event.
pub(super) struct WideUnion<'a> {
    sets: Vec<Set<'a>>,
    /// The next event of each set that has one.
    nearest: BinaryHeap<NextOfSet>,
    /// The end to which `nearest` refers.
    end: Option<SelectionEnd>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct NextOfSet {
    /// It is higher for an event that is nearer to the end of the search.
    nearness: usize,
    position: usize,
    set: usize,
}

impl WideUnion<'_> {
    fn find(&mut self, range: Range<usize>, end: SelectionEnd) -> Option<usize> {
        // A later call can reach further.
        let unpassed = match end {
            SelectionEnd::Oldest => range.start..usize::MAX,
            SelectionEnd::Newest => 0..range.end,
        };
        if self.end.replace(end) != Some(end) {
            self.nearest = (0..self.sets.len()).filter_map(|set| self.next_of(set, &unpassed, end)).collect();
        }
        loop {
            let NextOfSet { position, set, .. } = *self.nearest.peek()?;
            if unpassed.contains(&position) {
                return range.contains(&position).then_some(position);
            }
            self.nearest.pop();
            if let Some(next) = self.next_of(set, &unpassed, end) {
                self.nearest.push(next);
            }
        }
    }

    fn next_of(&mut self, set: usize, range: &Range<usize>, end: SelectionEnd) -> Option<NextOfSet> {
        let position = self.sets.get_mut(set)?.find(range.clone(), end)?;
        let nearness = if end == SelectionEnd::Oldest { usize::MAX - position } else { position };
        Some(NextOfSet { nearness, position, set })
    }
}

/// Iterates over the events of a set in a range.
pub(super) struct PositionsInRange<'a> {
    pub(super) set: Set<'a>,
    /// The positions that are not searched yet.
    pub(super) range: Range<usize>,
}

impl Iterator for PositionsInRange<'_> {
    type Item = usize;

    fn next(&mut self) -> Option<usize> {
        let found = self.set.find(self.range.clone(), SelectionEnd::Oldest)?;
        self.range.start = found + 1;
        Some(found)
    }
}

impl DoubleEndedIterator for PositionsInRange<'_> {
    fn next_back(&mut self) -> Option<usize> {
        let found = self.set.find(self.range.clone(), SelectionEnd::Newest)?;
        self.range.end = found;
        Some(found)
    }
}
