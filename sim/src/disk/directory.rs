//! The entries of the directory, as the operating system lists them and as a power loss leaves them.

use std::collections::BTreeMap;
use std::sync::Arc;

/// The identity of a file, independent of its name.
pub(crate) type Inode = u64;

/// The directory of the simulated disk.
#[derive(Clone, Debug, Default)]
pub(crate) struct Directory {
    listed: BTreeMap<Arc<str>, Inode>,
    synced: BTreeMap<Arc<str>, Inode>,
    unsynced: Vec<(u64, EntryChange)>,
}

/// One entry operation that a power loss may keep or lose.
#[derive(Clone, Debug)]
enum EntryChange {
    Create { name: Arc<str>, inode: Inode },
    Rename { from: Arc<str>, to: Arc<str>, inode: Inode },
    Remove { name: Arc<str> },
}

impl Directory {
    /// Adds an entry. The caller has checked that the name is free.
    pub(crate) fn create(&mut self, name: &str, inode: Inode, stamp: u64) {
        self.change(stamp, EntryChange::Create { name: name.into(), inode });
    }

    /// Renames an entry and replaces an existing entry `to`. Returns whether `from` existed.
    pub(crate) fn rename(&mut self, from: &str, to: &str, stamp: u64) -> bool {
        let Some(inode) = self.inode(from) else { return false };
        if from != to {
            self.change(stamp, EntryChange::Rename { from: from.into(), to: to.into(), inode });
        }
        true
    }

    /// Removes an entry. Returns whether it existed.
    pub(crate) fn remove(&mut self, name: &str, stamp: u64) -> bool {
        let exists = self.inode(name).is_some();
        if exists {
            self.change(stamp, EntryChange::Remove { name: name.into() });
        }
        exists
    }

    /// Makes every entry operation durable.
    pub(crate) fn sync(&mut self) {
        self.fail_sync(usize::MAX);
    }

    /// Simulates a failed directory sync. The first `durable` operations become durable. The others stay
    /// unsynced, as in a journaling file system whose transaction did not commit.
    pub(crate) fn fail_sync(&mut self, durable: usize) {
        for (_, change) in self.unsynced.drain(..durable.min(self.unsynced.len())) {
            change.apply(&mut self.synced);
        }
    }

    /// Returns the entries after a power loss. `keep` chooses the surviving unsynced operations by their
    /// stamps.
    pub(crate) fn after_power_loss(self: &Arc<Self>, mut keep: impl FnMut(u64) -> bool) -> Arc<Self> {
        if self.unsynced.is_empty() {
            return Arc::clone(self);
        }
        let mut synced = self.synced.clone();
        for (stamp, change) in &self.unsynced {
            if keep(*stamp) {
                change.apply(&mut synced);
            }
        }
        Arc::new(Self { listed: synced.clone(), synced, unsynced: Vec::new() })
    }

    /// Returns the file with this name.
    pub(crate) fn inode(&self, name: &str) -> Option<Inode> {
        self.listed.get(name).copied()
    }

    /// Returns every listed entry, ordered by name.
    pub(crate) fn entries(&self) -> impl Iterator<Item = (&str, Inode)> {
        self.listed.iter().map(|(name, inode)| (&**name, *inode))
    }

    /// Returns the stamps of the unsynced operations in ascending order.
    pub(crate) fn stamps(&self) -> impl Iterator<Item = u64> {
        self.unsynced.iter().map(|(stamp, _)| *stamp)
    }

    /// Returns every file that an entry refers to, or may refer to after a power loss.
    pub(crate) fn reachable(&self) -> impl Iterator<Item = Inode> {
        let unsynced = self.unsynced.iter().filter_map(|(_, change)| change.inode());
        self.listed.values().copied().chain(self.synced.values().copied()).chain(unsynced)
    }

    /// Hashes the durable entries and the unsynced operations.
    pub(crate) fn hash_unsynced(&self, hasher: &mut impl std::hash::Hasher) {
        use std::hash::Hash;
        self.synced.keys().for_each(|name| name.hash(hasher));
        self.unsynced.iter().for_each(|(_, change)| change.hash_names(hasher));
    }

    fn change(&mut self, stamp: u64, change: EntryChange) {
        change.apply(&mut self.listed);
        self.unsynced.push((stamp, change));
    }
}

impl EntryChange {
    fn apply(&self, entries: &mut BTreeMap<Arc<str>, Inode>) {
        match self {
            Self::Create { name, inode } => {
                entries.insert(Arc::clone(name), *inode);
            }
            Self::Rename { from, to, inode } => {
                // A rename is atomic even if the creation of `from` was lost: `to` then refers to the file.
                entries.remove(from);
                entries.insert(Arc::clone(to), *inode);
            }
            Self::Remove { name } => {
                entries.remove(name);
            }
        }
    }

    fn hash_names(&self, hasher: &mut impl std::hash::Hasher) {
        use std::hash::Hash;
        match self {
            Self::Create { name, .. } => (0u8, name).hash(hasher),
            Self::Rename { from, to, .. } => (1u8, from, to).hash(hasher),
            Self::Remove { name } => (2u8, name).hash(hasher),
        }
    }

    fn inode(&self) -> Option<Inode> {
        match self {
            Self::Create { inode, .. } | Self::Rename { inode, .. } => Some(*inode),
            Self::Remove { .. } => None,
        }
    }
}
