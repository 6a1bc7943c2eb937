//! Notices input that lists newer events first: throughout, for each entity, or page by page.

use std::cmp::Ordering;
use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash, Hasher as _};

use super::imported::Imported;
use crate::input::values::place::InputPlace;

/// Only this many entities are watched, to limit the memory.
const ENTITIES_MAX: usize = 1 << 16;
/// A single late event is not a pattern.
const LATE_EVENTS_MIN: u64 = 2;

/// The time of an event, or the number of an exported one, whose time can be anything.
type Moment = i128;

/// The order of the events so far.
#[derive(Default)]
pub(super) struct Order {
    first: Option<Moment>,
    all: Steps,
    pages: Pages,
    /// The input does not state which tags name an entity, so there are two guesses.
    by_first_tag: Entities,
    by_all_tags: Entities,
}

impl Order {
    pub(super) fn note(&mut self, imported: &Imported) {
        let event = imported.event.as_draft();
        let moment = match (imported.sequence, event.timestamp) {
            (Some(sequence), _) => Moment::from(sequence),
            (None, Some(time)) => Moment::from(time.as_millis()),
            (None, None) => return,
        };
        self.first.get_or_insert(moment);
        if let Some(page) = &self.pages.current {
            self.all.note(page.last, moment, imported.place);
        }
        self.pages.note(moment);

        let mut entity = DefaultHasher::new();
        let mut tags = event.tags.iter();
        tags.next().unwrap_or(event.source).hash(&mut entity);
        self.by_first_tag.note(entity.finish(), moment, imported.place);
        event.source.hash(&mut entity);
        tags.for_each(|tag| tag.hash(&mut entity));
        self.by_all_tags.note(entity.finish(), moment, imported.place);
    }

    /// Whether any event so far has a time or a number.
    pub(super) const fn has_moments(&self) -> bool {
        self.first.is_some()
    }

    /// Whether the input so far is newest first as a whole. Other patterns are less certain.
    pub(super) fn runs_backward(&self) -> bool {
        let ends_earlier = self.pages.current.as_ref().map(|page| page.last) < self.first;
        // Writers with different clocks blur the steps of the whole input, but not those of an entity.
        let has_reversed_entities =
            self.by_first_tag.steps.are_reversed() || self.by_all_tags.steps.are_reversed();
        self.all.are_reversed() || ends_earlier && (self.all.forward == 0 || has_reversed_entities)
    }

    /// Returns a message if newer events seem to come first. It ends with the advice to sort the input.
    pub(super) fn problem(&self) -> Option<String> {
        let (steps, pattern) = self.reversal()?;
        let place = steps.first_backward?;
        Some(format!(
            "{place}: the event is older than one before it, and the input seems to list {pattern} first; readers and folds get events in the order of the input, so sort it oldest first"
        ))
    }

    fn reversal(&self) -> Option<(&Steps, &'static str)> {
        if self.runs_backward() {
            return Some((&self.all, "the newest event"));
        }
        let of_entities = [&self.by_first_tag.steps, &self.by_all_tags.steps];
        if let Some(steps) = of_entities.into_iter().find(|steps| steps.are_reversed()) {
            return Some((steps, "the newest event of each entity"));
        }
        // A dump may list whole entities in any order.
        let steps = &self.by_first_tag.steps;
        (steps.backward > 0 && self.pages.are_reversed()).then_some((steps, "the newest page or file"))
    }
}

/// The directions from each event to the next. Equal times have none.
#[derive(Default)]
struct Steps {
    forward: u64,
    backward: u64,
    first_backward: Option<InputPlace>,
}

impl Steps {
    fn note(&mut self, from: Moment, to: Moment, place: InputPlace) {
        match to.cmp(&from) {
            Ordering::Greater => self.forward += 1,
            Ordering::Equal => {}
            Ordering::Less => {
                self.backward += 1;
                self.first_backward.get_or_insert(place);
            }
        }
    }

    /// Writers with different clocks turn about half of the steps backward, so it takes more than two thirds.
    const fn are_reversed(&self) -> bool {
        self.backward >= LATE_EVENTS_MIN && self.backward > 2 * self.forward
    }
}

/// The steps within each entity.
#[derive(Default)]
struct Entities {
    previous: HashMap<u64, Moment>,
    steps: Steps,
}

impl Entities {
    fn note(&mut self, entity: u64, moment: Moment, place: InputPlace) {
        if let Some(previous) = self.previous.get_mut(&entity) {
            self.steps.note(*previous, moment, place);
            *previous = moment;
        } else if self.previous.len() < ENTITIES_MAX {
            self.previous.insert(entity, moment);
        }
    }
}

/// Adjacent events that are oldest first.
struct Page {
    first: Moment,
    last: Moment,
    events: u64,
}

#[derive(Default)]
struct Pages {
    previous: Option<Page>,
    current: Option<Page>,
    events: u64,
    /// The sum of [`Self::swapped_now`] for the pages before the current one.
    swapped: u64,
}

impl Pages {
    fn note(&mut self, moment: Moment) {
        self.events += 1;
        match &mut self.current {
            Some(page) if moment >= page.last => {
                page.last = moment;
                page.events += 1;
            }
            _ => {
                self.swapped += self.swapped_now();
                self.previous = self.current.replace(Page { first: moment, last: moment, events: 1 });
            }
        }
    }

    /// If the whole current page is older than the previous one, returns the length of the shorter of them. So one
    /// event with a wrong time counts only once.
    fn swapped_now(&self) -> u64 {
        match (&self.previous, &self.current) {
            (Some(previous), Some(page)) if page.last < previous.first => page.events.min(previous.events),
            _ => 0,
        }
    }

    fn are_reversed(&self) -> bool {
        let swapped = self.swapped + self.swapped_now();
        swapped >= LATE_EVENTS_MIN && 3 * swapped >= self.events
    }
}
