//! One filter for the identities of several segments. A new event then costs one look for all of them, and the filter
//! also names the segment in which to search. It is only in memory, and is made from the verified buckets of their files.

use alloc::vec;
use alloc::vec::Vec;

use super::{CHECKSUM_LEN, ENTRY_LEN, Identity, IdentityFilter, part};

const SLOTS: usize = 32;
/// The average number of identities that belong in a line. About one in a hundred new ones then passes.
const LINE_ENTRIES: usize = 27;
const MEMBER_BITS: u32 = 4;
/// The buckets of one read, which has about 250 KB.
const READ_BUCKETS: usize = 192;

/// A line of the processor's cache. A used slot has some bits of an identity, and then the number of its member. It is
/// never 0. The identities for which a line has no room are in the next one.
#[derive(Clone, Copy, Debug, Default)]
#[repr(align(64))]
struct Slots([u16; SLOTS]);

impl Slots {
    const fn is_full(&self) -> bool {
        let [.., last] = self.0;
        last != 0
    }
}

/// The filter of up to [`MEMBERS_MAX`](Self::MEMBERS_MAX) segments. It takes 2.4 bytes for each event.
#[derive(Debug)]
pub struct IdentityGroup {
    homes: usize,
    lines: Vec<Slots>,
}

/// Returns the bits that stand for an identity. They are independent of those that select its line.
fn fingerprint(identity: &[u8]) -> u16 {
    let bits = identity.get(8..).and_then(<[u8]>::first_chunk).map_or(0, |bits| u16::from_le_bytes(*bits));
    (bits >> MEMBER_BITS).max(1)
}

impl IdentityGroup {
    /// The most segments of a group.
    pub const MEMBERS_MAX: usize = 1 << MEMBER_BITS;

    /// Reads the files of these filters. `read` gets the position of a filter, an offset and a length.
    ///
    /// # Errors
    /// Returns the position of a filter whose file is missing or corrupt.
    pub fn new(
        members: &[&IdentityFilter],
        mut read: impl FnMut(usize, u64, usize) -> Option<Vec<u8>>,
    ) -> Result<Self, usize> {
        assert!(members.len() <= Self::MEMBERS_MAX, "a slot has room for the number of its member");
        let homes = members.iter().map(|filter| filter.head.entries).sum::<usize>() / LINE_ENTRIES + 1;
        let mut group = Self { homes, lines: vec![Slots::default(); homes + SLOTS] };
        for (number, (member, filter)) in (0..).zip(members.iter().enumerate()) {
            group.add_file(filter, number, |offset, len| read(member, offset, len)).ok_or(member)?;
        }
        Ok(group)
    }

    fn add_file(
        &mut self,
        filter: &IdentityFilter,
        member: u16,
        mut read: impl FnMut(u64, usize) -> Option<Vec<u8>>,
    ) -> Option<()> {
        let head = filter.head;
        for first in (0..head.buckets()).step_by(READ_BUCKETS) {
            let end = head.buckets().min(first + READ_BUCKETS);
            let offset = head.offset(filter.entries_of(first).start, first);
            let len = head.offset(filter.entries_of(end - 1).end, end).checked_sub(offset)?;
            let bytes = read(offset, usize::try_from(len).ok()?)?;

            let mut rest = &bytes[..];
            for bucket in first..end {
                let entries = rest.split_off(..ENTRY_LEN * filter.entries_of(bucket).len())?;
                if rest.split_off(..CHECKSUM_LEN)? != head.checksum(bucket, entries) {
                    return None;
                }
                for entry in entries.as_chunks::<ENTRY_LEN>().0 {
                    self.add(entry, member);
                }
            }
        }
        Some(())
    }

    fn add(&mut self, identity: &[u8], member: u16) {
        let slot = fingerprint(identity) << MEMBER_BITS | member;
        for at in part(identity, self.homes).. {
            if at == self.lines.len() {
                self.lines.push(Slots::default());
            }
            let Some(Slots(slots)) = self.lines.get_mut(at) else { return };
            // Many events with one identity thus share a slot.
            if slots.iter().fold(false, |has, own| has | (*own == slot)) {
                return;
            }
            let used: usize = slots.iter().map(|own| usize::from(*own != 0)).sum();
            if let Some(free) = slots.get_mut(used) {
                *free = slot;
                return;
            }
        }
    }

    /// Returns one bit for each member that may have an identity. The lowest is that of the first member.
    #[must_use]
    pub fn members_with(&self, identity: &Identity) -> u16 {
        let wanted = fingerprint(identity);
        let is_wanted = |slot: u16| slot >> MEMBER_BITS == wanted;
        let mut members = 0;
        for line in self.lines.iter().skip(part(identity, self.homes)) {
            // The processor tests all slots at once, and nearly always finds none.
            if line.0.iter().fold(false, |has, slot| has | is_wanted(*slot)) {
                let found = line.0.into_iter().filter(|slot| is_wanted(*slot));
                members = found.fold(members, |members, slot| members | 1 << (slot % (1 << MEMBER_BITS)));
            }
            if !line.is_full() {
                break;
            }
        }
        members
    }

    /// Brings the lines of these identities into the processor's cache, so that it waits for many at the same time.
    pub fn prefetch(&self, wanted: &[Identity]) {
        let lines = wanted.iter().filter_map(|identity| self.lines.get(part(identity, self.homes)));
        core::hint::black_box(lines.fold(0, |unused, Slots([first, ..])| unused ^ first));
    }
}
