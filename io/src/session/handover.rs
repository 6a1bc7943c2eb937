//! Hands a stopped session over to an engine with another ID. The core decides, and this module reads for it.

use std::ops::Range;

use bytes::Bytes;
use strandline_core::session::{
    Boundary, Handover, HandoverOptions, HandoverPlan, HandoverRefusal, HandoverSurvey, OnDoubt, Opening,
    Origin, Setup, SnapshotComparison,
};
use strandline_core::{Engine, RecordFraming, Seq};

use super::closing::is_closed;
use super::error::guard;
use super::inspected::Inspected;
use super::opening::{BlockingJournal, SessionJournals, append_state, open_state, read_one, restore_start};
use super::{ExecutionError, SessionOpenError, SessionSettings, SessionStopped};
use crate::directory::files::directory::Directory;
use crate::journal::Journal;

/// Reports what [`hand_over`] would record for the engine `E`, and changes nothing. Without a `boundary`, it
/// proposes one. The session must not be running.
///
/// `E` may have any ID. If the corrected engine emits more or fewer events than the old one, a plan with the
/// old engine finds the boundary after a crash.
///
/// # Errors
/// Returns a [`SessionOpenError`] if the session cannot be read or is replicated, if the engine panics, or if
/// it does not emit the recorded events after the boundary.
pub fn plan_handover<E: Engine>(
    directory: &Directory,
    boundary: Option<Boundary>,
) -> Result<HandoverPlan, SessionOpenError<E::Error>> {
    plan_handover_with::<E>(directory, boundary, HandoverOptions::default())
}

/// Works like [`plan_handover`], but takes options.
///
/// # Errors
/// Returns the same errors as [`plan_handover`].
pub fn plan_handover_with<E: Engine>(
    directory: &Directory,
    boundary: Option<Boundary>,
    options: HandoverOptions,
) -> Result<HandoverPlan, SessionOpenError<E::Error>> {
    let journals = SessionJournals::<Inspected>::open(directory, &SessionSettings::default())?;
    journals.plan_handover::<E>(directory, boundary, options)
}

/// Gives a stopped session to the engine `E`, which needs a new [`Engine::ID`]. This cannot be undone. Read
/// the result of [`plan_handover`] first, because **a wrong boundary doubles or omits events.**
///
/// The recorded events before the boundary stay as they are, whatever `E` emits for their commands. `E`
/// computes the state again from the newest snapshot or the setup, so the state may differ from earlier answers.
/// Afterwards, earlier engines refuse the session.
///
/// # Errors
/// Returns the errors of [`plan_handover`]. Also refuses an ID that the session has had, an engine that differs
/// between two runs, a snapshot whose state differs from the one that `E` computes from the setup, and a doubtful
/// boundary unless `on_doubt` accepts it.
pub fn hand_over<E: Engine>(
    directory: &Directory,
    boundary: Boundary,
    on_doubt: OnDoubt,
) -> Result<HandoverPlan, SessionOpenError<E::Error>> {
    hand_over_with::<E>(directory, boundary, on_doubt, HandoverOptions::default())
}

/// Works like [`hand_over`], but takes options.
///
/// # Errors
/// Returns the same errors as [`hand_over`].
pub fn hand_over_with<E: Engine>(
    directory: &Directory,
    boundary: Boundary,
    on_doubt: OnDoubt,
    options: HandoverOptions,
) -> Result<HandoverPlan, SessionOpenError<E::Error>> {
    // A refusal must not open the journals for writing, because a copy then starts its own history.
    let settings = SessionSettings::default();
    let inspected = SessionJournals::<Inspected>::open(directory, &settings)?;
    let decided = inspected.decide_handover::<E>(directory, boundary, on_doubt, options)?;
    // Opening makes all records durable, so that no crash can lose one before the boundary.
    let mut journals = SessionJournals::<Journal<RecordFraming>>::open(directory, &settings)?;
    journals.record_handover(directory, &settings, &decided)?;
    Ok(decided.plan)
}

/// A handover that the core has allowed.
pub struct Decided {
    plan: HandoverPlan,
    /// All handovers of the session, including this one.
    handovers: Vec<Handover>,
}

/// The result of one run of the new engine.
struct Surveyed {
    plan: Result<HandoverPlan, HandoverRefusal>,
    /// The boundaries to propose, best first.
    proposals: [Boundary; 2],
}

impl<J: BlockingJournal> SessionJournals<J> {
    /// Works like [`plan_handover`].
    pub fn plan_handover<E: Engine>(
        &self,
        directory: &J::Directory,
        given: Option<Boundary>,
        options: HandoverOptions,
    ) -> Result<HandoverPlan, SessionOpenError<E::Error>> {
        let survey = |boundary| self.survey::<E>(directory, boundary, options);
        let Surveyed { mut plan, proposals: [best, fallback] } = survey(given.unwrap_or(self.ends()))?;
        if given.is_none() && best != self.ends() {
            plan = match survey(best)?.plan {
                Err(_) => survey(fallback)?.plan,
                fitting => fitting,
            };
        }
        let mut plan = plan?;
        plan.snapshot_differs = self.compare_snapshot::<E>(plan.boundary.command)?;
        Ok(plan)
    }

