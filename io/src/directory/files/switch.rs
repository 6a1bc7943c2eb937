//! Performs a [`Switch`], and shows a directory as it will be after one.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::time::SystemTime;

use strandline_core::base::{IoFailure, IoOperation};
use strandline_core::directory::copy::Switch;
use strandline_core::storage::names::{self, FileName};

use crate::directory::files::listing::ListingError;
use crate::disk::failure::failed;
use crate::disk::layer::DiskLayer;
use crate::disk::whole_file::{if_found, read_whole, replace_whole, sync_directory};
use crate::disk::{Access, Disk, DiskFile, Entry, Named};

/// Returns the switch that a crash has interrupted, or that is running.
pub(crate) fn pending_switch(disk: &dyn Disk) -> Result<Option<Switch>, ListingError> {
    let Some(bytes) = read_whole(disk, names::SWITCH, Switch::FILE_BYTES_MAX)? else { return Ok(None) };
    let exists = |file: &str| !matches!(if_found(disk.open(file, Access::Read)), Ok(None));
    match Switch::decode(&bytes) {
        Some(switch) if switch.has_manifests(exists) => Ok(Some(switch)),
        _ => Err(ListingError::CorruptSwitch),
    }
}

/// Completes an interrupted switch, and returns whether it was to fill an empty directory. The caller must be
/// the only writer.
pub(crate) fn finish_switch(disk: &dyn Disk) -> Result<bool, ListingError> {
    let Some(switch) = pending_switch(disk)? else { return Ok(false) };
    // After a process kill, the stored switch may not be durable yet.
    sync_directory(disk)?;
    apply(disk, &switch)?;
    Ok(switch.name_after(names::FILLING).is_none())
}

/// Completes an interrupted switch, but leaves [`Switch::unused`] in its place. The caller must be the only
/// writer.
pub(crate) fn finish_unused(disk: &dyn Disk, switch: &Switch) -> Result<(), IoFailure> {
    sync_directory(disk)?;
    change_names(disk, switch)?;
    replace_whole(disk, names::SWITCH, &Switch::unused().encode())
}

fn change_names(disk: &dyn Disk, switch: &Switch) -> Result<(), IoFailure> {
    for (file, to) in switch.changes() {
        match to {
            Some(to) => if_found(disk.rename(file, to)).map_err(failed(IoOperation::Rename))?,
            None => if_found(disk.remove(file)).map_err(failed(IoOperation::Remove))?,
        };
    }
    sync_directory(disk)
}

fn apply(disk: &dyn Disk, switch: &Switch) -> Result<(), IoFailure> {
    change_names(disk, switch)?;
    disk.remove(names::SWITCH).map_err(failed(IoOperation::Remove))?;
    sync_directory(disk)
}

/// The new files of a directory before their switch. It is a disk that has only these files.
#[derive(Clone)]
pub(crate) struct Staging(pub(crate) Arc<dyn Disk>);

fn staged(name: &str) -> String {
    FileName::Staged(name).to_string()
}

impl Staging {
    /// Removes all new files, unless a stored switch needs them.
    pub(crate) fn clear(&self) -> Result<(), IoFailure> {
        let entries = Disk::list(self).map_err(failed(IoOperation::List))?;
        if entries.is_empty() {
            return Ok(());
        }

        let unused = Switch::unused().encode();
        let stored = read_whole(&*self.0, names::SWITCH, unused.len() as u64 + 1)?;
        let switch_needs_files = stored.is_some_and(|stored| stored != unused);
        if switch_needs_files {
            return Ok(());
        }

        for entry in &entries {
            Disk::remove(self, &entry.name).map_err(failed(IoOperation::Remove))?;
        }
        Ok(())
    }

    /// Adds the renaming of all new files to a switch.
    pub(crate) fn add_to(&self, switch: &mut Switch) -> Result<(), IoFailure> {
        for entry in Disk::list(self).map_err(failed(IoOperation::List))? {
            switch.add(staged(&entry.name), Some(entry.name));
        }
        Ok(())
    }

