//! Handles checkpoints and notices that have got other numbers, because their payloads still have the old ones.

use std::collections::BTreeSet;
use std::path::Path;

use strandline_core::store::erase::renumbered_notice;
use strandline_core::store::named::Name;
use strandline_core::{Event, Seq, Timestamp};

use super::imported::Imported;
use crate::outcome::warn;
use crate::output::terminal::shell_word;

/// The warning has at most this many names.
const SHOWN_MAX: usize = 10;

#[derive(Default)]
pub(super) struct Renumbered {
    followers: BTreeSet<Name>,
    has_notice: bool,
}

impl Renumbered {
    /// Removes the numbers from the notice of an erasure, unless it keeps its own.
    pub(super) fn empty_notice(&mut self, imported: &mut Imported, number: u64) {
        if imported.sequence != Some(number)
            && let Some(emptied) = renumbered_notice(&imported.event)
        {
            imported.event = emptied;
            self.has_notice = true;
        }
    }

    /// Notes an event that is stored with this number.
    pub(super) fn note(&mut self, imported: &Imported, number: u64) {
        let draft = imported.event.as_draft();
        if imported.sequence == Some(number) {
            return;
        }
        self.followers.extend(Name::of_checkpoint(&Event {
            seq: Seq::new(number),
            timestamp: Timestamp::from_millis(0),
            domain: draft.domain,
            event_type: draft.event_type,
            source: draft.source,
            payload: draft.payload,
        }));
    }

    pub(super) fn warn(&self, directory: &Path) {
        if self.has_notice {
            warn(
                "the notices of erasures now name no events, because their numbers have changed; the events stay erased",
            );
        }
        if self.followers.is_empty() {
            return;
        }
        let mut names: Vec<String> = self.followers.iter().take(SHOWN_MAX).map(Name::to_string).collect();
        if self.followers.len() > SHOWN_MAX {
            names.push(format!("and {} more", self.followers.len() - SHOWN_MAX));
        }
        warn(format_args!(
            "the checkpoints of these followers have new numbers, so their places may be wrong: {}; before you start one, find the new number of its last handled event (a lower one repeats the handler's effects), and run `strandline followers {} --move NAME --through NUMBER`",
            names.join(", "),
            shell_word(directory)
        ));
    }
}
