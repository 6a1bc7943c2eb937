//! Runs a new engine over a stopped session, to decide whether a handover at some boundary is allowed.
//!
//! Unless a clean close is recorded, the files do not show which commands have all their events.
//! A wrong boundary would double or omit events. Only the operator chooses it, and the survey refuses or
//! doubts it where the events speak against it.

use alloc::string::String;
use core::ops::Range;

use bytes::Bytes;

use super::digest::EventDigest;
use super::error::{Difference, ExecutionError};
use super::handover::{Boundary, Handover, Recomputation};
use super::handover_plan::{HandoverOptions, HandoverPlan, HandoverRefusal, LastEvents, ShownRecord};
use super::opening::Opening;
use super::restore::Origin;
use super::state::Position;
use super::{FIRST_EVENT, SETUP};
use crate::{Engine, Events, Part, Seq};

/// The number of commands and of events that a plan shows on each side of the boundary.
const AROUND: u64 = 3;
/// The number of differences that a plan shows by default.
const DIFFERENCES_MAX: usize = 10;

/// One run of a new engine. The caller reads the commands and the recorded events.
///
/// For each of the [`commands`](Self::commands), call [`apply`](Self::apply) and then
/// [`compare`](Self::compare). Pass the [`standing`](Self::standing) events to
/// [`add_standing`](Self::add_standing), and call [`finish`](Self::finish).
#[derive(Debug)]
pub struct HandoverSurvey<E> {
    run: Recomputation<E>,
    /// The newest handover, unless the engine starts after it.
    earlier: Option<Handover>,
    /// Where the comparison begins: at the start of the engine, or at the earlier handover. The digest
    /// continues over the standing events.
    first: Position,
    /// The recorded event that belongs to the next event of the engine.
    next: Seq,
    /// The same number, if the boundary did not move it.
    counted_next: Seq,
    /// The last command whose events all fit into the log, if the new engine counts them.
    counted: Boundary,
    /// The last events that the engine emits before the boundary. They belong to one command.
    last_emitted: Events,
    /// The digest of the engine's events, once it has reached the boundary.
    computed: Option<[u8; 32]>,
    has_differed_after: bool,
    do_last_events_agree: bool,
    /// The last recorded event before the boundary.
    last_recorded: Option<Bytes>,
    /// How often the engine emits that event before the boundary.
    repetitions: usize,
    options: HandoverOptions,
    plan: HandoverPlan,
}

impl<E: Engine> HandoverSurvey<E> {
    /// Prepares a run from `origin`, which `opening` has chosen. `previous` is the ID of the owner, and `ends` are the last records of
    /// both journals. `last_recorded` is the payload of the last event before the boundary.
    ///
    /// # Errors
    /// Returns a [`HandoverRefusal`] if no history can lead to the boundary.
    pub fn new(
        origin: Origin<E>,
        opening: &Opening,
        previous: String,
        ends: Boundary,
        boundary: Boundary,
        last_recorded: Option<Bytes>,
    ) -> Result<Self, HandoverRefusal> {
        let setup = Position { command: SETUP, next_event: FIRST_EVENT, digest: EventDigest::default() };
        let start = origin.restored.as_ref().map_or(setup, |(_, position)| position.clone());
        let from = start.command;
        let earlier = opening.handover().filter(|earlier| earlier.position.command >= from).cloned();
        let first = earlier.as_ref().map_or(start, |earlier| earlier.position.clone());

        let least = Boundary { command: first.command, event: first.next_event.previous() };
        if boundary.command > ends.command || boundary.event > ends.event {
            return Err(HandoverRefusal::NotRecorded { ends });
        }
        let is_after_least = boundary.command > least.command && boundary.event >= least.event;
        if boundary != least && !is_after_least {
            return Err(HandoverRefusal::TooEarly { least });
        }

        let Ok(run) = Recomputation::new(origin, None) else { unreachable!("there is no handover to miss") };
        let mut plan = HandoverPlan::new(previous, E::ID, from, boundary, ends);
        plan.is_snapshot_withdrawn = opening.is_withdrawn();
        let is_at_boundary = run.next() > boundary.command;
        Ok(Self {
            computed: is_at_boundary.then(|| run.computed()),
            run,
            earlier,
            next: first.next_event,
            counted_next: first.next_event,
            counted: least,
            first,
            last_emitted: Events::default(),
            has_differed_after: false,
            do_last_events_agree: true,
            last_recorded,
            repetitions: 0,
            options: HandoverOptions::default(),
            plan,
        })
    }

