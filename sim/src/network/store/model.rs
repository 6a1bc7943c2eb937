//! The plain model of a store: a list of events for each era, and folds over them. A restore begins a new era.

use std::ops::Range;

use strandline::{Filter, OwnedDraft, Query, Timestamp};

/// The number of entities. An event belongs to one or two of them.
pub(super) const ENTITIES: u8 = 4;

pub(super) fn tag_of(entity: u8) -> String {
    format!("entity:{entity}")
}

/// A query.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Topic {
    One(u8),
    Either(u8, u8),
    Both(u8, u8),
    All,
}

impl Topic {
    pub(super) fn query(self) -> Query {
        match self {
            Self::One(entity) => Query::tagged(&tag_of(entity)),
            Self::Either(first, second) => Query::tagged(&tag_of(first)).or(Query::tagged(&tag_of(second))),
            Self::Both(first, second) => Query::tagged(&tag_of(first)).tag(&tag_of(second)),
            Self::All => Filter::all().into(),
        }
    }

    pub(super) fn matches(self, entities: [u8; 2]) -> bool {
        match self {
            Self::One(entity) => entities.contains(&entity),
            Self::Either(first, second) => entities.contains(&first) || entities.contains(&second),
            Self::Both(first, second) => entities.contains(&first) && entities.contains(&second),
            Self::All => true,
        }
    }
}

/// An event as a reader sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Match {
    pub(super) seq: u64,
    /// The number at the start of its payload, which no other event has.
    pub(super) id: usize,
}

impl Match {
    pub(super) fn new(seq: u64, payload: &[u8]) -> Self {
        Self { seq, id: id_in(payload) }
    }
}

/// Returns the id of an event.
pub(super) fn id_in(payload: &[u8]) -> usize {
    let digits = payload.iter().take_while(|byte| byte.is_ascii_digit());
    digits.fold(0, |id, digit| 10 * id + usize::from(digit - b'0'))
}

/// The value of a state. It depends on each event, and on their order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Fold {
    count: u64,
    hash: u64,
}

impl Fold {
    /// Reads the numbers of only some events, because a fold that reads one ends a group of decisions.
    pub(super) fn with(self, id: usize, seq: impl FnOnce() -> u64) -> Self {
        let seq = if id.is_multiple_of(8) { seq() } else { 0 };
        let mixed = self.hash.rotate_left(23) ^ (seq << 32) ^ id as u64;
        Self { count: self.count + 1, hash: mixed.wrapping_mul(0x9e37_79b9_7f4a_7c15) }
    }
}

/// The values that a rule has seen.
pub(super) type Seen = Vec<(Topic, Fold)>;

/// A durable event.
#[derive(Clone)]
pub(super) struct Stored {
    pub(super) id: usize,
    pub(super) entities: [u8; 2],
    /// Whether the next event belongs to the same call.
    pub(super) continues_call: bool,
    /// Whether the next event belongs to the same batch, which can have the events of several calls.
    pub(super) continues: bool,
    pub(super) time: Timestamp,
    /// The event with all its stored tags, for the nodes of a cluster.
    pub(super) draft: OwnedDraft,
}

/// The events of the store between two restores. The first one has the number 1.
#[derive(Clone, Default)]
pub(super) struct Era {
    pub(super) events: Vec<Stored>,
    /// The last event that it has taken over from the era before.
    pub(super) base: u64,
}

impl Era {
    pub(super) const fn last(&self) -> u64 {
        self.events.len() as u64
    }

    pub(super) fn get(&self, seq: u64) -> Option<&Stored> {
        self.events.get(usize::try_from(seq).ok()?.checked_sub(1)?)
    }

    /// Returns the matches after the event `after`, up to the event `last`.
    pub(super) fn matches(
        &self,
        topic: Topic,
        after: u64,
        last: u64,
    ) -> impl DoubleEndedIterator<Item = Match> {
        (after + 1..=last).filter_map(move |seq| {
            let event = self.get(seq).filter(|event| topic.matches(event.entities))?;
            Some(Match { seq, id: event.id })
        })
    }

    /// Whether these values are the folds of the events up to `last`.
    pub(super) fn explains(&self, seen: &[(Topic, Fold)], last: u64) -> bool {
        let apply = |value: Fold, event: Match| value.with(event.id, || event.seq);
        let fold = |topic| self.matches(topic, 0, last).fold(Fold::default(), apply);
        seen.iter().all(|(topic, value)| fold(*topic) == *value)
    }

    /// Whether a rule may have seen the events up to this one.
    pub(super) fn ends_call_at(&self, seq: u64) -> bool {
        seq == 0 || self.get(seq).is_some_and(|event| !event.continues_call)
    }

    /// Whether the store has ever ended with this event.
    pub(super) fn has_ended_at(&self, seq: u64) -> bool {
        seq == 0 || self.get(seq).is_some_and(|event| !event.continues)
    }
}

/// A position, with each era from which it can be.
#[derive(Clone, Debug)]
pub(super) struct Mark {
    pub(super) seq: u64,
    pub(super) eras: Vec<usize>,
}

/// All eras so far, oldest first.
pub(super) struct Eras(Vec<Era>);

impl Eras {
    pub(super) fn new() -> Self {
        Self(vec![Era::default()])
    }

    pub(super) const fn number(&self) -> usize {
        self.0.len() - 1
    }

    pub(super) fn get(&self, number: usize) -> &Era {
        &self.0[number]
    }

    pub(super) fn current(&self) -> &Era {
        self.get(self.number())
    }

    pub(super) fn push(&mut self, event: Stored) {
        let number = self.number();
        self.0[number].events.push(event);
    }

    /// Returns the numbers of the eras from `first` on.
    pub(super) const fn since(&self, first: usize) -> Range<usize> {
        first..self.0.len()
    }

    /// Begins an era that has only the events up to `base`.
    pub(super) fn restore(&mut self, base: u64) {
        let kept = (1..=base).filter_map(|seq| self.current().get(seq).cloned());
        let events = kept.collect();
        self.0.push(Era { events, base });
    }

    /// Whether the era `later` still has the events of the era `number` up to `seq`.
    pub(super) fn keeps(&self, number: usize, seq: u64, later: usize) -> bool {
        number <= later && (number + 1..=later).all(|between| self.get(between).base >= seq)
    }

    /// Whether a restore may have removed the event of a position, or the history that it names. A history begins with
    /// its era, so an older backup does not know it, even if it has the event.
    pub(super) fn may_refuse(&self, mark: &Mark) -> bool {
        let is_left = |number: &usize| {
            let began = self.get(*number).base;
            *number > 0 && self.since(number + 1).any(|later| self.get(later).base <= began)
        };
        self.may_have_lost(mark) || mark.eras.iter().any(is_left)
    }

    /// Whether a restore may have removed the event of a position.
    pub(super) fn may_have_lost(&self, mark: &Mark) -> bool {
        mark.eras.iter().any(|number| !self.keeps(*number, mark.seq, self.number()))
    }
}
