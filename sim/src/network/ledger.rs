//! The ledger records what clients observe: which events are durable, which answers publishers received, and
//! which messages subscribers received. It checks each observation immediately.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use strandline_http::Gap;

use super::NetworkStatistics;
use super::backend::Witness;
use crate::bus::machine::Machine;
use crate::disk::SimDisk;
use crate::trace::Trace;

/// A ledger that all hosts of a simulation share.
#[derive(Clone)]
pub(super) struct SharedLedger(Arc<Mutex<Ledger>>);

impl SharedLedger {
    pub(super) fn new(ledger: Ledger) -> Self {
        Self(Arc::new(Mutex::new(ledger)))
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, Ledger> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Witness for SharedLedger {
    fn note(&self, line: &str) {
        self.lock().note(line);
    }

    fn starts(&self, machine: &Machine, disk: &SimDisk) {
        let retained = Retained::read(machine, 0);
        if !disk.is_crashed() {
            self.lock().starts(&retained);
        }
    }

    fn advances(&self, machine: &Machine) {
        let mut ledger = self.lock();
        ledger.begins(machine.first());
        if machine.end() > ledger.end() {
            let from = ledger.end();
            ledger.durable(&Retained::read(machine, from));
        }
    }

    fn begins_with_all(&self, subscription: &str, first: Option<u64>) {
        self.lock().begins_with_all(subscription, first);
    }
}

/// An event that a publisher sent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Sent {
    pub(super) id: String,
    pub(super) source: &'static str,
    pub(super) tag: Option<&'static str>,
    /// The CloudEvent in JSON. The server would deliver another text if the journal had lost the tag.
    pub(super) text: String,
    /// The text of the next event of its atomic batch.
    pub(super) next: Option<String>,
    /// Whether it is not the first event of its atomic batch.
    pub(super) is_later: bool,
    /// The number after which no event with the tag may have come, or else none of the source.
    pub(super) unchanged_after: Option<u64>,
}

/// The retained events of a journal, starting at a given one.
pub(super) struct Retained {
    first: u64,
    end: u64,
    events: Vec<(u64, String)>,
}

impl Retained {
    /// Reads all retained events, starting at `from`.
    pub(super) fn read(machine: &Machine, from: u64) -> Self {
        let (first, end) = (machine.first(), machine.end());
        let mut events = Vec::new();
        let read = machine.events.each(strandline_core::Seq::new(from.max(first)), |event| {
            events.push((event.seq.get(), String::from_utf8_lossy(event.payload).into_owned()));
            Ok(())
        });
        // After a power loss, the journal cannot be read.
        if read.is_err() {
            events.clear();
        }
        Self { first, end, events }
    }
}

/// The position of a subscriber, which determines the events that it must receive next.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Place {
    /// The subscriber must not receive events up to this one again. It has acknowledged them, or reported
    /// them as processed.
    pub(super) least: u64,
    /// The subscriber has received or acknowledged every matching event up to this one. The next delivery
    /// must not skip an event after it.
    pub(super) most: u64,
    /// Whether the bus must report an unacknowledged gap again, before any event.
    pub(super) owes_gap: bool,
}

impl Place {
    /// Returns the position directly after an event.
    pub(super) const fn at(number: u64) -> Self {
        Self { least: number, most: number, owes_gap: false }
    }
}

/// The state of a subscriber, derived from the messages that it sent and received.
pub(super) struct Seen {
    pub(super) name: String,
    /// The name of its durable subscription.
    pub(super) subscription: Option<String>,
    /// The oldest retained event when the durable subscription was created, if the subscriber requested all
    /// retained events. The subscriber must receive this event and all later ones, or gaps that cover them.
    /// `None` if the event is not known.
    pub(super) began_at: Option<u64>,
    /// The source that its filter matches. `None` for all sources.
    pub(super) source: Option<&'static str>,
    pub(super) place: Place,
    /// The newest event that it has ever received.
    pub(super) newest: u64,
    /// Whether it must receive every matching event before the run ends.
    pub(super) is_served: bool,
}

