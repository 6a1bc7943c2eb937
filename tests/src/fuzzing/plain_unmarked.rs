//! A simple second implementation of "Corruption in version 1" in `core/FORMAT.md`.

use strandline::core::storage::FramingKind;

use super::plain::{Plain, Sum, frame, number, shortest_frame, stated_len};
use super::plain_journal::BLOCK;

/// A version 1 file whose first invalid frame begins at `at`.
pub(super) struct Unmarked<'a> {
    pub(super) kind: FramingKind,
    pub(super) sum: Sum,
    pub(super) expected: u64,
    pub(super) bytes: &'a [u8],
    pub(super) at: usize,
}

impl Unmarked<'_> {
    pub(super) fn is_corrupt(&self) -> bool {
        let rest = &self.bytes[self.at..];
        let is_event = self.kind == FramingKind::Event;
        let is_near = |seq: u64| is_event || seq <= self.expected.saturating_add(1 << 32);
        let seq_at = |at| number::<8>(rest, at + if is_event { 14 } else { 4 });
        let starts = 1..=rest.len().saturating_sub(shortest_frame(self.kind));
        let later: Vec<_> = starts
            .filter(|at| {
                is_near(seq_at(*at))
                    && matches!(frame(self.kind, 1, &mut { self.sum }, &rest[*at..]), Plain::Record(..))
            })
            .collect();
        if later.is_empty() {
            return false;
        }
        let fields = shortest_frame(self.kind) - 4;
        let stated = stated_len(self.kind, 1, rest)
            .ok()
            .filter(|_| seq_at(0) == self.expected && (!is_event || rest[4] == 1));
        let mut ends = later.into_iter().filter(|at| seq_at(*at) == self.expected.saturating_add(1)).take(4);
        let written = &rest[..(0..rest.len()).take_while(|at| self.is_written(*at)).count()];
        let number = written.iter().skip(if is_event { 14 } else { 4 });
        stated.is_some_and(|len| len <= written.len())
            || stated_len(self.kind, 1, written) == Err(Plain::Unreadable)
            || is_event && written.iter().zip(b"PCPJ\x01").any(|(a, b)| a != b)
            || number.zip(self.expected.to_le_bytes()).any(|(a, b)| *a != b)
            || ends.any(|end| match stated == Some(end) {
                true => (fields..end).all(|at| self.is_written(at)) || self.has_flipped_bit(&rest[..end]),
                false => end >= fields && self.has_changed_fields(&rest[..end], fields),
            })
    }

    /// Returns whether this byte of the frame, or a later one of its block, is not zero.
    fn is_written(&self, at: usize) -> bool {
        let at = self.at + at;
        self.bytes.iter().skip(at).take(BLOCK - at % BLOCK).any(|byte| *byte != 0)
    }

    fn is_expected(&self, bytes: &[u8]) -> bool {
        let found = frame(self.kind, 1, &mut { self.sum }, bytes);
        matches!(found, Plain::Record(len, record) if len == bytes.len() && record.seq == self.expected)
    }

    fn has_flipped_bit(&self, bytes: &[u8]) -> bool {
        let mut blocks = (1..bytes.len()).filter(|at| (self.at + at).is_multiple_of(BLOCK));
        // Trying each bit of a long frame would take hours. Its payload repeats one byte, so a flipped one
        // stands out.
        let may_be_flipped = |at: usize| {
            bytes.len() <= 4_096 || !(64..bytes.len() - 4).contains(&at) || bytes[at] != bytes[at - 1]
        };
        blocks.all(|at| self.is_written(at))
            && (0..bytes.len() * 8)
                .filter(|bit| may_be_flipped(bit / 8))
                .any(|bit| self.is_written(bit / 8) && self.is_expected(&flipped(bytes, bit)))
    }

    fn has_changed_fields(&self, bytes: &[u8], fields: usize) -> bool {
        let mut repairs: Vec<_> = (0..fields * 8)
            .map(|bit| flipped(bytes, bit))
            .filter(|repaired| self.is_expected(repaired))
            .collect();
        let lengths =
            if self.kind == FramingKind::Event { &[(6, 2), (8, 2), (10, 4)][..] } else { &[(0, 4)] };
        for &(at, width) in lengths {
            let mut repaired = bytes.to_vec();
            repaired[at..at + width].fill(0);
            let len = bytes.len().saturating_sub(stated_len(self.kind, 1, &repaired).unwrap_or(0));
            repaired[at..at + width].copy_from_slice(&len.to_le_bytes()[..width]);
            repairs.push(repaired);
        }
        repairs.retain(|repaired| self.is_expected(repaired));
        let changes_written =
            |repaired: &Vec<u8>| (0..fields).any(|at| repaired[at] != bytes[at] && self.is_written(at));
        !repairs.is_empty() && repairs.iter().all(changes_written)
    }
}

fn flipped(bytes: &[u8], bit: usize) -> Vec<u8> {
    let mut bytes = bytes.to_vec();
    bytes[bit / 8] ^= 1 << (bit % 8);
    bytes
}
