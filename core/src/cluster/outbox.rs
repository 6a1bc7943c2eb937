//! The events and changes that a node has to append to the log of an event bus.

use alloc::boxed::Box;
use alloc::collections::btree_map::Entry;
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::vec::Vec;
use core::mem;

use bytes::Bytes;

use super::bus_record::{EventBlock, SubscriptionChange, decode_event};
use super::tail::BLOCK_BYTES;
use crate::Seq;

/// A digest that identifies an event. It stays the same if the event is published again.
pub type Identity = [u8; 16];
/// Returns the identity of an event from its payload. `None` if the event has none.
pub type Identify = fn(payload: &[u8]) -> Option<Identity>;

/// The number that the caller of a [`BusReplica`](super::BusReplica) gives an event or a change. The replica
/// uses it to report what became of it.
pub type Token = u64;

/// The waiting events and changes, and the identities of all retained events.
#[derive(Debug)]
pub(super) struct Outbox {
    identify: Identify,
    events: VecDeque<Waiting>,
    changes: VecDeque<Change>,
    /// Whether the next event is so long that it needs a record without changes.
    needs_own_record: bool,
    /// The events and changes of the record that the node appends.
    sent: (Vec<Waiting>, Vec<Change>),
    known: BTreeMap<Identity, Seq>,
    /// The same identities, in the order of their events.
    by_number: VecDeque<(Seq, Identity)>,
}

/// The tokens of the events and changes in a record.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tokens {
    /// The tokens of all events. Empty if this node has not appended the record for its clients.
    pub events: Vec<Token>,
    /// The tokens of all changes.
    pub changes: Vec<Token>,
}

/// The contents of a new record.
pub(super) struct Taken {
    pub(super) events: Vec<Bytes>,
    pub(super) changes: Vec<Bytes>,
    /// Events that were published before, with their numbers. They are not in the record.
    pub(super) repeated: Vec<(Token, Seq)>,
}

#[derive(Debug)]
struct Waiting {
    token: Token,
    bytes: Bytes,
    identity: Option<Identity>,
    /// The number of an equal event that the journal has dropped while this one waited.
    dropped_as: Option<Seq>,
}

impl Waiting {
    /// Returns the number of an equal event that was published before.
    fn number_in(&self, known: &BTreeMap<Identity, Seq>) -> Option<Seq> {
        self.dropped_as.or_else(|| known.get(&self.identity?).copied())
    }
}

/// Changes of one subscription that must be in the same record.
#[derive(Debug)]
struct Change {
    token: Token,
    parts: Vec<Bytes>,
    /// The first part.
    decoded: SubscriptionChange,
}

impl Change {
    fn new(token: Token, parts: Vec<Bytes>) -> Self {
        let decoded = parts.first().and_then(|first| SubscriptionChange::decode(first).ok());
        Self { token, parts, decoded: decoded.unwrap_or_else(SubscriptionChange::nothing) }
    }
}

impl Outbox {
    pub(super) const fn new(identify: Identify) -> Self {
        Self {
            identify,
            events: VecDeque::new(),
            changes: VecDeque::new(),
            needs_own_record: false,
            sent: (Vec::new(), Vec::new()),
            known: BTreeMap::new(),
            by_number: VecDeque::new(),
        }
    }

    /// Whether nothing waits.
    pub(super) fn is_empty(&self) -> bool {
        self.events.is_empty() && self.changes.is_empty()
    }

    pub(super) fn push_event(&mut self, token: Token, bytes: Bytes) {
        let identity = decode_event(&bytes).ok().and_then(|event| (self.identify)(event.payload));
        self.events.push_back(Waiting { token, bytes, identity, dropped_as: None });
    }

    pub(super) fn push_change(&mut self, token: Token, parts: Vec<Bytes>) {
        self.changes.push_back(Change::new(token, parts));
    }

    /// Drops a change that is in no record. Returns whether there was one.
    pub(super) fn cancel(&mut self, token: Token) -> bool {
        let index = self.changes.iter().position(|change| change.token == token);
        index.and_then(|index| self.changes.remove(index)).is_some()
    }

