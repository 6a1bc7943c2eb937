//! Accidents and mistakes in any order. None of them uses force, so none may fork the cluster.

use rand::RngExt as _;

use super::directory::Directory;
use super::{ALL, NODES, Weather, World};

/// The faults of a storm, besides crashes, late messages, damaged labels and writers without `--servers`.
#[derive(Clone, Copy)]
pub(super) struct Storm<'a> {
    pub(super) nodes: &'a [usize],
    /// Whether the log is lost, or restored from a backup.
    pub(super) loses_log: bool,
    /// Whether nodes start with the name or the servers of another site.
    pub(super) has_wrong_flags: bool,
    /// Whether copies and empty directories take the place of others.
    pub(super) replaces: bool,
    pub(super) takes_over: bool,
}

pub(super) const STORM: Storm<'static> =
    Storm { nodes: &ALL, loses_log: true, has_wrong_flags: false, replaces: false, takes_over: false };

impl World<'_> {
    pub(super) fn storm(&mut self, storm: Storm<'_>) -> Result<(), String> {
        self.weather = Weather { is_stormy: true, loses_log: storm.loses_log };
        for _ in 0..self.random.random_range(5..35) {
            self.strike(storm)?;
            let longest = if self.random.random() { 500 } else { 6_000 };
            let pause = self.random.random_range(0..longest);
            self.run_for(pause)?;
        }
        self.weather = Weather::default();
        Ok(())
    }

    fn strike(&mut self, storm: Storm<'_>) -> Result<(), String> {
        let node = storm.nodes[self.random.random_range(0..storm.nodes.len())];
        match self.random.random_range(0..32) {
            0..4 => self.kill(node),
            4 => ALL.into_iter().for_each(|node| self.kill(node)),
            5 => self.freeze(node, true),
            6 => self.trim_log(),
            7 => self.damage_label(),
            8 | 9 if !self.sites[self.home].is_lost() => self.shelf.log = Some(self.back_up_log()),
            10 if storm.loses_log => self.lose_log(),
            11 | 12 if storm.loses_log => {
                self.shelf.log.clone().map_or(Ok(()), |backup| self.restore_log(&backup))?;
            }
            13 | 14 => _ = self.sell_alone(node)?,
            15 => _ = self.erase(node)?,
            16..19 if storm.takes_over => self.take_over_carelessly(node)?,
            19 | 20 if storm.replaces => self.replace_directory(node),
            21 if storm.replaces => self.bring_back_directory(),
            22 if storm.replaces => self.shelf.backup = Some(self.directories[node].copy("backup")),
            23..26 if storm.has_wrong_flags => {
                let site = self.random.random_range(0..self.sites.len());
                self.start(node, site);
            }
            _ => {
                self.freeze(node, false);
                self.start(node, self.home);
            }
        }
        Ok(())
    }

    pub(super) fn damage_label(&mut self) {
        let older = self.shelf.log.clone().filter(|_| self.random.random());
        self.reset_label(older.as_ref());
    }

    /// Takes over while the other nodes may still run, and then tries to sell.
    fn take_over_carelessly(&mut self, node: usize) -> Result<(), String> {
        self.kill(node);
        if self.random.random_bool(0.7) {
            ALL.into_iter().for_each(|node| self.kill(node));
        }
        _ = self.take_over(node, false)?;
        self.sell_alone(node).map(drop)
    }

    /// Gives a node an empty directory, a copy or an older backup, perhaps with a new name. The last node never gets an
    /// empty one, so that something is left.
    pub(super) fn replace_directory(&mut self, node: usize) {
        self.kill(node);
        let name = match self.random.random_bool(0.3) {
            true => format!("n{}", self.messages.new_number()),
            false => self.directories[node].name.clone(),
        };
        let source = &self.directories[self.random.random_range(0..NODES)];
        let source = self.shelf.backup.as_ref().filter(|_| self.random.random_bool(0.3)).unwrap_or(source);
        let new = if self.random.random_bool(0.4) { Directory::empty(&name) } else { source.copy(&name) };
        if new.is_new() && node == NODES - 1 {
            return;
        }

        self.note(node, format_args!("is replaced by {name}, which has {} events", new.events.len()));
        let old = std::mem::replace(&mut self.directories[node], new);
        self.shelf.replaced = Some((node, old));
        self.has_lost_seat = true;
    }

    /// Lets a replaced directory return. The others may have retired its seat meanwhile.
    fn bring_back_directory(&mut self) {
        let Some((node, mut old)) = self.shelf.replaced.take() else { return };
        self.kill(node);
        self.note(node, format_args!("gets back the directory of {}", old.name));
        old.is_replaced |= self.directories.iter().any(|directory| !directory.lists(&old));
        self.directories[node] = old;
        self.has_lost_seat = true;
    }
}
