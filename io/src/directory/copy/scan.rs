//! Scans the original of a [backup or restore](super::backup), and finds where its journals are cut.
//!
//! | copy | the journals of events end |
//! |---|---|
//! | a backup of several such journals that another process may write | at a common [`moment`] |
//! | a restore up to a time | [at that time](super::time_cut) |
//! | any other | where the scan ends, unless the [plan](super::plan) applies a requested event |

use std::sync::Arc;

use strandline_core::directory::{SUBSCRIPTIONS, Survey};
use strandline_core::storage::ScanOptions;
use strandline_core::{EventFraming, Framing, JournalName};

use crate::directory::copy::backup::{CopyKind, CopyRequest};
use crate::directory::copy::error::BackupError;
use crate::directory::copy::moment::{self, Ends};
use crate::directory::copy::time_cut::ends_at;
use crate::directory::files::listing::listed_once;
use crate::directory::inspect::survey::{Scanned, known_journals, survey, survey_all};
use crate::directory::inspect::{Skipped, TRIES};
use crate::disk::Disk;

/// The scanned directory that is to be copied.
pub(super) struct Original {
    /// The journals to copy.
    pub(super) names: Vec<JournalName>,
    /// The files and the manifest of each journal, and of each missing journal to which one refers.
    pub(super) surveys: Vec<Survey>,
    /// The scan for each survey, in the same order. `None` for a journal without segments.
    pub(super) scans: Vec<Option<Scanned>>,
    /// The ends of the journals that are cut by time. `None` if a backup has found no common moment, and so
    /// must not use this scan.
    pub(super) ends: Option<Ends>,
}

impl Original {
    /// Whether each end is within the scanned events of its journal. A trim or a rollback can prevent that.
    fn contains(&self, ends: &Ends) -> bool {
        self.surveys.iter().zip(&self.scans).all(|(survey, scan)| {
            let Some(Scanned::Events(scan)) = scan else { return true };
            let Some(end) = ends.get(&survey.name) else { return true };
            let scanned_end = scan.view.written_end().max(EventFraming::FIRST_SEQ);
            (scan.view.first()..=scanned_end).contains(end)
        })
    }
}

/// Scans the original for one attempt.
pub(super) struct OriginalScanner<'a> {
    pub(super) request: &'a CopyRequest,
    /// The original, for listings and for the search for a moment.
    pub(super) from: &'a Arc<dyn Disk>,
    /// The original for the scan itself. Each read also compares the bytes with the earlier backup.
    pub(super) alongside: Arc<dyn Disk>,
    pub(super) skipped: &'a Skipped,
}

impl OriginalScanner<'_> {
    pub(super) fn scan(self, names: Vec<JournalName>) -> Result<Original, BackupError> {
        if !self.request.may_have_other_writer() || names.len() < 2 {
            return self.scan_in_order(names);
        }

        let listed = listed_once(self.from);
        let (of_events, opaque): (Vec<_>, Vec<_>) =
            names.iter().partition(|name| moment::has_events(&listed, name));
        if of_events.len() < 2 {
            return self.scan_in_order(names);
        }

        let subscriptions = opaque.into_iter().find(|name| name.as_str() == SUBSCRIPTIONS).cloned();
        self.scan_at_moment(names, subscriptions)
    }

    /// Scans journals that need no search for a moment.
    fn scan_in_order(&self, names: Vec<JournalName>) -> Result<Original, BackupError> {
        let options = if self.request.is_cut() { options_for_cutting() } else { ScanOptions::default() };
        let mut original = self.scan_journals(names, options)?;
        let ends = match self.request.kind {
            CopyKind::RestoreBefore(time) => ends_at(&original.surveys, &original.scans, time)?,
            CopyKind::Backup | CopyKind::Restore(_) => Ends::new(),
        };

        // List the journals again, because of this race:
        // 1. The backup lists the journals.
        // 2. The writer creates another journal, and appends an event to it.
        // 3. The writer appends an effect of that event to a listed journal.
        // 4. The scan reads the effect, whose cause the copy would lack.
        let has_other_journals =
            self.request.may_have_other_writer() && known_journals(&**self.from)? != original.names;
        if !has_other_journals {
            original.ends = Some(ends);
        }
        Ok(original)
    }

    /// Finds a common moment, and then scans the journals of that moment, which can be more than `names`.
    fn scan_at_moment(
        &self,
        names: Vec<JournalName>,
        subscriptions: Option<JournalName>,
    ) -> Result<Original, BackupError> {
        // The copy gets the subscriptions from before the moment, because of this race:
        // 1. The backup chooses the moment.
        // 2. A subscriber acknowledges a later event.
        // 3. The scan reads that position, which is ahead of the copied events.
        let early_subscriptions = match subscriptions {
            Some(name) => Some(survey(&self.alongside, &name, ScanOptions::default(), self.tries())?),
            None => None,
        };

        let Some(mut moment) = moment::find(self.from, self.request) else {
            // The attempt will fail. If the cause is a corrupt journal, this scan lets the error name it.
            return self.scan_journals(names, ScanOptions::default());
        };

        let mut original = self.scan_journals(moment.names.clone(), options_for_cutting())?;
        if let Some((early_survey, early_scan)) = early_subscriptions
            && let Some(index) = original.surveys.iter().position(|late| late.name.as_str() == SUBSCRIPTIONS)
        {
            original.surveys[index] = early_survey;
            original.scans[index] = early_scan;
        }

        if original.contains(&moment.ends) && moment.still_holds() {
            original.ends = Some(moment.ends);
        }
        Ok(original)
    }

    /// Scans one journal after the other. The result has no ends yet.
    fn scan_journals(&self, names: Vec<JournalName>, options: ScanOptions) -> Result<Original, BackupError> {
        let journals = survey_all(&self.alongside, &names, options, self.tries(), self.skipped)?;
        let (surveys, scans) = journals.into_iter().unzip();
        Ok(Original { names, surveys, scans, ends: None })
    }

    /// The most scans of one journal. Another process's unfinished commit can make a scan fail.
    const fn tries(&self) -> usize {
        if self.request.waits_for_writer && self.request.open_journals.is_none() { TRIES } else { 1 }
    }
}

/// Returns options with which a scan indexes the events, so that the copy can end at any of them.
fn options_for_cutting() -> ScanOptions {
    // The seed only protects the speed of the index, and changes no result.
    ScanOptions { index_events: Some(crate::clock::random_seed()), ..ScanOptions::default() }
}
