//! What an operator learns before a handover, and the rules that allow it.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::fmt;

use super::digest::EventDigest;
use super::error::{Difference, Shown};
use super::handover::{Boundary, Handover};
use super::state::Position;
use crate::base::sbe::LEN_MAX;
use crate::{Engine, Events, Part, Seq};

/// The beginning of the ID of each replicated engine.
pub(crate) const REPLICATED_PREFIX: &str = "numbered/1 ";
/// The number of events that a plan shows of one command.
const EVENTS_SHOWN_MAX: usize = 4;

/// The choices of the operator for a handover and its plan.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct HandoverOptions {
    /// Whether [`HandoverPlan::differences`] has every differing event, which takes memory for each. Default no.
    pub all_differences: bool,
    /// Whether the new engine continues from the snapshot even if it computes another state from the setup, as
    /// it does after old rules were deleted. Default no.
    pub accept_snapshot: bool,
}

/// The effects of a handover at one boundary. Print it to get a report for the operator.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct HandoverPlan {
    /// The given or proposed boundary.
    pub boundary: Boundary,
    /// The last recorded command and event. This is the right boundary if every command was answered.
    pub ends: Boundary,
    /// Whether the session was closed cleanly at `ends`, which makes that boundary certain.
    pub is_closed: bool,
    /// The last command in the snapshot from which the new engine computes its state. `None` for the setup.
    pub snapshot: Option<Seq>,
    /// Whether the new engine computes another state from the setup than from that snapshot. `None` if there is
    /// no snapshot, or if commands before it are trimmed or lost.
    pub snapshot_differs: Option<bool>,
    /// The number of commands before the boundary for which the engine emits other events than the recorded
    /// ones. It is too high if the engine emits more or fewer events, because later ones are then compared with
    /// those of other commands.
    pub differing: u64,
    /// The first difference of each of these commands, for up to ten of them. With
    /// [`HandoverOptions::all_differences`], every event that differs.
    pub differences: Vec<Difference>,
    /// The number of events that the next start appends for the commands after the boundary.
    pub appends: u64,
    /// The reason to doubt the boundary, if there is one.
    pub doubt: Option<Doubt>,
    /// The number of the last event before the boundary, if the new engine had emitted all of them.
    pub emitted: Seq,
    /// Whether the engine differs from its predecessor before the boundary of the earlier handover.
    pub(super) differs_earlier: bool,
    pub(super) is_snapshot_withdrawn: bool,
    /// The command after the boundary at which the engine panics.
    pub panics_at: Option<Seq>,
    pub(super) commands: Vec<ShownRecord>,
    pub(super) events: Vec<ShownRecord>,
    pub(super) record: Handover,
}

/// A sign that the boundary of a handover may be wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Doubt {
    /// The last events before the boundary are not those that the new engine emits last.
    #[error("the last recorded events before the boundary differ from the last events of the new engine")]
    LastEventsDiffer,
    /// The new engine emits more or fewer events before the boundary than are recorded.
    #[error("the new engine emits more or fewer events before the boundary than are recorded")]
    CountDiffers,
    /// The engines differ, and only the new engine's count supports the boundary. Either it comes before the last
    /// command, or its last event also fits an earlier one.
    #[error("the engines differ, and the boundary is right only if they emit the same number of events")]
    CountAssumed,
    /// The boundary is not where the session was closed cleanly.
    #[error("the session was closed cleanly at a later boundary")]
    BeforeClose,
}

/// What a handover does if there is a [`Doubt`] about its boundary.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum OnDoubt {
    /// It is refused.
    Refuse,
    /// It is recorded, because the operator has checked the boundary.
    Accept,
}

