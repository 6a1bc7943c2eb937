//! Checks the answer of each call against the ledger.

use std::ops::Range;

use strandline::{Loaded, Seq, StoreError};
use strandline_core::remote::FOLLOW_WAIT_MS;
use strandline_core::remote::IDLE_MS;

use super::ledger::Ledger;
use super::model::{Era, Fold, Mark, Match, Topic};
use super::node::FOUNDER;

/// A decision may give up after this many runs of its rule. Restores can use up the rest of its 32 attempts.
const RUNS_MIN: u32 = 24;
/// Behind a balancer, a call may give up after this many refusals.
const REFUSALS_MIN: u64 = 16;
/// The most bytes of events in one answer.
const PAGE_BYTES: usize = 1 << 20;

/// The parameters of a selection.
#[derive(Clone, Copy, Debug)]
pub(super) struct Selection {
    pub(super) topic: Topic,
    pub(super) after: u64,
    pub(super) limit: Option<usize>,
    pub(super) is_backwards: bool,
}

fn matches_of(loaded: &Loaded) -> Vec<Match> {
    loaded.iter().map(|event| Match::new(event.seq().get(), event.payload())).collect()
}

impl Ledger {
    /// Returns the eras during a call in which `fits` holds. It also gets the last event that the call must reflect.
    fn eras_of(&self, call: usize, fits: impl Fn(&Era, u64) -> bool) -> Vec<usize> {
        let call = &self.calls[call];
        let is_fitting = |number: &usize| {
            let era = self.eras.get(*number);
            fits(era, if *number == call.era { call.last_before } else { era.base })
        };
        self.eras.since(call.era).filter(is_fitting).collect()
    }

    /// Checks that a call has stored the last events of its rule under these numbers.
    pub(super) fn has_stored(&mut self, number: usize, numbers: Range<Seq>) {
        let numbers = numbers.start.get()..numbers.end.get();
        self.note(format_args!("call {number} has stored {numbers:?}"));
        let offered = &self.calls[number].offered;
        let has_events = |era: &Era, _| {
            let ids = numbers.clone().map(|seq| era.get(seq).map(|event| event.id));
            ids.eq(offered.iter().copied().map(Some))
        };
        if self.eras_of(number, has_events).is_empty() {
            self.report_violation(format!("R1: call {number} returns {numbers:?}, which are not its events"));
        }
    }

    /// Checks a refusal or an empty answer of a rule.
    pub(super) fn has_refused(&mut self, number: usize) {
        self.note(format_args!("call {number} stores nothing"));
        self.statistics.refusals += 1;
        self.deny(number);
        let seen = &self.calls[number].seen;
        let explains = |era: &Era, least| {
            (least..=era.last()).any(|last| era.ends_call_at(last) && era.explains(seen, last))
        };
        if self.eras_of(number, explains).is_empty() {
            self.report_violation(format!("R3: call {number} has refused on a state that was not current"));
        }
    }

    /// Checks the conflict of a condition on the events after `after`.
    pub(super) fn has_conflict(&mut self, number: usize, topic: Topic, after: u64, seq: u64) {
        self.note(format_args!("call {number} conflicts with {seq}"));
        self.statistics.refusals += 1;
        self.deny(number);
        let is_match = |era: &Era, _| era.get(seq).is_some_and(|event| topic.matches(event.entities));
        if seq <= after || self.eras_of(number, is_match).is_empty() {
            self.report_violation(format!("R4: event {seq} does not break the condition of call {number}"));
        }
    }

    /// Checks the value of a state at the event `seq`.
    pub(super) fn has_read(&mut self, number: usize, topic: Topic, value: Fold, seq: u64) -> Mark {
        self.note(format_args!("call {number} has read up to {seq}"));
        self.clients[self.calls[number].client].has_read = true;
        let explains =
            |era: &Era, least| seq >= least && era.has_ended_at(seq) && era.explains(&[(topic, value)], seq);
        let eras = self.eras_of(number, explains);
        if eras.is_empty() {
            self.report_violation(format!("R3: call {number} returns a state at {seq} that was not current"));
        }
        Mark { seq, eras }
    }

    pub(super) fn has_selected(&mut self, number: usize, selection: Selection, loaded: &Loaded) {
        let Selection { topic, after, limit, is_backwards } = selection;
        let seq = loaded.position().seq().get();
        let found = matches_of(loaded);
        self.note(format_args!("call {number} has selected {} events up to {seq}", found.len()));
        let bytes: usize = loaded.iter().rev().skip(1).map(|event| event.payload().len()).sum();
        self.statistics.long_selections += u64::from(bytes > PAGE_BYTES);
        let ends_early = !is_backwards && limit == Some(found.len());
        let limit = limit.unwrap_or(usize::MAX);
        let explains = |era: &Era, least| {
            let matches = era.matches(topic, after, seq);
            let expected: Vec<_> =
                if is_backwards { matches.rev().take(limit).collect() } else { matches.collect() };
            let is_current = seq >= least && era.has_ended_at(seq);
            expected == found && found.len() <= limit && (is_current || ends_early)
        };
        if self.eras_of(number, explains).is_empty() {
            self.report_violation(format!(
                "R3: call {number} has not selected the current matches up to {seq}"
            ));
        }
    }

