//! Finds the right answers by reading every event, without any index.

use std::ops::Range;

use strandline_core::base::Verify;
use strandline_core::storage::{LOST_TYPE, Query};
use strandline_core::{Config, EventFraming, Seq, View};

use crate::decisions::machine::JOURNAL;
use crate::disk::SimDisk;
use crate::journal::driven::Driven;

/// The journal on a copy of the disk.
pub(super) struct FullScan(Driven<EventFraming>);

/// The events that a search must not pass, ascending.
pub(super) struct Expected {
    /// A query without tags can also match the placeholder of a lost event.
    pub(super) matches: Vec<Seq>,
    pub(super) lost: Vec<Seq>,
    /// The events before this one were trimmed before the search began.
    first: Seq,
}

impl FullScan {
    pub(super) fn of(disk: &SimDisk, config: &Config) -> Self {
        let config = Config { index_events: false, verify: Verify::All, ..config.clone() };
        let opened = Driven::open(&SimDisk::from_state(disk.state()), JOURNAL, config);
        Self(opened.unwrap_or_else(|error| panic!("F7: {error}")))
    }

    pub(super) const fn view(&self) -> &View<EventFraming> {
        self.0.journal.view()
    }

    /// Applies a query to each event from `first` on.
    pub(super) fn search(&self, query: &Query, first: Seq) -> Expected {
        let mut expected = Expected { matches: Vec::new(), lost: Vec::new(), first };
        let read = self.0.each(first, |event| {
            if event.event_type == LOST_TYPE {
                expected.lost.push(event.seq);
            }
            if query.selects(event.domain, event.source, event.event_type, event.tags) {
                expected.matches.push(event.seq);
            }
            Ok(())
        });
        read.expect("F7: the events cannot be read");
        expected
    }
}

impl Expected {
    /// Checks that none of these events matches, or may have matched.
    pub(super) fn check_passed(&self, passed: Range<Seq>) {
        assert!(passed.is_empty() || passed.start >= self.first, "F6: a search has passed trimmed events");
        if let Some(seq) = self.matches.iter().chain(&self.lost).find(|seq| passed.contains(seq)) {
            panic!("F6: a search has passed event {seq}, which matches or is lost");
        }
    }

    pub(super) fn check_match(&self, seq: Seq, range: &Range<Seq>) {
        let is_right = range.contains(&seq) && self.matches.contains(&seq) && !self.lost.contains(&seq);
        assert!(is_right, "F6: a search of {range:?} has returned event {seq}, which is not a match");
    }
}
