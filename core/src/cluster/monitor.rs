//! Derives the health of a node from the answers of the log and the reports of the others.

use alloc::boxed::Box;
use alloc::format;
use alloc::string::{String, ToString as _};

use super::connection::{LogConnection, Silence};
use super::health::{CUT_OFF, Condition, Health};
use super::log::{AppendFailure, LogState, LogUnavailable};
use super::peers::Peers;
use super::record::{Role, Status};
use crate::Seq;
use crate::base::Monotonic;

/// The time for which a node can wait for the log and still be ready, in milliseconds.
const PATIENCE: u64 = 3_000;

/// The time for which a node stays ready while no node records what it has read, in milliseconds.
const WRITE_MAX: u64 = 10_000;

/// The observations of one node.
#[derive(Debug, Default)]
pub struct Monitor {
    state: Option<LogState>,
    answered: Monotonic,
    /// The reason why the last request for the state failed.
    unanswered: Option<String>,
    /// The reason why the last attempt to read failed.
    unread: Option<String>,
    /// From when failing appends count, with their condition and reason.
    failing: Option<(Monotonic, Condition, String)>,
    /// Whether the log has refused the last append because it has another record.
    was_overtaken: bool,
    /// The last record that the node had read at the previous assessment.
    position: Seq,
    others: Peers,
    /// The leader whose appends fail, with its condition and reason.
    failing_leader: Option<(Box<str>, Condition, Box<str>)>,
    reading: Goal,
    recording: Goal,
    pace: Pace,
    silence: Silence,
}

/// The state of a node that is not in its [`Status`].
#[derive(Clone, Debug, Default)]
pub struct Activity {
    /// The number after the last event or command that it has read.
    pub read_end: Seq,
    /// Whether it has its position in the log.
    pub is_joined: bool,
    /// Whether it has a record to append.
    pub appends: bool,
    /// The error if it waits for space.
    pub full: Option<String>,
}

/// A number that a node should reach soon, and since when.
#[derive(Debug, Default)]
struct Goal {
    number: Seq,
    since: Monotonic,
}

impl Goal {
    /// Returns whether the node is late. It gets the `newest` goal once it has reached the one before.
    fn is_late(&mut self, now: Monotonic, reached: Seq, newest: Seq, patience_ms: u64) -> bool {
        if reached >= newest.min(self.number) {
            self.number = newest;
            self.since = now;
        }
        now >= self.since.after(patience_ms)
    }
}

/// How long the fastest node takes to record. If that is long, a client gains nothing by leaving a slow node.
#[derive(Debug, Default)]
struct Pace {
    /// The end of the longest journal.
    end: Seq,
    /// Since when that journal has had to grow.
    waiting_since: Option<Monotonic>,
    wait_ms: u64,
    /// The wait before it last grew.
    last_wait_ms: u64,
}

impl Pace {
    fn observe(&mut self, now: Monotonic, end: Seq, read_end: Seq) {
        let mut since = self.waiting_since.unwrap_or(now);
        self.wait_ms = now.since(since);
        if end > self.end {
            self.last_wait_ms = core::mem::take(&mut self.wait_ms);
            since = now;
        }
        self.end = end;
        self.waiting_since = (end < read_end).then_some(since);
    }

    /// Returns the time for which a node may be behind. It allows for one write of the fastest node.
    fn patience_ms(&self) -> u64 {
        PATIENCE + self.wait_ms.max(self.last_wait_ms).min(WRITE_MAX)
    }

    const fn is_stalled(&self) -> bool {
        self.wait_ms >= WRITE_MAX
    }
}

impl Monitor {
    /// Takes the result of [`SharedLog::state`](super::SharedLog::state).
    pub fn handle_state(&mut self, now: Monotonic, state: Result<LogState, LogUnavailable>) {
        match state {
            Ok(state) => {
                self.state = Some(state);
                self.answered = now;
                self.unanswered = None;
            }
            Err(error) => self.unanswered = Some(error.to_string()),
        }
    }

    /// Takes the state of the connection. Returns whether the health needs a new [assessment](Self::assess).
    pub fn handle_connection(&mut self, now: Monotonic, connection: LogConnection) -> bool {
        let was_cut_off = self.silence.is_cut_off();
        self.silence.handle_connection(now, connection);
        self.silence.is_cut_off() != was_cut_off
    }

    /// Notes that the node has received a report of its own.
    pub const fn handle_echo(&mut self) {
        self.silence.handle_echo();
    }

    /// Takes the error of an attempt to read, if it has one.
    pub fn handle_read(&mut self, error: Option<&LogUnavailable>) {
        self.unread = error.map(|error| error.0.to_string());
    }