    /// Takes the effect from the waiting positions of removed subscriptions.
    pub(super) fn void_positions(&mut self, removed: &BTreeSet<Box<str>>) {
        for change in &mut self.changes {
            if change.decoded.is_position() && removed.contains(change.decoded.name()) {
                *change = Change::new(change.token, alloc::vec![SubscriptionChange::nothing().encode()]);
            }
        }
    }

    /// Remembers the identity of an event in the log or the journal.
    pub(super) fn remember(&mut self, number: Seq, payload: &[u8]) {
        let Some(identity) = (self.identify)(payload) else { return };
        // If the journal contains an event twice, the first one counts.
        if let Entry::Vacant(entry) = self.known.entry(identity) {
            entry.insert(number);
            self.by_number.push_back((number, identity));
        }
    }

    /// Forgets the events before `first`, which the journal no longer retains. A waiting event keeps the
    /// number of its equal, because its client may have published it through another node meanwhile.
    pub(super) fn forget_before(&mut self, first: Seq) {
        if self.by_number.front().is_some_and(|(oldest, _)| *oldest < first) {
            for event in self.events.iter_mut().filter(|event| event.dropped_as.is_none()) {
                event.dropped_as = event.number_in(&self.known).filter(|number| *number < first);
            }
        }
        while let Some((_, identity)) = self.by_number.front().filter(|(number, _)| *number < first) {
            self.known.remove(identity);
            self.by_number.pop_front();
        }
    }

    /// Moves waiting events and changes to a new record.
    pub(super) fn take(&mut self) -> Taken {
        let (mut bytes, mut repeated, mut identities) = (0, Vec::new(), BTreeSet::new());
        let (mut events, mut changes) = (Vec::new(), Vec::new());
        let mut fits = |parts: &[Bytes], count: usize| {
            // The record also has the length of each event.
            bytes += parts.iter().map(|part| part.len() + 4).sum::<usize>();
            count == 0 || bytes <= BLOCK_BYTES && count < EventBlock::COUNT_MAX / 2
        };
        let (skips_changes, mut names) = (mem::take(&mut self.needs_own_record), BTreeMap::new());
        while let Some(Change { parts, decoded, .. }) = self.changes.front().filter(|_| !skips_changes) {
            // Only acknowledgements of a subscription share a record. So a record that a crash has
            // interrupted can be applied again.
            let is_ack = matches!(decoded, SubscriptionChange::Acknowledged { .. });
            let earlier = names.insert(Box::<str>::from(decoded.name()), is_ack);
            if earlier.is_some_and(|was_ack| !(was_ack && is_ack)) || !fits(parts, changes.len()) {
                break;
            }
            changes.extend(self.changes.pop_front());
        }
        while let Some(event) = self.events.front() {
            if let Some(number) = event.number_in(&self.known) {
                repeated.push((event.token, number));
                self.events.pop_front();
                continue;
            }
            // If the same event waits twice, the second one waits until the first has a number.
            let is_new = event.identity.is_none_or(|identity| identities.insert(identity));
            if !is_new || !fits(core::slice::from_ref(&event.bytes), events.len() + changes.len()) {
                self.needs_own_record = is_new && events.is_empty();
                break;
            }
            events.extend(self.events.pop_front());
        }
        let taken = Taken {
            events: events.iter().map(|event| event.bytes.clone()).collect(),
            changes: changes.iter().flat_map(|change| change.parts.iter().cloned()).collect(),
            repeated,
        };
        self.sent = (events, changes);
        taken
    }

    /// Returns the tokens of the events and changes that the log has now.
    pub(super) fn confirm(&mut self) -> Tokens {
        let (events, changes) = mem::take(&mut self.sent);
        Tokens {
            events: events.iter().map(|event| event.token).collect(),
            changes: changes.iter().flat_map(|change| change.parts.iter().map(|_| change.token)).collect(),
        }
    }

    /// Puts the events and changes of the last record back, because the log has another one in its place.
    pub(super) fn put_back(&mut self) {
        let (events, changes) = mem::take(&mut self.sent);
        events.into_iter().rev().for_each(|event| self.events.push_front(event));
        changes.into_iter().rev().for_each(|change| self.changes.push_front(change));
    }
}
