//! Hands a stopped session over to an engine with another ID. The core decides, and this module reads for it.

use std::ops::Range;

use bytes::Bytes;
use strandline_core::session::{
    Boundary, Handover, HandoverPlan, HandoverSurvey, OnDoubt, Opening, Origin, Setup,
};
use strandline_core::{Engine, RecordFraming, Seq};

use super::error::guard;
use super::inspected::Inspected;
use super::open::stored_settings;
use super::opening::{BlockingJournal, SessionJournals, append_state, open_state, restore_start};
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
    SessionJournals::<Inspected>::open(directory, &SessionSettings::default())?.plan_handover::<E>(boundary)
}

/// Gives a stopped session to the engine `E`, which needs a new [`Engine::ID`]. This cannot be undone. Read
/// the result of [`plan_handover`] first, because **a wrong boundary doubles or omits events.**
///
/// The recorded events before the boundary stay as they are, whatever `E` emits for their commands. `E`
/// computes the state again from the newest snapshot or the setup, so the state may differ from earlier answers.
/// Afterwards, earlier engines and releases of Strandline up to 0.6.0 refuse the session.
///
/// # Errors
/// Returns the errors of [`plan_handover`]. Also refuses an ID that the session has had, an engine that differs
/// between two runs, and a doubtful boundary unless `on_doubt` accepts it.
pub fn hand_over<E: Engine>(
    directory: &Directory,
    boundary: Boundary,
    on_doubt: OnDoubt,
) -> Result<HandoverPlan, SessionOpenError<E::Error>> {
    // A refusal must not open the journals for writing, because that turns a backup into a session.
    let settings = stored_settings(directory);
    SessionJournals::<Inspected>::open(directory, &settings)?.decide_handover::<E>(boundary, on_doubt)?;
    // Opening makes all records durable, so that no crash can lose one before the boundary.
    let journals = SessionJournals::<Journal<RecordFraming>>::open(directory, &settings)?;
    journals.hand_over::<E>(directory, &settings, boundary, on_doubt)
}

/// The result of one run of the new engine.
struct Surveyed<X> {
    plan: Result<HandoverPlan, SessionOpenError<X>>,
    /// The last boundary that fits if this engine counts the events.
    counted: Boundary,
}

impl<J: BlockingJournal> SessionJournals<J> {
    /// Works like [`plan_handover`].
    pub fn plan_handover<E: Engine>(
        &self,
        given: Option<Boundary>,
    ) -> Result<HandoverPlan, SessionOpenError<E::Error>> {
        let Surveyed { plan, counted } = self.survey::<E>(given.unwrap_or(self.ends()))?;
        if plan.as_ref().is_ok_and(HandoverPlan::has_same_count) {
            return plan;
        }
        let counted = self.survey::<E>(counted)?.plan.ok();
        match given {
            Some(_) => Ok(plan?.weigh(counted.as_ref())),
            None => HandoverPlan::propose(plan, counted),
        }
    }

    /// Works like [`hand_over`].
    pub fn hand_over<E: Engine>(
        mut self,
        directory: &J::Directory,
        settings: &SessionSettings,
        boundary: Boundary,
        on_doubt: OnDoubt,
    ) -> Result<HandoverPlan, SessionOpenError<E::Error>> {
        let (plan, handovers) = self.decide_handover::<E>(boundary, on_doubt)?;
        if self.state.is_none() {
            (self.state, _) = open_state(directory, settings, true)?;
        }
        append_state(&mut self.state, Handover::encode(&handovers).as_slice())?;
        Ok(plan)
    }

    /// Returns the plan, and all handovers of the session including the new one.
    fn decide_handover<E: Engine>(
        &self,
        boundary: Boundary,
        on_doubt: OnDoubt,
    ) -> Result<(HandoverPlan, Vec<Handover>), SessionOpenError<E::Error>> {
        let plan = self.plan_handover::<E>(Some(boundary))?;
        let again = self.survey::<E>(boundary)?.plan?;
        let handovers = plan.decide(&again, &self.stored.handovers, on_doubt)?;
        Ok((plan, handovers))
    }

    fn ends(&self) -> Boundary {
        Boundary {
            command: self.input.retained().end.previous(),
            event: self.events.retained().end.previous(),
        }
    }

    /// Runs the engine once.
    fn survey<E: Engine>(
        &self,
        boundary: Boundary,
    ) -> Result<Surveyed<E::Error>, SessionOpenError<E::Error>> {
        let previous = self.owner()?;
        HandoverPlan::check_engines(&previous, E::ID)?;
        let origin = self.start_successor::<E>()?;
        let earlier = self.stored.handovers.last();
        let mut survey = HandoverSurvey::new(origin, earlier, previous, self.ends(), boundary)?;

        let compared = self.compare_commands(&mut survey);
        let counted = survey.counted();
        match compared {
            Err(SessionOpenError::Panicked { .. }) if survey.has_passed_log() => {}
            Err(error @ SessionOpenError::Panicked { .. }) => {
                return Ok(Surveyed { plan: Err(error), counted });
            }
            compared => compared?,
        }
        for record in self.events.read_range(survey.standing()) {
            let (seq, event) = record?;
            survey.add_standing(seq, &event);
        }
        Ok(Surveyed { plan: survey.finish().map_err(Into::into), counted })
    }

    /// Returns the ID of the engine that owns the session.
    fn owner<X>(&self) -> Result<String, SessionOpenError<X>> {
        let setup = self.setup()?;
        if let Some(owner) = self.stored.owner(setup.as_deref()) {
            return Ok(owner);
        }
        let invalid = setup.and_then(|setup| Setup::decode(&setup).err());
        Err(SessionOpenError::Execution(invalid.map_or(ExecutionError::SnapshotLost, ExecutionError::Setup)))
    }

    /// Starts the new engine where opening would start the owner.
    fn start_successor<E: Engine>(&self) -> Result<Origin<E>, SessionOpenError<E::Error>> {
        let opening = Opening::new(
            self.request.clone(),
            self.stored.clone(),
            self.input.retained(),
            self.events.retained(),
        );
        let mut opening = opening.map_err(SessionOpenError::Execution)?.for_successor(E::ID);
        let restored = restore_start(self.state.as_ref(), &mut opening)?;
        opening.check_lost().map_err(SessionOpenError::Execution)?;
        Ok(Origin { restored, skipped: opening.skipped().to_vec() })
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
            let wanted = guard(seq, || survey.apply(seq, &command))?.map_err(SessionOpenError::Execution)?;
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
    records.take(count).map(|record| Ok(record?.1)).collect()
}
