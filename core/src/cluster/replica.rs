//! The decisions of a node: when to lead, what to append to the log, and which commands to execute.

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::vec;
use alloc::vec::Vec;
use core::mem;

use bytes::Bytes;

use super::by_client::ByClient;
use super::log::{AppendFailure, RecordId};
use super::peers::Peers;
use super::position::LogEnd;
use super::record::{Block, Checked, LogRecord, NumberedCommand, Role, Status, checksum};
use super::tail::{BLOCK_BYTES, LogTail, Next, RECORDS_MAX, ReplicaError, STATUS_EVERY};
use crate::Seq;
use crate::base::Monotonic;

/// A leader drops commands of other nodes while so many bytes wait for the log. The nodes send them again.
const QUEUE_BYTES_MAX: usize = 16 << 20;

/// The shortest time without a message from the leader after which a node tries to lead, in milliseconds.
const SILENCE_MIN: u64 = 1_000;
/// The largest additional time, in milliseconds. It differs between nodes, so that they do not all try at
/// once.
const SILENCE_SPREAD: u64 = 1_500;
/// The time after which a command that is not in the log is sent to the leader again, in milliseconds.
const RESEND_AFTER: u64 = 1_000;

/// One node of a session that runs on several machines. It makes all decisions, and its caller carries them
/// out: it reads and appends to the log, exchanges messages with other nodes, and gives commands to the
/// session.
#[derive(Debug)]
pub struct Replica {
    node: Box<str>,
    instance: u64,
    tail: LogTail,
    /// The leader of the current epoch, and its instance.
    leader: Option<(Box<str>, u64)>,
    /// When the leader sent its last message or record. `None` if this node need not wait for a leader.
    heard: Option<Monotonic>,
    status_due: Monotonic,
    /// The end of this node's own journal `input`.
    journal_end: Seq,
    digest: Checked,
    others: Peers,
    /// Commands of this node's own clients that are not in the log yet.
    unrecorded: ByClient<UnrecordedCommand>,
    /// Commands that this node appends while it leads.
    queue: VecDeque<Bytes>,
    queue_bytes: usize,
    /// The length at which a block takes no more commands, in bytes.
    block_bytes: usize,
    /// Whether the leader waits for commands from its journal that the log has lost.
    recalls: bool,
    /// The commands of each block that this node appends.
    outgoing: VecDeque<Vec<Bytes>>,
    steps: VecDeque<ReplicaStep>,
}

#[derive(Debug)]
struct UnrecordedCommand {
    number: u64,
    command: Bytes,
    sent: Monotonic,
}

/// A request of [`Replica::poll`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReplicaStep {
    /// Append these records to the log, and pass them to [`Replica::handle_appended`] with the outcome. Do
    /// not wait for the outcome before the next step.
    Append {
        /// The last record before them.
        after: RecordId,
        /// The records.
        records: Vec<Bytes>,
    },
    /// Give the commands to the session. The log has them, so they are final.
    Execute(Block),
    /// Send this command to the other nodes, for the leader.
    Forward(Bytes),
    /// Send this message to the other nodes.
    Announce(Status),
    /// Read these commands from the node's own journal `input`, and pass them to
    /// [`Replica::handle_recalled`]. The log has lost them.
    Recall {
        /// The first command.
        from: Seq,
        /// The number after the last one.
        end: Seq,
    },
    /// Read the record with this number again, and pass it to [`Replica::handle_reread`].
    Reread(Seq),
    /// Another node leads, or this one. For reports only.
    LeaderChanged {
        /// The new leader.
        node: Box<str>,
        /// The number of the leader.
        epoch: u64,
        /// The leader before, if this node knows it, and the time since its last message in milliseconds.
        former: Option<(Box<str>, u64)>,
    },
}

impl Replica {
    /// Creates a node that has read the log up to `log`. `journal_end` is the end of its journal `input`.
    /// `instance` is higher than those of all earlier processes of the node.
    #[must_use]
    pub fn new(node: &str, instance: u64, log: LogEnd, journal_end: Seq, now: Monotonic) -> Self {
        Self {
            node: node.into(),
            instance,
            tail: LogTail::new(log),
            leader: None,
            heard: Some(now),
            status_due: now,
            journal_end,
            digest: Checked::default(),
            others: Peers::default(),
            unrecorded: ByClient::default(),
            queue: VecDeque::new(),
            queue_bytes: 0,
            block_bytes: BLOCK_BYTES,
            recalls: false,
            outgoing: VecDeque::new(),
            steps: VecDeque::new(),
        }
    }

