//! Which records a command has stored or found.

use std::fmt;
use std::ops::Range;

use serde::Serialize;
use strandline_core::Seq;

/// The numbers of the first and the last of some records, and their count.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub(crate) struct Extent {
    pub(crate) first: Option<u64>,
    pub(crate) last: Option<u64>,
    pub(crate) count: u64,
}

impl Extent {
    /// Describes consecutive records.
    pub(crate) fn of(Range { start, end }: Range<Seq>) -> Self {
        match start.until(end) {
            0 => Self::default(),
            count => Self { first: Some(start.get()), last: Some(end.previous().get()), count },
        }
    }

    /// Adds records that came after the others.
    pub(crate) fn add(&mut self, later: Self) {
        self.first = self.first.or(later.first);
        self.last = later.last.or(self.last);
        self.count += later.count;
    }
}

impl fmt::Display for Extent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.first, self.last) {
            (Some(first), Some(last)) => write!(f, "{first}..{last}"),
            _ => f.write_str("none"),
        }
    }
}
