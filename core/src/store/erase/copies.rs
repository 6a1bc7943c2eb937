//! The rule for events that are copied under new numbers: they keep their meaning, or the user gets a warning.
//!
//! | event | its copy |
//! |---|---|
//! | a notice | names no events, because the old numbers would make a read model delete other rows |
//! | a checkpoint | is unchanged, and its follower refuses to run until an operator moves it |
//! | an erased event | stays marked only as a line of `export`; no append and no route can mark an event |

use alloc::borrow::Cow;
use alloc::collections::BTreeSet;
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use super::notice::{emptied_notice, renumbered_notice};
use crate::store::named::Name;
use crate::{Event, EventDraft, OwnedDraft, Seq, Tags, Timestamp};

/// A warning has at most this many names.
const SHOWN_MAX: usize = 10;

const NOTICES: &str = "the copied notices of erasures now name no events, because the numbers have changed; if you have copied any of those events before their erasure, erase them in the copy too";
const MARKS: &str = "erased events are copied as ordinary events without data, so `is_erased` is false for the copies; to keep that mark, pipe `strandline export` into `strandline import --renumber`";

/// Applies the rule to the events of one copy, and gives each warning once.
#[derive(Debug, Default)]
pub struct Copies {
    due: BTreeSet<&'static str>,
    given: BTreeSet<&'static str>,
    due_followers: BTreeSet<Name>,
    given_followers: BTreeSet<Name>,
}

impl Copies {
    /// Takes an event that gets another number. Returns the payload to store instead of its own, if any.
    #[must_use]
    pub fn renumber(&mut self, event: EventDraft<'_>) -> Option<String> {
        let EventDraft { domain, event_type, source, payload, .. } = event;
        let stored =
            Event { seq: Seq::ZERO, timestamp: Timestamp::default(), domain, event_type, source, payload };
        if let Some(name) = Name::of_checkpoint(&stored)
            && !self.given_followers.contains(&name)
        {
            self.due_followers.insert(name);
        }

        let emptied = emptied_notice(event).filter(|emptied| emptied.as_bytes() != payload)?;
        self.due.insert(NOTICES);
        Some(emptied)
    }

    /// Notes an erased event whose copy is not marked.
    pub fn note_lost_mark(&mut self) {
        self.due.insert(MARKS);
    }

    /// Returns the new warnings. `store` is the target of the copy, as a word of a command.
    pub fn take_warnings(&mut self, store: &str) -> Vec<String> {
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

/// Returns the events that an append stores. A notice that has a time of its own is a copy.
#[must_use]
pub fn without_copied_numbers(events: &[OwnedDraft]) -> Cow<'_, [OwnedDraft]> {
    let mut stored = Cow::Borrowed(events);
    for (index, event) in events.iter().enumerate() {
        if let Some(emptied) = renumbered_notice(event) {
            stored.to_mut()[index] = emptied;
        }
    }
    stored
}

/// Returns the CloudEvent `id` of an erased event that had one from its producer.
///
/// Its number would not do, because the producer may have given that id to another event. The kept hash of the old id
/// would let every reader confirm a guess. The time tells the events of different stores apart.
#[must_use]
pub fn erased_id(event: &Event<'_>, tags: Tags<'_>) -> Option<String> {
    tags.kept_identity()?;
    Some(format!("strandline.erased:{}:{}", event.seq, event.timestamp.as_millis()))
}