/// The ledger of one run.
pub(super) struct Ledger {
    /// Every event that is or was durable, with its text and source.
    events: BTreeMap<u64, (String, &'static str)>,
    /// The events that publishers sent, by their text.
    sent: BTreeMap<String, Sent>,
    /// Events that were durable, but were trimmed before the ledger could read them.
    unidentified: BTreeSet<u64>,
    /// The sequence numbers of each event id. If an event is sent again after it was trimmed, it gets a
    /// second number.
    numbers: BTreeMap<String, Vec<u64>>,
    /// The ids of the events whose publishers got a conflict.
    conflicts: BTreeSet<String>,
    /// The first event of the running server's journal.
    first: u64,
    /// The end of the durable events.
    end: u64,
    /// The maximum number of events in a replay.
    replay_max: u64,
    followers: Vec<Seen>,
    /// Events that a gap reported as trimmed. They must disappear from the journal before the run ends.
    to_disappear: Vec<u64>,
    pub(super) statistics: NetworkStatistics,
    trace: Trace,
    broken: Option<String>,
    /// The numbers of the publishers that have not finished.
    publishing: BTreeSet<usize>,
    /// The current simulated time, in milliseconds.
    pub(super) now: u64,
    /// The time of the last delivery, in milliseconds.
    pub(super) moved_at: u64,
}

impl Ledger {
    pub(super) fn new(followers: Vec<Seen>, publishers: usize, replay_max: u64, trace: Trace) -> Self {
        Self {
            events: BTreeMap::new(),
            sent: BTreeMap::new(),
            unidentified: BTreeSet::new(),
            numbers: BTreeMap::new(),
            conflicts: BTreeSet::new(),
            first: 1,
            end: 1,
            replay_max,
            followers,
            to_disappear: Vec::new(),
            statistics: NetworkStatistics::default(),
            trace,
            broken: None,
            publishing: (0..publishers).collect(),
            now: 0,
            moved_at: 0,
        }
    }

    /// Returns the end of the events that are known to be durable.
    pub(super) const fn end(&self) -> u64 {
        self.end
    }

    pub(super) fn note(&mut self, line: impl fmt::Display) {
        let now = self.now;
        self.trace.line(&format!("{now} {line}"));
    }

    /// Reports a violation. The run fails with the first one.
    fn report_violation(&mut self, what: String) {
        self.note(&what);
        self.broken.get_or_insert(what);
    }

    pub(super) fn broken(&self) -> Option<&String> {
        self.broken.as_ref()
    }

    /// Returns the trace at the end of the run.
    pub(super) fn take_trace(&mut self) -> Trace {
        std::mem::replace(&mut self.trace, Trace::silent())
    }

    /// Notes that a publisher is about to send an event.
    pub(super) fn sends(&mut self, sent: &Sent) {
        self.sent.insert(sent.text.clone(), sent.clone());
    }

    /// Notes that the server announced these events as durable.
    pub(super) fn durable(&mut self, retained: &Retained) {
        self.first = self.first.max(retained.first);
        for (number, text) in &retained.events {
            if *number > self.end {
                let end = self.end;
                self.report_violation(format!("N1: event {number} became durable, but {end} comes next"));
            }
            if *number >= self.end {
                self.add_event(*number, text);
            }
        }
        self.check_last_batch(retained);
    }

    /// Returns the text of the event that must follow this one, because both are in one batch.
    fn next_in_batch(&self, number: u64) -> Option<&str> {
        self.sent.get(&self.events.get(&number)?.0)?.next.as_deref()
    }

    fn check_last_batch(&mut self, retained: &Retained) {
        if let Some((last, _)) =
            retained.events.last().filter(|(last, _)| self.next_in_batch(*last).is_some())
        {
            self.report_violation(format!("N7: the journal ends inside a batch, with event {last}"));
        }
    }

    /// Returns whether the condition of `sent` covers the event with this text.
    fn covers(&self, sent: &Sent, text: &str) -> bool {
        let matches = |other: &Sent| {
            if sent.tag.is_some() { other.tag == sent.tag } else { other.source == sent.source }
        };
        self.sent.get(text).is_some_and(matches)
    }

