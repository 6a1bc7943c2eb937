//! The state that survives the stop of a node.

use std::ops::Range;

use bytes::Bytes;
use strandline_core::cluster::{
    Block, EventBlock, JoinError, LogPlace, LogRecord, Membership, OwnBus, OwnCommands,
};
use strandline_core::{ReadError, Seq};

#[derive(Clone)]
pub(super) struct Directory {
    pub(super) name: String,
    /// The events or commands. The first one has the number 1.
    pub(super) events: Vec<Bytes>,
    pub(super) membership: Membership,
    /// The notice of the newest erasure.
    pub(super) notice: Option<Seq>,
    /// Why its last process could not join.
    pub(super) refusal: Option<Refusal>,
    /// Whether another directory has retired its seat, and none has listed it since.
    pub(super) is_replaced: bool,
    /// Whether the operator has continued the cluster without its past, by force or with an erasure.
    pub(super) is_outdated: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Refusal {
    /// The log no longer has what the directory needs.
    Behind,
    Other(String),
}

impl Directory {
    pub(super) fn empty(name: &str) -> Self {
        Self {
            name: name.into(),
            events: Vec::new(),
            membership: Membership::outside(),
            notice: None,
            refusal: None,
            is_replaced: false,
            is_outdated: false,
        }
    }

    pub(super) fn store(&mut self, membership: &Membership) {
        let decoded = Membership::decode(&membership.encode()).expect("the file is sound");
        self.membership = decoded.upgraded(self.end());
    }

    /// Compares a record with the events that the directory has, and stores the others.
    pub(super) fn record(&mut self, record: &Bytes) -> Result<(), JoinError> {
        let (first, events) = match LogRecord::decode(record).expect("a node has appended the record") {
            LogRecord::Events(EventBlock { first, events, .. }) => (first, events),
            LogRecord::Block(Block { first, commands, .. }) => (first, commands),
            _ => return Ok(()),
        };
        assert!(first <= self.end(), "node {} skips the numbers before {first}", self.name);

        let known: Vec<_> = self.slice(first..Seq::LAST).take(events.len()).map(|(_, event)| event).collect();
        let new = events.strip_prefix(&known[..]).ok_or(JoinError::Differs(first))?;
        self.events.extend_from_slice(new);
        Ok(())
    }

    pub(super) fn end(&self) -> Seq {
        Seq::new(self.events.len() as u64 + 1)
    }

    /// Whether it has never had anything from a cluster.
    pub(super) fn is_new(&self) -> bool {
        self.membership.is_outside && self.events.is_empty()
    }

    /// Whether it has taken over, and has neither joined a log nor left for good since.
    pub(super) fn has_permission(&self) -> bool {
        self.membership.is_writable() && !self.membership.is_outside
    }

    /// Whether its roster lists the seat of another directory.
    pub(super) fn lists(&self, other: &Self) -> bool {
        let seat = other.membership.stored_seat.seat();
        self.membership.stored_seat.register.seats().any(|listed| Some(listed) == seat)
    }

    /// Returns how many of the first events equal these.
    pub(super) fn shared_with(&self, events: &[Bytes]) -> usize {
        self.events.iter().zip(events).take_while(|(own, other)| own == other).count()
    }

    /// Returns a restored backup for the node with this name.
    pub(super) fn copy(&self, name: &str) -> Self {
        self.copy_until(name, self.events.len())
    }

    /// Returns a restored backup with only the first `count` events.
    pub(super) fn copy_until(&self, name: &str, count: usize) -> Self {
        let mut copy = Self { name: name.into(), refusal: None, is_replaced: false, ..self.clone() };
        copy.events.truncate(count);
        copy.store(&self.membership.of_copy(copy.end(), count < self.events.len()));
        copy
    }

    pub(super) fn slice(&self, range: Range<Seq>) -> impl Iterator<Item = (Seq, Bytes)> {
        let numbered = (1..).map(Seq::new).zip(&self.events);
        numbered
            .filter(move |(number, _)| range.contains(number))
            .map(|(number, event)| (number, event.clone()))
    }
}

impl OwnBus for Directory {
    fn retained(&self) -> Range<Seq> {
        Seq::new(1)..self.end()
    }

    fn read(&self, range: Range<Seq>) -> impl Iterator<Item = Result<(Seq, Bytes), ReadError>> {
        self.slice(range).map(Ok)
    }

    fn place(&self) -> (Option<LogPlace>, Seq) {
        (None, self.end())
    }

    fn left_at(&self) -> Option<Seq> {
        self.membership.left_at
    }

    fn erasure(&self) -> Option<u64> {
        self.notice.map(Seq::get)
    }

    fn first_of_erasure(&self, range: Range<Seq>) -> Result<Option<Seq>, ReadError> {
        Ok(self.notice.filter(|notice| range.contains(notice)))
    }
}

impl OwnCommands for Directory {
    fn end(&self) -> Seq {
        Self::end(self)
    }

    fn read(&self, from: Seq, count: usize) -> Result<Vec<Bytes>, ReadError> {
        Ok(self.slice(from..Seq::LAST).take(count).map(|(_, command)| command).collect())
    }
}
