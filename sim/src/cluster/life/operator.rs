//! The commands of the operator, and the accidents of the machines.

use rand::Rng as _;
use rand::seq::SliceRandom as _;
use strandline_core::Seq;
use strandline_core::cluster::{Claim, LogObservation, Registrar, Report, Takeover};

use super::directory::Refusal;
use super::process::{Phase, Process};
use super::{NODES, TICK, Weather, World};
use crate::cluster::node::run;

/// The time in which a cluster must be ready once all its nodes run, in milliseconds.
const READY_WITHIN: u64 = 20_000;

impl World<'_> {
    /// Returns the site that a directory has stored.
    fn site_of(&self, node: usize) -> Option<usize> {
        let membership = self.directories[node].membership.as_ref()?;
        self.sites.iter().position(|site| site.address == membership.address)
    }

    fn running_at(&self, site: usize) -> Vec<Box<str>> {
        let is_there =
            |node: &usize| self.processes[*node].as_ref().is_some_and(|process| process.site == site);
        (0..NODES).filter(is_there).map(|node| self.directories[node].name.as_str().into()).collect()
    }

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
        let stored_seat = directory.stored_seat();
        let is_holder = stored_seat.seat().is_some();
        let mut registrar = Registrar::new(&directory.name, stored_seat, instance, self.random.random());
        match self.check_move(node, site) {
            Err(refusal) => return self.refuse(node, Refusal::Other(refusal)),
            Ok(true) => registrar.allow_new_name(),
            Ok(false) => {}
        }
        let mut process = Process::new(site, registrar, instance);
        process.may_begin = is_holder;
        self.processes[node] = Some(process);
    }

    /// Starts a directory that the operator wants to begin a log.
    pub(super) fn start_first(&mut self, node: usize) {
        self.start(node, self.home);
        self.processes[node].iter_mut().for_each(|process| process.may_begin = true);
    }

    fn check_move(&self, node: usize, site: usize) -> Result<bool, String> {
        let directory = &self.directories[node];
        let Some((stored, old)) = directory.membership.as_ref().zip(self.site_of(node)) else {
            return Ok(false);
        };
        let joined = &self.sites[site];
        if !stored.is_left_for(&joined.address, joined.is_lost()) {
            return Ok(false);
        }
        let observation = self.sites[old].observation();
        if !stored.has_shut_out(&observation) {
            stored.check_stopped(&self.running_at(old))?;
        }
        if !joined.is_lost() {
            return Ok(false);
        }
        stored.check_move(&joined.address, &observation, self.sites[old].end(), directory.end())
    }

    /// Whether the other directories list a seat, or could learn of it from a node that they list.
    pub(super) fn could_be_known(&self, node: usize, site: usize) -> bool {
        let stored_seat = self.directories[node].stored_seat();
        let others = || (0..NODES).filter(|other| *other != node);
        let lists_it = |other: usize| {
            let theirs = self.directories[other].stored_seat();
            theirs.seat().is_none() || theirs.register.seats().any(|seat| Some(seat) == stored_seat.seat())
        };
        let is_witness = |other: usize| {
            self.processes[other].as_ref().is_some_and(|it| it.site == site && it.has_served_for_a_while())
        };
        others().all(lists_it) || others().any(is_witness)
    }

    pub(super) fn kill(&mut self, node: usize) {
        if self.processes[node].take().is_some() {
            self.note(node, "is killed");
        }
    }

    /// Stops a node, which then writes its mark.
    pub(super) fn stop(&mut self, node: usize) {
        let Some(mut process) = self.processes[node].take() else { return };
        self.note(node, "stops");
        self.note_progress(node, &mut process);
        self.sites[process.site].write_label(process.registrar.label());
    }

    /// Stops all nodes, so that some are behind.
    pub(super) fn stop_in_turn(&mut self) -> Result<(), String> {
        for node in self.shuffled() {
            self.stop(node);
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
        (0..NODES).for_each(|node| self.stop(node));
        self.run_for(2 * TICK)
    }

    pub(super) fn shuffled(&mut self) -> Vec<usize> {
        let mut nodes: Vec<_> = (0..NODES).collect();
        nodes.shuffle(&mut self.random);
        nodes
    }

    pub(super) fn lose_log(&mut self) {
        self.trace.line(&format!("{} ms: the log of site {} is lost", self.messages.now, self.home));
        self.sites[self.home].lose();
    }

    pub(super) fn blackout(&mut self) {
        (0..NODES).for_each(|node| self.kill(node));
        self.messages.retain(|_| false);
        self.lose_log();
    }

    /// Starts a directory without its cluster, and sells there unless it is refused.
    pub(super) fn sell_alone(&mut self, node: usize) -> Result<bool, String> {
        let Some(site) = self.site_of(node) else { return Ok(false) };
        let observation: LogObservation = self.sites[site].observation();
        let mut running = self.running_at(site);
        let end = self.directories[node].end();
        let membership = self.directories[node].membership.as_mut().expect("the directory has a site");
        if membership.has_shut_out(&observation) {
            running.clear();
        }
        if let Err(refusal) = membership.go_alone(Ok(running), &observation, end, self.random.random()) {
            self.note(node, format_args!("may not run alone: {refusal}"));
            return Ok(false);
        }
        self.note(node, "sells alone");
        let event = self.next_event(node);
        self.directories[node].events.push(event);
        self.acknowledge(node).map(|()| true)
    }

    /// Erases in a stopped directory. The cluster must never serve without the notice again.
    pub(super) fn erase(&mut self, node: usize) -> Result<(), String> {
        self.note(node, "erases");
        let directory = &mut self.directories[node];
        let mut stored_seat = directory.stored_seat();
        stored_seat.claim(directory.end(), self.random.random());
        directory.store(&stored_seat);
        directory.notice = Some(directory.end());
        directory.events.push("notice".into());
        self.acknowledge(node)
    }

    /// Runs `cluster takeover` on a stopped directory. The inner result has its refusal.
    pub(super) fn take_over(&mut self, node: usize, is_forced: bool) -> Result<Result<(), String>, String> {
        self.note(node, if is_forced { "takes over by force" } else { "takes over" });
        let running = self.processes.iter().flatten().filter(|process| process.site == self.home);
        let heard: Vec<_> = running.filter_map(|process| Report::decode(process.report.as_ref()?)).collect();
        if self.sites[self.home].is_lost() {
            let claim = self.with_takeover(node, is_forced, &heard, |takeover| takeover.of_lost_log());
            return Ok(claim.map(|(claim, _)| self.store_claim(node, claim)));
        }

        let log = self.sites[self.home].log.clone();
        if let Err(refusal) = self.with_takeover(node, is_forced, &heard, |it| run(it.prepare(&log))) {
            return Ok(Err(refusal));
        }
        // For a session, the operator does this before the command.
        self.sells = false;
        self.start(node, self.home);
        self.run_until_ready(&[node])?;
        self.stop(node);
        self.sells = true;
        let claim = self.with_takeover(node, is_forced, &[], |takeover| run(takeover.close(&log)));
        Ok(claim.map(|claim| self.store_claim(node, claim)))
    }

    fn with_takeover<T>(
        &mut self,
        node: usize,
        is_forced: bool,
        heard: &[Report],
        act: impl FnOnce(Takeover<'_>) -> T,
    ) -> T {
        let mut stored_seat = self.directories[node].stored_seat();
        stored_seat.take_seat(self.random.random());
        self.directories[node].store(&stored_seat);
        act(Takeover {
            stored_seat: &stored_seat,
            end: self.directories[node].end(),
            is_session: self.is_session,
            is_forced,
            heard,
            label: self.sites[self.home].label().as_ref(),
            random: self.random.random(),
        })
    }

    fn store_claim(&mut self, node: usize, claim: Claim) {
        self.directories[node].store(&claim.stored_seat);
        self.sites[self.home].write_label(claim.label);
    }

    /// Starts the survivors, and forces a takeover on the first one that accepts it. That must give up none of their events.
    pub(super) fn force(&mut self, survivors: &[usize]) -> Result<usize, String> {
        let kept = |node: &usize| {
            let pairs = self.directories[*node].events.iter().zip(&self.acknowledged);
            pairs.take_while(|(own, acknowledged)| own == acknowledged).count()
        };
        self.acknowledged.truncate(survivors.iter().map(kept).max().unwrap_or_default());

        for node in self.shuffled().into_iter().filter(|node| survivors.contains(node)) {
            survivors.iter().for_each(|survivor| self.start(*survivor, self.home));
            self.run_for(2_000)?;
            self.stop(node);
            if self.directories[node].membership.is_some() && self.take_over(node, true)?.is_ok() {
                // The roll call would notice a further node too, but only if that one keeps running.
                let is_running = |other: &usize| self.processes[*other].is_some();
                let end = self.directories[node].end();
                let is_further = |other: &usize| {
                    let other = &self.directories[*other];
                    other.end() > end && self.acknowledged.starts_with(&other.events)
                };
                if survivors.iter().any(|other| is_running(other) && is_further(other)) {
                    return Err("C12: a takeover by force gives up the events of a running node".into());
                }
                self.start_first(node);
                return Ok(node);
            }
        }
        Err("C13: no survivor may take over, not even by force".into())
    }

    fn is_ready(&self, node: usize) -> bool {
        let site = &self.sites[self.home];
        self.processes[node].as_ref().is_some_and(|process| {
            let has_shared = site.end().is_some_and(|end| self.directories[node].end() <= end);
            let is_settled = !process.registrar.is_replacing(self.now());
            process.phase == Phase::Serving && process.follows == site.created && has_shared && is_settled
        })
    }

    /// Returns whether each of these nodes has become ready, or was refused, in time.
    fn settles(&mut self, nodes: &[usize]) -> Result<bool, String> {
        for _ in 0..READY_WITHIN / TICK {
            self.tick()?;
            if nodes.iter().all(|node| self.is_ready(*node) || self.processes[*node].is_none()) {
                self.run_for(4 * TICK)?;
                return Ok(true);
            }
        }
        Ok(false)
    }

    pub(super) fn run_until_ready(&mut self, nodes: &[usize]) -> Result<(), String> {
        self.settles(nodes)?;
        match nodes
            .iter()
            .map(|node| (node, &self.directories[*node]))
            .find(|(node, _)| !self.is_ready(**node))
        {
            Some((_, directory)) => {
                Err(format!("C13: node {} is not ready: {:?}", directory.name, directory.refusal))
            }
            None => Ok(()),
        }
    }

    /// Ends the faults, and starts all nodes. A directory may be refused only if it is behind or `outdated`, and then
    /// gets a copy. Force may be needed only if a seat is lost.
    pub(super) fn heal(&mut self, outdated: &[usize]) -> Result<(), String> {
        self.weather = Weather::default();
        let all: Vec<_> = (0..NODES).collect();
        for node in 0..NODES {
            if self.processes[node].as_ref().is_some_and(|process| process.site != self.home) {
                self.kill(node);
            }
        }
        // A node creates a deleted log when it starts.
        if self.sites[self.home].created.is_none() {
            self.kill(0);
        }
        all.iter().for_each(|node| self.start(*node, self.home));
        if !self.settles(&all)? && self.has_lost_seat {
            self.force(&all)?;
            self.has_lost_seat = false;
            self.settles(&all)?;
        }

        let ready =
            (0..NODES).find(|node| self.is_ready(*node)).ok_or("C13: no node is ready, although all run")?;
        for node in 0..NODES {
            let refusal = &self.directories[node].refusal;
            if *refusal == Some(Refusal::Behind) || refusal.is_some() && outdated.contains(&node) {
                self.note(node, "gets a copy");
                self.directories[node] = self.directories[ready].copy(&self.directories[node].name);
                self.start(node, self.home);
            }
        }
        self.run_until_ready(&all)?;
        let home = self.home;
        self.sites.iter_mut().enumerate().filter(|(site, _)| *site != home).for_each(|(_, site)| site.lose());
        Ok(())
    }

    pub(super) fn trim_log(&mut self) {
        let log = &self.sites[self.home].log;
        log.trim(Seq::new(log.end().get().saturating_sub(self.random.random_range(20..40))));
    }
}