    /// Checks the batch and the condition of a new event.
    fn check_terms(&mut self, number: u64, sent: &Sent) {
        if self.next_in_batch(number - 1) != sent.is_later.then_some(&*sent.text) {
            self.report_violation(format!("N7: event {number} is not next to the others of its batch"));
        }
        let is_stale = |after: u64| {
            let mut unseen = self.events.range(after + 1..).take_while(|(other, _)| **other < number);
            unseen.any(|(_, (text, _))| self.covers(sent, text))
        };
        if sent.unchanged_after.is_some_and(is_stale) || self.conflicts.contains(&sent.id) {
            self.report_violation(format!("N8: event {number} was stored although its condition is false"));
        }
    }

    /// Notes that a publisher got a conflict with an event, for the batch that begins with `sent`.
    pub(super) fn conflicted(&mut self, sent: &Sent, number: u64) {
        self.note(format_args!("conflict {} {number}", sent.id));
        let matches = self.events.get(&number).is_some_and(|(text, _)| self.covers(sent, text));
        if !matches || sent.unchanged_after.is_none_or(|after| number <= after) {
            self.report_violation(format!(
                "N8: {} conflicts with {number}, which is not a durable event of its condition",
                sent.id
            ));
        }
        if self.numbers.contains_key(&sent.id) {
            self.report_violation(format!(
                "N8: {} conflicts with event {number}, although it is stored",
                sent.id
            ));
        }
        self.conflicts.insert(sent.id.clone());
    }

    fn add_event(&mut self, number: u64, text: &str) {
        self.end = number + 1;
        self.statistics.events += 1;
        let Some(sent) = self.sent.get(text).cloned() else {
            return self.report_violation(format!("N1: event {number} was never sent: {text}"));
        };
        self.note(format_args!("durable {number} {}", sent.id));
        self.check_terms(number, &sent);
        self.events.insert(number, (text.to_string(), sent.source));
        let first = self.first;
        let numbers = self.numbers.entry(sent.id.clone()).or_default();
        let twice = numbers.iter().copied().find(|before| *before >= first);
        numbers.push(number);
        if let Some(before) = twice {
            self.report_violation(format!("N2: {} is both event {before} and event {number}", sent.id));
        }
    }

    /// Notes the first event of the running server's journal.
    pub(super) fn begins(&mut self, first: u64) {
        self.first = self.first.max(first);
        self.to_disappear.retain(|number| *number >= first);
    }

    /// Notes the start of a server, with the events in its journal.
    pub(super) fn starts(&mut self, retained: &Retained) {
        self.statistics.starts += 1;
        self.note(format_args!("starts with {}..{}", retained.first, retained.end));
        if retained.end < self.end {
            let (first, end) = (self.first, self.end);
            self.report_violation(format!(
                "N1: {first}..{end} was durable, but the journal has {}..{}",
                retained.first, retained.end
            ));
        }
        // Events can become durable without an announcement, and retention may already have trimmed some of
        // them.
        self.unidentified.extend(self.end..retained.first);
        self.end = self.end.max(retained.first);
        // Trimmed events can reappear, because a removal is not durable immediately.
        self.first = retained.first;
        // The new server does not have to complete the trims that the previous one reported.
        self.to_disappear.clear();
        for (number, text) in &retained.events {
            match self.events.get(number) {
                Some((known, _)) if known == text => {}
                Some(_) => self.report_violation(format!("N1: the content of event {number} has changed")),
                None => self.add_event(*number, text),
            }
        }
        self.check_last_batch(retained);
        let count = retained.events.len() as u64;
        if count != retained.end - retained.first {
            self.report_violation(format!("N1: {count} events in {}..{}", retained.first, retained.end));
        }
    }

    /// Notes that a publisher received the sequence number of its event.
    pub(super) fn answered(&mut self, id: &str, number: u64) {
        self.note(format_args!("answered {id} {number}"));
        if !self.numbers.get(id).is_some_and(|numbers| numbers.contains(&number)) {
            self.report_violation(format!("N1: the answer for {id} is event {number}, which is not durable"));
        }
    }

