//! Runs each check of a bus only once for the same input.
//!
//! A new process sees only the files. Many crashes differ only in which bytes are synced, and recovery makes even more
//! of them equal. A check that is itself crashed always runs, because the unsynced bytes then matter.

use std::cell::{Cell, RefCell};
use std::collections::HashSet;

use super::BusScenario;
use super::check::BusPromise;
use crate::disk::SimDisk;
use crate::journal::explorer::{Application, Promises};

pub(super) struct CheckedOnce<'a> {
    scenario: &'a BusScenario,
    /// The files and the number of promises of each checked recovery.
    recoveries: RefCell<HashSet<(u64, usize)>>,
    /// The files and the expected positions of each checked restart.
    restarts: RefCell<HashSet<(u64, Vec<Option<u64>>)>>,
    /// The number of recoveries that have really run.
    pub(super) openings: Cell<u64>,
}

impl<'a> CheckedOnce<'a> {
    pub(super) fn new(scenario: &'a BusScenario) -> Self {
        Self {
            scenario,
            recoveries: RefCell::default(),
            restarts: RefCell::default(),
            openings: Cell::new(0),
        }
    }
}

impl Application for CheckedOnce<'_> {
    type Promise = BusPromise;

    fn run(&self, disk: SimDisk, promises: &mut Promises<BusPromise>) {
        self.scenario.run(disk, promises);
    }

    fn check(&self, disk: SimDisk, promised: &[BusPromise]) -> Result<(), String> {
        let files = disk.digest_unless_crashed(|_| false);
        if files.is_some_and(|files| !self.recoveries.borrow_mut().insert((files, promised.len()))) {
            return Ok(());
        }
        self.openings.set(self.openings.get() + 1);
        let positions = self.scenario.check_recovery(&disk, promised)?;
        // Only an opening that finds a torn tail looks at the earlier copies.
        let files = disk.digest_unless_crashed(|name| name.contains(".torn-"));
        if files.is_some_and(|files| !self.restarts.borrow_mut().insert((files, positions.clone()))) {
            return Ok(());
        }
        self.scenario.check_restart(disk, positions)
    }
}