    /// Lets this node lead as soon as possible, because it has created the log.
    pub const fn lead_soon(&mut self) {
        self.heard = None;
    }

    /// Sets the length at which a block takes no more commands, in bytes. Default 900 KiB. Use less if the
    /// log accepts only shorter records.
    pub const fn limit_blocks(&mut self, bytes: usize) {
        self.block_bytes = bytes;
    }

    /// Whether this node leads, as far as it knows.
    #[must_use]
    pub fn leads(&self) -> bool {
        matches!(&self.leader, Some((node, instance)) if *node == self.node && *instance == self.instance)
    }

    /// The last record that this node has read, and the state of the log after it.
    #[must_use]
    pub const fn log_end(&self) -> LogEnd {
        self.tail.end
    }

    /// Whether this node is appending a record. The log may have it already.
    #[must_use]
    pub const fn appends(&self) -> bool {
        self.tail.appends()
    }

    /// Whether the node must read the log now. A leader usually does not, because it knows its own records.
    #[must_use]
    pub fn reads(&self) -> bool {
        !self.leads() || self.tail.may_be_appended() || !self.tail.appends() && self.tail.is_outrun()
    }

    /// Takes a command of one of this node's own clients, an encoded [`NumberedCommand`]. The command is sent
    /// again until the log has it. A later command of the same client replaces it.
    pub fn submit(&mut self, now: Monotonic, command: Bytes) {
        let Ok(NumberedCommand { client, number, .. }) = NumberedCommand::decode(&command) else { return };
        let unrecorded = UnrecordedCommand { number, command: command.clone(), sent: now };
        self.unrecorded.insert(client, unrecorded);
        self.send(command);
    }

    /// Returns the commands of this node's own clients that are not in the log yet, for another `Replica`.
    #[must_use]
    pub fn into_unrecorded(self) -> Vec<Bytes> {
        self.unrecorded.into_values().map(|unrecorded| unrecorded.command).collect()
    }

    /// Takes a command that another node has forwarded.
    pub fn handle_forwarded(&mut self, command: Bytes) {
        if self.leads() && self.queue_bytes < QUEUE_BYTES_MAX && NumberedCommand::decode(&command).is_ok() {
            self.send(command);
        }
    }

    fn send(&mut self, command: Bytes) {
        if self.leads() {
            self.queue_bytes += command.len();
            self.queue.push_back(command);
        } else if self.leader.is_some() {
            self.steps.push_back(ReplicaStep::Forward(command));
        }
    }

    /// Takes the commands that [`ReplicaStep::Recall`] requested. They are appended before all others.
    pub fn handle_recalled(&mut self, commands: Vec<Bytes>) {
        self.recalls = false;
        self.put_back(commands);
    }

    fn put_back(&mut self, commands: Vec<Bytes>) {
        for command in commands.into_iter().rev() {
            self.queue_bytes += command.len();
            self.queue.push_front(command);
        }
    }

    /// Notes that the session has recorded all commands before `journal_end`, and its newest digest.
    pub const fn handle_executed(&mut self, journal_end: Seq, digest: Checked) {
        self.journal_end = journal_end;
        self.digest = digest;
    }

    /// Takes the number of the last record, as the log reports it. Call this about once a second, so that an
    /// idle node notices a new log.
    pub fn handle_last(&mut self, now: Monotonic, last: Seq) {
        self.tail.handle_last(now, last);
    }

    /// Takes a message of another node.
    ///
    /// # Errors
    /// Returns [`ReplicaError::SameName`] if another node with the name of this one has started later.
    pub fn handle_status(&mut self, now: Monotonic, status: &Status) -> Result<(), ReplicaError> {
        if !status.is_from_other(&self.node, self.instance)? {
            return Ok(());
        }
        self.others.hear(now, status);
        if status.role == Role::Leader && status.epoch >= self.tail.end.epoch {
            if self.leader.is_none() && status.epoch == self.tail.end.epoch {
                // This node has started since the leader began to lead.
                self.change_leader(now, &status.node, status.instance);
            }
            self.heard = Some(now);
            if status.position < self.tail.end.position {
                self.tail.check_soon(now);
            }
        }
        Ok(())
    }

