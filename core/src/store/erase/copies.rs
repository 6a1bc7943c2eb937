//! The rule for events that are copied under new numbers: they keep their meaning, or the user gets a refusal or a warning.
//!
//! | event | its copy |
//! |---|---|
//! | a notice | names no events, because the old numbers would make a read model delete other rows |
//! | a checkpoint | is refused in an append; after an import, its follower refuses to run until an operator moves it |
//! | an erased event | stays marked only as a line of `export`; any other copy is refused, because it would lose the mark |

use alloc::borrow::Cow;
use alloc::collections::BTreeSet;
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use super::notice::{NOTICE_TYPE, SOURCE, emptied_notice, with_payload};
use crate::storage::{Event, EventDraft, OwnedDraft};
use crate::store::InvalidRequest;
use crate::store::forgery::check_unforged;
use crate::store::named::{CHECKPOINT_TYPE, NAMES_TYPE, Name};
use crate::{Seq, Timestamp};

/// A warning has at most this many names.
const SHOWN_MAX: usize = 10;

const NOTICES: &str = "the copied notices of erasures now name no events, because their numbers may have changed; if you have copied any of those events before their erasure, erase them in the copy too";
const BUILT_NOTICE: &str = "a new event has the type `strandline-erasure`, so read models will delete the rows of the events that it names; if it is a copy from another store, it now names the wrong ones, so leave it out";
const CONTINUED: &str = "the notice of an erasure may name events that this journal already had; read models will delete their rows, but an import erases nothing, so check those events, and erase them here too";

/// Applies the rule to the events of one copy, and gives each warning once.
#[derive(Debug, Default)]
pub struct Copies {
    due: BTreeSet<&'static str>,
    given: BTreeSet<&'static str>,
    due_followers: BTreeSet<Name>,
    given_followers: BTreeSet<Name>,
}

impl Copies {
    /// The types of the events that these rules can change or refuse.
    pub const TYPES: [&str; 3] = [NOTICE_TYPE, CHECKPOINT_TYPE, NAMES_TYPE];

    /// Takes an event that gets another number. Returns the payload to store instead of its own, if any.
    #[must_use]
    pub fn renumber(&mut self, event: EventDraft<'_>) -> Option<String> {
        if let Some(name) = follower_of(event)
            && !self.given_followers.contains(&name)
        {
            self.due_followers.insert(name);
        }

        let emptied = changed_notice(event)?;
        if event.source != SOURCE {
            // This may be an event of the user, but read models look only at the type.
            self.due.insert(BUILT_NOTICE);
            return None;
        }
        self.due.insert(NOTICES);
        Some(emptied)
    }

    /// Works like [`renumber`](Self::renumber) for the append of a program, which can give any event a time.
    ///
    /// # Errors
    /// Fails if the copy would count as forged.
    pub fn of_copy(&mut self, event: EventDraft<'_>) -> Result<Option<String>, InvalidRequest> {
        let changed = self.renumber(event);
        let payload = changed.as_ref().map_or(event.payload, String::as_bytes);
        check_unforged(EventDraft { payload, ..event })?;
        Ok(changed)
    }

    /// Returns the events that an append stores. One that has a time of its own counts as a copy.
    ///
    /// # Errors
    /// Fails if an event is forged.
    pub fn of_append<'a>(
        &mut self,
        events: &'a [OwnedDraft],
    ) -> Result<Cow<'a, [OwnedDraft]>, InvalidRequest> {
        let mut stored = Cow::Borrowed(events);
        for (index, event) in events.iter().enumerate() {
            let draft = event.as_draft();
            if draft.timestamp.is_none() {
                check_unforged(draft)?;
            } else if let Some(payload) = self.of_copy(draft)?
                && let Some(copy) = stored.to_mut().get_mut(index)
            {
                *copy = with_payload(event, &payload);
            }
        }
        Ok(stored)
    }

    /// Takes an event that keeps its number, in a journal whose earlier events may not be those of the original.
    pub fn note_continued(&mut self, event: EventDraft<'_>) {
        if changed_notice(event).is_some() {
            self.due.insert(CONTINUED);
        }
    }

    /// Returns the new warnings. `store` is the target of the copy, as a word of a command.
    pub fn take_warnings(&mut self, store: &str) -> Vec<String> {
        if self.due.is_empty() && self.due_followers.is_empty() {
            return Vec::new();
        }
        let mut warnings = Vec::from_iter(self.due.difference(&self.given).map(ToString::to_string));
        self.given.append(&mut self.due);
        if self.due_followers.is_empty() {
            return warnings;
        }

        let mut names = Vec::from_iter(self.due_followers.iter().take(SHOWN_MAX).map(Name::to_string));
        if self.due_followers.len() > SHOWN_MAX {
            names.push(format!("and {} more", self.due_followers.len() - SHOWN_MAX));
        }
        self.given_followers.append(&mut self.due_followers);
        warnings.push(format!(
            "the checkpoints of these followers have new numbers, so their places may be wrong: {}; before you start one, find the new number of its last handled event (a lower one repeats the handler's effects), and run `strandline followers {store} --move NAME --through NUMBER`",
            names.join(", ")
        ));
        warnings
    }
}

fn follower_of(EventDraft { domain, event_type, source, tags, payload, .. }: EventDraft<'_>) -> Option<Name> {
    let timestamp = Timestamp::default();
    Name::of_checkpoint(&Event { seq: Seq::ZERO, timestamp, domain, event_type, source, tags, payload })
}

fn changed_notice(event: EventDraft<'_>) -> Option<String> {
    emptied_notice(event).filter(|emptied| emptied.as_bytes() != event.payload)
}

/// Returns the CloudEvent `id` of an erased event that had one from its producer.
///
/// Its number would not do, because the producer may have given that id to another event. The kept hash of the old id
/// would let every reader confirm a guess. The time tells the events of different stores apart.
#[must_use]
pub fn erased_id(event: &Event<'_>) -> Option<String> {
    event.tags.kept_identity()?;
    Some(format!("strandline.erased:{}:{}", event.seq, event.timestamp.as_millis()))
}
