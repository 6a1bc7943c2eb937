//! The thread that gives the commands of the log to the session of this node.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use strandline::session::{Answer, Session, SessionJournal, SessionStopped, SessionTicket};
use strandline::{Engine, Events, Seq};
use strandline_core::cluster::{Applied, Block, Checked, Numbered, NumberedCommand};
use strandline_core::sbe::SbeError;
use tokio::sync::{Notify, mpsc};

use crate::clients::{Clients, Outcome};
use crate::error::SubmitError;
use crate::local::{compare, read_records};

/// The time after which a full disk is tried again.
const FULL_RETRY: Duration = Duration::from_secs(1);

/// Gives the commands of the log to the session.
pub(crate) struct Executor<E: Engine> {
    pub(crate) session: Session<Numbered<E>>,
    pub(crate) clients: Arc<Clients>,
    /// Signals that commands were executed, or that the node stopped.
    pub(crate) executed: Arc<Notify>,
}

/// The reason why commands were not executed.
enum Failure {
    /// The journal had no space. The commands can be executed later.
    Refused(String),
    /// The node cannot continue.
    Stopped(String),
}

impl From<strandline::session::SubmitError> for Failure {
    fn from(error: strandline::session::SubmitError) -> Self {
        match error {
            strandline::session::SubmitError::Refused(why) => Self::Refused(why.to_string()),
            stopped => Self::Stopped(stopped.to_string()),
        }
    }
}

impl From<SessionStopped> for Failure {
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
            while let Ok(block) = blocks.try_recv() {
                batch.push(block);
            }
            self.execute_all(&batch);
            self.executed.notify_one();
            if self.clients.stopped().is_some() {
                return;
            }
        }
    }

    /// Executes blocks. If the disk is full, waits until there is space.
    fn execute_all(&self, blocks: &[Block]) {
        while let Err(failure) = self.execute(blocks) {
            match failure {
                Failure::Refused(why) => self.clients.vitals.set_full(Some(why)),
                Failure::Stopped(why) => {
                    tracing::error!("the node stopped: {why}");
                    self.clients.stop(&why);
                }
            }
            if self.clients.stopped().is_some() {
                return;
            }
            std::thread::sleep(FULL_RETRY);
        }
        self.clients.vitals.set_full(None);
    }

    fn execute(&self, blocks: &[Block]) -> Result<(), Failure> {
        let (mut waited, mut last) = (Vec::new(), None);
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
        let answered = waited.into_iter().rev().map(|Waited { seq, command, result }| {
            let result = result.map(SessionTicket::wait).transpose()?;
            Ok::<_, Failure>(Waited { seq, command, result })
        });
        let mut answered = answered.collect::<Result<Vec<_>, _>>()?;
        answered.reverse();
        blocks.iter().try_for_each(|block| self.check_digest(block))?;
        self.answer(answered)
    }

    /// Submits a command to the session, or compares it if the journal already has it. The journal has all
    /// commands before `recorded`.
    fn submit(&self, seq: Seq, command: &Bytes, recorded: Seq) -> Result<Option<SessionTicket>, Failure> {
        if seq >= recorded {
            return Ok(Some(self.session.submit_replicated(seq, command)?));
        }
        compare(&self.session, seq, std::slice::from_ref(command))
            .map_err(|error| Failure::Stopped(error.to_string()))?;
        Ok(None)
    }

    fn check_digest(&self, block: &Block) -> Result<(), Failure> {
        let Checked { command, digest } = block.checked;
        let own = self.session.read(|engine| engine.digest_after(command))?;
        if own.is_none_or(|own| own == digest) {
            return Ok(());
        }
        Err(Failure::Stopped(format!(
            "its events up to command {command} differ from those of the leader; run the same version of the program on all nodes, and find the wrong node with `replay-check`"
        )))
    }

    /// Answers the clients.
    fn answer(&self, mut answered: Vec<Waited<Answer>>) -> Result<(), Failure> {
        let commands = answered
            .iter_mut()
            .map(|Waited { seq, command, result }| Ok((*seq, NumberedCommand::decode(command)?, result)));
        let commands = commands.collect::<Result<Vec<_>, _>>();
        let commands = commands.map_err(|error: SbeError| Failure::Stopped(error.to_string()))?;
        // A command that was just applied has its own answer. For all others, find the client's last command.
        let last = self.session.read(|engine| {
            let is_new = |seq, result: &Option<_>| result.is_some() && engine.was_applied(seq) == Some(true);
            let last = commands.iter().map(|(seq, command, result)| {
                (!is_new(*seq, result)).then(|| engine.last_of(command.client))
            });
            last.collect::<Vec<_>>()
        })?;
        let outcomes = commands.into_iter().zip(last).filter_map(|((seq, command, result), last)| {
            let outcome = match (last, result.take()) {
                (None, answer) => Ok(answer?),
                (Some(None), _) => Err(SubmitError::Trimmed { command: seq }),
                (Some(Some(last)), _) if last.number > command.number => {
                    Err(SubmitError::Outdated { newer: last.number })
                }
                (Some(Some(last)), Some(answer)) if last.command == seq => Ok(answer),
                (Some(Some(last)), _) => self.repeat_answer(last),
            };
            Some((command.client, command.number, outcome))
        });
        self.clients.answer(outcomes.collect());
        Ok(())
    }

    /// Returns the answer to a command that was executed earlier.
    fn repeat_answer(&self, applied: Applied) -> Outcome {
        let Applied { command, first_event, events: count, .. } = applied;
        let count = usize::try_from(count).unwrap_or(usize::MAX);
        let recorded = read_records(&self.session, SessionJournal::Events, first_event, count);
        let recorded =
            recorded.ok().filter(|events| events.len() == count).ok_or(SubmitError::Trimmed { command })?;
        let mut events = Events::default();
        recorded.iter().for_each(|event| events.push(event));
        Ok(Answer { command, first_event, events })
    }
}
