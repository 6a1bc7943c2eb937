//! The epochs in which the events of a directory or a log were numbered.
//!
//! Two chains show up to which number their events are the same, without reading any. Unlike a digest of the events,
//! a chain survives trims, erasures and restores to an earlier point.

use alloc::vec::Vec;

use crate::Seq;

/// The number of epochs that a chain keeps.
const EPOCHS_MAX: usize = 64;

/// Who has given out the numbers of an epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Origin {
    /// A log. A later log has a higher id.
    Log,
    /// A directory that has taken over.
    Claim,
    /// A directory that has no such right, such as a copy.
    Own,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Epoch {
    /// An epoch with the id 0 equals no other one.
    pub(super) id: u64,
    /// The first number, or 0 if it is unknown, because an earlier release has begun the log.
    pub(super) first: Seq,
    pub(super) origin: Origin,
}

/// The epochs, from the oldest one on. Without the epoch of a log, the origin of the earlier events is unknown.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Chain(pub(super) Vec<Epoch>);

impl Chain {
    fn last_log(&self) -> Option<&Epoch> {
        self.0.iter().rfind(|epoch| epoch.origin == Origin::Log)
    }

    /// Returns the id of the newest log.
    pub(super) fn log(&self) -> Option<u64> {
        self.last_log().map(|epoch| epoch.id)
    }

    /// Returns the end of the directory that has begun the newest log. The log repeats events until it is there.
    pub(super) fn floor(&self) -> Seq {
        self.last_log().map_or(Seq::ZERO, |epoch| epoch.first)
    }

    /// Returns the epochs after the newest log.
    pub(super) fn lone(&self) -> &[Epoch] {
        self.0.rsplit(|epoch| epoch.origin == Origin::Log).next().unwrap_or_default()
    }

    pub(super) fn without_lone(&self) -> Self {
        let mut chain = self.clone();
        chain.0.truncate(self.0.len() - self.lone().len());
        chain
    }

    pub(super) fn is_claimed(&self) -> bool {
        self.0.last().is_some_and(|epoch| epoch.origin == Origin::Claim)
    }

    pub(super) fn push(&mut self, epoch: Epoch) {
        self.0.push(epoch);
        self.0.drain(..self.0.len().saturating_sub(EPOCHS_MAX));
    }

    /// Notes that no other directory may have the same events from `first` on.
    pub(super) fn push_own(&mut self, first: Seq) {
        let covers = |last: &Epoch| last.id == 0 && last.origin == Origin::Own && last.first <= first;
        if !self.0.last().is_some_and(covers) {
            self.push(Epoch { id: 0, first, origin: Origin::Own });
        }
    }

    /// Gives an id to each epoch without one, so that the directory recognises it in the log that it begins.
    pub(super) fn name_epochs(&mut self, random: u64) {
        let unnamed = self.0.iter_mut().filter(|epoch| epoch.id == 0);
        for (epoch, index) in unnamed.zip(0..) {
            epoch.id = random.wrapping_add(index).max(1);
        }
    }

    fn has(&self, epoch: &Epoch) -> bool {
        epoch.id != 0 && self.0.iter().any(|own| own.id == epoch.id)
    }

    /// Whether both chains are known, and have no epoch in common.
    pub(super) fn is_foreign_to(&self, other: &Self) -> bool {
        self.log().is_some() && other.log().is_some() && !self.0.iter().any(|epoch| other.has(epoch))
    }

    /// Returns the epochs that follow the common past of two chains.
    fn later_than(&self, other: &Self) -> &[Epoch] {
        if self.is_foreign_to(other) {
            return &self.0;
        }
        match self.0.iter().rposition(|epoch| other.has(epoch)) {
            Some(common) => self.0.get(common + 1..).unwrap_or_default(),
            None => self.lone(),
        }
    }

    /// Returns the first number that the two chains may have given to different events.
    pub(super) fn shared_end(&self, other: &Self) -> Seq {
        first_of(self.later_than(other).iter().chain(other.later_than(self)))
    }

    /// Returns the first number that this directory may have given out without a log, unknown to the other chain.
    pub(super) fn own_from(&self, other: &Self) -> Seq {
        first_of(self.lone().iter().filter(|epoch| !other.has(epoch)))
    }
}

fn first_of<'a>(epochs: impl Iterator<Item = &'a Epoch>) -> Seq {
    let known = epochs.map(|epoch| epoch.first).filter(|first| *first > Seq::ZERO);
    known.min().unwrap_or(Seq::LAST)
}
