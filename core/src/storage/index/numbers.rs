//! Lists of numbers that take a few bits each, and can be read at any position without unpacking them.
//!
//! A block of numbers stores a straight line, and the distance of each number from that line. So numbers that
//! are equal or rise evenly take no bits at all.

use alloc::vec::Vec;
use core::ops::Range;

use bytes::{Buf as _, BufMut as _};

use super::large;
use super::sections::{FromFile, Parts, Section, Tier, UndecodedFields};

/// The numbers of one block.
pub(super) const BLOCK: usize = 256;
/// The bytes that describe a block.
const LINE_LEN: usize = 21;
/// A distance is read as eight bytes from the byte in which it begins. A wider one takes all 64 bits.
const WIDTH_MAX: u8 = 56;

/// Numbers that can grow until they are packed.
#[derive(Clone, Debug)]
pub(super) enum Numbers {
    Growing(Vec<u64>),
    Packed(Packed),
}

impl Numbers {
    pub(super) const fn new() -> Self {
        Self::Growing(Vec::new())
    }

    pub(super) const fn len(&self) -> usize {
        match self {
            Self::Growing(numbers) => numbers.len(),
            Self::Packed(numbers) => numbers.len,
        }
    }

    pub(super) fn get(&self, at: usize) -> Option<u64> {
        self.get_from(at, None)
    }

    pub(super) fn get_from(&self, at: usize, fetched: FromFile<'_>) -> Option<u64> {
        match self {
            Self::Growing(numbers) => numbers.get(at).copied(),
            Self::Packed(numbers) => numbers.get(at, fetched),
        }
    }

    /// Returns a number and the next one, which must exist too.
    pub(super) fn pair_from(&self, at: usize, fetched: FromFile<'_>) -> Option<[u64; 2]> {
        match self {
            Self::Growing(numbers) => numbers.get(at..)?.first_chunk().copied(),
            Self::Packed(numbers) => numbers.pair(at, fetched),
        }
    }

    pub(super) fn last(&self) -> Option<u64> {
        self.get(self.len().checked_sub(1)?)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = u64> {
        (0..self.len()).filter_map(|at| self.get(at))
    }

    pub(super) fn push(&mut self, number: u64) {
        match self {
            Self::Growing(numbers) => {
                large::reserve(numbers, 1);
                numbers.push(number);
            }
            Self::Packed(_) => *self = Self::Growing(self.iter().chain([number]).collect()),
        }
    }

    pub(super) fn packed(&self) -> Packed {
        match self {
            Self::Growing(numbers) => Packed::new(numbers.iter().copied()),
            Self::Packed(numbers) => numbers.clone(),
        }
    }
}

/// Numbers that no longer change. Clones share their bytes.
#[derive(Clone, Debug)]
pub(super) struct Packed {
    len: usize,
    lines: Section,
    /// The distances of all blocks. Seven more bytes follow the last one.
    bits: Section,
}

/// The description of a block.
#[derive(Clone, Copy)]
struct BlockLine {
    base: u64,
    /// The rise over a whole block.
    rise: u64,
    /// The offset of the distances in `bits`.
    start: u32,
    /// The bits of each distance.
    width: u8,
}

impl BlockLine {
    const ZERO: Self = Self { base: 0, rise: 0, start: 0, width: 0 };

    /// Returns the highest line with this rise that lies at or below all numbers.
    fn below(numbers: &[u64], rise: u64) -> Self {
        let slope = Self { rise, ..Self::ZERO };
        let first = numbers.first().copied().unwrap_or(0);
        let mut low: i64 = 0;
        let mut high: i64 = 0;
        for (at, number) in numbers.iter().enumerate() {
            let distance = number.wrapping_sub(first).wrapping_sub(slope.height(at)).cast_signed();
            low = low.min(distance);
            high = high.max(distance);
        }

        let needed = u8::try_from(u64::BITS - high.abs_diff(low).leading_zeros()).unwrap_or(u8::MAX);
        let width = if needed > WIDTH_MAX { 64 } else { needed };
        Self { base: first.wrapping_add_signed(low), width, ..slope }
    }

    /// Returns a flat line, or a rising one if the distances from it take fewer bits.
    fn fit(numbers: &[u64]) -> Self {
        let flat = Self::below(numbers, 0);
        if flat.width == 0 {
            return flat;
        }
        let (Some(first), Some(last)) = (numbers.first(), numbers.last()) else { return flat };

        let steps = (numbers.len() as u64 - 1).max(1);
        let rise = last.saturating_sub(*first).saturating_mul(BLOCK as u64) / steps;
        let rising = Self::below(numbers, rise);
        if rising.width < flat.width { rising } else { flat }
    }

    const fn height(self, at: usize) -> u64 {
        self.base.wrapping_add(self.rise.wrapping_mul(at as u64) / BLOCK as u64)
    }

    /// Returns the number at a position of the block.
    fn number(self, bits: &Section, at: usize, fetched: FromFile<'_>) -> u64 {
        if self.width == 0 {
            return self.height(at);
        }
        let bit = at * usize::from(self.width);
        let start = (self.start as usize).saturating_add(bit / 8);
        let word = bits.get(start, 8, fetched).and_then(<[u8]>::first_chunk);
        let mask = u64::MAX.checked_shr(64u32.saturating_sub(self.width.into())).unwrap_or(0);
        let distance = word.map_or(0, |word| (u64::from_le_bytes(*word) >> (bit % 8)) & mask);
        self.height(at).wrapping_add(distance)
    }

