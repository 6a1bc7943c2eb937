//! A simulated node: its replica, its journal `input`, and its engine.

use std::collections::{BTreeMap, VecDeque};
use std::pin::pin;
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use strandline_core::base::Monotonic;
use strandline_core::cluster::{
    Block, Checked, JoinError, LogEnd, Numbered, NumberedCommand, OwnCommands, Replica, SharedLog as _,
    Status, begin_session_log, compare_commands, join_session,
};
use strandline_core::{Engine, Events, Part, ReadError, Seq};

use super::log::ModelLog;
use super::registration::{Registration, take_over};
use super::scenario::RETAINED_MIN;

/// Records which orders it executed.
#[derive(Default)]
pub(super) struct Book {
    /// The number of executions of each order, by its text.
    executed: BTreeMap<Vec<u8>, u64>,
}

impl Engine for Book {
    const ID: &'static str = "book/1";
    type Error = std::convert::Infallible;

    fn start(_: &[u8]) -> Result<Self, Self::Error> {
        Ok(Self::default())
    }

    fn apply(&mut self, seq: Seq, command: &[u8], events: &mut Events) {
        let executions = self.executed.entry(command.to_vec()).or_default();
        *executions += 1;
        assert_eq!(*executions, 1, "C2: order {} was executed twice", String::from_utf8_lossy(command));
        events.push(&seq.get().to_le_bytes());
        events.push(command);
    }

    fn save(&self, emit: &mut dyn FnMut(&[u8])) {
        emit(&self.executed.keys().map(Vec::as_slice).collect::<Vec<_>>().join(&b'\n'));
    }

    fn restore(&mut self, piece: &[u8]) -> Result<(), Self::Error> {
        self.executed = piece.split(|byte| *byte == b'\n').map(|order| (order.to_vec(), 1)).collect();
        Ok(())
    }

    fn describe(_: Part, bytes: &[u8]) -> Option<String> {
        Some(String::from_utf8_lossy(bytes).into_owned())
    }
}

/// The newest snapshot of a node, and its trim.
#[derive(Clone, Default)]
pub(super) struct Saved {
    pieces: Vec<Vec<u8>>,
    /// The number of commands that the snapshot covers.
    commands: usize,
    /// The number of trimmed commands.
    pub(super) trimmed: usize,
}

/// A node. Its disk survives a crash: `journal`, `saved`, and some of `unsynced`.
pub(super) struct Node {
    pub(super) name: String,
    /// `None` while the process is not running.
    pub(super) replica: Option<Replica>,
    pub(super) registration: Registration,
    /// Increases when the process starts, so that it gets no answers to earlier requests.
    pub(super) instance: u64,
    /// The durable commands. The first one has the number 1. Only the oracle reads the trimmed ones.
    pub(super) journal: Vec<Bytes>,
    pub(super) saved: Saved,
    /// Commands that were appended to the journal, but not synced.
    pub(super) unsynced: VecDeque<Bytes>,
    pub(super) engine: Numbered<Book>,
    /// The clients that wait for an answer of this node, with the numbers of their commands.
    pub(super) waiting: BTreeMap<String, u64>,
    /// Until when the process does nothing.
    pub(super) frozen_until: u64,
}

fn new_engine() -> Numbered<Book> {
    let Ok(engine) = Numbered::start(b"") else { unreachable!("the engine accepts every setup") };
    engine
}

/// Runs a future of the [`ModelLog`], which never waits for a record that exists.
pub(super) fn run<T>(future: impl Future<Output = T>) -> T {
    match pin!(future).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(result) => result,
        Poll::Pending => panic!("C0: a node waits for a record that the log does not have"),
    }
}

/// The journal, including commands that are not synced yet.
impl OwnCommands for Node {
    fn end(&self) -> Seq {
        Seq::new((self.journal.len() + self.unsynced.len() + 1) as u64)
    }

    fn read(&self, from: Seq, count: usize) -> Result<Vec<Bytes>, ReadError> {
        let index = usize::try_from(from.previous().get()).unwrap_or(usize::MAX);
        let count = if index < self.saved.trimmed { 0 } else { count };
        Ok(self.journal.iter().chain(&self.unsynced).skip(index).take(count).cloned().collect())
    }
}

impl Node {
    pub(super) fn new(name: String) -> Self {
        let mut registration = Registration::new();
        registration.start(&name, Monotonic::default(), 0);
        Self {
            name,
            replica: None,
            registration,
            instance: 0,
            journal: Vec::new(),
            saved: Saved::default(),
            unsynced: VecDeque::new(),
            engine: new_engine(),
            waiting: BTreeMap::new(),
            frozen_until: 0,
        }
    }

    /// The end of the durable commands. All of them are executed.
    pub(super) fn durable_end(&self) -> Seq {
        Seq::new(self.journal.len() as u64 + 1)
    }

