//! A store in a temporary directory, for one test of the suite.

use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};

use happenstance_core::StoreId;
use happenstance_testkit::{Capability, Fixture};
use tempfile::TempDir;

use crate::adapter::Store;
use crate::disk::Faults;
use crate::places::Place;

pub(crate) struct At<P> {
    /// Declared before the directory, so that it ends first.
    place: Mutex<P>,
    /// The number of handles so far.
    handles: AtomicUsize,
    id: StoreId,
    faults: Faults,
    _root: TempDir,
}

impl<P: Place> At<P> {
    pub(crate) fn new() -> Self {
        Self::with(Faults::default())
    }

    pub(crate) fn with(faults: Faults) -> Self {
        let root = TempDir::new().unwrap();
        let place = Mutex::new(P::start(root.path(), &faults));
        let id = StoreId::from_bytes(u128::from(strandline::random_seed()).to_le_bytes());
        Self { place, handles: AtomicUsize::new(0), id, faults, _root: root }
    }
}

impl<P: Place> Fixture for At<P> {
    type Store = Store;
    const SECOND_HANDLE: Capability = Capability::SUPPORTED;
    const REOPEN: Capability = Capability::SUPPORTED;
    const MID_BATCH_FAULT: Capability = P::MID_BATCH_FAULT;
    const READ_FAULT: Capability = Capability::SUPPORTED;
    const HELD_ABOVE_FRONTIER: Capability = Capability::declined("an acknowledged event is visible at once");
    const MAX_TAGS_PER_EVENT: Option<usize> = Some(P::TAGS_MAX);

    async fn connect(&self) -> Store {
        let handle = self.handles.fetch_add(1, Ordering::SeqCst);
        let events = self.place.lock().unwrap().connect(handle);
        Store { events, id: self.id, faults: self.faults.clone(), tags_max: P::TAGS_MAX }
    }

    async fn reopen(&self) {
        self.place.lock().unwrap().restart();
    }

    async fn arm_mid_batch_fault(&self, after: usize) {
        self.faults.fill_after(after);
    }

    async fn arm_read_fault(&self) {
        self.faults.fail_reads();
    }
}