    /// Takes the record that [`ReplicaStep::Reread`] requested. `None` if the log no longer has a record with
    /// this number.
    ///
    /// # Errors
    /// Returns [`ReplicaError::Lost`] if the log has lost the record, even if there is another one in its place.
    pub fn handle_reread(&mut self, position: Seq, record: Option<&Bytes>) -> Result<(), ReplicaError> {
        self.tail.handle_reread(position, record)
    }

    /// Takes the outcome of [`ReplicaStep::Append`], with the `after` and the `records` of the step. After a late
    /// confirmation, the node continues only when it has read the records in the log.
    ///
    /// # Errors
    /// Returns a [`ReplicaError`] if the node cannot continue.
    pub fn handle_appended(
        &mut self,
        now: Monotonic,
        (after, records): (RecordId, &[Bytes]),
        outcome: &Result<(), AppendFailure>,
    ) -> Result<(), ReplicaError> {
        let is_current = self.tail.handle_appended(now, after, records, outcome);
        if outcome.is_ok() && is_current && self.tail.trusts_confirmation(now) {
            for (position, record) in after.numbered(records) {
                self.handle_record(now, position, record)?;
            }
        }
        Ok(())
    }

    /// Takes the next record of the log. Ignores records that the node has read already.
    ///
    /// # Errors
    /// Returns a [`ReplicaError`] if the node cannot continue.
    pub fn handle_record(
        &mut self,
        now: Monotonic,
        position: Seq,
        record: &Bytes,
    ) -> Result<(), ReplicaError> {
        let Some(Next { record, is_own }) = self.tail.handle_record(position, record)? else {
            return Ok(());
        };
        if is_own == Some(true) {
            self.outgoing.pop_front();
        } else {
            // The log has another record in their place.
            let outgoing = mem::take(&mut self.outgoing);
            self.put_back(outgoing.into_iter().flatten().collect());
        }
        self.apply(now, record)
    }

    /// Applies the next record.
    fn apply(&mut self, now: Monotonic, record: LogRecord<'_>) -> Result<(), ReplicaError> {
        match record {
            LogRecord::Lead { epoch, instance, node, .. } if epoch > self.tail.end.epoch => {
                self.tail.end.epoch = epoch;
                self.change_leader(now, node, instance);
            }
            LogRecord::Block(block)
                if block.epoch == self.tail.end.epoch && block.first == self.tail.end.next_command =>
            {
                self.heard = Some(now);
                self.tail.end.next_command = block.end();
                self.forget_recorded(&block);
                self.steps.push_back(ReplicaStep::Execute(block));
            }
            _ => return Err(ReplicaError::WrongOrder(self.tail.end.position)),
        }
        Ok(())
    }

    fn change_leader(&mut self, now: Monotonic, node: &str, instance: u64) {
        let silence = self.heard.map_or(0, |heard| now.since(heard));
        let former = self.leader.take().map(|(former, _)| (former, silence));
        self.leader = Some((node.into(), instance));
        self.heard = Some(now);
        self.queue.clear();
        self.queue_bytes = 0;
        self.steps.push_back(ReplicaStep::LeaderChanged {
            node: node.into(),
            epoch: self.tail.end.epoch,
            former,
        });

        self.recalls = self.leads() && self.journal_end > self.tail.end.next_command;
        if self.recalls {
            let from = self.tail.end.next_command;
            let end = self.journal_end;
            self.steps.push_back(ReplicaStep::Recall { from, end });
        }
        self.resend(now, now);
    }

    /// Sends all commands again that are not in the log, and were sent at `before` or earlier.
    fn resend(&mut self, now: Monotonic, before: Monotonic) {
        let mut commands = Vec::new();
        for unrecorded in self.unrecorded.values_mut().filter(|unrecorded| unrecorded.sent <= before) {
            unrecorded.sent = now;
            commands.push(unrecorded.command.clone());
        }
        for command in commands {
            self.send(command);
        }
    }

    /// Notes that the log has these commands.
    fn forget_recorded(&mut self, block: &Block) {
        for command in &block.commands {
            if self.unrecorded.is_empty() {
                return;
            }
            let Ok(NumberedCommand { client, number, .. }) = NumberedCommand::decode(command) else {
                continue;
            };
            self.unrecorded.remove_if(client, |unrecorded| unrecorded.number <= number);
        }
    }

