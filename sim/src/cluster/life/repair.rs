//! The documented steps that make a cluster ready again.

use strandline_core::Seq;

use super::directory::Refusal;
use super::process::Phase;
use super::{ALL, TICK, Weather, World};

/// The time in which a cluster must be ready once all its nodes run, in milliseconds.
const READY_WITHIN: u64 = 20_000;

impl World<'_> {
    /// Ends the faults, and makes all nodes ready. A directory may be refused only if it is behind or outdated, and then
    /// gets a copy.
    pub(super) fn heal(&mut self) -> Result<(), String> {
        let ready = self.revive(&ALL)?;
        for node in ALL {
            if self.needs_copy(node, ready) {
                self.give_copy(node, ready);
                self.start(node, self.home);
            }
        }
        self.run_until_ready(&ALL)?;

        self.directories.iter_mut().for_each(|directory| directory.is_outdated = false);
        let home = self.home;
        self.sites.iter_mut().enumerate().filter(|(site, _)| *site != home).for_each(|(_, site)| site.lose());
        self.check_journals()
    }

    /// Ends the faults, starts these nodes, and returns one that is ready. A log may have to be deleted only if it was
    /// restored or never served, and force may be needed only if a seat is lost.
    pub(super) fn revive(&mut self, nodes: &[usize]) -> Result<usize, String> {
        self.weather = Weather::default();
        self.trace.line(&format!("{} ms: the faults end", self.messages.now));
        for node in ALL {
            self.freeze(node, false);
            if self.processes[node].as_ref().is_some_and(|process| process.site != self.home) {
                self.kill(node);
            }
        }

        self.start_all(nodes)?;
        if self.first_ready().is_none() && self.must_delete_log(nodes) {
            self.lose_log();
            self.start_all(nodes)?;
        }
        if self.first_ready().is_none() && self.has_lost_seat {
            self.force(nodes)?;
            self.start_all(nodes)?;
        }
        self.first_ready().ok_or_else(|| format!("C13: no node is ready: {}", self.troubles(nodes)))
    }

    /// Whether a log that no node has served refuses one of these nodes, or one has taken over and finds a restored log.
    fn must_delete_log(&self, nodes: &[usize]) -> bool {
        let site = &self.sites[self.home];
        let is_any_refused = nodes.iter().any(|node| self.directories[*node].refusal.is_some());
        let has_taken_over = nodes.iter().any(|node| self.directories[*node].has_permission());
        let is_only_begun = site.log.end() == Seq::new(1);
        site.is_restored() && (has_taken_over || is_any_refused) || is_only_begun && is_any_refused
    }

    /// Starts nodes. A closed log refuses those that come before the one that has closed it, so they start twice.
    fn start_all(&mut self, nodes: &[usize]) -> Result<(), String> {
        // A node creates a deleted log when it starts.
        if self.sites[self.home].created.is_none() {
            self.kill(nodes[0]);
        }
        for _ in 0..2 {
            nodes.iter().for_each(|node| self.start(*node, self.home));
            self.settle(nodes)?;
        }
        Ok(())
    }

    fn needs_copy(&self, node: usize, ready: usize) -> bool {
        let (directory, ready) = (&self.directories[node], &self.directories[ready]);
        let has_other_past = directory.notice != ready.notice || !ready.events.starts_with(&directory.events);
        match directory.refusal {
            None => false,
            Some(Refusal::Behind) => true,
            Some(Refusal::Other(_)) => directory.is_outdated || has_other_past,
        }
    }

    fn check_journals(&self) -> Result<(), String> {
        for directory in &self.directories {
            let shared = directory.shared_with(&self.acknowledged);
            if shared < directory.events.len().min(self.acknowledged.len()) {
                let (name, number) = (&directory.name, shared + 1);
                return Err(format!(
                    "C12: node {name} is ready, but has another event under number {number}"
                ));
            }
        }
        Ok(())
    }

    /// Continues with these directories by force. That must give up none of their events.
    pub(super) fn force(&mut self, survivors: &[usize]) -> Result<(), String> {
        let kept = survivors.iter().map(|node| self.directories[*node].shared_with(&self.acknowledged)).max();
        let forced = match self.force_among_running(survivors)? {
            Some(forced) => forced,
            None => self.force_furthest(survivors)?,
        };
        if Some(self.acknowledged.len()) < kept {
            return Err("C12: a takeover by force gives up the events of a surviving node".into());
        }
        self.start_forced(forced)
    }

    /// Starts a directory after a takeover by force. It may wait for the deletion of a restored log, or until a node with
    /// other events is stopped.
    pub(super) fn start_forced(&mut self, node: usize) -> Result<(), String> {
        self.start(node, self.home);
        self.settle(&[node])?;
        if !self.is_ready(node) {
            ALL.into_iter().for_each(|node| self.kill(node));
            if self.must_delete_log(&[node]) {
                self.lose_log();
            }
            self.start(node, self.home);
        }
        self.run_until_ready(&[node])
    }

    /// Starts the survivors, and forces a takeover on the first one that accepts it. The others must keep it from giving
    /// up their events.
    fn force_among_running(&mut self, survivors: &[usize]) -> Result<Option<usize>, String> {
        for node in self.shuffled() {
            // The command looks for a log only under the name that the directory has stored.
            let has_name =
                self.directories[node].membership.address.name == self.sites[self.home].address.name;
            if !survivors.contains(&node) || !has_name || !self.sites[self.home].is_lost() {
                continue;
            }
            survivors.iter().for_each(|survivor| self.start(*survivor, self.home));
            self.run_for(2_000)?;
            self.kill(node);
            if self.take_over(node, true)?.is_ok() {
                return Ok(Some(node));
            }
        }
        Ok(None)
    }

    /// Stops all nodes, and forces the takeover of the furthest directory. If that cannot catch up, deletes the log.
    fn force_furthest(&mut self, survivors: &[usize]) -> Result<usize, String> {
        ALL.into_iter().for_each(|node| self.kill(node));
        let kept = |node: &usize| self.directories[*node].shared_with(&self.acknowledged);
        let furthest = survivors.iter().copied().max_by_key(kept).expect("a directory survives");
        if self.take_over(furthest, true)?.is_err() {
            self.lose_log();
            self.take_over(furthest, true)?
                .map_err(|failure| format!("C13: force is refused: {failure:?}"))?;
        }
        Ok(furthest)
    }

    fn first_ready(&self) -> Option<usize> {
        ALL.into_iter().find(|node| self.is_ready(*node))
    }

    fn is_ready(&self, node: usize) -> bool {
        let site = &self.sites[self.home];
        self.processes[node].as_ref().is_some_and(|process| {
            let has_shared =
                !site.log.is_closed() && site.end().is_some_and(|end| self.directories[node].end() <= end);
            let is_settled = !process.registrar.is_replacing(self.now());
            process.phase == Phase::Serving && process.follows == site.created && has_shared && is_settled
        })
    }

    /// Runs until each of these nodes is ready or refused, or the time is up.
    fn settle(&mut self, nodes: &[usize]) -> Result<(), String> {
        for _ in 0..READY_WITHIN / TICK {
            self.tick()?;
            if nodes.iter().all(|node| self.is_ready(*node) || self.processes[*node].is_none()) {
                return self.run_for(4 * TICK);
            }
        }
        Ok(())
    }

    pub(super) fn run_until_ready(&mut self, nodes: &[usize]) -> Result<(), String> {
        self.settle(nodes)?;
        if nodes.iter().all(|node| self.is_ready(*node)) {
            return Ok(());
        }
        Err(format!("C13: a node is not ready: {}", self.troubles(nodes)))
    }

    /// Describes why nodes are not ready.
    fn troubles(&self, nodes: &[usize]) -> String {
        let describe = |node: &usize| {
            let directory = &self.directories[*node];
            match &self.processes[*node] {
                Some(process) => format!("node {} waits: {:?}", directory.name, process.waiting),
                None => format!("node {} is refused: {:?}", directory.name, directory.refusal),
            }
        };
        let troubled: Vec<_> = nodes.iter().filter(|node| !self.is_ready(**node)).map(describe).collect();
        troubled.join(", ")
    }
}