    /// Stores and performs a switch. The contents of the new files must be durable.
    pub(crate) fn commit(&self, switch: &Switch) -> Result<(), IoFailure> {
        sync_directory(&*self.0)?;
        replace_whole(&*self.0, names::SWITCH, &switch.encode())?;
        apply(&*self.0, switch)
    }
}

impl DiskLayer for Staging {
    fn below(&self) -> &dyn Disk {
        &*self.0
    }

    fn list(&self) -> io::Result<Vec<Entry>> {
        let unstaged = |entry: Entry| match FileName::of(&entry.name) {
            file @ FileName::Staged(name) if entry.is_file && file.is_copied() => {
                Some(Entry { name: name.into(), ..entry })
            }
            _ => None,
        };
        Ok(self.0.list()?.into_iter().filter_map(unstaged).collect())
    }

    fn create(&self, name: &str) -> io::Result<DiskFile> {
        self.0.create(&staged(name))
    }

    fn open(&self, name: &str, access: Access) -> io::Result<DiskFile> {
        self.0.open(&staged(name), access)
    }

    fn look_up(&self, name: &str, file: &DiskFile) -> io::Result<Option<Named>> {
        self.0.look_up(&staged(name), file)
    }

    fn modified(&self, name: &str) -> Option<SystemTime> {
        self.0.modified(&staged(name))
    }

    fn set_modified(&self, name: &str, time: SystemTime) -> io::Result<()> {
        self.0.set_modified(&staged(name), time)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.0.rename(&staged(from), &staged(to))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.0.remove(&staged(name))
    }
}

/// A directory for readers, as it is after a switch that may not be complete yet.
pub(crate) struct Switched {
    disk: Arc<dyn Disk>,
    switch: Switch,
    /// The name before the switch for each new name.
    before: BTreeMap<String, String>,
}

impl Switched {
    pub(crate) fn new(disk: Arc<dyn Disk>, switch: Switch) -> Self {
        let before = switch.changes().filter_map(|(file, to)| Some((to?.into(), file.into()))).collect();
        Self { disk, switch, before }
    }
}

impl DiskLayer for Switched {
    fn below(&self) -> &dyn Disk {
        &*self.disk
    }

    fn list(&self) -> io::Result<Vec<Entry>> {
        let mut entries = BTreeMap::new();
        for entry in self.disk.list()? {
            let Some(name) = self.switch.name_after(&entry.name).map(str::to_string) else { continue };
            if name != entry.name || !entries.contains_key(&name) {
                entries.insert(name.clone(), Entry { name, ..entry });
            }
        }
        Ok(entries.into_values().collect())
    }

    fn open(&self, name: &str, access: Access) -> io::Result<DiskFile> {
        if self.switch.name_after(name) != Some(name) {
            return Err(ErrorKind::NotFound.into());
        }
        // The file still has its earlier name, unless the switch has already renamed it.
        if let Some(before) = self.before.get(name)
            && let Some(file) = if_found(self.disk.open(before, access))?
        {
            return Ok(file);
        }
        self.disk.open(name, access)
    }

    fn modified(&self, name: &str) -> Option<SystemTime> {
        let before = self.before.get(name).and_then(|before| self.disk.modified(before));
        before.or_else(|| self.disk.modified(name))
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::directory::inspect::as_opened::open_to_read;

    #[test]
    fn a_switch_without_its_manifest_is_refused_and_removes_nothing() {
        let root = tempfile::tempdir().unwrap();
        let (path, old) = (|file: &str| root.path().join(file), "a-00000000000000000001.seg");
        let mut switch = Switch::default();
        switch.add(staged("a.manifest"), Some("a.manifest".into()));
        switch.add(old.into(), None);
        fs::write(path(names::SWITCH), switch.encode()).unwrap();
        fs::write(path(old), "").unwrap();
        assert!(open_to_read(root.path()).is_err_and(|error| error.to_string().contains("missing file")));
        assert!(crate::Directory::open(root.path()).is_err() && path(old).exists());
        for manifest in [&staged("a.manifest"), "a.manifest"] {
            fs::write(path(manifest), "").unwrap();
            assert!(open_to_read(root.path()).is_ok(), "{manifest}");
            fs::remove_file(path(manifest)).unwrap();
        }
    }
}