    /// Returns the next request. Call this after each event, and at least every 50 ms.
    pub fn poll(&mut self, now: Monotonic) -> Option<ReplicaStep> {
        if let Some(step) = self.steps.pop_front() {
            return Some(step);
        }
        if now >= self.status_due {
            self.status_due = now.after(STATUS_EVERY);
            // While this node leads, its commands wait in the queue.
            if !self.leads() || self.queue.is_empty() && !self.tail.appends() {
                let before = now.as_millis().saturating_sub(RESEND_AFTER);
                self.resend(now, Monotonic::from_millis(before));
            }
            return Some(ReplicaStep::Announce(self.status()));
        }
        if let Some(position) = self.tail.poll_check(now) {
            return Some(ReplicaStep::Reread(position));
        }

        if self.is_behind(now) {
            // The log has lost commands. Only the node that still has them can append them again, so it must
            // lead.
            if self.leads() {
                self.leader = None;
            }
            return None;
        }
        if !self.tail.appends() {
            if self.leads() {
                self.fill_blocks(now);
            } else if self.heard.is_none_or(|heard| now >= heard.after(self.patience())) {
                self.stand(now);
            }
        }
        let (after, records) = self.tail.poll_append(now)?;
        Some(ReplicaStep::Append { after, records })
    }

    /// Returns the message for the other nodes.
    #[must_use]
    pub fn status(&self) -> Status {
        Status {
            node: self.node.clone(),
            instance: self.instance,
            epoch: self.tail.end.epoch,
            role: if self.leads() { Role::Leader } else { Role::Follower },
            position: self.tail.end.position,
            journal_end: self.journal_end,
            checked: self.digest,
        }
    }

    /// Moves commands from the queue to new blocks.
    fn fill_blocks(&mut self, now: Monotonic) {
        if self.recalls || self.queue.is_empty() {
            return;
        }
        let LogEnd { checksum: mut previous, epoch, next_command: mut first, .. } = self.tail.end;
        let mut records = Vec::new();
        while !self.queue.is_empty() && records.len() < RECORDS_MAX {
            let commands = self.take_commands();
            let block = Block { previous, epoch, first, checked: self.digest, commands };
            first = block.end();
            self.outgoing.push_back(block.commands.clone());
            let record = LogRecord::Block(block).encode();
            previous = checksum(&record);
            records.push(record);
        }
        self.tail.append(now, records);
    }

    /// Takes the commands of one block from the queue.
    fn take_commands(&mut self) -> Vec<Bytes> {
        let mut commands = Vec::new();
        let mut bytes = 0;
        while let Some(command) = self.queue.front() {
            let is_full =
                bytes + command.len() + 4 > self.block_bytes || commands.len() == Block::COMMANDS_MAX;
            if is_full && !commands.is_empty() {
                break;
            }
            // The block also has the length of each command.
            bytes += command.len() + 4;
            commands.extend(self.queue.pop_front());
        }
        self.queue_bytes = self.queue_bytes.saturating_sub(bytes - 4 * commands.len());
        commands
    }

    /// The time without a message from the leader after which this node tries to lead, in milliseconds.
    fn patience(&self) -> u64 {
        let name_hash = crc32c::crc32c(self.node.as_bytes());
        let hash = crc32c::crc32c_append(name_hash, &self.tail.end.epoch.to_le_bytes());
        SILENCE_MIN + u64::from(hash) % SILENCE_SPREAD
    }

    /// Whether another node has commands that neither this one nor its outstanding blocks have.
    fn is_behind(&self, now: Monotonic) -> bool {
        let outgoing: usize = self.outgoing.iter().map(Vec::len).sum();
        let end = self.journal_end.max(Seq::new(self.tail.end.next_command.get() + outgoing as u64));
        self.others.running(now).any(|other| other.journal_end > end)
    }

    /// Tries to lead.
    fn stand(&mut self, now: Monotonic) {
        let LogEnd { checksum: previous, epoch, next_command, .. } = self.tail.end;
        let instance = self.instance;
        let node = &*self.node;
        let lead = LogRecord::Lead { previous, epoch: epoch + 1, next_command, instance, node };
        self.tail.append(now, vec![lead.encode()]);
    }
}
