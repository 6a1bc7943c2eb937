//! The rules of creating and opening a session. The caller opens the journals, restores the engine and
//! appends the records that these rules request.

use alloc::vec::Vec;
use core::ops::Range;

use bytes::Bytes;

use super::error::ExecutionError;
use super::handover::Handover;
use super::provenance::Provenance;
use super::restore::Resaved;
use super::restore::SavedState;
use super::setup::Setup;
use super::state::{Snapshot, StateRecord, Withdrawal};
use super::usable::{StoredState, TrimLimit};
use super::{FIRST_EVENT, SETUP};
use crate::Seq;
use crate::base::sbe::LEN_MAX;

/// The reason why a session cannot be created or opened. `strandline` has an error for each variant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OpenRefusal {
    /// The directory has no session.
    NoSession,
    /// The journal `input` has no records, but the journal `events` exists.
    InputMissing,
    /// The directory already has a session.
    AlreadyExists {
        /// The number of records in `input`, including the setup.
        input: u64,
    },
    /// All files of the journal `events` are missing.
    EventsMissing {
        /// The number of recorded commands.
        commands: u64,
    },
    /// The settings skip a command that cannot be skipped.
    Skip {
        /// The command.
        command: Seq,
        /// The reason.
        why: &'static str,
    },
}

/// The directory before any journal is opened, and the settings that affect opening.
#[derive(Clone, Debug, Default)]
pub struct OpenRequest {
    /// Whether the journal `input` has a file that is not empty.
    pub has_input: bool,
    /// The same for the journal `events`.
    pub has_events: bool,
    /// The same for the journal `state`.
    pub has_state: bool,
    /// The origin of the directory.
    pub provenance: Provenance,
    /// Whether the operator allows rebuilding the events.
    pub rebuild_events: bool,
    /// The command that the operator skips.
    pub skip: Option<Seq>,
}

impl OpenRequest {
    /// Checks that a session can be created. Call it before each journal is opened and at the end, with the
    /// records of the journals that are open. So a refusal creates no further journal.
    ///
    /// # Errors
    /// Returns an [`OpenRefusal`] if the directory has a session or a part of one.
    pub fn check_create(
        &self,
        input: Option<Range<Seq>>,
        events_end: Option<Seq>,
    ) -> Result<(), OpenRefusal> {
        if let Some(input) = input
            && input.end != SETUP
        {
            return Err(OpenRefusal::AlreadyExists { input: input.start.until(input.end) });
        }
        let has_rest = !self.has_input && (self.has_events || self.has_state);
        if has_rest || events_end.is_some_and(|end| end != FIRST_EVENT) {
            return Err(OpenRefusal::InputMissing);
        }
        Ok(())
    }

    /// Checks that a session can be opened. Call it before the journal `input` is opened, and again with its
    /// end.
    ///
    /// # Errors
    /// Returns an [`OpenRefusal`] if there is no session, or if a journal is missing.
    pub fn check_open(&self, input_end: Option<Seq>) -> Result<(), OpenRefusal> {
        let commands = input_end.map_or(0, |end| SETUP.next().until(end));
        if !self.has_input && self.has_events {
            Err(OpenRefusal::InputMissing)
        } else if !self.has_input || input_end == Some(SETUP) {
            Err(OpenRefusal::NoSession)
        } else if !self.has_events && commands > 0 && !self.rebuild_events {
            Err(OpenRefusal::EventsMissing { commands })
        } else {
            Ok(())
        }
    }

    /// Returns the number with which a missing journal `events` begins. If the commands before the snapshot
    /// are gone, only the events after it can be rebuilt. Those before a handover can never be rebuilt.
    #[must_use]
    pub fn first_event(&self, stored: &StoredState, input_first: Seq) -> Seq {
        if self.has_events { FIRST_EVENT } else { self.first_rebuilt(stored, input_first) }
    }

    fn first_rebuilt(&self, stored: &StoredState, input_first: Seq) -> Seq {
        let first_own = stored.first_own_event();
        let Some(Snapshot { position, .. }) = stored.newest() else { return first_own };
        let is_complete = self.provenance.reaches(position.command, &stored.saved.skipped);
        if input_first == SETUP && is_complete && !stored.is_inherited() {
            first_own
        } else {
            position.next_event.max(first_own).min(Seq::LAST)
        }
    }
}