/// The reason why a session is not handed over.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum HandoverRefusal {
    /// The session or the new engine is replicated.
    #[error(
        "a replicated session cannot change its engine, because the nodes keep the numbers and the digest of its events in their state; keep `Engine::ID`, and change the rules with a command"
    )]
    Replicated,
    /// The new engine has the ID of the owner, or of an earlier owner.
    #[error(
        "engine `{0}` already owns the session, or has owned it; a further handover needs a new `Engine::ID`"
    )]
    UsedId(String),
    /// The journals end before the boundary.
    #[error("the boundary is not recorded, because the journals end at {ends}; check both numbers")]
    #[non_exhaustive]
    NotRecorded {
        /// The last command and the last event.
        ends: Boundary,
    },
    /// The boundary contradicts the snapshot or an earlier handover.
    #[error("the boundary does not come after {least}, where the comparison begins; check both numbers")]
    #[non_exhaustive]
    TooEarly {
        /// The earliest possible boundary.
        least: Boundary,
    },
    /// The engine does not emit the events that are recorded after the boundary.
    #[error(
        "the commands after the boundary do not cause the events that are recorded after it; check both numbers, or choose a later boundary"
    )]
    LaterEventsDiffer,
    /// The boundary may be wrong, and the operator has not accepted that.
    #[error(
        "{0}, so the handover could double or omit events; read the commands and events around the boundary, and accept the doubt only if it is right"
    )]
    Doubtful(Doubt),
    /// The snapshot has another state than the commands give, and the operator has not chosen it.
    #[error(
        "the new engine computes another state from the setup than from the snapshot after command {0}; to compute the state from the setup, withdraw the snapshot and put any trimmed files back, or accept it if the engine no longer has the rules of the older commands"
    )]
    SnapshotDiffers(Seq),
    /// The operator has chosen the snapshot, but the new engine would start with the setup.
    #[error(
        "there is no snapshot to accept, or the new engine does not save it back as it was; keep the format of the state, or hand over from the setup without accepting a snapshot"
    )]
    NoSnapshot,
    /// The new engine panics at a command whose events it has to accept.
    #[error(
        "the new engine panics at command {0}, before the end of the recorded events; correct it, or let it ignore that command if it was once skipped"
    )]
    Panics(Seq),
    /// Two runs of the new engine have different results.
    #[error("the new engine emits other events in a second run; make it deterministic first")]
    NotDeterministic,
    /// The record has no room for another handover.
    #[error("a session has at most 65,534 handovers; begin a new session")]
    TooMany,
}

/// How the last recorded events before a boundary compare with those of the new engine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LastEvents {
    Differ,
    /// The engine emits the last event more than once, so the log may really end at an earlier command.
    AgreeButRepeat,
    Agree,
}

/// A command or an event, as a plan shows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ShownRecord {
    seq: Seq,
    text: String,
}

impl HandoverPlan {
    pub(super) fn new(previous: String, engine: &str, from: Seq, boundary: Boundary, ends: Boundary) -> Self {
        let position = Position { command: from, next_event: Seq::ZERO, digest: EventDigest::default() };
        Self {
            boundary,
            ends,
            is_closed: false,
            snapshot: Some(from).filter(|command| *command > Seq::ZERO),
            snapshot_differs: None,
            differing: 0,
            differences: Vec::new(),
            appends: 0,
            doubt: None,
            emitted: Seq::ZERO,
            differs_earlier: false,
            is_snapshot_withdrawn: false,
            panics_at: None,
            commands: Vec::new(),
            events: Vec::new(),
            record: Handover {
                previous,
                engine: engine.into(),
                from,
                position,
                differing: 0,
                computed: [0; 32],
            },
        }
    }

    /// Checks that the owner `previous` and the new `engine` allow a handover.
    ///
    /// # Errors
    /// Returns a [`HandoverRefusal`] if one of them is replicated.
    pub fn check_engines(previous: &str, engine: &str) -> Result<(), HandoverRefusal> {
        let is_replicated = previous.starts_with(REPLICATED_PREFIX) || engine.starts_with(REPLICATED_PREFIX);
        if is_replicated { Err(HandoverRefusal::Replicated) } else { Ok(()) }
    }

    /// Returns whether the new engine emits as many events before the boundary as are recorded.
    #[must_use]
    pub fn has_same_count(&self) -> bool {
        self.emitted == self.boundary.event
    }

