//! Lets one directory take over a stopped cluster.
//!
//! The steps have one order: check, catch up, close the log, and store the claim. Only the checks and the catching up
//! can be refused, and they append nothing. A repetition finds its own closing record, and only stores the claim.

use alloc::boxed::Box;
use alloc::collections::BTreeSet;
use alloc::format;
use alloc::string::{String, ToString as _};
use alloc::vec::Vec;

use super::admission::{Admitted, Candidate, OTHER_CLUSTER, Survey};
use super::closing::Closer;
use super::messages::{Label, Report};
use super::roll_call::{Answer, RollCall, quoted};
use super::roster::Seat;
use super::stored_seat::{StoredSeat, UNLABELLED, is_later, is_same_time};
use crate::Seq;
use crate::cluster::join::{JoinError, OwnBus};
use crate::cluster::join_session::OwnCommands;
use crate::cluster::log::SharedLog;
use crate::cluster::membership::{ClusterAddress, Membership};
use crate::cluster::position::LogEnd;
use crate::cluster::record::{Checked, Role, Status};

/// A directory that wants to take over.
#[derive(Clone, Debug)]
pub struct Takeover {
    /// The membership that the directory has stored.
    pub membership: Membership,
    /// The name under which the roster lists it afterwards.
    pub node: Box<str>,
    /// Whether it has a session instead of a bus.
    pub is_session: bool,
    /// Whether the operator gives up the events that only other directories have.
    pub is_forced: bool,
    /// The reports of the nodes that run.
    pub heard: Vec<Report>,
    /// A random number.
    pub random: u64,
}

/// The result of a takeover.
#[derive(Clone, Debug)]
pub struct Claim {
    /// The membership that the directory must store. It has the permission to write outside the log.
    pub membership: Membership,
    /// `None` if the directory is known to have all acknowledged events.
    pub given_up: Option<GivenUp>,
}

/// The events that a forced takeover gives up, as far as they are known. They follow the end of the directory.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct GivenUp {
    /// The end of the events that the log is known to have.
    pub log_end: Seq,
    /// The nodes that may have later events. A copy knows none.
    pub nodes: Vec<Box<str>>,
    /// Whether another directory had taken over, and so may still write.
    pub has_rival: bool,
}

impl Takeover {
    /// Whether the log at `address`, which has this label, is unrelated to that of the directory. A log that is missing
    /// or empty has no label. Look at the stored address then, so that a mistake in the flags gives up nothing.
    #[must_use]
    pub fn is_elsewhere(&self, address: &ClusterAddress, label: Option<&Label>) -> bool {
        let own = &self.membership.stored_seat;
        let is_own_log = |label: &Label| {
            let has_served = own.served_log().is_some_and(|served| is_same_time(served, label.created));
            let is_related =
                label.register.chain.log().is_some() && !self.membership.is_foreign(&label.register);
            has_served || is_related && !own.has_left(label.created)
        };
        !self.membership.address.may_be(address) && !label.is_some_and(is_own_log)
    }

    /// Takes over a log that is missing or empty, with a journal that ends at `end`. The log must not be
    /// [elsewhere](Self::is_elsewhere), unless the operator has confirmed that its servers are lost.
    ///
    /// # Errors
    /// Returns the refusal without force, or if a running node has more events.
    pub fn of_lost_log(mut self, end: Seq) -> Result<Claim, String> {
        if !self.is_forced {
            if self.membership.stored_seat.is_claimed() {
                return Ok(Claim { membership: self.membership, given_up: None });
            }
            return Err("the stream is lost, so any node may be the only one with its last events; start all nodes with their previous flags, so that they begin it again, and then stop them and repeat this command. To restore the whole cluster from this directory, or if another directory is lost for good, add `--force`".into());
        }

        self.membership.stored_seat.take_seat(self.random);
        let own = self.report(end);
        let answers = self.heard.iter().map(|report| Answer { report, is_running: true, is_waiting: true });
        let roll_call = RollCall { own: &own, answers: answers.collect(), logged: None };
        if let Some(other) = roll_call.with_more_events() {
            return Err(format!(
                "node `{}` runs, and has events that this directory lacks, up to number {}; stop that node, and run this command on its directory. To give up its events instead, keep it stopped, and repeat this command",
                other.name(),
                other.end().previous()
            ));
        }

        let listed = roll_call.roster();
        let mut roster = listed.clone();
        roster.retire(|id| listed.find(id).is_some_and(|seat| !roll_call.has_answered(seat)));
        let nodes = roll_call.missing().into_iter().collect();
        let given_up = GivenUp { log_end: Seq::ZERO, nodes, has_rival: false };
        self.membership.stored_seat.register.roster = roster;
        Ok(self.claim(end, Some(given_up)))
    }

