//! Warns about followers whose checkpoints have got other numbers.

use std::collections::BTreeSet;
use std::path::Path;

use strandline_core::named::{CHECKPOINT_TYPE, Name};
use strandline_core::{Event, Seq, Timestamp};

use super::imported::Imported;
use crate::outcome::warn;
use crate::output::terminal::shell_word;

/// The warning has at most this many names.
const SHOWN_MAX: usize = 10;

#[derive(Default)]
pub(super) struct RenumberedFollowers(BTreeSet<Name>);

impl RenumberedFollowers {
    /// Notes an event that is stored with this number.
    pub(super) fn note(&mut self, imported: &Imported, number: u64) {
        let draft = imported.event.as_draft();
        if draft.event_type != CHECKPOINT_TYPE || imported.sequence == Some(number) {
            return;
        }
        self.0.extend(Name::of_checkpoint(&Event {
            seq: Seq::new(number),
            timestamp: Timestamp::from_millis(0),
            domain: draft.domain,
            event_type: draft.event_type,
            source: draft.source,
            payload: draft.payload,
        }));
    }

    pub(super) fn warn(&self, directory: &Path) {
        if self.0.is_empty() {
            return;
        }
        let mut names: Vec<String> = self.0.iter().take(SHOWN_MAX).map(Name::to_string).collect();
        if self.0.len() > SHOWN_MAX {
            names.push(format!("and {} more", self.0.len() - SHOWN_MAX));
        }
        warn(format_args!(
            "the checkpoints of these followers have new numbers, so their places may be wrong: {}; before you start one, find the new number of its last handled event, and run `strandline followers {} --move NAME --through NUMBER`",
            names.join(", "),
            shell_word(directory)
        ));
    }
}