    /// Checks that an error has a true reason, and that the call has no effect unless it is unconfirmed.
    pub(super) fn has_failed(&mut self, number: usize, error: &StoreError) {
        let call = &self.calls[number];
        let (kind, is_justified) = match error {
            StoreError::Unconfirmed { .. }
                if self.has_missed_founder(number) || self.spans_restore(number) =>
            {
                self.statistics.kept_doubts += 1;
                ("is refused, but unconfirmed", true)
            }
            StoreError::Unconfirmed { .. } => ("is unconfirmed", self.may_time_out(number) && call.runs > 0),
            StoreError::Unavailable { .. } => ("finds no server", self.may_time_out(number)),
            StoreError::Storage { .. } => ("finds no space", self.may_lack_space(number)),
            StoreError::Conflict { seq: None, .. } => ("is defeated", call.runs >= RUNS_MIN),
            StoreError::StalePosition { .. } if call.misses_before.is_some() => {
                ("finds no founder", self.may_lack_founder(number))
            }
            StoreError::StalePosition { .. } => {
                let is_lost = call.marks.iter().any(|mark| self.eras.may_refuse(mark));
                ("has a stale position", is_lost || call.era < self.eras.number())
            }
            _ => ("fails", false),
        };
        let took_ms = self.now - call.began_at;
        self.note(format_args!("call {number} {kind}"));
        self.count(error);
        if !matches!(error, StoreError::Unconfirmed { .. }) {
            self.deny(number);
        }
        if !is_justified {
            self.report_violation(format!(
                "R4: call {number} {kind} after {took_ms} ms without a reason: {error}"
            ));
        }
    }

    fn may_time_out(&self, number: usize) -> bool {
        let call = &self.calls[number];
        // The ledger's clock advances in ticks.
        let Some(since) = (self.now + 10).checked_sub(self.timeout_ms) else { return false };
        let reach = &self.clients[call.client].reach;
        let lacks_founder = call.misses_before.is_some() && reach.has_trouble_since(FOUNDER, since);
        call.began_at <= since && (lacks_founder || !reach.has_served_since(since))
    }

    /// Whether a call can have lost an answer before a restart, and can then have met a stale position.
    fn spans_restore(&self, number: usize) -> bool {
        let call = &self.calls[number];
        // The call can have used an idle connection to the earlier server.
        let since = call.began_at.saturating_sub(IDLE_MS);
        self.eras.number() > 0 && self.down_at >= since
    }

    /// Whether a balancer may have kept a call from the only node that knows its position.
    fn has_missed_founder(&self, number: usize) -> bool {
        let call = &self.calls[number];
        call.misses_before.is_some_and(|before| self.clients[call.client].misses >= before + REFUSALS_MIN)
    }

    /// If the founder is full, all nodes refuse, and a call can report any of their reasons.
    fn may_lack_founder(&self, number: usize) -> bool {
        self.has_missed_founder(number) || self.may_time_out(number) || self.may_lack_space(number)
    }

    /// A full node is no reason to fail while another one can store the events.
    fn may_lack_space(&self, number: usize) -> bool {
        let call = &self.calls[number];
        let has_calm_way = self.clients[call.client].reach.calm_ms(self.now) > self.now - call.began_at;
        let has_no_choice = !has_calm_way || call.misses_before.is_some() || self.may_time_out(number);
        self.full_at >= Some(call.began_at) || (self.node_full_at >= Some(call.began_at) && has_no_choice)
    }

    /// Notes that the position of a call has the founder's history.
    pub(super) fn needs_founder(&mut self, number: usize) {
        self.note(format_args!("call {number} has the founder's history"));
        let call = &mut self.calls[number];
        call.misses_before = Some(self.clients[call.client].misses);
    }

    fn count(&mut self, error: &StoreError) {
        match error {
            StoreError::Unconfirmed { .. } | StoreError::Unavailable { .. } => self.statistics.timeouts += 1,
            StoreError::StalePosition { .. } => self.statistics.stale += 1,
            _ => {}
        }
    }

    /// Notes an answer that states that nothing is stored.
    fn deny(&mut self, number: usize) {
        self.calls[number].is_denied = true;
        if let Some(seq) = self.stored_now(number) {
            self.report_violation(format!(
                "R1: call {number} has failed, although it is stored as event {seq}"
            ));
        }
    }

    /// Checks the next batch of a follower.
    pub(super) fn has_followed(&mut self, client: usize, batch: &Loaded) {
        let seq = batch.position().seq().get();
        let found = matches_of(batch);
        self.note(format_args!("c{client} follows {} events up to {seq}", found.len()));
        let topic = self.clients[client].followed;
        let before = &self.clients[client].mark;
        let continues = |number: &usize| {
            let era = self.eras.get(*number);
            let is_kept = before.eras.iter().any(|earlier| self.eras.keeps(*earlier, before.seq, *number));
            let has_matches = era.matches(topic, before.seq, seq).eq(found.iter().copied());
            is_kept && has_matches && seq >= before.seq && era.has_ended_at(seq)
        };
        let eras: Vec<_> = self.eras.since(0).filter(continues).collect();
        if eras.is_empty() {
            let after = before.seq;
            self.report_violation(format!(
                "R5: c{client} gets a batch up to {seq} that does not follow {after}"
            ));
        }
        self.clients[client].mark = Mark { seq, eras };
    }

    /// Checks the error of a follower.
    pub(super) fn cannot_follow(&mut self, client: usize, error: &StoreError) {
        let progress = &self.clients[client];
        let (kind, is_justified) = match error {
            StoreError::StalePosition { .. } => {
                ("has a stale position", self.eras.may_refuse(&progress.mark))
            }
            // The wait extends both the timeout and the last attempt.
            StoreError::Unavailable { .. } => {
                ("finds no server", progress.reach.calm_ms(self.now) < self.timeout_ms + 2 * FOLLOW_WAIT_MS)
            }
            _ => ("fails", false),
        };
        self.note(format_args!("the follower of c{client} {kind}"));
        self.count(error);
        if !is_justified {
            self.report_violation(format!("R5: the follower of c{client} {kind} without a reason: {error}"));
        }
    }
}
