//! The sectors of a file that take up space.

use std::ops::Range;

use super::sector_set::SectorSet;

/// The sectors of a file that were written. The others read as zeros.
#[derive(Clone, Debug, Default)]
pub(super) struct Space {
    /// No sector from this one on is taken.
    end: usize,
    /// The free sectors before `end`.
    holes: SectorSet,
}

impl Space {
    pub(super) fn take(&mut self, sectors: Range<usize>) {
        if sectors.start > self.end {
            self.holes.add(self.end..sectors.start);
        }
        self.end = self.end.max(sectors.end);
        self.holes.remove(&sectors);
    }

    pub(super) fn truncate(&mut self, end: usize) {
        self.holes.remove(&(end..usize::MAX));
        self.end = self.end.min(end);
    }

    /// Sets the number of sectors. New ones are taken.
    pub(super) fn resize(&mut self, end: usize) {
        self.truncate(end);
        self.end = end;
    }

    pub(super) fn is_taken(&self, sector: usize) -> bool {
        sector < self.end && self.holes.within(sector..sector + 1).next().is_none()
    }

    /// Returns the number of taken sectors.
    pub(super) fn count(&self) -> usize {
        self.end - self.holes.within(0..self.end).map(|hole| hole.len()).sum::<usize>()
    }
}
