//! A set of sectors, in which a long run takes no more memory than a short one.

use std::ops::Range;

/// Runs of sectors that do not overlap, in any order.
#[derive(Clone, Debug, Default, Hash)]
pub(super) struct SectorSet {
    runs: Vec<Range<usize>>,
}

impl SectorSet {
    pub(super) fn add(&mut self, sectors: Range<usize>) {
        self.remove(&sectors);
        match self.runs.last_mut() {
            Some(last) if last.end == sectors.start => last.end = sectors.end,
            _ => self.runs.push(sectors),
        }
    }

    pub(super) fn remove(&mut self, sectors: &Range<usize>) {
        if !self.is_empty() {
            let before = self.within(0..sectors.start);
            let after = self.within(sectors.end..usize::MAX);
            self.runs = before.chain(after).collect();
        }
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.runs.is_empty()
    }

    /// Returns the parts of the runs that lie within `sectors`.
    pub(super) fn within(&self, sectors: Range<usize>) -> impl Iterator<Item = Range<usize>> {
        let part = move |run: &Range<usize>| run.start.max(sectors.start)..run.end.min(sectors.end);
        self.runs.iter().map(part).filter(|part| !part.is_empty())
    }
}