    /// Checks a log that has records. `label` is its label, if its servers can keep one.
    ///
    /// # Errors
    /// Returns the refusal.
    pub async fn prepare<L: SharedLog>(
        mut self,
        log: &L,
        label: Option<&Label>,
    ) -> Result<PreparedTakeover, String> {
        let running: BTreeSet<_> = self.heard.iter().map(|report| &report.status.node).collect();
        if !running.is_empty() {
            return Err(format!(
                "nodes of the cluster are running ({}); stop all nodes, and repeat this command",
                quoted(running)
            ));
        }

        self.membership.stored_seat.take_seat(self.random);
        let own = &self.membership.stored_seat;
        let survey = Survey::of(log, label, own, Seq::ZERO).await.map_err(|error| error.to_string())?;
        if self.membership.is_foreign(&survey.register) {
            return Err(OTHER_CLUSTER.into());
        }
        survey.check_not_older(&own.register.chain)?;

        let doubt = self.check_complete(&survey).err();
        match doubt {
            Some(refusal) if !self.is_forced => Err(refusal),
            _ => Ok(PreparedTakeover { takeover: self, survey, may_lack: doubt.is_some() }),
        }
    }

    /// Checks that the log has all acknowledged events, and that the others would wait for this seat if it were deleted.
    fn check_complete(&self, survey: &Survey) -> Result<(), String> {
        let own = &self.membership.stored_seat;
        survey.check_open_to(own)?;
        if own.is_claimed() && survey.closed_by().is_some() {
            return Ok(());
        }
        if let Some(end) = self.membership.lineage.restored_end {
            return Err(format!(
                "the directory was restored with `--until`, so a takeover gives up all events after number {}; to confirm that, add `--force`",
                end.previous()
            ));
        }
        if !own.is_member_of(&survey.register, survey.created) {
            return Err("the directory has not served this stream together with the other nodes, because it is a copy, its node was replaced, or the stream was restored; start all nodes with their previous flags, including this one, and when they are ready, stop them and repeat this command. To restore the whole cluster from this directory, or if another directory or the previous servers are lost for good, add `--force`".into());
        }
        Ok(())
    }

    fn report(&self, end: Seq) -> Report {
        let status = Status {
            node: self.node.clone(),
            instance: 0,
            epoch: 0,
            role: Role::Follower,
            position: Seq::ZERO,
            journal_end: end,
            checked: Checked::default(),
        };
        Report::of(status, self.membership.stored_seat.clone())
    }

    fn claim(self, end: Seq, given_up: Option<GivenUp>) -> Claim {
        let mut membership = self.membership;
        let own = &mut membership.stored_seat;
        own.register.roster.keep_listed(Seat { id: own.seat, name: &self.node });
        own.claim(end, self.random);
        membership.left_at = Some(membership.first_own(end));
        membership.is_outside = false;
        Claim { membership, given_up }
    }
}

/// A takeover that has checked its log, and changed nothing yet. Take these steps:
///
/// 1. If it [must catch up](Self::must_catch_up), admit the bus or the session.
/// 2. Store its [membership](Self::membership).
/// 3. If it must catch up, record the log up to [its end](Self::log_end).
/// 4. [Close](Self::close) the log, and store the claim.
#[derive(Clone, Debug)]
pub struct PreparedTakeover {
    takeover: Takeover,
    survey: Survey,
    /// Whether acknowledged events may be missing, even after catching up.
    may_lack: bool,
}

impl PreparedTakeover {
    fn own(&self) -> &StoredSeat {
        &self.takeover.membership.stored_seat
    }

    fn is_cut(&self) -> bool {
        self.takeover.membership.lineage.restored_end.is_some()
    }

