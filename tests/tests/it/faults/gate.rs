//! A disk that blocks syncs of files while its gate is shut.

use std::io;
use std::sync::{Arc, Condvar, Mutex};

use strandline::Disk;
use strandline::disk::{DiskFile, DiskLayer};
use strandline_sim::disk::SimDisk;

/// A gate that blocks threads while it is shut. Clones share its state.
#[derive(Clone)]
pub(super) struct Gate(Arc<(Mutex<State>, Condvar)>);

struct State {
    shut: bool,
    waiting: usize,
}

impl Gate {
    pub(super) fn open() -> Self {
        Self(Arc::new((Mutex::new(State { shut: false, waiting: 0 }), Condvar::new())))
    }

    pub(super) fn shut(&self) {
        self.0.0.lock().unwrap().shut = true;
    }

    pub(super) fn release(&self) {
        self.0.0.lock().unwrap().shut = false;
        self.0.1.notify_all();
    }

    /// Blocks until another thread waits at the gate.
    pub(super) fn wait_for_arrival(&self) {
        let (state, changed) = &*self.0;
        let arrived = changed.wait_while(state.lock().unwrap(), |state| state.waiting == 0);
        drop(arrived.unwrap());
    }

    fn pass(&self) {
        let (state, changed) = &*self.0;
        let mut state = state.lock().unwrap();
        state.waiting += 1;
        changed.notify_all();
        let mut state = changed.wait_while(state, |state| state.shut).unwrap();
        state.waiting -= 1;
    }
}

/// A disk whose syncs of files pass through a [`Gate`].
pub(super) struct Gated {
    disk: SimDisk,
    gate: Gate,
}

impl Gated {
    pub(super) fn new(disk: SimDisk, gate: Gate) -> Self {
        Self { disk, gate }
    }
}

impl DiskLayer for Gated {
    fn below(&self) -> &dyn Disk {
        &self.disk
    }

    fn sync(&self, file: &DiskFile) -> io::Result<()> {
        self.gate.pass();
        self.disk.sync(file)
    }
}