/// Returns the first record of the journal `input` that a start with this snapshot needs.
fn first_command(snapshot: Option<&Snapshot>) -> Seq {
    snapshot.map_or(SETUP, |snapshot| snapshot.position.command.next())
}

impl StoredState {
    /// Returns the setup of the session if it differs from the one that a program passes. `first` is record 0 of the
    /// journal `input`, if it is retained. The start reports another owner or a lost setup, so those give `None`.
    #[must_use]
    pub fn other_setup(&self, first: Option<&[u8]>, passed: Setup<'_>) -> Option<Bytes> {
        let copy = self.newest().map(|snapshot| &*snapshot.setup);
        let recorded = first.into_iter().chain(copy).find_map(|record| Setup::decode(record).ok())?;
        let is_owner = self.owner(first).is_some_and(|owner| owner == passed.engine);
        (is_owner && recorded.setup != passed.setup).then(|| Bytes::copy_from_slice(recorded.setup))
    }

    /// Predicts why a salvaged session with this state has no start. `input_first` is its oldest command, and
    /// `is_lost` returns whether the salvage replaces a command. Even if this returns `None`, the operator
    /// may have to skip commands or rebuild the events.
    pub fn lost_start(&self, input_first: Seq, is_lost: impl FnOnce(Seq) -> bool) -> Option<&'static str> {
        let needs_snapshot = self.handovers.last().is_some_and(|newest| newest.from > SETUP);
        match first_command(self.newest()) {
            SETUP if needs_snapshot => Some("the snapshot from which its handover began is lost"),
            needed if needed < input_first => Some("no remaining snapshot replaces the oldest commands"),
            SETUP if is_lost(SETUP) => Some("no snapshot replaces the lost setup"),
            _ => None,
        }
    }
}

/// Decides where a session starts. Call its functions in the order in which they are declared.
#[derive(Clone, Debug)]
pub struct Opening {
    request: OpenRequest,
    stored: StoredState,
    input_end: Seq,
    /// Whether the journal `input` still begins with the setup.
    has_setup: bool,
    /// Whether the session can start with the setup, because nothing that this needs was trimmed.
    is_whole: bool,
    /// Whether another engine has made the snapshot.
    is_foreign: bool,
    uses_snapshot: bool,
    /// Whether the engine failed after it had started with the snapshot.
    has_fallen_back: bool,
}

/// The last changes of opening a session, and the start of its snapshots.
#[derive(Clone, Debug)]
pub struct Opened {
    /// The records to append to the journal `state`. They must be durable before the session is used.
    pub records: Vec<Bytes>,
    /// The first record of the journal `state` that is needed once `records` are durable.
    pub state_first: Seq,
    /// The snapshot with which the engine started, and all skipped commands.
    pub start: SavedState,
    /// The records that may be trimmed.
    pub limit: TrimLimit,
    /// The command that the test of the next snapshot must reach.
    pub test_until: Seq,
    /// All changes of the engine, oldest first.
    pub handovers: Vec<Handover>,
}

impl Opening {
    /// Chooses the start, given the retained records of the journals `input` and `events`.
    ///
    /// # Errors
    /// Returns an [`ExecutionError`] if a trimmed session has lost its snapshot, or events before it.
    pub fn new<X>(
        request: OpenRequest,
        stored: StoredState,
        input: Range<Seq>,
        events: Range<Seq>,
    ) -> Result<Self, ExecutionError<X>> {
        let first_own = stored.first_own_event();
        if !stored.handovers.is_empty() && events.end < first_own {
            let needed = request.first_rebuilt(&stored, input.start);
            return Err(ExecutionError::EventsLost { end: events.end, needed });
        }
        let is_whole = input.start == SETUP && events.start <= first_own && !stored.is_inherited();
        let rebuilds = request.rebuild_events || request.provenance.is_salvaged;
        let uses_snapshot = match stored.newest().map(|snapshot| snapshot.position.next_event) {
            None if !is_whole && !stored.lost.is_empty() => return Err(ExecutionError::SnapshotLost),
            None => false,
            Some(needed) if rebuilds && events.end < needed => {
                if !is_whole {
                    return Err(ExecutionError::EventsLost { end: events.end, needed });
                }
                false
            }
            // A defective build can cause a withdrawal. That must not make a trimmed session unusable for all
            // other builds.
            Some(_) => stored.withdrawn.is_none() || !is_whole,
        };
        Ok(Self {
            is_foreign: stored.has_foreign_snapshot(),
            request,
            stored,
            input_end: input.end,
            has_setup: input.start == SETUP,
            is_whole,
            uses_snapshot,
            has_fallen_back: false,
        })
    }