    /// Sets what the plan lists.
    #[must_use]
    pub fn with_options(self, options: HandoverOptions) -> Self {
        Self { options, ..self }
    }

    /// Reports that a clean close is recorded for the ends of the journals.
    pub const fn handle_closed(&mut self) {
        self.plan.is_closed = true;
    }

    /// Returns the records of the journal `input` that the engine has not got yet.
    #[must_use]
    pub const fn commands(&self) -> Range<Seq> {
        self.run.next()..self.plan.ends.command.next()
    }

    /// Applies the next record. Returns the recorded events to pass to [`compare`](Self::compare).
    ///
    /// # Errors
    /// Returns an [`ExecutionError`] if earlier records are missing, or if the engine rejects the setup.
    pub fn apply(&mut self, seq: Seq, record: &[u8]) -> Result<Range<Seq>, ExecutionError<E::Error>> {
        self.run.add(seq, record)?;
        if seq <= self.first.command {
            return Ok(self.next..self.next);
        }
        let last = if seq <= self.plan.boundary.command { self.plan.boundary } else { self.plan.ends };
        let end = after(self.next, self.run.emitted()).min(last.event.next());
        Ok(self.next.min(end)..end)
    }

    /// Compares the events of the record that was just applied with the `recorded` ones.
    pub fn compare(&mut self, seq: Seq, command: &Bytes, recorded: &[Bytes]) {
        let boundary = self.plan.boundary;
        if seq > SETUP && seq.until(boundary.command) < AROUND && boundary.command.until(seq) <= AROUND {
            self.show_command(seq, command);
        }
        if let Some(earlier) = self.earlier.as_ref().filter(|earlier| earlier.position.command == seq) {
            self.plan.differs_earlier = earlier.computed != self.run.computed();
        }
        if seq > self.first.command {
            self.compare_events(seq, command, recorded);
        }
        if seq == boundary.command {
            self.computed = Some(self.run.computed());
            self.plan.emitted = self.next.previous();
            self.next = boundary.event.next();
        }
    }

    fn compare_events(&mut self, seq: Seq, command: &Bytes, recorded: &[Bytes]) {
        let emitted = self.run.emitted();
        let is_before = seq <= self.plan.boundary.command;
        let pairs = (self.next.get()..).zip(emitted.iter().zip(recorded));
        let mut differing = pairs.filter(|(_, (emitted, recorded))| emitted != recorded).peekable();
        let differs = differing.peek().is_some();
        self.has_differed_after |= differs && !is_before;
        if differs && is_before {
            self.plan.differing += 1;
            let has_room = self.plan.differences.len() < DIFFERENCES_MAX;
            let listed = if self.options.all_differences { usize::MAX } else { usize::from(has_room) };
            for (event, (emitted, recorded)) in differing.take(listed) {
                // Copies do not keep the buffers of the reads alive.
                let command = Some((seq, Bytes::copy_from_slice(command)));
                let recorded = Some(Bytes::copy_from_slice(recorded));
                let difference = Difference::of::<E>(Seq::new(event), command, recorded, Some(emitted));
                self.plan.differences.push(difference);
            }
        }
        if is_before && !emitted.is_empty() {
            self.last_emitted.clone_from(emitted);
            self.repetitions +=
                emitted.iter().filter(|event| self.last_recorded.as_deref() == Some(event)).count();
        }

        self.next = after(self.next, emitted);
        self.counted_next = after(self.counted_next, emitted);
        if self.counted_next <= self.plan.ends.event.next() {
            self.counted = Boundary { command: seq, event: self.counted_next.previous() };
        }
    }

