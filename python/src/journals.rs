//! The open journals of one directory.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use strandline::core::directory::Accepts;
use strandline::tools::others_if_absent;
use strandline::{Config, Directory, EventJournal, Seq, Verify};

use crate::failure::{Failure, Kind};
use crate::request::NEVER_ERASED;

/// Killed processes never close a journal, so it remembers only this many of its processes.
const PROCESSES_MAX: usize = 64;

pub struct Journals {
    /// The directory and its open journals. `None` after closing.
    all: Mutex<Option<(Directory, BTreeMap<String, JournalEntry>)>>,
    settings: Settings,
    /// The journals in which corruption was found, until the owner logs them.
    corrupt: Mutex<Vec<String>>,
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
    /// The id of the newest erasure. It cannot change while the directory is locked.
    pub erasure: u64,
}

struct JournalEntry {
    /// Each running call has a clone.
    open: Arc<Open>,
    processes: BTreeSet<u64>,
    used: Instant,
    is_reported: bool,
}

pub enum Lookup {
    Open(Arc<Open>),
    /// The journal does not exist, but these do.
    Absent(Vec<String>),
}

/// What to do about a journal that does not exist.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum IfAbsent {
    Create,
    /// Creates it only if the directory has no other journal.
    CreateFirst,
    /// Returns [`Lookup::Absent`].
    Report,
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

/// Returns how many file descriptors the journals may use. The guests may use as many again.
pub fn descriptors_max() -> usize {
    #[cfg(unix)]
    let limit = rustix::process::getrlimit(rustix::process::Resource::Nofile).current;
    #[cfg(not(unix))]
    let limit = None::<u64>;
    limit.map_or(4_096, |limit| (limit / 4).clamp(8, 4_096) as usize)
}

impl Journals {
    pub fn new(directory: Directory, settings: Settings) -> Self {
        Self { all: Mutex::new(Some((directory, BTreeMap::new()))), settings, corrupt: Mutex::default() }
    }

    /// Returns each journal once after corruption was found in it.
    pub fn take_corrupt(&self) -> Vec<String> {
        std::mem::take(&mut locked(&self.corrupt))
    }

    fn note_corruption(&self, name: &str, entry: &mut JournalEntry) {
        if !entry.is_reported && entry.open.journal.has_found_corruption() {
            entry.is_reported = true;
            locked(&self.corrupt).push(name.into());
        }
    }

    /// Finishes the accepted appends, and refuses all later calls. The result has the directory's lock.
    pub fn close(&self) -> Option<Directory> {
        let (directory, mut journals) = locked(&self.all).take()?;
        for (name, entry) in &mut journals {
            self.note_corruption(name, entry);
        }
        Some(directory)
    }

    /// Closes a journal, unless another process still uses it.
    pub fn release(&self, name: &str, process: u64) {
        if let Some((_, journals)) = &mut *locked(&self.all) {
            if let Some(entry) = journals.get_mut(name) {
                entry.processes.remove(&process);
                self.note_corruption(name, entry);
            }
            // This includes journals that were in a call when they were released.
            journals.retain(|_, entry| !entry.processes.is_empty() || !entry.is_idle());
        }
    }

    /// Opens a journal at its first use. Also reopens a poisoned one, because a guest cannot do that.
    pub fn get(&self, name: &str, process: u64, if_absent: IfAbsent) -> Result<Lookup, Failure> {
        let mut all = locked(&self.all);
        let (directory, journals) = all.as_mut().ok_or_else(|| Kind::OwnerLeft.with(""))?;
        if let Some(entry) = journals.get_mut(name)
            && entry.open.journal.poisoned().is_none()
        {
            let remembered = if entry.processes.len() < PROCESSES_MAX { process } else { 0 };
            entry.processes.insert(remembered);
            entry.used = Instant::now();
            self.note_corruption(name, entry);
            return Ok(Lookup::Open(Arc::clone(&entry.open)));
        }

        journals.remove(name);
        if if_absent != IfAbsent::Create
            && let Some(others) = others_if_absent(directory.disk(), name)
            && (if_absent == IfAbsent::Report || !others.is_empty())
        {
            return Ok(Lookup::Absent(others.iter().map(ToString::to_string).collect()));
        }

        make_room(journals);
        let config = Config { index_events: true, verify: self.settings.verify, ..Config::default() };
        let (journal, _) = EventJournal::open_as_stored(directory, name, config, Accepts::Nothing)?;
        check_first(name, journal.first())?;
        if let Some(bytes) = self.settings.index_cache_bytes {
            journal.set_index_cache_bytes(bytes);
        }
        let erasure = journal.view().erasure_id().unwrap_or(NEVER_ERASED);
        let open = Arc::new(Open { journal, id: strandline::random_seed(), erasure });
        let entry = JournalEntry {
            open: Arc::clone(&open),
            processes: [process].into(),
            used: Instant::now(),
            is_reported: false,
        };
        journals.insert(name.into(), entry);
        Ok(Lookup::Open(open))
    }
}

/// Closes idle journals, the least recently used first, until there are file descriptors for another one.
fn make_room(journals: &mut BTreeMap<String, JournalEntry>) {
    while journals.len() >= descriptors_max() / 2 {
        let idle = journals.iter().filter(|(_, entry)| entry.is_idle());
        let Some((oldest, _)) = idle.min_by_key(|(_, entry)| entry.used) else { return };
        journals.remove(&oldest.clone());
    }
}

impl JournalEntry {
    fn is_idle(&self) -> bool {
        Arc::strong_count(&self.open) == 1
    }
}

impl Drop for JournalEntry {
    fn drop(&mut self) {
        // Each append has its own answer, so an error here would add nothing.
        _ = self.open.journal.close();
    }
}
