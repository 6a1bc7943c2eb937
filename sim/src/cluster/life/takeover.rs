//! The command `cluster takeover`. It takes the same steps as `cluster/src/takeover.rs`, and can crash between any two.

use rand::RngExt as _;
use strandline_core::cluster::{
    Claim, JoinError, LogUnavailable, PreparedTakeover, Report, Takeover, join_bus, join_session,
};

use super::{World, others_than};
use crate::cluster::node::run;

/// Why a takeover has stored no permission.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Failure {
    Crashed,
    Refused(String),
    CannotCatchUp(String),
}

/// Why a takeover has ended early.
enum Ended {
    Failed(Failure),
    Violation(String),
}

impl Ended {
    const fn refused(why: String) -> Self {
        Self::Failed(Failure::Refused(why))
    }
}

impl From<JoinError> for Ended {
    fn from(error: JoinError) -> Self {
        Self::Failed(Failure::CannotCatchUp(format!("{error:?}")))
    }
}

/// A takeover that runs.
struct Command {
    node: usize,
    site: usize,
    is_forced: bool,
    /// The records that others have appended meanwhile.
    foreign_records: u64,
}

impl World<'_> {
    /// Runs the command on a stopped directory, with the servers of the cluster, and then with the stored ones.
    pub(super) fn take_over(&mut self, node: usize, is_forced: bool) -> Result<Result<(), Failure>, String> {
        self.note(node, if is_forced { "takes over by force" } else { "takes over" });
        let (site, takeover) = match self.find_log(node, is_forced) {
            Ok(found) => found,
            Err(refusal) => return Ok(Err(Failure::Refused(refusal))),
        };

        let mut command = Command { node, site, is_forced, foreign_records: 0 };
        let end = self.sites[site].log.end();
        let failure = match self.run_takeover(&mut command, takeover) {
            Ok(claim) => return self.store_claim(&command, &claim).map(Ok),
            Err(Ended::Violation(violation)) => return Err(violation),
            Err(Ended::Failed(failure)) => failure,
        };
        self.note(node, format_args!("has not taken over: {failure:?}"));
        let has_appended = end.until(self.sites[site].log.end()) > command.foreign_records;
        if has_appended && failure != Failure::Crashed {
            return Err(format!("C13: a refused takeover has closed the log: {failure:?}"));
        }
        Ok(Err(failure))
    }

    fn find_log(&mut self, node: usize, is_forced: bool) -> Result<(usize, Takeover), String> {
        let directory = &self.directories[node];
        let mut takeover = Takeover {
            membership: directory.membership.clone(),
            node: directory.name.as_str().into(),
            is_session: self.is_session,
            is_forced,
            heard: self.heard_at(self.home),
            random: self.random.random(),
        };

        let stored = self.sites.iter().position(|site| site.address == takeover.membership.address);
        let stored = stored.ok_or("the directory belongs to no cluster")?;
        let home = &self.sites[self.home];
        if home.address.name == takeover.membership.address.name {
            let label = home.label().filter(|_| !home.is_lost());
            if !takeover.is_elsewhere(&home.address, label.as_ref()) {
                return Ok((self.home, takeover));
            }
            if home.is_lost() && is_forced {
                takeover.clone().of_lost_log(directory.end())?;
            }
        }
        takeover.heard = self.heard_at(stored);
        Ok((stored, takeover))
    }

    fn heard_at(&self, site: usize) -> Vec<Report> {
        let running = self.processes.iter().flatten().filter(|it| it.site == site && !it.is_frozen);
        running.filter_map(|process| Report::decode(process.report.as_ref()?)).collect()
    }

    fn run_takeover(&mut self, command: &mut Command, takeover: Takeover) -> Result<Claim, Ended> {
        let site = &self.sites[command.site];
        if site.is_lost() {
            return takeover.of_lost_log(self.directories[command.node].end()).map_err(Ended::refused);
        }

        let log = site.log.clone();
        let mut prepared = run(takeover.prepare(&log, site.label().as_ref())).map_err(Ended::refused)?;
        self.between_steps(command)?;
        if prepared.must_catch_up() {
            self.catch_up(command, &mut prepared)?;
        } else {
            self.directories[command.node].store(prepared.membership());
        }
        self.between_steps(command)?;

        let claim =
            run(prepared.close(&log, self.directories[command.node].end())).map_err(Ended::refused)?;
        self.between_steps(command)?;
        Ok(claim)
    }

    fn catch_up(&mut self, command: &mut Command, prepared: &mut PreparedTakeover) -> Result<(), Ended> {
        let log = self.sites[command.site].log.clone();
        let own = &self.directories[command.node];
        let mut position;
        if self.is_session {
            position = run(join_session(&log, own))?.position;
            run(prepared.admit_session(&log, own))?;
        } else {
            position = run(join_bus(&log, own, Err(LogUnavailable::empty())))?.position();
            run(prepared.admit_bus(&log, own))?;
        }
        self.directories[command.node].store(prepared.membership());
        self.between_steps(command)?;

        while position < prepared.log_end().position {
            let record;
            (position, record) = log.get(position.next()).expect("no record is removed meanwhile");
            self.directories[command.node].record(&record)?;
            if self.in_storm(0.02) {
                return Err(Ended::Failed(Failure::Crashed));
            }
        }
        Ok(())
    }

    /// The command can crash here. In a storm, another node can also start, or take over too.
    fn between_steps(&mut self, command: &mut Command) -> Result<(), Ended> {
        self.takeover_steps = self.takeover_steps.map(|steps| steps.saturating_sub(1));
        if self.takeover_steps.take_if(|steps| *steps == 0).is_some() || self.in_storm(0.1) {
            return Err(Ended::Failed(Failure::Crashed));
        }
        if command.is_forced || !self.in_storm(0.1) {
            return Ok(());
        }

        let other = others_than(command.node)[self.random.random_range(0..2)];
        let end = self.sites[command.site].log.end();
        let weather = std::mem::take(&mut self.weather);
        if self.processes[other].is_none() && self.random.random() {
            _ = self.take_over(other, false).map_err(Ended::Violation)?;
        } else {
            self.start(other, self.home);
            self.run_for(2_000).map_err(Ended::Violation)?;
        }
        self.weather = weather;
        command.foreign_records += end.until(self.sites[command.site].log.end());
        Ok(())
    }

    fn store_claim(&mut self, command: &Command, claim: &Claim) -> Result<(), String> {
        let node = command.node;
        self.directories[node].store(&claim.membership);
        self.note(node, format_args!("has taken over before {}", self.directories[node].end()));

        let directory = &self.directories[node];
        let kept = directory.shared_with(&self.acknowledged);
        if command.is_forced && claim.given_up.is_some() {
            self.acknowledged.truncate(kept);
            self.give_up_others(node);
        } else if kept < self.acknowledged.len() && !directory.is_replaced {
            return Err(format!(
                "C12: node {} takes over with {kept} of the {} acknowledged events, and reports no loss",
                directory.name,
                self.acknowledged.len()
            ));
        }
        Ok(())
    }

    /// Keeps the other side of a takeover by force from running.
    fn give_up_others(&mut self, node: usize) {
        self.shelf.replaced = None;
        self.shelf.backup.iter_mut().for_each(|backup| backup.is_outdated = true);
        self.directories[node].is_replaced = false;
        self.directories[node].is_outdated = false;
        for other in others_than(node) {
            self.directories[other].is_outdated = true;
            if self.directories[other].has_permission() {
                self.give_copy(other, node);
            }
        }
    }
}