    fn show_command(&mut self, seq: Seq, command: &[u8]) {
        let mut shown = ShownRecord::of::<E>(seq, Part::Command, command);
        shown.add_events::<E>(self.run.emitted());
        self.plan.commands.push(shown);
    }

    /// Ends the run at a command at which the engine has panicked. That prevents no handover if the command
    /// comes after the boundary and after all recorded events, because it can still be skipped.
    pub const fn handle_panic(&mut self, command: Seq) {
        self.plan.panics_at = Some(command);
    }

    /// Returns the boundaries to propose, in the order in which to try them.
    ///
    /// After a crash, the first one is the last that fits into the log if both engines emit the same number of
    /// events. The second one is for a log that ends inside a command for which the engines differ. It gives up
    /// the missing events of that command, and of no later one.
    #[must_use]
    pub fn proposals(&self) -> [Boundary; 2] {
        let ends = self.plan.ends;
        if self.plan.is_closed {
            return [ends; 2];
        }
        let interrupted = self.counted.command.next().min(ends.command);
        [self.counted, Boundary { command: interrupted, event: ends.event }]
    }

    /// Returns the recorded events that have to be passed to [`add_standing`](Self::add_standing), in order.
    #[must_use]
    pub fn standing(&self) -> Range<Seq> {
        let last_shown = Seq::new(self.plan.boundary.event.get().saturating_add(AROUND));
        self.first.next_event..last_shown.min(self.plan.ends.event).next()
    }

    /// Takes the next recorded event.
    pub fn add_standing(&mut self, seq: Seq, event: &[u8]) {
        let last = self.plan.boundary.event;
        if seq.until(last) < AROUND {
            self.plan.events.push(ShownRecord::of::<E>(seq, Part::Event, event));
        }
        if seq > last {
            return;
        }
        self.first.digest.update(seq, event);
        let from_end = usize::try_from(seq.until(last.next())).unwrap_or(usize::MAX);
        if let Some(index) = self.last_emitted.len().checked_sub(from_end)
            && self.last_emitted.get(index) != Some(event)
        {
            self.do_last_events_agree = false;
        }
    }

    /// Returns what a handover at the boundary would record.
    ///
    /// # Errors
    /// Returns a [`HandoverRefusal`] unless the engine emits exactly the recorded events after the boundary.
    pub fn finish(self) -> Result<HandoverPlan, HandoverRefusal> {
        let Self { first, next, mut plan, .. } = self;
        let Boundary { command, event } = plan.boundary;
        let do_later_events_agree = next > plan.ends.event && !self.has_differed_after;
        let computed = match self.computed {
            Some(computed) if do_later_events_agree => computed,
            _ => {
                return Err(plan
                    .panics_at
                    .map_or(HandoverRefusal::LaterEventsDiffer, HandoverRefusal::Panics));
            }
        };
        if command == first.command {
            plan.emitted = event;
        }

        let standing = first.next_event.until(event.next());
        let last_emitted = self.last_emitted.len() as u64;
        let has_counterpart = last_emitted <= standing && (last_emitted > 0 || standing == 0);
        plan.appends = plan.ends.event.next().until(next);
        plan.record.position = Position { command, next_event: event.next(), digest: first.digest };
        plan.record.computed = computed;
        // Other numbers of events mean that at least one command differs.
        plan.differing = plan.differing.max(u64::from(plan.emitted != event));
        plan.record.differing = plan.differing;
        let last_events = match self.repetitions {
            _ if !self.do_last_events_agree || !has_counterpart => LastEvents::Differ,
            0 | 1 => LastEvents::Agree,
            _ => LastEvents::AgreeButRepeat,
        };
        plan.doubt = plan.find_doubt(last_events);
        Ok(plan)
    }
}

/// Returns the number after these events, if the first of them has the number `first`.
fn after(first: Seq, events: &Events) -> Seq {
    Seq::new(first.get().saturating_add(events.len() as u64))
}