    fn write(self, numbers: &[u64], lines: &mut Vec<u8>, bits: &mut Vec<u8>) {
        lines.put_u64_le(self.base);
        lines.put_u64_le(self.rise);
        // The offset cannot overflow: the numbers of a segment with 4 GiB of distances would not fit in memory.
        lines.put_u32_le(u32::try_from(bits.len()).unwrap_or(u32::MAX));
        lines.put_u8(self.width);
        if self.width == 0 {
            return;
        }

        // The lowest `count` bits of `waiting` are not written yet.
        let mut waiting = 0u128;
        let mut count = 0u8;
        for (at, number) in numbers.iter().enumerate() {
            let distance = u128::from(number.wrapping_sub(self.height(at)));
            debug_assert_eq!(distance >> self.width, 0, "each distance fits its bits");
            waiting |= distance << count;
            count += self.width;
            if count >= 64 {
                bits.extend_from_slice(&waiting.to_le_bytes()[..8]);
                waiting >>= 64;
                count -= 64;
            }
        }
        bits.extend(waiting.to_le_bytes().into_iter().take(count.div_ceil(8).into()));
    }
}

impl Packed {
    pub(super) fn new(mut numbers: impl Iterator<Item = u64>) -> Self {
        let mut len = 0;
        let mut lines = Vec::new();
        let mut bits = Vec::new();
        let mut block = Vec::with_capacity(BLOCK);
        loop {
            block.clear();
            block.extend(numbers.by_ref().take(BLOCK));
            if block.is_empty() {
                break;
            }
            large::reserve(&mut bits, BLOCK * size_of::<u64>());
            BlockLine::fit(&block).write(&block, &mut lines, &mut bits);
            len += block.len();
        }

        if !bits.is_empty() {
            bits.resize(bits.len() + 7, 0);
        }
        Self { len, lines: lines.into(), bits: bits.into() }
    }

    pub(super) const fn len(&self) -> usize {
        self.len
    }

    pub(super) fn bytes(&self) -> usize {
        self.lines.len() + self.bits.len()
    }

    pub(super) fn get(&self, at: usize, fetched: FromFile<'_>) -> Option<u64> {
        self.line(at, fetched).map(|line| line.number(&self.bits, at % BLOCK, fetched))
    }

    /// Decodes the line only once, unless the next number begins a block.
    fn pair(&self, at: usize, fetched: FromFile<'_>) -> Option<[u64; 2]> {
        let line = self.line(at, fetched)?;
        let first = line.number(&self.bits, at % BLOCK, fetched);
        let next = at + 1;
        if next.is_multiple_of(BLOCK) || next >= self.len {
            return Some([first, self.get(next, fetched)?]);
        }
        Some([first, line.number(&self.bits, next % BLOCK, fetched)])
    }

    /// Iterates over the numbers of a range that is in one block.
    pub(super) fn part(&self, range: Range<usize>) -> impl Iterator<Item = u64> {
        let line = self.line(range.start, None).unwrap_or(BlockLine::ZERO);
        let end = range.end.min(self.len);
        (range.start..end).map(move |at| line.number(&self.bits, at % BLOCK, None))
    }

    fn line(&self, at: usize, fetched: FromFile<'_>) -> Option<BlockLine> {
        let bytes: &[u8; LINE_LEN] =
            self.lines.get(at / BLOCK * LINE_LEN, LINE_LEN, fetched)?.first_chunk()?;
        if at >= self.len {
            return None;
        }

        let mut fields = &bytes[..];
        let base = fields.get_u64_le();
        let rise = fields.get_u64_le();
        let start = fields.get_u32_le();
        let width = fields.get_u8();
        Some(BlockLine { base, rise, start, width })
    }

    pub(super) fn encode(&self, tier: Tier, out: &mut Parts) {
        out.number(self.len as u64);
        out.section_of_known_len(tier, &self.lines);
        out.section(tier, &self.bits);
    }

    pub(super) fn decode(tier: Tier, fields: &mut UndecodedFields) -> Option<Self> {
        let len = fields.count()?;
        let lines_len = len.div_ceil(BLOCK).checked_mul(LINE_LEN)?;
        let lines = fields.section_of_known_len(tier, lines_len)?;
        let bits = fields.section(tier)?;
        Some(Self { len, lines, bits })
    }
}

/// Divides a range at the boundaries of blocks.
pub(super) fn blocks(range: Range<usize>) -> impl DoubleEndedIterator<Item = Range<usize>> {
    let all = if range.is_empty() { 0..0 } else { range.start / BLOCK..range.end.div_ceil(BLOCK) };
    all.map(move |block| range.start.max(block * BLOCK)..range.end.min((block + 1) * BLOCK))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_of_each_width_and_slope_are_read_back() {
        for (width, step) in
            (0..=64).flat_map(|width| [0, 1, 333, u64::MAX, u64::MAX / 3].map(|step| (width, step)))
        {
            let noise = |at: u64| at.wrapping_mul(0x9e37_79b9_7f4a_7c15).checked_shr(64 - width).unwrap_or(0);
            for len in [0, 1, 2, 255, 256, 600] {
                let numbers: Vec<_> =
                    (0..len).map(|at| noise(at).wrapping_add(step.wrapping_mul(at))).collect();
                let packed = Packed::new(numbers.iter().copied());
                let parts: Vec<_> =
                    blocks(0..numbers.len() + 9).flat_map(|range| packed.part(range)).collect();
                assert_eq!(parts, numbers, "{len} numbers of {width} bits, step {step}");
                let pairs = (0..=numbers.len()).map_while(|at| packed.pair(at, None));
                assert!(pairs.eq(numbers.windows(2).map(|pair| [pair[0], pair[1]])));
                assert!(Numbers::Packed(packed).iter().eq(numbers));
            }
        }
    }

    #[test]
    fn equal_and_evenly_rising_numbers_take_no_bits() {
        for step in [0, 121] {
            assert_eq!(Packed::new((0..1_000).map(|at| 58 + step * at)).bits.len(), 0);
        }
    }
}