    /// Runs the engine twice, and asks the core whether it may get the session.
    pub fn decide_handover<E: Engine>(
        &self,
        directory: &J::Directory,
        boundary: Boundary,
        on_doubt: OnDoubt,
        options: HandoverOptions,
    ) -> Result<Decided, SessionOpenError<E::Error>> {
        let plan = self.plan_handover::<E>(directory, Some(boundary), options)?;
        let again = self.survey::<E>(directory, boundary, HandoverOptions::default())?.plan?;
        let handovers = plan.decide(&again, &self.stored.handovers, on_doubt, options)?;
        Ok(Decided { plan, handovers })
    }

    /// Makes a handover durable.
    pub fn record_handover<X>(
        &mut self,
        directory: &J::Directory,
        settings: &SessionSettings,
        decided: &Decided,
    ) -> Result<(), SessionOpenError<X>> {
        decided.plan.check_ends(self.ends())?;
        if self.state.is_none() {
            (self.state, _) = open_state(directory, settings, true)?;
        }
        append_state(&mut self.state, Handover::encode(&decided.handovers).as_slice())
    }

    fn ends(&self) -> Boundary {
        Boundary {
            command: self.input.retained().end.previous(),
            event: self.events.retained().end.previous(),
        }
    }

    /// Chooses the start of the new engine, which is where opening would start the owner.
    fn start_successor<E: Engine>(&self) -> Result<(Opening, Origin<E>), SessionOpenError<E::Error>> {
        let opening = Opening::new(
            self.request.clone(),
            self.stored.clone(),
            self.input.retained(),
            self.events.retained(),
        );
        let mut opening = opening.map_err(SessionOpenError::Execution)?.for_successor(E::ID);
        let restored = restore_start::<E>(self.state.as_ref(), &mut opening)?;
        opening.check_lost().map_err(SessionOpenError::Execution)?;
        let origin = Origin { restored, skipped: opening.skipped().to_vec() };
        Ok((opening, origin))
    }

    /// Returns [`HandoverPlan::snapshot_differs`] for a boundary after the command `last`.
    fn compare_snapshot<E: Engine>(&self, last: Seq) -> Result<Option<bool>, SessionOpenError<E::Error>> {
        let (opening, origin) = self.start_successor::<E>()?;
        let Some((restored, _)) = origin.restored else { return Ok(None) };
        let Some(mut comparison) = SnapshotComparison::new(&opening, restored, last) else { return Ok(None) };
        for record in self.input.read_range(comparison.commands()) {
            let (seq, command) = record?;
            // An engine without the old rules may panic at an old command.
            let agrees = guard(seq, || comparison.agrees(seq, &command)).unwrap_or(false);
            if !agrees {
                return Ok(Some(true));
            }
        }
        Ok(Some(false))
    }

    /// Runs the new engine once.
    fn survey<E: Engine>(
        &self,
        directory: &J::Directory,
        boundary: Boundary,
        options: HandoverOptions,
    ) -> Result<Surveyed, SessionOpenError<E::Error>> {
        let previous = self.owner()?;
        HandoverPlan::check_engines(&previous, E::ID)?;
        let (opening, origin) = self.start_successor::<E>()?;

        let last = read_one(&self.events, boundary.event)?;
        let survey = HandoverSurvey::new(origin, &opening, previous, self.ends(), boundary, last)?;
        let mut survey = survey.with_options(options);
        if is_closed(J::disk(directory), &self.input, &self.events) {
            survey.handle_closed();
        }
        self.compare_commands(&mut survey)?;
        for record in self.events.read_range(survey.standing()) {
            let (seq, event) = record?;
            survey.add_standing(seq, &event);
        }
        Ok(Surveyed { proposals: survey.proposals(), plan: survey.finish() })
    }

    /// Returns the ID of the engine that owns the session.
    fn owner<X>(&self) -> Result<String, SessionOpenError<X>> {
        let setup = read_one(&self.input, Seq::ZERO)?;
        if let Some(owner) = self.stored.owner(setup.as_deref()) {
            return Ok(owner);
        }
        let invalid = setup.and_then(|setup| Setup::decode(&setup).err());
        Err(SessionOpenError::Execution(invalid.map_or(ExecutionError::SnapshotLost, ExecutionError::Setup)))
    }

    fn compare_commands<E: Engine>(
        &self,
        survey: &mut HandoverSurvey<E>,
    ) -> Result<(), SessionOpenError<E::Error>> {
        let end = self.events.retained().end;
        let mut log = self.events.read_range(end..end);
        let mut next = end;
        for record in self.input.read_range(survey.commands()) {
            let (seq, command) = record?;
            let Ok(applied) = guard(seq, || survey.apply(seq, &command)) else {
                survey.handle_panic(seq);
                break;
            };
            let wanted = applied.map_err(SessionOpenError::Execution)?;
            if wanted.start != next {
                log = self.events.read_range(wanted.start..end);
            }
            next = wanted.end;
            survey.compare(seq, &command, &take(&mut log, wanted)?);
        }
        Ok(())
    }
}

/// Takes the payloads of the records in `range`, which come next.
fn take(
    records: impl Iterator<Item = Result<(Seq, Bytes), SessionStopped>>,
    range: Range<Seq>,
) -> Result<Vec<Bytes>, SessionStopped> {
    let count = usize::try_from(range.start.until(range.end)).unwrap_or(usize::MAX);
    records.take(count).map(|record| record.map(|(_, payload)| payload)).collect()
}
