//! The commands of the operator, and the accidents of the machines.

use rand::RngExt as _;
use rand::seq::SliceRandom as _;
use strandline_core::Seq;
use strandline_core::cluster::Registrar;

use super::process::Process;
use super::site::{LogBackup, Skew};
use super::{ALL, NODES, TICK, World, others_than};

/// The time from the deletion of a log to the end of its restore, in milliseconds.
const RESTORE_TAKES: u64 = 3_000;

/// No record has room for two events of this length.
const LONG_EVENT_BYTES: usize = 460 << 10;

impl World<'_> {
    /// Starts a node with the flags of a site, unless it runs.
    pub(super) fn start(&mut self, node: usize, site: usize) {
        if self.processes[node].is_some() {
            return;
        }
        self.note(node, format_args!("starts at site {site}"));
        self.directories[node].refusal = None;
        let instance = self.micros();
        self.sites[site].created.get_or_insert(instance);

        let directory = &self.directories[node];
        let address = &self.sites[site].address;
        let mut membership = directory.membership.clone();
        let registrar = Registrar::new(&directory.name, &membership, address, instance, self.random.random());
        if membership.is_outside {
            membership.address = address.clone();
        }
        self.processes[node] = Some(Process::new(site, registrar, membership, instance));
    }

    /// Ends a process. A stop does the same, because it writes nothing.
    pub(super) fn kill(&mut self, node: usize) {
        if self.processes[node].take().is_some() {
            self.note(node, "is killed");
        }
    }

    /// Freezes a process, or lets it continue. It misses the reports in between.
    pub(super) fn freeze(&mut self, node: usize, is_frozen: bool) {
        if let Some(process) = self.processes[node].as_mut().filter(|it| it.is_frozen != is_frozen) {
            process.is_frozen = is_frozen;
            self.note(node, if is_frozen { "freezes" } else { "continues" });
        }
    }

    /// Stops all nodes, so that some are behind.
    pub(super) fn stop_in_turn(&mut self) -> Result<(), String> {
        for node in self.shuffled() {
            self.kill(node);
            let pause = self.random.random_range(2 * TICK..2_000);
            self.run_for(pause)?;
        }
        Ok(())
    }

    /// Stops all nodes once none is behind.
    pub(super) fn stop_in_step(&mut self) -> Result<(), String> {
        self.sells = false;
        self.run_for(3 * TICK)?;
        self.sells = true;
        ALL.into_iter().for_each(|node| self.kill(node));
        self.run_for(2 * TICK)
    }

    pub(super) fn shuffled(&mut self) -> [usize; NODES] {
        let mut nodes = ALL;
        nodes.shuffle(&mut self.random);
        nodes
    }

    pub(super) fn lose_log(&mut self) {
        self.note_log("is lost");
        self.sites[self.home].lose();
    }

    pub(super) fn back_up_log(&mut self) -> LogBackup {
        self.note_log("is backed up");
        self.sites[self.home].backup()
    }

    pub(super) fn restore_log(&mut self, backup: &LogBackup) -> Result<(), String> {
        let site = self.home;
        self.lose_log();
        let began = self.micros();
        self.run_for(RESTORE_TAKES)?;
        self.note_log("is restored");
        let ended = self.micros();
        let skew =
            if self.random.random_bool(0.3) { Skew::Slow { began, is_shown: false } } else { Skew::Small(0) };
        self.sites[site].restore(backup, ended, skew);
        Ok(())
    }

    /// Overwrites the label with that of a backup, or removes it.
    pub(super) fn reset_label(&mut self, backup: Option<&LogBackup>) {
        self.note_log(if backup.is_some() { "gets an older label" } else { "loses its label" });
        self.sites[self.home].reset_label(backup);
    }

    pub(super) fn trim_log(&mut self) {
        self.note_log("is trimmed");
        let log = &self.sites[self.home].log;
        log.trim(Seq::new(log.end().get().saturating_sub(self.random.random_range(20..40))));
    }

    pub(super) fn blackout(&mut self) {
        ALL.into_iter().for_each(|node| self.kill(node));
        self.messages.retain(|_| false);
        self.lose_log();
    }

    /// Gives a node a restored backup of another directory.
    pub(super) fn give_copy(&mut self, node: usize, source: usize) {
        self.kill(node);
        self.note(node, format!("gets a copy of {}", self.directories[source].name));
        self.directories[node] = self.directories[source].copy(&self.directories[node].name);
    }

    /// Whether the operator starts a program without `--servers` on this directory.
    fn is_tried_alone(&self, node: usize) -> bool {
        let directory = &self.directories[node];
        self.processes[node].is_none() && !directory.is_new() && !directory.is_replaced
    }

    /// Starts a directory without its cluster, and sells there unless it is refused.
    pub(super) fn sell_alone(&mut self, node: usize) -> Result<bool, String> {
        if !self.is_tried_alone(node) || self.directories[node].membership.check_writable("DIR").is_err() {
            return Ok(false);
        }
        let are_long = self.random.random_bool(0.1);
        for _ in 0..self.random.random_range(1..if are_long { 4 } else { 12 }) {
            let mut event = self.next_event(node).to_vec();
            if are_long {
                event.resize(LONG_EVENT_BYTES, b' ');
            }
            self.directories[node].events.push(event.into());
            self.note(node, format_args!("sells {} alone", self.directories[node].events.len()));
            self.acknowledge(node)?;
        }
        Ok(true)
    }

    /// Erases in a stopped directory unless that is refused. The cluster must never serve without the notice again.
    pub(super) fn erase(&mut self, node: usize) -> Result<bool, String> {
        if self.is_session || !self.is_tried_alone(node) {
            return Ok(false);
        }
        let directory = &mut self.directories[node];
        let servers = &directory.membership.address.servers;
        let logs = self.sites.iter().filter(|site| site.address.servers == *servers && !site.is_lost());
        let streams = logs.map(|site| site.address.name.clone()).collect();
        let is_backup = false;
        if directory.membership.check_erasable("DIR", is_backup, &[Some(streams)]).is_err() {
            return Ok(false);
        }

        directory.notice = Some(directory.end());
        directory.events.push("notice".into());
        self.note(node, "erases");
        // The other directories cannot join the next log, so they answer no roll call there.
        self.has_lost_seat = true;
        for other in others_than(node) {
            self.directories[other].is_outdated = true;
        }
        self.acknowledge(node).map(|()| true)
    }

    /// Runs `cluster leave` on a stopped directory. Returns whether it has left.
    pub(super) fn leave(&mut self, node: usize) -> bool {
        let Ok(ended) = self.directories[node].membership.leave("DIR") else { return false };
        self.note(node, "leaves");
        self.directories[node].store(&ended);
        true
    }
}
