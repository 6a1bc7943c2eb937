//! What survives a stop: the directories of the nodes, and the logs with their labels.

use std::ops::Range;

use bytes::Bytes;
use strandline_core::cluster::{
    ClusterAddress, Label, LogObservation, LogPlace, LogRecord, Membership, OwnBus, OwnCommands, StoredSeat,
};
use strandline_core::{ReadError, Seq};

use crate::cluster::log::ModelLog;

#[derive(Clone)]
pub(super) struct Directory {
    pub(super) name: String,
    /// The events or commands. The first one has the number 1.
    pub(super) events: Vec<Bytes>,
    pub(super) membership: Option<Membership>,
    /// The notice of the newest erasure.
    pub(super) notice: Option<Seq>,
    /// Why its last process could not join.
    pub(super) refusal: Option<Refusal>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Refusal {
    /// The log no longer has what the directory needs.
    Behind,
    Other(String),
}

impl Directory {
    pub(super) fn empty(name: &str) -> Self {
        let name = name.into();
        Self { name, events: Vec::new(), membership: None, notice: None, refusal: None }
    }

    pub(super) fn end(&self) -> Seq {
        Seq::new(self.events.len() as u64 + 1)
    }

    pub(super) fn stored_seat(&self) -> StoredSeat {
        self.membership.as_ref().map(Membership::stored_seat).unwrap_or_default()
    }

    pub(super) fn store(&mut self, stored_seat: &StoredSeat) {
        if let Some(membership) = &mut self.membership {
            membership.stored_seat = stored_seat.clone();
        }
    }

    /// Returns a restored backup for the node with this name.
    pub(super) fn copy(&self, name: &str) -> Self {
        let membership = self.membership.as_ref().map(|membership| membership.of_copy(self.end()));
        let membership = membership.and_then(|membership| Membership::decode(&membership.encode()));
        Self { name: name.into(), membership, refusal: None, ..self.clone() }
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
        self.membership.as_ref()?.left_at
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

/// One name on one set of servers.
pub(super) struct Site {
    pub(super) address: ClusterAddress,
    pub(super) log: ModelLog,
    /// `None` while there is no log, not even an empty one.
    pub(super) created: Option<u64>,
    label: Option<String>,
}

impl Site {
    pub(super) fn new(name: &str, server: &str) -> Self {
        let mut address = ClusterAddress::default();
        address.name = name.into();
        address.servers = vec![server.into()];
        Self { address, log: ModelLog::default(), created: None, label: None }
    }

    pub(super) fn label(&self) -> Option<Label> {
        Some(Label::parse(self.created?, self.label.as_deref()))
    }

    pub(super) fn write_label(&mut self, label: Option<Label>) {
        if let Some(label) = label.zip(self.label()).and_then(|(label, found)| label.written_over(&found)) {
            self.label = Some(label.text());
        }
    }

    pub(super) fn is_lost(&self) -> bool {
        self.log.end() == Seq::ZERO
    }

    pub(super) fn observation(&self) -> LogObservation {
        self.label().filter(|_| !self.is_lost()).map_or(LogObservation::Lost, LogObservation::Found)
    }

    /// Returns the number after the last event.
    pub(super) fn end(&self) -> Option<Seq> {
        Some(LogRecord::decode(&self.log.get(self.log.end())?.1).ok()?.next_number())
    }

    pub(super) fn lose(&mut self) {
        self.log.delete();
        self.created = None;
        self.label = None;
    }
}