    /// Makes this the start of an `engine` that does not own the session yet.
    #[must_use]
    pub fn for_successor(mut self, engine: &str) -> Self {
        self.stored.lend_snapshot(engine);
        Self { is_foreign: true, ..self }
    }

    /// Whether the newest snapshot was withdrawn.
    pub(super) const fn is_withdrawn(&self) -> bool {
        self.stored.withdrawn.is_some()
    }

    /// The newest change of the engine.
    #[must_use]
    pub fn handover(&self) -> Option<&Handover> {
        self.stored.handovers.last()
    }

    /// The snapshot to start with. `None` to start with the setup.
    #[must_use]
    pub fn snapshot(&self) -> Option<&Snapshot> {
        if self.uses_snapshot { self.stored.newest() } else { None }
    }

    /// Returns whether the restored engine must save the pieces of the snapshot again to count as restored.
    /// Other pieces mean a mistake or a new format. A new format is accepted only from a trusted snapshot that
    /// the commands cannot replace. A withdrawal does not count against a new engine, which may save what the old
    /// one has forgotten.
    #[must_use]
    pub fn needs_same_pieces(&self) -> bool {
        self.stored.withdrawn.is_some() && !self.is_foreign || self.can_replace_snapshot()
    }

    /// Returns whether an engine that saves these pieces counts as restored.
    #[must_use]
    pub fn accepts(&self, pieces: Resaved) -> bool {
        match pieces {
            Resaved::Same => true,
            Resaved::Converted => !self.needs_same_pieces(),
            Resaved::Other => false,
        }
    }

    fn can_replace_snapshot(&self) -> bool {
        self.is_whole && self.has_commands_of_snapshot()
    }

    /// Returns whether an engine can get the setup and all commands that the snapshot contains.
    pub(super) fn has_commands_of_snapshot(&self) -> bool {
        let is_reached =
            |snapshot: &Snapshot| self.request.provenance.reaches(snapshot.position.command, self.skipped());
        self.has_setup && self.snapshot().is_some_and(is_reached)
    }

    /// Reports that this build cannot restore the snapshot. Returns whether the session starts with the setup
    /// instead. The snapshot remains usable for other builds. If only the snapshot has the effects of lost
    /// commands, the operator must first choose to skip them.
    pub fn handle_not_restored(&mut self) -> bool {
        let falls_back = self.can_replace_snapshot() || self.is_whole && self.skip().is_some();
        self.uses_snapshot &= !falls_back;
        falls_back
    }

    fn commands(&self) -> Range<Seq> {
        first_command(self.snapshot())..self.input_end
    }

    /// Checks the command to skip. Returns records for the journal `state`, which must be durable before the
    /// engine runs. Skipping a lost command also skips the earlier lost commands that the engine would get.
    ///
    /// # Errors
    /// Returns an [`OpenRefusal`] unless the command is recorded and comes after the start.
    pub fn check_skip(&mut self) -> Result<Vec<Bytes>, OpenRefusal> {
        let Some(command) = self.skip() else { return Ok(Vec::new()) };
        let commands = self.commands();
        let provenance = &self.request.provenance;
        // A snapshot lists all skipped commands in one group.
        let room = usize::from(LEN_MAX).saturating_sub(self.skipped().len());
        let mut lost = Vec::new();
        if provenance.is_lost(command) {
            let earlier = commands.start.max(SETUP.next())..command.next();
            lost.extend(provenance.unskipped(earlier, self.skipped()).flatten().take(room + 1));
        }

        let refuse = |why| Err(OpenRefusal::Skip { command, why });
        if command == SETUP {
            return refuse("it is the setup");
        }
        if command >= commands.end {
            return refuse("it is not recorded");
        }
        if command < commands.start {
            return refuse("a snapshot already contains it");
        }
        if lost.len().max(1) > room {
            return refuse("a session skips at most 65,534 commands");
        }

        let mut records = Vec::new();
        let first = lost.iter().copied().min().unwrap_or(command);
        if self.stored.saved.snapshot.as_ref().is_some_and(|unused| first <= unused.position.command) {
            // A later start with this snapshot would bring the effects of the command back.
            records.push(self.withdraw());
        }
        for command in lost {
            self.stored.saved.skip(command);
            records.push(StateRecord::encode_skipped(command));
        }
        Ok(records)
    }

