//! Finds the events of an import that get other numbers, and passes them to the core's rule for copies.

use std::path::Path;

use strandline_core::storage::{EventDraft, OwnedDraft};
use strandline_core::store::erase::Copies;

use super::imported::{Form, Imported};
use crate::outcome::warn;
use crate::output::terminal::shell_word;

pub(super) struct Renumbered {
    /// Whether `--renumber` is set. Without it, an exported event keeps its number, or is refused.
    may_shift: bool,
    /// The last number up to which the journal has only events of the input, each under its own number.
    unshifted: u64,
    copies: Copies,
}

impl Renumbered {
    pub(super) fn new(may_shift: bool) -> Self {
        Self { may_shift, unshifted: 0, copies: Copies::default() }
    }

    /// Notes that the journal has no event before this number.
    pub(super) const fn begin_at(&mut self, first: u64) {
        self.unshifted = first.saturating_sub(1);
    }

    /// Notes an event of the input that the journal already has.
    pub(super) const fn note_repeated(&mut self, number: u64) {
        if number == self.unshifted + 1 {
            self.unshifted = number;
        }
    }

    /// Prepares an event that gets this number.
    pub(super) fn prepare(&mut self, imported: &mut Imported, number: u64) {
        // A notice can keep its own number although the events that it names have got other ones.
        if imported.sequence == Some(number) && number == self.unshifted + 1 {
            self.unshifted = number;
            return;
        }
        if imported.sequence.is_some() && !self.may_shift {
            return self.copies.note_continued(imported.event.as_draft());
        }
        if imported.form == Form::Plain {
            return;
        }

        let draft = imported.event.as_draft();
        if let Some(payload) = self.copies.renumber(draft) {
            imported.event = OwnedDraft::from(EventDraft { payload: payload.as_bytes(), ..draft });
        }
    }

    pub(super) fn warn(&mut self, directory: &Path) {
        self.copies.take_warnings(&shell_word(directory)).into_iter().for_each(warn);
    }
}
