//! The servers: a log, the time of its creation, and its label.

use rand::RngExt as _;
use rand_chacha::ChaCha8Rng;
use strandline_core::Seq;
use strandline_core::cluster::{ClusterAddress, Label, LogRecord, checksum};

use crate::cluster::log::ModelLog;

/// One name on one set of servers.
pub(super) struct Site {
    pub(super) address: ClusterAddress,
    pub(super) log: ModelLog,
    /// `None` while there is no log, not even an empty one.
    pub(super) created: Option<u64>,
    /// `None` unless the log was restored.
    skew: Option<Skew>,
    label: Option<String>,
}

/// How the servers of a restored log misstate its creation.
#[derive(Clone, Copy)]
pub(super) enum Skew {
    /// Each look shows a time that is up to a second later. The value is in microseconds.
    Small(u64),
    /// Some servers show the time at which the restore began, instead of its end.
    Slow { began: u64, is_shown: bool },
}

/// The records and the label of a log.
#[derive(Clone)]
pub(super) struct LogBackup {
    log: ModelLog,
    label: Option<String>,
}

impl Site {
    pub(super) fn new(name: &str, server: &str) -> Self {
        let mut address = ClusterAddress::default();
        address.name = name.into();
        address.servers = vec![server.into()];
        Self { address, log: ModelLog::default(), created: None, skew: None, label: None }
    }

    pub(super) fn write_label(&mut self, label: Option<Label>) {
        if let Some(label) = label.zip(self.label()).and_then(|(label, found)| label.written_over(&found)) {
            self.label = Some(label.text());
        }
    }

    /// Overwrites the label with that of a backup, or removes it.
    pub(super) fn reset_label(&mut self, backup: Option<&LogBackup>) {
        self.label = backup.and_then(|backup| backup.label.clone()).filter(|_| self.created.is_some());
    }

    pub(super) fn lose(&mut self) {
        self.log.delete();
        self.created = None;
        self.skew = None;
        self.label = None;
    }

    pub(super) fn restore(&mut self, backup: &LogBackup, created: u64, skew: Skew) {
        self.log.restore(&backup.log);
        self.created = Some(created);
        self.skew = Some(skew);
        self.label.clone_from(&backup.label);
    }

    /// Lets another server answer. After a slow restore, that happens only in a storm, and rarely.
    pub(super) fn vary_creation(&mut self, random: &mut ChaCha8Rng, is_stormy: bool) {
        match &mut self.skew {
            Some(Skew::Small(micros)) => *micros = random.random_range(0..=1_000_000),
            Some(Skew::Slow { is_shown, .. }) => *is_shown ^= is_stormy && random.random_bool(0.02),
            None => {}
        }
    }

    pub(super) fn backup(&self) -> LogBackup {
        let log = ModelLog::default();
        log.restore(&self.log);
        LogBackup { log, label: self.label.clone() }
    }

    pub(super) fn label(&self) -> Option<Label> {
        let created = match self.skew {
            Some(Skew::Small(micros)) => self.created? + micros,
            Some(Skew::Slow { began, is_shown: true }) => began,
            _ => self.created?,
        };
        Some(Label::parse(created, self.label.as_deref()))
    }

    pub(super) fn is_lost(&self) -> bool {
        self.log.end() == Seq::ZERO
    }

    pub(super) const fn is_restored(&self) -> bool {
        self.skew.is_some()
    }

    /// Returns the number after the last event.
    pub(super) fn end(&self) -> Option<Seq> {
        self.place(self.log.end()).map(|place| place.end)
    }

    /// Returns a place of a reader, if the log has that record or the next one.
    pub(super) fn place(&self, position: Seq) -> Option<Place> {
        let (found, bytes) = self.log.get(position)?;
        let record = LogRecord::decode(&bytes).ok()?;
        if found == position {
            return Some(Place { position, checksum: checksum(&bytes), end: record.next_number() });
        }
        let (checksum, end) = match record {
            LogRecord::Events(block) => (block.previous, block.first),
            LogRecord::Block(block) => (block.previous, block.first),
            _ => return None,
        };
        (found == position.next()).then_some(Place { position, checksum, end })
    }
}

/// The last record that a reader has read.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Place {
    pub(super) position: Seq,
    pub(super) checksum: u32,
    /// The number after its last event.
    pub(super) end: Seq,
}
