//! What happens to a cluster. Each episode begins and ends with three ready nodes.

use rand::RngExt as _;

use super::storm::{STORM, Storm};
use super::takeover::Failure;
use super::{NODES, World, others_than};

impl World<'_> {
    pub(super) fn found(&mut self) -> Result<(), String> {
        self.heal()
    }

    pub(super) fn episode(&mut self) -> Result<(), String> {
        let node = self.random.random_range(0..NODES);
        let kind = self.random.random_range(0..16);
        self.note(node, format_args!("episode {kind}"));
        match kind {
            0 => self.storm(STORM)?,
            1 => self.wrong_flags()?,
            2 | 3 => self.replace(node)?,
            4 => self.lose_furthest(node)?,
            5 => self.restore_cluster(node)?,
            6 | 7 => self.restore_older_log(node)?,
            8 => self.erase_in_cluster(node)?,
            9 => self.move_away(node)?,
            10 => self.leave_for_good(node)?,
            11 | 12 => self.go_alone_and_return(node)?,
            _ => {
                let [has_wrong_flags, replaces, takes_over] = self.random.random();
                self.storm(Storm { has_wrong_flags, replaces, takes_over, ..STORM })?;
            }
        }
        self.heal()
    }

    /// Some service files have the addresses of other servers, or another name.
    fn wrong_flags(&mut self) -> Result<(), String> {
        self.stop_in_turn()?;
        if self.random.random() {
            let site = self.other_site();
            self.shuffled().into_iter().for_each(|node| self.start(node, site));
            self.run_for(8_000)?;
        }
        self.storm(Storm { has_wrong_flags: true, ..STORM })
    }

    fn other_site(&mut self) -> usize {
        (self.home + self.random.random_range(1..self.sites.len())) % self.sites.len()
    }

    /// A node gets an empty directory or a copy. If all others run, it replaces the old seat.
    fn replace(&mut self, node: usize) -> Result<(), String> {
        let had_lost_seat = self.has_lost_seat;
        self.replace_directory(node);
        match self.random.random_range(0..4) {
            0 => {
                self.heal()?;
                self.has_lost_seat = had_lost_seat;
            }
            // This node does not learn of the new seat.
            1 => self.kill(others_than(node)[0]),
            2 => {
                self.start(node, self.home);
                let pause = self.random.random_range(0..1_000);
                self.run_for(pause)?;
                others_than(node).into_iter().for_each(|other| self.kill(other));
            }
            _ => {}
        }
        let replaces = self.random.random();
        self.storm(Storm { replaces, ..STORM })
    }

    /// The cluster continues without a node, whose directory returns later. The log is lost, or comes from a backup.
    fn lose_furthest(&mut self, node: usize) -> Result<(), String> {
        let others = others_than(node);
        let backup = self.back_up_log();
        self.stop_in_turn()?;
        if self.random.random() {
            self.lose_log();
        } else {
            self.restore_log(&backup)?;
        }
        _ = self.take_over(others[0], false)?;
        self.sell_alone(others[0])?;

        self.force(&others)?;
        self.storm(Storm { nodes: &others, ..STORM })?;
        self.revive(&others).map(drop)
    }

    /// The whole cluster is restored from an older backup, and the other old directories return.
    fn restore_cluster(&mut self, node: usize) -> Result<(), String> {
        let directory = &self.directories[node];
        let is_cut = directory.notice.is_none() && directory.events.len() > 3 && self.random.random_bool(0.3);
        let count = directory.events.len() - if is_cut { 2 } else { 0 };
        let backup = directory.copy_until(&directory.name, count);
        self.run_for(2_000)?;
        self.stop_in_turn()?;
        self.directories[node] = backup;
        self.has_lost_seat = true;
        if self.random.random() {
            self.lose_log();
        }
        _ = self.take_over(node, false)?;
        self.sell_alone(node)?;

        self.take_over(node, true)?.map_err(|failure| format!("C13: a restore is refused: {failure:?}"))?;
        if is_cut {
            self.lose_log();
        }
        self.start_forced(node)?;
        self.run_for(15_000)?;
        self.storm(Storm { loses_log: false, ..STORM })
    }

    /// The log returns to the point at which a node has stopped or frozen, or to an earlier one.
    fn restore_older_log(&mut self, node: usize) -> Result<(), String> {
        let backup = self.back_up_log();
        let pause = if self.random.random() { 0 } else { 2_000 };
        self.run_for(pause)?;
        if self.random.random() {
            self.freeze(node, true);
        } else {
            self.kill(node);
        }
        self.run_for(4_000)?;
        for other in others_than(node) {
            if self.random.random_bool(0.7) {
                self.kill(other);
            }
        }

        self.restore_log(&backup)?;
        self.freeze(node, false);
        if self.random.random() {
            self.shuffled().into_iter().for_each(|node| self.start(node, self.home));
        }
        let loses_log = self.random.random();
        self.storm(Storm { loses_log, ..STORM })
    }

    /// Stops all nodes, and takes over. A repetition must finish a command that has crashed.
    fn stop_and_take_over(&mut self, node: usize) -> Result<(), String> {
        if self.random.random() {
            self.stop_in_turn()?;
        } else {
            self.stop_in_step()?;
        }
        self.takeover_steps = Some(self.random.random_range(1..8));
        let mut result = self.take_over(node, false)?;
        self.takeover_steps = None;
        if result == Err(Failure::Crashed) {
            self.sell_alone(node)?;
            self.damage_label();
            result = self.take_over(node, false)?;
        }
        result.map_err(|failure| format!("C13: a takeover is refused: {failure:?}"))
    }

    fn erase_in_cluster(&mut self, node: usize) -> Result<(), String> {
        self.stop_and_take_over(node)?;
        self.lose_log();
        if !self.erase(node)? && !self.is_session {
            return Err("C13: a directory that has taken over may not erase".into());
        }
        self.storm(STORM)
    }

    /// The cluster gets a new name or other servers, and some nodes keep the old flags for a while.
    fn move_away(&mut self, node: usize) -> Result<(), String> {
        self.stop_and_take_over(node)?;
        let site = self.other_site();
        self.start(node, site);
        self.storm(Storm { has_wrong_flags: true, ..STORM })
    }

    /// The cluster goes back to one machine, which later begins a new cluster.
    fn leave_for_good(&mut self, node: usize) -> Result<(), String> {
        let others = others_than(node);
        self.stop_and_take_over(node)?;
        if self.leave(others[0]) {
            self.sell_alone(others[0])?;
        }
        if !self.leave(node) || !self.sell_alone(node)? {
            return Err("C13: a directory that has taken over may not leave".into());
        }
        self.storm(Storm { nodes: &others, takes_over: true, ..STORM })?;

        self.blackout();
        self.shelf = super::Shelf::default();
        self.start(node, self.home);
        self.run_until_ready(&[node])?;
        others.into_iter().for_each(|other| self.give_copy(other, node));
        Ok(())
    }

    fn go_alone_and_return(&mut self, node: usize) -> Result<(), String> {
        let others = others_than(node);
        self.stop_and_take_over(node)?;
        if !self.sell_alone(node)? {
            return Err("C13: a directory that has taken over may not run alone".into());
        }
        if self.random.random_bool(0.3) {
            self.give_copy(others[0], node);
            self.has_lost_seat = true;
            self.sell_alone(others[0])?;
        }
        let loses_log = self.random.random();
        if self.random.random() {
            self.storm(Storm { nodes: &others, loses_log, takes_over: true, ..STORM })?;
        }

        self.sell_alone(node)?;
        self.start(node, self.home);
        self.storm(Storm { loses_log, ..STORM })
    }
}
