//! What happens to a cluster. Each episode begins and ends with three ready nodes.

use rand::Rng as _;

use super::directory::Directory;
use super::{NODES, Weather, World};

const ALL: [usize; NODES] = [0, 1, 2];

/// The faults of a storm, besides crashes and late messages.
#[derive(Clone, Copy)]
struct Storm<'a> {
    nodes: &'a [usize],
    loses_log: bool,
    /// A site at which the nodes can start by mistake, and the one node that never does.
    wrong_site: Option<(usize, usize)>,
}

const STORM: Storm<'static> = Storm { nodes: &ALL, loses_log: true, wrong_site: None };

impl World<'_> {
    pub(super) fn found(&mut self) -> Result<(), String> {
        ALL.into_iter().for_each(|node| self.start_first(node));
        self.heal(&[])
    }

    pub(super) fn episode(&mut self) -> Result<(), String> {
        let node = self.random.random_range(0..NODES);
        let others: Vec<_> = ALL.into_iter().filter(|other| *other != node).collect();
        let kind = self.random.random_range(0..11);
        self.note(node, format_args!("episode {kind}"));
        match kind {
            0 => self.storm(STORM).and_then(|()| self.heal(&[])),
            1 => self.wrong_flags(node),
            2 | 3 => self.replace(node, others[0]),
            4 => self.lose_furthest(node, &others),
            5 => self.restore(node, &others),
            6 => self.forget_servers(node),
            7 if !self.is_session => self.rename(node),
            8 if !self.is_session => self.erase_in_cluster(node, &others),
            9 => self.move_away(node),
            _ => self.go_alone_and_return(node, &others),
        }
    }

    fn storm(&mut self, storm: Storm<'_>) -> Result<(), String> {
        self.weather = Weather { is_stormy: true, loses_log: storm.loses_log };
        for _ in 0..self.random.random_range(5..25) {
            let node = storm.nodes[self.random.random_range(0..storm.nodes.len())];
            match (self.random.random_range(0..12), storm.wrong_site) {
                (0 | 1, _) => self.kill(node),
                (2, _) => self.stop(node),
                (3, _) if storm.loses_log => self.lose_log(),
                (4, _) => self.trim_log(),
                (5..8, Some((site, careful))) if node != careful => self.start(node, site),
                _ => self.start(node, self.home),
            }
            let pause = self.random.random_range(0..4_000);
            self.run_for(pause)?;
        }
        self.weather = Weather::default();
        Ok(())
    }

    fn site_on_other_servers(&self) -> usize {
        if self.home == 2 { 0 } else { 2 }
    }

    /// Some service files have the addresses of other servers, or another name after the log was lost.
    fn wrong_flags(&mut self, careful: usize) -> Result<(), String> {
        self.stop_in_turn()?;
        if self.home < 2 && self.random.random() {
            self.lose_log();
            for node in ALL.into_iter().filter(|node| *node != careful) {
                self.start(node, 1 - self.home);
                self.run_for(6_000)?;
            }
        } else {
            self.storm(Storm { wrong_site: Some((self.site_on_other_servers(), careful)), ..STORM })?;
        }
        self.heal(&[])
    }

    /// A node gets an empty directory or a copy, perhaps with a new name.
    fn replace(&mut self, node: usize, source: usize) -> Result<(), String> {
        self.kill(node);
        self.run_for(200)?;
        let is_renamed = self.random.random_bool(0.3);
        let name = if is_renamed {
            format!("n{}", self.messages.new_number())
        } else {
            self.directories[node].name.clone()
        };
        let is_empty = self.random.random() && self.directories[source].notice.is_none();
        self.directories[node] =
            if is_empty { Directory::empty(&name) } else { self.directories[source].copy(&name) };

        let had_lost_seat = std::mem::replace(&mut self.has_lost_seat, true);
        if self.random.random() {
            self.heal(&[])?;
            self.has_lost_seat = had_lost_seat;
        } else if self.random.random() {
            // This node does not learn of the new seat.
            self.kill(source);
        }
        self.storm(STORM)?;
        self.heal(&[])
    }

    /// The cluster continues without a node, whose directory returns later.
    fn lose_furthest(&mut self, node: usize, others: &[usize]) -> Result<(), String> {
        self.stop_in_turn()?;
        self.lose_log();
        let forced = self.force(others)?;
        self.run_until_ready(&[forced])?;
        self.storm(Storm { nodes: others, ..STORM })?;
        self.kill(forced);
        others.iter().for_each(|other| self.start(*other, self.home));
        self.run_for(10_000)?;
        self.heal(&[node])
    }

    /// The whole cluster is restored from an older backup, and the other old directories return.
    fn restore(&mut self, node: usize, others: &[usize]) -> Result<(), String> {
        let backup = self.directories[node].copy(&self.directories[node].name);
        self.run_for(2_000)?;
        self.stop_in_turn()?;
        self.lose_log();
        self.acknowledged.clone_from(&backup.events);
        self.directories[node] = backup;
        self.start_first(node);
        self.run_until_ready(&[node])?;
        self.run_for(15_000)?;
        self.storm(Storm { loses_log: false, ..STORM })?;
        self.heal(others)
    }

    /// A node starts without its servers after a full stop. Only a complete directory may do so.
    fn forget_servers(&mut self, node: usize) -> Result<(), String> {
        self.stop_in_turn()?;
        if self.random.random_bool(0.3) {
            self.lose_log();
        }
        if self.sell_alone(node)? {
            self.start(node, self.home);
            self.run_until_ready(&[node])?;
        }
        self.heal(&[])
    }

    /// Without a takeover, the new log is the only proof that the old one has ended, so it must not be lost.
    fn rename(&mut self, node: usize) -> Result<(), String> {
        if self.home == 2 {
            return Ok(());
        }
        let takes_over = self.random.random();
        match takes_over {
            true => self.stop_and_take_over(node)?,
            false => self.stop_in_turn()?,
        }
        self.home = 1 - self.home;
        self.storm(Storm { loses_log: takes_over, ..STORM })?;
        self.heal(&[])
    }

    /// Prepares a deliberate act with a takeover, or else without one. Returns whether it was a takeover.
    fn prepare(&mut self, node: usize) -> Result<bool, String> {
        if self.random.random_bool(0.3) {
            return self.stop_in_step().map(|()| false);
        }
        self.stop_and_take_over(node).map(|()| true)
    }

    fn stop_and_take_over(&mut self, node: usize) -> Result<(), String> {
        self.stop_in_turn()?;
        self.take_over(node, false)?.map_err(|refusal| format!("C13: a takeover is refused: {refusal}"))
    }

    fn erase_in_cluster(&mut self, node: usize, others: &[usize]) -> Result<(), String> {
        self.prepare(node)?;
        self.lose_log();
        self.erase(node)?;
        self.storm(STORM)?;
        self.heal(others)
    }

    fn move_away(&mut self, node: usize) -> Result<(), String> {
        self.stop_and_take_over(node)?;
        let old = self.home;
        self.home = self.site_on_other_servers();
        self.storm(Storm { wrong_site: Some((old, node)), ..STORM })?;
        self.heal(&[])
    }

    fn go_alone_and_return(&mut self, node: usize, others: &[usize]) -> Result<(), String> {
        let has_taken_over = self.prepare(node)?;
        for round in 0..2 {
            if !self.sell_alone(node)? {
                return Err("C13: a complete directory may not run alone".into());
            }
            if has_taken_over && round == 0 {
                self.sell_alone(others[0])?;
                self.storm(Storm { nodes: others, ..STORM })?;
            }
        }
        self.start(node, self.home);
        self.run_until_ready(&[node])?;
        self.storm(STORM)?;
        self.heal(&[])
    }
}
