//! The sectors of a file that take up space.

use std::ops::Range;

/// The sectors of a file that were written. The others read as zeros.
#[derive(Clone, Debug, Default)]
pub(super) struct Space {
    /// No sector from this one on is taken.
    end: usize,
    /// The free sectors before `end`.
    holes: Vec<Range<usize>>,
}

impl Space {
    pub(super) fn take(&mut self, sectors: Range<usize>) {
        if sectors.start > self.end {
            self.holes.push(self.end..sectors.start);
        }
        self.end = self.end.max(sectors.end);
        self.fill_holes(sectors);
    }

    pub(super) fn truncate(&mut self, end: usize) {
        self.fill_holes(end..usize::MAX);
        self.end = self.end.min(end);
    }

    /// Sets the number of sectors. New ones are taken.
    pub(super) fn resize(&mut self, end: usize) {
        self.truncate(end);
        self.end = end;
    }

    pub(super) fn is_taken(&self, sector: usize) -> bool {
        sector < self.end && !self.holes.iter().any(|hole| hole.contains(&sector))
    }

    /// Returns the number of taken sectors.
    pub(super) fn count(&self) -> usize {
        self.end - self.holes.iter().map(Range::len).sum::<usize>()
    }

    fn fill_holes(&mut self, sectors: Range<usize>) {
        if !self.holes.is_empty() {
            let rest = |hole: &Range<usize>| {
                [hole.start..hole.end.min(sectors.start), hole.start.max(sectors.end)..hole.end]
            };
            self.holes = self.holes.iter().flat_map(rest).filter(|hole| !hole.is_empty()).collect();
        }
    }
}