    /// Returns whether the new engine has another ID than the owner.
    #[must_use]
    pub fn has_new_id(&self) -> bool {
        self.record.previous != self.record.engine
    }

    /// Returns the reason to doubt the boundary. Repeated events can agree at a wrong boundary, so agreement
    /// alone proves nothing once the numbers of events may have changed.
    pub(super) fn find_doubt(&self, last_events: LastEvents) -> Option<Doubt> {
        let has_unanswered = self.boundary.command < self.ends.command;
        if self.is_closed {
            return (self.boundary != self.ends).then_some(Doubt::BeforeClose);
        }
        // A wrong count comes first, because the last events of a faulty engine often differ at the right boundary too.
        if !self.has_same_count() {
            Some(Doubt::CountDiffers)
        } else if last_events == LastEvents::Differ {
            Some(Doubt::LastEventsDiffer)
        } else if self.differing > 0 && (has_unanswered || last_events == LastEvents::AgreeButRepeat) {
            Some(Doubt::CountAssumed)
        } else {
            None
        }
    }

    /// Returns all handovers of the session, if this one is allowed after the `earlier` ones. `again` is the
    /// result of a second run.
    ///
    /// # Errors
    /// Returns a [`HandoverRefusal`] if the ID is not new, the runs differ, or a differing snapshot or a
    /// doubt is not accepted.
    pub fn decide(
        &self,
        again: &Self,
        earlier: &[Handover],
        on_doubt: OnDoubt,
        options: HandoverOptions,
    ) -> Result<Vec<Handover>, HandoverRefusal> {
        let mut all = earlier.to_vec();
        all.push(self.record.clone());
        if all.iter().any(|handover| handover.previous == self.record.engine) {
            return Err(HandoverRefusal::UsedId(self.record.engine.clone()));
        }
        if all.len() > usize::from(LEN_MAX) {
            return Err(HandoverRefusal::TooMany);
        }
        if self.record != again.record {
            return Err(HandoverRefusal::NotDeterministic);
        }
        if self.snapshot_differs == Some(true) && !options.accept_snapshot {
            return Err(HandoverRefusal::SnapshotDiffers(self.record.from));
        }
        if self.snapshot.is_none() && options.accept_snapshot {
            return Err(HandoverRefusal::NoSnapshot);
        }
        match self.doubt {
            Some(doubt) if on_doubt == OnDoubt::Refuse => Err(HandoverRefusal::Doubtful(doubt)),
            _ => Ok(all),
        }
    }

    /// Checks that the journals, which are now durable, end where they did for this plan.
    ///
    /// # Errors
    /// Returns a [`HandoverRefusal`] if they have other `ends`.
    pub fn check_ends(&self, ends: Boundary) -> Result<(), HandoverRefusal> {
        if ends == self.ends { Ok(()) } else { Err(HandoverRefusal::NotRecorded { ends }) }
    }

