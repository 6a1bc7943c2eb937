//! The thread that gives the commands of the log to the session of this node.

use std::sync::Arc;

use bytes::Bytes;
use strandline::session::{Answer, Session, SessionJournal, SessionStopped, SessionTicket};
use strandline::{Engine, Events, Seq};
use strandline_core::cluster::{Applied, Block, Checked, Numbered, NumberedCommand};
use tokio::sync::{Notify, mpsc};

use crate::clients::{Clients, Outcome};
use crate::error::SubmitError;
use crate::local::{LocalSession, read_records};
use crate::vitals::RecordFailure;

/// Gives the commands of the log to the session.
pub(crate) struct Executor<E: Engine> {
    pub(crate) session: Session<Numbered<E>>,
    pub(crate) clients: Arc<Clients>,
    /// Signals that commands were executed, or that the node stopped.
    pub(crate) executed: Arc<Notify>,
}

impl From<strandline::session::SubmitError> for RecordFailure {
    fn from(error: strandline::session::SubmitError) -> Self {
        match error {
            strandline::session::SubmitError::Refused(why) => Self::Full(why.to_string()),
            stopped => Self::Stopped(stopped.to_string()),
        }
    }
}

impl From<SessionStopped> for RecordFailure {
    fn from(stopped: SessionStopped) -> Self {
        Self::Stopped(stopped.to_string())
    }
}

/// A command whose client waits for an answer of this node.
struct Waited<T> {
    seq: Seq,
    command: Bytes,
    /// The ticket, and later the answer. `None` if the journal already had the command.
    result: Option<T>,
}

/// Where the answer to a command comes from.
enum AnswerSource {
    /// The engine has just applied the command, so it has its own answer.
    Own,
    /// The command may be a repetition. This is the last command that the engine applied for its client.
    Last(Applied),
    /// The engine no longer remembers the client.
    Forgotten,
}

/// Returns the newest digest of a session.
pub(crate) fn newest_digest<E: Engine + Send + 'static>(session: &Session<Numbered<E>>) -> Checked {
    let command = session.durable_end(SessionJournal::Input).previous();
    // The engine may not have applied the newest commands yet. Then there is no digest this time.
    let digest = session.read(|engine| engine.digest_after(command)).ok().flatten();
    digest.map_or_else(Checked::default, |digest| Checked { command, digest })
}

impl<E: Engine + Send + 'static> Executor<E> {
    /// Executes blocks until the channel is closed or the session stops.
    pub(crate) fn run(self, mut blocks: mpsc::Receiver<Block>) {
        while let Some(block) = blocks.blocking_recv() {
            let mut batch = vec![block];
            batch.extend(std::iter::from_fn(|| blocks.try_recv().ok()));
            if let Err(why) = self.clients.vitals.with_space(|| self.execute(&batch)) {
                // A failed write or a wrong digest matters even if the node has already stopped for another reason.
                if self.clients.vitals.stopped().as_deref() != Some(&why) {
                    tracing::error!("the node stopped: {why}");
                }
                self.clients.stop(&why);
            }
            self.executed.notify_one();
            if self.clients.vitals.stopped().is_some() {
                return;
            }
        }
    }

    fn execute(&self, blocks: &[Block]) -> Result<(), RecordFailure> {
        let mut waited = Vec::new();
        let mut last = None;
        let recorded = self.session.durable_end(SessionJournal::Input);
        let mut waits = self.clients.are_awaited(blocks.iter().flat_map(|block| &block.commands)).into_iter();
        for block in blocks {
            for (command, seq) in block.commands.iter().zip(block.first.get()..) {
                let seq = Seq::new(seq);
                let result = self.submit(seq, command, recorded)?;
                if waits.next().unwrap_or_default() {
                    waited.push(Waited { seq, command: command.clone(), result });
                } else {
                    last = result;
                }
            }
        }

        if let Some(last) = last {
            last.wait()?;
        }
        // Wait for the newest command first. The earlier ones are answered before it, so this thread does not
        // sleep again for them.
        let mut answered = Vec::with_capacity(waited.len());
        for Waited { seq, command, result } in waited.into_iter().rev() {
            let result = result.map(SessionTicket::wait).transpose()?;
            answered.push(Waited { seq, command, result });
        }
        answered.reverse();

        for block in blocks {
            self.check_digest(block)?;
        }
        self.answer(answered)
    }

    /// Submits a command to the session, or compares it if the journal already has it. The journal has all
    /// commands before `recorded`.
    fn submit(
        &self,
        seq: Seq,
        command: &Bytes,
        recorded: Seq,
    ) -> Result<Option<SessionTicket>, RecordFailure> {
        if seq >= recorded {
            return Ok(Some(self.session.submit_replicated(seq, command)?));
        }
        LocalSession(&self.session)
            .compare(seq, std::slice::from_ref(command))
            .map_err(|error| RecordFailure::Stopped(error.to_string()))?;
        Ok(None)
    }

    fn check_digest(&self, block: &Block) -> Result<(), RecordFailure> {
        let Checked { command, digest } = block.checked;
        let own = self.session.read(|engine| engine.digest_after(command))?;
        if own.is_none_or(|own| own == digest) {
            return Ok(());
        }
        Err(RecordFailure::Stopped(format!(
            "its events up to command {command} differ from those of the leader; run the same version of the program on all nodes, and find the wrong node with `replay-check`"
        )))
    }

    /// Answers the clients.
    fn answer(&self, mut answered: Vec<Waited<Answer>>) -> Result<(), RecordFailure> {
        let mut commands = Vec::with_capacity(answered.len());
        for Waited { seq, command, result } in &mut answered {
            let command = NumberedCommand::decode(command)
                .map_err(|error| RecordFailure::Stopped(error.to_string()))?;
            commands.push((*seq, command, result));
        }

        let sources = self.session.read(|engine| {
            Vec::from_iter(commands.iter().map(|(seq, command, result)| {
                if result.is_some() && engine.was_applied(*seq) == Some(true) {
                    return AnswerSource::Own;
                }
                engine.last_of(command.client).map_or(AnswerSource::Forgotten, AnswerSource::Last)
            }))
        })?;

        let mut outcomes = Vec::with_capacity(commands.len());
        for ((seq, command, result), source) in commands.into_iter().zip(sources) {
            let outcome = match (source, result.take()) {
                (AnswerSource::Own, Some(answer)) => Ok(answer),
                (AnswerSource::Own, None) => continue,
                (AnswerSource::Forgotten, _) => Err(SubmitError::Trimmed { command: seq }),
                (AnswerSource::Last(last), _) if last.number > command.number => {
                    Err(SubmitError::Outdated { newer: last.number })
                }
                (AnswerSource::Last(last), Some(answer)) if last.command == seq => Ok(answer),
                (AnswerSource::Last(last), _) => self.repeat_answer(last),
            };
            outcomes.push((command.client, command.number, outcome));
        }
        self.clients.answer(outcomes);
        Ok(())
    }

    /// Returns the answer to a command that was executed earlier.
    fn repeat_answer(&self, applied: Applied) -> Outcome {
        let Applied { command, first_event, events: count, .. } = applied;
        let count = usize::try_from(count).unwrap_or(usize::MAX);
        let recorded = match read_records(self.session.reader(SessionJournal::Events, first_event), count) {
            Ok(recorded) if recorded.len() == count => recorded,
            _ => return Err(SubmitError::Trimmed { command }),
        };

        let mut events = Events::default();
        for event in &recorded {
            events.push(event);
        }
        Ok(Answer { command, first_event, events })
    }
}