    /// Takes the outcome of an append.
    pub fn handle_appended(&mut self, now: Monotonic, outcome: &Result<(), AppendFailure>) {
        let due = self.failing.as_ref().map_or(now.after(PATIENCE), |(due, ..)| *due);
        self.was_overtaken = matches!(outcome, Err(AppendFailure::NotNext));
        match outcome {
            Ok(()) => {
                self.answered = now;
                self.failing = None;
            }
            // A server without a quorum says this too, while it still holds an earlier attempt. So only the
            // record of the faster node shows that the log works.
            Err(AppendFailure::NotNext) => {}
            Err(error @ AppendFailure::Refused(_)) => {
                self.failing = Some((now, Condition::LogRefuses, error.to_string()));
            }
            Err(error) => {
                self.failing = Some((
                    due,
                    Condition::LogUnavailable,
                    format!("{error}; check its servers, and that this node may publish there"),
                ));
            }
        }
    }

    /// Notes that the node has read a record whose append had failed. The log is then only slow.
    pub fn handle_late_record(&mut self) {
        self.failing = None;
    }

    /// Takes the report of another node.
    pub fn handle_status(&mut self, now: Monotonic, status: &Status) {
        self.others.hear(now, status);
    }

    /// Takes the health that another node reports with its status. Only the leader of a session appends, so
    /// only it learns that the log refuses.
    pub fn handle_health(&mut self, status: &Status, health: &Health) {
        self.failing_leader.take_if(|(node, ..)| *node == status.node);
        let is_failing = matches!(health.condition, Condition::LogRefuses | Condition::LogUnavailable);
        if is_failing && status.role == Role::Leader {
            self.failing_leader = Some((status.node.clone(), health.condition, health.reason.clone()));
        }
    }

    /// Returns the health of the node, without the missing nodes. Call this several times a second.
    pub fn assess(&mut self, now: Monotonic, own: &Status, activity: &Activity) -> Health {
        let longest = self.others.running(now).map(|other| other.journal_end).fold(own.journal_end, Seq::max);
        self.pace.observe(now, longest, activity.read_end);
        let patience_ms = self.pace.patience_ms();
        let end = longest.max(activity.read_end);
        let last = self.state.as_ref().map_or(Seq::ZERO, |state| state.last);
        let reads_late = self.reading.is_late(now, own.position, last, patience_ms);
        let recorded_end = own.journal_end.min(activity.read_end);
        let records_late =
            self.recording.is_late(now, recorded_end, longest, patience_ms) || self.pace.is_stalled();

        let has_read_on = self.position < own.position;
        self.position = own.position;
        if has_read_on && self.was_overtaken {
            self.answered = now;
            self.failing = None;
        }
        if !activity.appends {
            self.failing = None;
        }

        let (condition, reason) = if let Some(trouble) = self.blocked(now, own.role, activity) {
            trouble
        } else if reads_late || records_late || !activity.is_joined {
            let why = self.unread.as_deref().unwrap_or("wait, or use another node");
            let what = if last == Seq::ZERO {
                "the node waits for the log"
            } else if own.position < last || !activity.is_joined {
                "the node is reading the log"
            } else if activity.read_end < end {
                "the log lacks records that a node has to append again"
            } else {
                "the node is recording what it has read"
            };
            (Condition::CatchingUp, format!("{what}; {why}"))
        } else if own.role == Role::Follower
            && self.others.running(now).all(|other| other.role != Role::Leader)
        {
            (Condition::NoLeader, "no node leads; wait some seconds, and then check the other nodes".into())
        } else {
            (Condition::Ready, String::new())
        };

        let warning = self.state.as_ref().and_then(|state| state.warning.clone());
        Health {
            warning,
            behind: own.journal_end.until(end),
            log_covered_ms: self.state.as_ref().and_then(|state| state.covered_ms),
            ..Health::new(condition, &reason)
        }
    }

    /// Returns the trouble that the nodes cannot end by themselves.
    fn blocked(&self, now: Monotonic, role: Role, activity: &Activity) -> Option<(Condition, String)> {
        if let Some(full) = &activity.full {
            return Some((
                Condition::DiskFull,
                format!("the node cannot record, and waits until you free some space: {full}"),
            ));
        }
        if self.silence.is_cut_off() {
            return Some((Condition::LogUnavailable, CUT_OFF.into()));
        }
        if now >= self.answered.after(PATIENCE) {
            let why = self.unanswered.as_deref().unwrap_or("the log does not answer");
            let next =
                if why.contains(';') { "" } else { "; check its servers with `strandline cluster status`" };
            return Some((Condition::LogUnavailable, format!("{why}{next}")));
        }
        if let Some(refusal) = self.state.as_ref().and_then(|state| state.refusal.as_deref()) {
            return Some((Condition::LogRefuses, refusal.into()));
        }
        if let Some((due, condition, why)) = &self.failing
            && now >= *due
        {
            return Some((*condition, why.clone()));
        }
        if role != Role::Follower {
            return None;
        }

        let (node, condition, why) = self.failing_leader.as_ref()?;
        let leaders = self.others.running(now).filter(|other| other.role == Role::Leader);
        let leader = leaders.max_by_key(|leader| leader.epoch)?;
        if leader.node != *node {
            return None;
        }
        Some((*condition, format!("at the leader `{}`: {why}", node.escape_debug())))
    }
}

#[cfg(test)]
#[path = "monitor_tests.rs"]
mod tests;