    fn fmt_differences(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "differing commands: {}", self.differing)?;
        for difference in &self.differences {
            writeln!(f, "  {difference}")?;
        }
        let unlisted = self.differing.saturating_sub(self.differences.len() as u64);
        if unlisted > 0 && !self.differences.is_empty() {
            writeln!(f, "  and {unlisted} more, which --all-differences lists")?;
        }
        if !self.has_same_count() {
            let emitted = self.emitted;
            let recorded = self.boundary.event;
            writeln!(
                f,
                "  the new engine would end with event {emitted} instead of {recorded}, so it is compared out of step after the first missing or extra event"
            )?;
        }
        if self.differs_earlier {
            writeln!(f, "  the engines may also differ before the previous handover, which is not listed")?;
        }
        Ok(())
    }

    fn fmt_boundary(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Boundary { command, event } = self.boundary;
        writeln!(
            f,
            "boundary {}: commands 1 to {command} keep events 1 to {event}, and get no others",
            self.boundary
        )?;
        for (noun, records, last) in [("command", &self.commands, command), ("event", &self.events, event)] {
            let (before, after) = records.split_at(records.partition_point(|record| record.seq <= last));
            for ShownRecord { seq, text } in before {
                writeln!(f, "  {noun} {seq}: {text}")?;
            }
            writeln!(f, "  -- boundary of the {noun}s --")?;
            for ShownRecord { seq, text } in after {
                writeln!(f, "  {noun} {seq}: {text}")?;
            }
        }
        writeln!(f, "events that the next start appends: {}", self.appends)?;
        if let Some(command) = self.panics_at {
            writeln!(
                f,
                "The new engine panics at command {command}. Correct it, or set `skip` after the handover."
            )?;
        }
        let ends = self.ends;
        if self.is_closed {
            writeln!(f, "The session was closed cleanly, so the boundary {ends} is certain.")?;
        } else if self.boundary != ends {
            writeln!(
                f,
                "No clean close is recorded. If every command was answered, use the boundary {ends}. That is unlikely after a crash, or in the backup of a running session."
            )?;
        }
        let Some(doubt) = self.doubt else { return Ok(()) };
        writeln!(f, "The boundary may be wrong, because {doubt}.")?;
        let surplus = self.boundary.event.until(self.emitted);
        if surplus > 0 {
            writeln!(
                f,
                "Events that the new engine emits in excess, and that would never be appended: {surplus}."
            )?;
        }
        writeln!(f, "After a crash, a plan with the old engine counts the events as they were recorded.")
    }

    fn fmt_start(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let from = self.record.from;
        let is_unchecked = from > Seq::ZERO && self.snapshot_differs.is_none();
        if is_unchecked && self.differing > 0 || from > Seq::ZERO && self.is_snapshot_withdrawn {
            let withdrawn = if self.is_snapshot_withdrawn { "was withdrawn" } else { "may be wrong" };
            writeln!(
                f,
                "The snapshot {withdrawn}. If `save` or `restore` was the fault, a handover would lose a part of the state; see \"A wrong snapshot\" in docs/sessions-reference.md instead."
            )?;
        }
        if let Some(differs) = self.snapshot_differs {
            let state = if differs { "another state" } else { "the same saved state and events" };
            writeln!(f, "Compared with the snapshot, the setup and the commands give {state}.")?;
        } else if is_unchecked {
            writeln!(f, "The snapshot is not checked, because older commands are trimmed or lost.")?;
        }
        let start = match from {
            Seq::ZERO => "the setup".into(),
            command => format!("the snapshot after command {command}"),
        };
        write!(
            f,
            "The recorded events stay as they are. The new engine computes the state again from {start}, so the state may differ from earlier answers."
        )
    }
}

impl fmt::Display for HandoverPlan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Handover { previous, engine, .. } = &self.record;
        writeln!(f, "handover from `{previous}` to `{engine}`")?;
        self.fmt_differences(f)?;
        self.fmt_boundary(f)?;
        self.fmt_start(f)
    }
}

impl fmt::Display for Boundary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.command, self.event)
    }
}

impl ShownRecord {
    pub(super) fn of<E: Engine>(seq: Seq, part: Part, bytes: &[u8]) -> Self {
        Self { seq, text: show::<E>(part, bytes) }
    }

    /// Adds the events that the new engine emits for this command.
    pub(super) fn add_events<E: Engine>(&mut self, events: &Events) {
        let mut shown: Vec<_> =
            events.iter().take(EVENTS_SHOWN_MAX).map(|event| show::<E>(Part::Event, event)).collect();
        match events.len() {
            0 => shown.push("no event".into()),
            len if len > EVENTS_SHOWN_MAX => shown.push(format!("and {} more", len - EVENTS_SHOWN_MAX)),
            _ => {}
        }
        self.text = format!("{}; the new engine emits {}", self.text, shown.join(", "));
    }
}

fn show<E: Engine>(part: Part, bytes: &[u8]) -> String {
    Shown { bytes, from: None, text: &E::describe(part, bytes) }.to_string()
}
