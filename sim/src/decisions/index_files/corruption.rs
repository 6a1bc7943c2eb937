//! Deletes, truncates, changes and replaces index files and summaries, whether or not their journal is open.

use std::io;
use std::rc::Rc;

use rand::RngExt as _;
use rand_chacha::ChaCha8Rng;
use strandline::{Access, Disk as _};
use strandline_core::storage::names::FileName;
use strandline_core::storage::side::SideFile;

use crate::disk::SimDisk;

#[derive(Clone)]
pub(in crate::decisions) struct Corrupter {
    /// Whether an index file may be bad in this run.
    pub(super) is_active: bool,
    /// The contents that any index file has had.
    earlier: Vec<Rc<[u8]>>,
}

impl Corrupter {
    pub(in crate::decisions) const fn new(is_active: bool) -> Self {
        Self { is_active, earlier: Vec::new() }
    }

    /// Corrupts one of these files, if there is any.
    pub(in crate::decisions) fn corrupt(&mut self, disk: &SimDisk, random: &mut ChaCha8Rng) {
        let files = side_files(disk, |_| true);
        if !self.is_active || files.is_empty() {
            return;
        }
        for (_, bytes) in &files {
            if !self.earlier.contains(bytes) {
                self.earlier.push(Rc::clone(bytes));
            }
        }
        let (name, bytes) = &files[random.random_range(0..files.len())];
        let other = &self.earlier[random.random_range(0..self.earlier.len())];
        let at = random.random_range(0..bytes.len().max(1));
        // A write that fails leaves a bad file too.
        _ = match random.random_range(0..8) {
            0 => disk.remove(name),
            1 => replace(disk, name, &bytes[..at]),
            2 | 3 => replace(disk, name, other),
            4 => {
                // Each block is valid in one of the two files.
                let mut mixed = bytes.to_vec();
                for (own, other) in mixed.iter_mut().zip(other.iter()).skip(at / 512 * 512) {
                    *own = *other;
                }
                replace(disk, name, &mixed)
            }
            _ => {
                _ = disk.flip_bit(name, at as u64, random.random_range(0..8));
                Ok(())
            }
        };
    }
}

/// Returns the names and the contents of the side files of some kinds, oldest first.
pub(super) fn side_files(disk: &SimDisk, is_wanted: fn(SideFile) -> bool) -> Vec<(String, Rc<[u8]>)> {
    let state = disk.state();
    let has_kind = |name: &str| matches!(FileName::of(name), FileName::Side(_, _, kind) if is_wanted(kind));
    state
        .files()
        .filter(|(name, _)| has_kind(name))
        .map(|(name, bytes)| (name.into(), bytes.into()))
        .collect()
}

/// Writes a file in place, so that its open handles see the change.
pub(super) fn replace(disk: &SimDisk, name: &str, bytes: &[u8]) -> io::Result<()> {
    let file = disk.open(name, Access::ReadWrite).or_else(|_| disk.create(name))?;
    disk.write_at(&file, 0, bytes)?;
    disk.set_len(&file, bytes.len() as u64)?;
    disk.sync(&file)?;
    disk.sync_directory()
}
