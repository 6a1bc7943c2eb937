//! The open journals of one directory.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use strandline::core::directory::Accepts;
use strandline::tools::others_if_absent;
use strandline::{Config, Directory, EventJournal, Seq, Verify};

use crate::failure::{Failure, Kind};

/// Killed processes never close a journal, so only this many are remembered.
const PROCESSES_MAX: usize = 64;

pub struct Journals {
    /// The directory and its open journals. `None` after closing.
    all: Mutex<Option<(Directory, BTreeMap<String, Entry>)>>,
    settings: Settings,
}

/// The settings of an owner, which apply to all its journals.
pub struct Settings {
    pub verify: Verify,
    pub index_cache_bytes: Option<usize>,
}

/// One opening of a journal.
pub struct Open {
    pub journal: EventJournal,
    pub id: u64,
}

struct Entry {
    /// Each running call has a clone.
    open: Arc<Open>,
    processes: BTreeSet<u64>,
    used: Instant,
}

pub enum Found {
    Open(Arc<Open>),
    /// The journal does not exist, but these do.
    Absent(Vec<String>),
}

/// Returns the value of the argument `verify`, which Python has checked.
pub fn verify_of(text: &str) -> Verify {
    match text {
        "quick" => Verify::Quick,
        "tail" => Verify::Tail,
        _ => Verify::All,
    }
}

pub fn check_first(name: &str, first: Seq) -> Result<(), Failure> {
    if first == Seq::ZERO {
        return Err(Kind::ValueError.with(format!(
            "name: the journal {name} begins with event 0, which `after=0` would skip; use it from Rust"
        )));
    }
    Ok(())
}

pub fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Returns how many file descriptors the journals may use, and how many the guests. The rest is the application's.
pub fn descriptors_max() -> usize {
    #[cfg(unix)]
    let limit = rustix::process::getrlimit(rustix::process::Resource::Nofile).current;
    #[cfg(not(unix))]
    let limit = None::<u64>;
    limit.map_or(4_096, |limit| (limit / 4).clamp(8, 4_096) as usize)
}

impl Journals {
    pub fn new(directory: Directory, settings: Settings) -> Self {
        Self { all: Mutex::new(Some((directory, BTreeMap::new()))), settings }
    }

    /// Finishes the accepted appends, and refuses all later calls. The result has the directory's lock.
    pub fn close(&self) -> Option<Directory> {
        let (directory, _journals) = locked(&self.all).take()?;
        Some(directory)
    }

    /// Closes a journal, unless another process still uses it.
    pub fn release(&self, name: &str, process: u64) {
        if let Some((_, journals)) = &mut *locked(&self.all) {
            _ = journals.get_mut(name).map(|entry| entry.processes.remove(&process));
            // This includes journals that were in a call when they were released.
            journals.retain(|_, entry| !entry.processes.is_empty() || !entry.is_idle());
        }
    }

    /// Opens a journal at its first use. Also opens it again after it has stopped, because no guest could.
    pub fn get(&self, name: &str, process: u64, creates: Option<bool>) -> Result<Found, Failure> {
        let mut all = locked(&self.all);
        let (directory, journals) = all.as_mut().ok_or_else(|| Kind::OwnerLeft.with(""))?;
        if let Some(entry) = journals.get_mut(name).filter(|entry| entry.open.journal.poisoned().is_none()) {
            entry.processes.insert(if entry.processes.len() < PROCESSES_MAX { process } else { 0 });
            entry.used = Instant::now();
            return Ok(Found::Open(Arc::clone(&entry.open)));
        }
        journals.remove(name);
        if creates != Some(true)
            && let Some(others) = others_if_absent(directory.disk(), name)
            && (creates.is_some() || !others.is_empty())
        {
            return Ok(Found::Absent(others.iter().map(ToString::to_string).collect()));
        }
        while journals.len() >= descriptors_max() / 2
            && let Some((oldest, _)) =
                journals.iter().filter(|(_, it)| it.is_idle()).min_by_key(|(_, it)| it.used)
        {
            journals.remove(&oldest.clone());
        }
        let config = Config { index_events: true, verify: self.settings.verify, ..Config::default() };
        let (journal, _) = EventJournal::open_as_stored(directory, name, config, Accepts::Nothing)?;
        check_first(name, journal.first())?;
        if let Some(bytes) = self.settings.index_cache_bytes {
            journal.set_index_cache_bytes(bytes);
        }
        let open = Arc::new(Open { journal, id: strandline::random_seed() });
        journals.insert(
            name.into(),
            Entry { open: Arc::clone(&open), processes: [process].into(), used: Instant::now() },
        );
        Ok(Found::Open(open))
    }
}

impl Entry {
    fn is_idle(&self) -> bool {
        Arc::strong_count(&self.open) == 1
    }
}

impl Drop for Entry {
    fn drop(&mut self) {
        // Each append has its own answer, so an error here would add nothing.
        _ = self.open.journal.close();
    }
}