    /// Returns the report of a process that searches.
    pub(super) fn waiting_status(&self) -> Status {
        Replica::new(&self.name, self.instance, LogEnd::default(), self.end(), Monotonic::default()).status()
    }

    /// Starts the process, or finds the position in the log again if the process is running.
    pub(super) fn start(&mut self, now: Monotonic, log: &ModelLog) -> Result<(), JoinError> {
        self.registration.handle_state(now, &run(log.state()));
        let status = self.waiting_status();
        let first = self.registration.beginning(now, &status);
        run(begin_session_log(log, (Some(&*self), &super::setup()), first, true))?;
        let position = run(join_session(log, self))?;
        let admitted = run(self.registration.candidate(position.position).admit_session(log, self))?;
        self.registration.enter(now, &status, admitted)?;
        self.instance += 1;
        let mut replica = Replica::new(&self.name, self.instance, position, self.durable_end(), now);
        if self.instance.is_multiple_of(2) {
            // Usually, all waiting commands fit in one block. Short blocks are appended several at a time.
            replica.limit_blocks(100);
        }
        replica.handle_executed(self.durable_end(), self.checked());
        self.replica = Some(replica);
        Ok(())
    }

    /// Runs `cluster takeover` while all nodes are stopped. Returns whether the directory may be written alone now.
    pub(super) fn take_over(&mut self, log: &ModelLog, random: u64) -> bool {
        let is_session = true;
        let takeover = self.registration.takeover(&self.name, is_session, random);
        let claimed = take_over(takeover, log, self.end(), |prepared| run(prepared.admit_session(log, self)));
        self.registration.claim(claimed)
    }

    /// Ends the process. `survive` of the commands that are not synced reach the disk.
    pub(super) fn crash(&mut self, survive: usize) {
        self.replica = None;
        self.instance += 1;
        self.registration.start(&self.name, Monotonic::default(), self.instance);
        self.waiting.clear();
        let survivors = self.unsynced.drain(..).take(survive);
        self.journal.extend(survivors);
        self.engine = new_engine();
        for piece in &self.saved.pieces {
            self.engine.restore(piece).expect("the engine saved the piece");
        }
        for (command, seq) in self.journal.iter().zip(1..).skip(self.saved.commands) {
            self.engine.apply(Seq::new(seq), command, &mut Events::default());
        }
    }

    /// Trims the commands of the last snapshot and takes a new one, unless too few commands would remain.
    pub(super) fn trim_and_save(&mut self) {
        if (self.journal.len() - self.saved.commands) as u64 >= RETAINED_MIN {
            self.saved =
                Saved { pieces: Vec::new(), commands: self.journal.len(), trimmed: self.saved.commands };
            self.engine.save(&mut |piece| self.saved.pieces.push(piece.to_vec()));
        }
    }

    /// Appends the commands of a block to the journal, or compares them with it if it has them already.
    pub(super) fn take(&mut self, block: &Block) -> Result<(), String> {
        let Checked { command, digest } = block.checked;
        if self.engine.digest_after(command).is_some_and(|own| own != digest) {
            return Err(format!("C3: node {} has another digest after command {command}", self.name));
        }
        compare_commands(self, block.first, &block.commands)
            .map_err(|error| format!("C3: node {}: {error:?}", self.name))?;
        let known = usize::try_from(block.first.until(self.end())).unwrap_or(usize::MAX);
        self.unsynced.extend(block.commands.iter().skip(known).cloned());
        Ok(())
    }

    /// Syncs the journal and executes the commands. Returns the answers for clients that wait: the name of
    /// the client, the number that it gave its command, and the number of the command in the journal.
    pub(super) fn sync(&mut self) -> Vec<(String, u64, u64)> {
        let mut answers = Vec::new();
        while let Some(command) = self.unsynced.pop_front() {
            let seq = self.durable_end();
            self.engine.apply(seq, &command, &mut Events::default());
            self.journal.push(command.clone());
            let Ok(NumberedCommand { client, number, .. }) = NumberedCommand::decode(&command) else {
                continue;
            };
            if self.waiting.get(client) != Some(&number) {
                continue;
            }
            if let Some(last) = self.engine.last_of(client).filter(|last| last.number == number) {
                self.waiting.remove(client);
                answers.push((client.to_owned(), number, last.command.get()));
            }
        }
        let (end, checked) = (self.durable_end(), self.checked());
        if let Some(replica) = &mut self.replica {
            replica.handle_executed(end, checked);
        }
        answers
    }

    pub(super) fn checked(&self) -> Checked {
        let command = self.durable_end().previous();
        self.engine.digest_after(command).map_or_else(Checked::default, |digest| Checked { command, digest })
    }
}