    fn withdraw(&mut self) -> Bytes {
        let withdrawal = Withdrawal { command: self.input_end.previous() };
        self.stored.withdraw(withdrawal);
        withdrawal.encode()
    }

    /// Checks that the engine gets no lost command.
    ///
    /// # Errors
    /// Returns an [`ExecutionError`] if a lost command comes after the start and is not skipped.
    pub fn check_lost<X>(&self) -> Result<(), ExecutionError<X>> {
        self.request.provenance.check_commands(self.commands(), self.skipped())
    }

    /// The commands that are recorded as skipped.
    #[must_use]
    pub fn skipped(&self) -> &[Seq] {
        &self.stored.saved.skipped
    }

    /// The command that the operator skips, unless it is recorded as skipped already. The session records it once
    /// the engine has reproduced the recorded events without it.
    #[must_use]
    pub fn skip(&self) -> Option<Seq> {
        self.request.skip.filter(|command| self.skipped().binary_search(command).is_err())
    }

    /// Reports that the engine panicked, or emitted other events than the recorded ones. Returns whether to
    /// try again with the setup. If that succeeds, the snapshot has proved wrong.
    pub fn handle_difference(&mut self) -> bool {
        let falls_back = self.can_replace_snapshot();
        if falls_back {
            self.uses_snapshot = false;
            self.has_fallen_back = true;
        }
        falls_back
    }

    /// Explains the error that ends the opening, if a skipped command can be its cause.
    ///
    /// # Errors
    /// Returns an [`OpenRefusal`] if the events differ while a new command is skipped.
    pub fn explain<X>(&self, error: ExecutionError<X>) -> Result<ExecutionError<X>, OpenRefusal> {
        let differs =
            matches!(error, ExecutionError::Differs(_) | ExecutionError::DiffersBeforeHandover { .. });
        if differs && let Some(command) = self.skip() {
            return Err(OpenRefusal::Skip { command, why: "the recorded events do not follow without it" });
        }
        let ExecutionError::Differs(difference) = error else { return Ok(error) };
        let applied = self.commands().start..difference.command.unwrap_or_default().next();
        let first_lost = self.request.provenance.unskipped(applied, &[]).flatten().next();
        Ok(match first_lost {
            Some(command) => ExecutionError::DiffersAfterLoss { command, difference },
            None => ExecutionError::Differs(difference),
        })
    }

    /// Ends the opening after the engine has applied all recorded commands. `state` are the retained records
    /// of the journal `state`.
    #[must_use]
    pub fn finish(mut self, state: Range<Seq>) -> Opened {
        let mut records = Vec::new();
        let mut state_first = state.start;
        if let Some(command) = self.skip() {
            self.stored.saved.skip(command);
        }
        if self.has_fallen_back {
            records.push(self.withdraw());
        } else if !self.uses_snapshot && self.stored.saved.snapshot.is_none() {
            // Pieces that belong to no usable snapshot would accumulate with each start.
            let skips = self.skipped().iter().copied().map(StateRecord::encode_skipped);
            let mut kept: Vec<_> = skips.chain(self.stored.withdrawal.map(Withdrawal::encode)).collect();
            kept.extend(Handover::encode(&self.stored.handovers));
            if state.start.until(state.end) > kept.len() as u64 {
                records = kept;
                state_first = state.end;
            }
        }

        let trusted = if self.stored.withdrawn.is_none() { self.snapshot() } else { None };
        let limit = TrimLimit::of(trusted);
        let test_until = match self.stored.withdrawal {
            Some(withdrawal) => withdrawal.command.min(self.input_end.previous()),
            None => SETUP,
        };
        let start = SavedState { snapshot: self.snapshot().cloned(), skipped: self.stored.saved.skipped };
        Opened { records, state_first, start, limit, test_until, handovers: self.stored.handovers }
    }
}