    /// Notes the answer to another event with the id of a stored one.
    pub(super) fn answered_other(&mut self, other: &Sent, number: u64) {
        self.note(format_args!("answered another {} {number}", other.id));
        if self.events.get(&number).is_some_and(|(text, _)| *text != other.text) {
            self.report_violation(format!(
                "N9: another event with the id {} got the number {number}",
                other.id
            ));
        }
    }

    /// Notes that the server has taken a retry for another event with the same id.
    pub(super) fn refused_retry(&mut self, id: &str) {
        self.report_violation(format!("N9: {id} was refused, although no other event has its id"));
    }

    /// Returns the events that a subscriber's filter matches, starting at `from`.
    fn wanted(&self, who: usize, from: u64) -> impl Iterator<Item = u64> {
        let wanted = self.followers.get(who).and_then(|follower| follower.source);
        let events = self.events.range(from..);
        let is_wanted = move |source| wanted.is_none_or(|wanted| wanted == source);
        events.filter(move |(_, (_, source))| is_wanted(*source)).map(|(number, _)| *number)
    }

    /// Returns the next event after `place` that a subscriber's filter matches.
    fn next_wanted(&self, who: usize, place: u64) -> Option<u64> {
        self.wanted(who, place.saturating_add(1)).next()
    }

    /// Notes that a durable subscription begins with all retained events, of which `first` is the oldest.
    pub(super) fn begins_with_all(&mut self, subscription: &str, first: Option<u64>) {
        let is_this = |follower: &&mut Seen| follower.subscription.as_deref() == Some(subscription);
        if let Some(follower) = self.followers.iter_mut().find(is_this) {
            follower.began_at = first;
        }
    }

    /// Returns the next event that a subscriber must receive, or that a gap must cover. A subscriber that has
    /// received nothing requests all retained events.
    fn next_due(&self, who: usize, place: Place) -> Option<u64> {
        let began_at = self.followers.get(who).and_then(|follower| follower.began_at);
        let first = if place.most == 0 { began_at.unwrap_or(self.first) } else { 0 };
        self.next_wanted(who, place.most.max(first.saturating_sub(1)))
    }

    fn follower(&mut self, who: usize) -> &mut Seen {
        self.followers.get_mut(who).expect("the scenario has this subscriber")
    }

    /// Changes the expected position of a subscriber.
    pub(super) fn expect(&mut self, who: usize, change: impl FnOnce(&mut Place)) {
        change(&mut self.follower(who).place);
        let Seen { name, place, .. } = self.follower(who);
        let line = format!("{name} is at {place:?}");
        self.note(line);
    }

    /// Notes that a subscriber received an event.
    pub(super) fn event(&mut self, who: usize, number: u64, text: &str) {
        self.statistics.deliveries += 1;
        self.moved_at = self.now;
        let Seen { name, place, .. } = self.follower(who);
        let (name, place) = (name.clone(), *place);
        self.note(format_args!("{name} receives {number}"));
        let known = self.events.get(&number);
        if known.is_none_or(|(known, _)| known != text) {
            return self.report_violation(format!(
                "N3: {name} received event {number}, but no durable event has this number and text: {text}"
            ));
        }
        let skipped = self.next_due(who, place).filter(|next| *next < number);
        if self.next_wanted(who, number - 1) != Some(number) {
            self.report_violation(format!(
                "N3: {name} received event {number}, which its filter does not match"
            ));
        } else if let Some(next) = skipped {
            self.report_violation(format!("N3: {name} received event {number}, but never {next}"));
        } else if number <= place.least {
            self.report_violation(format!("N3: {name} received event {number} again, after {}", place.least));
        } else if place.owes_gap {
            self.report_violation(format!(
                "N4: {name} received event {number} before a gap that it has not acknowledged"
            ));
        }
        let seen = self.follower(who);
        let again = number <= seen.newest;
        (seen.place, seen.newest) = (Place::at(number), number.max(seen.newest));
        self.statistics.again += u64::from(again);
    }