    fn has_closed(&self) -> bool {
        self.survey.closed_by() == Some(self.own().seat)
    }

    /// Whether the directory needs the records of the log. One from a restore to an earlier point must not get them.
    #[must_use]
    pub fn must_catch_up(&self) -> bool {
        !self.is_cut() && !self.has_closed()
    }

    /// Returns the end of the log. The takeover fails if another record follows it.
    #[must_use]
    pub const fn log_end(&self) -> LogEnd {
        self.survey.end
    }

    /// Returns the membership that the directory must store before it records or closes anything. It has no new permission.
    #[must_use]
    pub const fn membership(&mut self) -> &mut Membership {
        &mut self.takeover.membership
    }

    /// Checks that a bus has the past of the log.
    ///
    /// # Errors
    /// Returns a [`JoinError`] if it has not, or the log does not answer.
    pub async fn admit_bus<L: SharedLog>(&mut self, log: &L, own: &impl OwnBus) -> Result<(), JoinError> {
        let admitted = self.candidate().compare_bus(log, &self.survey, own).await?;
        self.follow(&admitted)
    }

    /// Checks that a session has the past of the log.
    ///
    /// # Errors
    /// Returns a [`JoinError`] if it has not, or the log does not answer.
    pub async fn admit_session<L: SharedLog>(
        &mut self,
        log: &L,
        own: &impl OwnCommands,
    ) -> Result<(), JoinError> {
        let admitted = self.candidate().compare_session(log, &self.survey, own).await?;
        self.follow(&admitted)
    }

    fn candidate(&self) -> Candidate<'_> {
        Candidate { stored_seat: self.own(), label: None, position: Seq::ZERO, is_from_other_log: false }
    }

    /// Takes the chain of the log, because the next events of the directory come from there.
    fn follow(&mut self, admitted: &Admitted) -> Result<(), JoinError> {
        admitted.check_floor()?;
        let is_member = self.own().is_member_of(&admitted.register, admitted.created);
        let Takeover { membership, node, .. } = &mut self.takeover;
        let own = &mut membership.stored_seat;
        own.register = admitted.register_for(own, node);
        if !is_member {
            // No other node has stored this listing, so it must not count after an interruption.
            own.served = Some(0);
        }
        membership.left_at = if admitted.unshared.is_empty() { None } else { Some(admitted.unshared.start) };
        membership.is_outside = false;
        Ok(())
    }

    /// Closes the log, if it still has the same end. `end` is the end of the journal.
    ///
    /// # Errors
    /// Returns the refusal.
    pub async fn close<L: SharedLog>(self, log: &L, end: Seq) -> Result<Claim, String> {
        let log_end = self.survey.end.next_command;
        if end < log_end && !self.is_cut() {
            return Err(format!(
                "the directory lacks the numbers up to {}; start its node, wait until it is ready, stop it, and repeat this command",
                log_end.previous()
            ));
        }
        let seat = self.own().seat;
        if !self.has_closed() {
            let closer = Closer { seat, is_session: self.takeover.is_session };
            let appended = closer.append(log, self.survey.end, Vec::new()).await;
            appended.map_err(|error| {
                format!("{error}; check that all nodes are stopped, and repeat this command")
            })?;
        }

        let Self { mut takeover, survey, may_lack } = self;
        let has_rival = survey.closed_by().is_some_and(|closer| closer != seat);
        let own = &mut takeover.membership.stored_seat;
        // The directory becomes no member of a restored log, and so has to begin a new one.
        let created = survey.created.unwrap_or(UNLABELLED);
        if survey.register.chain.log().is_none_or(|id| !is_later(created, id)) {
            own.served = own.served.max(Some(created));
        }
        own.register.roster.merge(&survey.register.roster);
        let others = own.register.seats().filter(|other| other.id != seat);
        let nodes: BTreeSet<_> = others.map(|other| other.name.into()).collect();
        if takeover.is_forced {
            own.register.roster.retire(|other| other != seat);
        }
        let given_up = may_lack.then(|| GivenUp { log_end, nodes: nodes.into_iter().collect(), has_rival });
        Ok(takeover.claim(end, given_up))
    }
}
