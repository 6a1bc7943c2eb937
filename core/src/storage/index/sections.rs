//! The byte strings of a packed index. Each is in memory, or only in the index file.
//!
//! The same code searches both kinds. If it asks for bytes of the file that were not read yet, it gets none, and
//! [`Fetched`] records them. The caller must then discard the result, read those bytes, and search again.

use alloc::vec::Vec;
use core::cell::OnceCell;
use core::ops::Range;

use bytes::{Buf as _, BufMut as _, Bytes};

/// The sections of a file that are loaded into memory together. An earlier tier saves more reads for its size.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Tier {
    /// The boundaries of atomic batches. They are always in memory, because a trim needs them under the lock.
    Batches,
    /// The buckets, which rule out nearly every absent text.
    Filters,
    /// The offsets of the events.
    Offsets,
    /// The texts with their events, and the ages.
    Lists,
}

/// One value for each [`Tier`], in their order.
pub(super) type Tiers<T> = [T; 4];

impl Tier {
    /// Returns the value of this tier.
    pub(super) fn of<T>(self, [batches, filters, offsets, lists]: Tiers<T>) -> T {
        match self {
            Self::Batches => batches,
            Self::Filters => filters,
            Self::Offsets => offsets,
            Self::Lists => lists,
        }
    }
}

/// A byte string of an index.
#[derive(Clone, Debug)]
pub(super) enum Section {
    Memory(Bytes),
    /// A range of the file's content.
    File(Range<usize>),
}

impl Section {
    pub(super) fn len(&self) -> usize {
        match self {
            Self::Memory(bytes) => bytes.len(),
            Self::File(range) => range.len(),
        }
    }

    /// Returns `len` bytes. `None` if the section ends before them, or if they have to be read first.
    #[inline]
    pub(super) fn get<'a>(&'a self, at: usize, len: usize, fetched: FromFile<'a>) -> Option<&'a [u8]> {
        let end = at.checked_add(len)?;
        match self {
            Self::Memory(bytes) => bytes.get(at..end),
            Self::File(section) if end > section.len() => None,
            Self::File(section) => fetched?.get(section.start + at..section.start + end, section),
        }
    }

    /// Returns all bytes of a section that is in memory.
    pub(super) fn whole(&self) -> &Bytes {
        match self {
            Self::Memory(bytes) => bytes,
            Self::File(_) => unreachable!("an index is read completely before it is joined or stored"),
        }
    }

    /// Splits off the first `len` bytes.
    fn take(&mut self, len: usize) -> Option<Self> {
        if len > self.len() {
            return None;
        }
        match self {
            Self::Memory(bytes) => Some(Self::Memory(bytes.split_to(len))),
            Self::File(rest) => {
                let start = rest.start;
                rest.start += len;
                Some(Self::File(start..rest.start))
            }
        }
    }
}

impl From<Vec<u8>> for Section {
    fn from(bytes: Vec<u8>) -> Self {
        Self::Memory(bytes.into_boxed_slice().into())
    }
}

/// The sections of a tier.
#[derive(Clone, Debug)]
pub(super) struct TierContent {
    /// The first sections, which never leave the memory.
    pub(super) pinned: Bytes,
    pub(super) rest: Section,
}

impl TierContent {
    pub(super) const fn unpinned(rest: Section) -> Self {
        Self { pinned: Bytes::new(), rest }
    }

    /// Splits off the first section.
    fn take(&mut self, len: usize) -> Option<Section> {
        match self.pinned.len() {
            pinned if len <= pinned => Some(Section::Memory(self.pinned.split_to(len))),
            0 => self.rest.take(len),
            _ => None,
        }
    }
}

/// Verified bytes of a file's content.
#[derive(Debug)]
pub(super) struct Excerpt {
    pub(super) start: usize,
    pub(super) bytes: Bytes,
}

/// Bytes of a file's content that a search lacks.
#[derive(Debug)]
pub(super) struct Miss {
    pub(super) wanted: Range<usize>,
    /// The section that contains them.
    pub(super) section: Range<usize>,
}

/// The bytes of a file that one attempt of a search can use.
pub(super) struct Fetched<'a> {
    excerpts: &'a [Excerpt],
    first_miss: OnceCell<Miss>,
}

/// `None` for an index that is completely in memory.
pub(super) type FromFile<'a> = Option<&'a Fetched<'a>>;

impl<'a> Fetched<'a> {
    pub(super) const fn new(excerpts: &'a [Excerpt]) -> Self {
        Self { excerpts, first_miss: OnceCell::new() }
    }

    /// Returns the first bytes that were lacking. All results since then are wrong.
    pub(super) fn miss(&self) -> Option<&Miss> {
        self.first_miss.get()
    }

    #[cold]
    fn get(&self, wanted: Range<usize>, section: &Range<usize>) -> Option<&'a [u8]> {
        let found = self.excerpts.iter().rev().find_map(|excerpt| {
            let start = wanted.start.checked_sub(excerpt.start)?;
            excerpt.bytes.get(start..start + wanted.len())
        });
        if found.is_none() {
            self.first_miss.get_or_init(|| Miss { wanted, section: section.clone() });
        }
        found
    }
}

/// Collects the numbers and the sections of a file.
#[derive(Default)]
pub(super) struct Parts {
    pub(super) numbers: Vec<u8>,
    pub(super) tiers: Tiers<Vec<Bytes>>,
}

impl Parts {
    pub(super) fn number(&mut self, number: u64) {
        self.numbers.put_u64_le(number);
    }

    /// Adds a section and its length.
    pub(super) fn section(&mut self, tier: Tier, section: &Section) {
        self.number(section.len() as u64);
        self.section_of_known_len(tier, section);
    }

    pub(super) fn section_of_known_len(&mut self, tier: Tier, section: &Section) {
        tier.of(self.tiers.each_mut()).push(section.whole().clone());
    }
}

/// The numbers and sections of a file that are not decoded yet, in the order in which [`Parts`] collected them.
pub(super) struct UndecodedFields {
    pub(super) numbers: Bytes,
    pub(super) tiers: Tiers<TierContent>,
}

impl UndecodedFields {
    pub(super) fn number(&mut self) -> Option<u64> {
        self.numbers.try_get_u64_le().ok()
    }

    pub(super) fn count(&mut self) -> Option<usize> {
        usize::try_from(self.number()?).ok()
    }

    pub(super) fn section(&mut self, tier: Tier) -> Option<Section> {
        let len = self.count()?;
        self.section_of_known_len(tier, len)
    }

    pub(super) fn section_of_known_len(&mut self, tier: Tier, len: usize) -> Option<Section> {
        tier.of(self.tiers.each_mut()).take(len)
    }
}