    /// Notes that the bus reported a gap to a subscriber.
    pub(super) fn gap(&mut self, who: usize, gap: &Gap) {
        self.statistics.gaps += 1;
        let Seen { name, place, .. } = self.follower(who);
        let (name, place) = (name.clone(), *place);
        let text = format!("{name} receives a gap: {}", gap.to_text());
        self.note(&text);
        let next = self.next_due(who, place);
        if next.is_some_and(|next| gap.from > next) {
            self.report_violation(format!(
                "N3: {name} has missed {next:?}, but the bus reports {}",
                gap.to_text()
            ));
        }
        if gap.resume_after != gap.to || gap.to >= self.end {
            self.report_violation(format!("N3: {text}, but the journal ends at {}", self.end));
        }
        let wanted = self.wanted(who, gap.from).take_while(|number| *number <= gap.to).count() as u64;
        let unidentified = self.unidentified.range(gap.from..=gap.to.max(gap.from)).count() as u64;
        if gap.count.is_some_and(|count| !(wanted..=wanted + unidentified).contains(&count)) {
            self.report_violation(format!("N3: {text}, but its filter matches {wanted} of these events"));
        }
        let is_due = match &*gap.reason {
            "too_many" => wanted > self.replay_max,
            // The bus reports a gap before it trims the events of the gap. So the first of them may still
            // exist now, but must disappear later.
            "expired" => {
                self.to_disappear.extend(Some(gap.from).filter(|from| *from >= self.first));
                true
            }
            _ => false,
        };
        if !is_due {
            self.report_violation(format!(
                "N5: {text}, but no gap was necessary; the journal has {}..{}",
                self.first, self.end
            ));
        }
        self.follower(who).place = Place { owes_gap: true, ..Place::at(gap.resume_after) };
    }

    /// Notes that a stream has reported a position without an event.
    pub(super) fn passes(&mut self, who: usize, last: u64) {
        let place = self.follower(who).place;
        if let Some(next) = self.next_due(who, place).filter(|next| *next <= last) {
            let name = self.follower(who).name.clone();
            self.report_violation(format!(
                "N3: {name} is told to continue after {last}, but never got {next}"
            ));
        }
        self.follower(who).place = Place::at(last);
    }

    /// Notes the heartbeat of a stream without a name, which has looked at least at the events up to `last`.
    pub(super) fn idles(&mut self, who: usize, last: u64) {
        let Seen { name, place: Place { most, .. }, .. } = self.follower(who);
        if *most < last {
            let what =
                format!("N5: {name} has passed {last}, but would reconnect at {most} and risk a false gap");
            self.report_violation(what);
        }
    }

    /// Notes that the bus awaits the acknowledgement of an event before it sends more.
    pub(super) fn awaits(&mut self, who: usize, sequence: u64) {
        let Seen { name, place, .. } = self.follower(who);
        if sequence > place.most {
            let what = format!("N3: {name} must acknowledge event {sequence}, but is only at {}", place.most);
            self.report_violation(what);
        }
    }

    /// Notes that a publisher has finished.
    pub(super) fn has_published(&mut self, publisher: usize) {
        self.publishing.remove(&publisher);
    }

    /// Describes the first thing that the run still has to wait for. Returns `None` if it can end.
    pub(super) fn unfinished(&self) -> Option<String> {
        let waits = |(who, follower): (usize, &Seen)| {
            let next = self.next_wanted(who, follower.place.most).filter(|_| follower.is_served)?;
            Some(format!("{} waits for event {next}", follower.name))
        };
        let publishes = self.publishing.first().map(|publisher| format!("p{publisher} has not finished"));
        let goes = self
            .to_disappear
            .first()
            .map(|number| format!("event {number} was reported as trimmed, but still exists"));
        publishes.or(goes).or_else(|| self.followers.iter().enumerate().find_map(waits))
    }

    /// Reports a violation because the run makes no progress.
    pub(super) fn report_stall(&mut self) {
        let reason = self.unfinished().unwrap_or_default();
        self.report_violation(format!("N6: {reason}, although no fault is active"));
    }
}
