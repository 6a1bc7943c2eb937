//! The whole state of a simulated disk at one moment, and the effect of a power loss on it.

use std::collections::hash_map::DefaultHasher;
use std::hash::{Hash, Hasher};
use std::ops::Range;
use std::sync::Arc;

use strandline::core::storage::names::is_removed_name;
use strandline::disk::Entry;

use super::Survivors;
use super::directory::{Directory, Inode};
use super::file::{Derived, FileState, Landing};

/// The number of stamps that one call may use. A stamp is the position of a change in the order of all
/// changes. A write can need two: for the new length and for the sector.
const STAMPS_PER_CHANGE: u64 = 2;

/// Returns the part that a reader sees of the file with this name and these bytes, or `None` if it sees all.
type Visible = fn(&str, &[u8]) -> Option<Vec<u8>>;

pub(crate) const WINDOWS: &str = "Windows";

/// Returns the system whose rules the disks of a run have. It is Windows for every fifth seed, because other
/// choices depend on the seed's remainders by powers of 2 and 3.
pub(crate) const fn system_of(seed: u64) -> &'static str {
    if seed % 5 == 3 { WINDOWS } else { "Unix" }
}

/// The state of a disk at one moment: every file and entry, as reads show them and as a power loss would
/// leave them. Cloning is cheap, because clones share each file until one of them changes it.
#[derive(Clone, Debug)]
pub struct DiskState {
    sector_bytes: usize,
    is_like_windows: bool,
    /// Every file in the order of its inode. Removed files stay, because a handle may still be open.
    files: Vec<(Inode, Arc<FileState>)>,
    directory: Arc<Directory>,
    next_inode: Inode,
    next_stamp: u64,
    listing_version: u64,
    capacity: Option<u64>,
    /// Whether a planned fault has stopped a write early.
    has_torn: bool,
    /// The number of writes since the last power loss that reported success but were lost or misdirected.
    /// Reads do not show this yet, because they return the cache.
    lies: u32,
    /// The number of such writes before the last power loss, whose damage reads now show. `forget_lies`
    /// reduces this number.
    exposed_lies: u32,
}

impl DiskState {
    /// Creates an empty directory on a disk with sectors of `sector_bytes` bytes. It has the rules of ext4.
    ///
    /// # Panics
    /// If `sector_bytes` is zero.
    #[must_use]
    pub fn new(sector_bytes: usize) -> Self {
        assert!(sector_bytes > 0, "a sector has at least one byte");
        Self {
            sector_bytes,
            is_like_windows: false,
            files: Vec::new(),
            directory: Arc::default(),
            next_inode: 1,
            next_stamp: 0,
            listing_version: 0,
            capacity: None,
            has_torn: false,
            lies: 0,
            exposed_lies: 0,
        }
    }

    /// Creates the empty disk of a run. It has the rules of the seed's [system](system_of). Unix has ext4.
    pub(crate) fn of_seed(seed: u64, sector_bytes: usize) -> Self {
        let empty = Self::new(sector_bytes);
        if system_of(seed) == WINDOWS { empty.like_windows() } else { empty }
    }

    pub(super) fn like_windows(self) -> Self {
        Self { is_like_windows: true, ..self }
    }

    pub(super) const fn is_like_windows(&self) -> bool {
        self.is_like_windows
    }

    /// Returns the disk after a power loss. It has no unsynced changes.
    #[must_use]
    pub fn power_loss(&self, survivors: Survivors) -> Self {
        let stamps = self.unsynced_stamps();
        let kept = |stamp: &u64| survivors.keeps(stamps.partition_point(|other| other < stamp));
        let mut in_order = true;
        let directory = self.directory.after_power_loss(|stamp| {
            let keep = in_order && kept(&stamp);
            in_order = keep || !survivors.orders_directory();
            keep
        });
        let listed: Vec<Inode> = directory.entries().map(|(_, inode)| inode).collect();
        let files = self.files.iter().filter(|(inode, _)| listed.contains(inode));
        let files = files.map(|(inode, file)| (*inode, file.survivor(|stamp| kept(&stamp)))).collect();
        let exposed_lies = self.exposed_lies + self.lies;
        Self { files, directory, lies: 0, exposed_lies, ..*self }
    }

    /// Flips one bit of a file, in the cache and on the platter. Returns whether the file has a byte at
    /// `offset`.
    pub fn flip_bit(&mut self, name: &str, offset: u64, bit: u8) -> bool {
        let Some(inode) = self.directory.inode(name) else { return false };
        let file = self.file_mut(inode);
        file.flip_bit(offset, bit);
        offset < file.len()
    }

    /// Returns whether a [`Fault::Short`](super::Fault::Short) has stopped a write early. The caller then
    /// writes the rest with a second call. If both calls change the same sector, a power loss can undo only
    /// the second change.
    #[must_use]
    pub const fn has_torn(&self) -> bool {
        self.has_torn
    }

    /// Returns whether a write was lost or misdirected ([`Fault::LostWrite`](super::Fault::LostWrite),
    /// [`Fault::MisdirectedWrite`](super::Fault::MisdirectedWrite)). A power loss can then lose synced bytes.
    #[must_use]
    pub const fn has_lied(&self) -> bool {
        self.lies + self.exposed_lies > 0
    }

    pub(crate) const fn exposed_lies(&self) -> u32 {
        self.exposed_lies
    }

    /// Returns the number of unsynced changes, from which [`Survivors`] choose.
    #[must_use]
    pub fn unsynced(&self) -> usize {
        let files = self.files.iter().map(|(_, file)| file.stamps().count()).sum::<usize>();
        files + self.directory.stamps().count()
    }

    /// Returns whether a power loss would leave the disk unchanged. The result can be false even if there are
    /// no unsynced changes, because a failed sync marks pages clean that never reached the platter.
    #[must_use]
    pub fn is_durable(&self) -> bool {
        self.unsynced() == 0 && self.files.iter().all(|(_, file)| file.is_durable())
    }

    /// Returns the names and contents of all files, ordered by name, as reads show them.
    pub fn files(&self) -> impl Iterator<Item = (&str, &[u8])> {
        let listed = self.directory.entries().filter(|(name, _)| !is_removed_name(name));
        listed.filter_map(|(name, inode)| Some((name, self.find(inode)?.bytes())))
    }

    /// Returns the removed files that Windows still keeps under hidden names.
    pub(crate) fn hidden_files(&self) -> impl Iterator<Item = (&str, &[u8])> {
        let hidden = self.directory.entries().filter(|(name, _)| is_removed_name(name));
        hidden.filter_map(|(name, inode)| Some((name, self.find(inode)?.bytes())))
    }

    /// Returns the contents of one file, as reads show them.
    #[must_use]
    pub fn file(&self, name: &str) -> Option<&[u8]> {
        self.find(self.directory.inode(name)?).map(FileState::bytes)
    }

    /// Returns the space in use, in bytes.
    #[must_use]
    pub fn allocated_bytes(&self) -> u64 {
        let listed = self.directory.entries().filter_map(|(_, inode)| self.find(inode));
        listed.map(FileState::allocated_bytes).sum()
    }

    /// Returns a hash of everything that can affect later reads. It is equal for disks that no reader can
    /// distinguish, even after another power loss. The hash differs between versions of the standard library.
    #[must_use]
    pub fn digest(&self) -> u64 {
        self.digest_with(None)
    }

    /// Works like [`digest`](Self::digest) for a reader that ignores some bytes.
    pub(crate) fn digest_with(&self, visible: Option<Visible>) -> u64 {
        let mut hasher = DefaultHasher::new();
        for (name, inode) in self.directory.entries() {
            name.hash(&mut hasher);
            let Some(file) = self.find(inode) else { continue };
            let seen = |file: &FileState| visible?(name, file.bytes());
            match seen(file) {
                Some(now) if file.is_durable() => now.hash(&mut hasher),
                Some(now) => {
                    let after_loss = [false, true].map(|keeps| seen(&file.after_power_loss(|_| keeps)));
                    (now, after_loss).hash(&mut hasher);
                }
                None => file.hash_state(&mut hasher),
            }
        }
        if self.unsynced() > 0 {
            self.directory.hash_unsynced(&mut hasher);
            let listed: Vec<Inode> = self.directory.entries().map(|(_, inode)| inode).collect();
            for inode in self.directory.reachable().filter(|inode| !listed.contains(inode)) {
                self.find(inode).into_iter().for_each(|file| file.hash_state(&mut hasher));
            }
        }
        (self.capacity, self.has_torn, self.lies, self.exposed_lies).hash(&mut hasher);
        hasher.finish()
    }

    /// Returns a hash that is equal for disks that behave alike until the next power loss. It leaves out the contents
    /// of the files that are `unread`.
    pub(crate) fn running_digest(&self, unread: fn(&str) -> bool) -> u64 {
        let mut hasher = DefaultHasher::new();
        for (name, inode) in self.directory.entries() {
            let file = self.file_state(inode);
            let space = self.capacity.map(|_| file.allocated_bytes());
            (name, space, (!unread(name)).then(|| file.bytes())).hash(&mut hasher);
        }
        self.capacity.hash(&mut hasher);
        hasher.finish()
    }

    pub(super) fn set_capacity(&mut self, capacity: Option<u64>) {
        self.capacity = capacity;
    }

    pub(super) fn note_lie(&mut self) {
        self.lies += 1;
    }

    pub(super) fn forget_lies(&mut self, count: u32) {
        self.exposed_lies = self.exposed_lies.saturating_sub(count);
    }

    pub(super) fn note_torn(&mut self) {
        self.has_torn = true;
    }

    pub(crate) fn lift_limit(&mut self) {
        self.capacity = None;
    }

    pub(crate) fn is_limited(&self) -> bool {
        self.capacity.is_some()
    }

    pub(super) fn inode(&self, name: &str) -> Option<Inode> {
        self.directory.inode(name)
    }

    pub(super) fn entries(&self) -> impl Iterator<Item = Entry> {
        let entry = |(name, inode): (&str, Inode)| Entry {
            name: name.into(),
            len: self.file_state(inode).len(),
            is_file: true,
        };
        self.directory.entries().map(entry)
    }

    pub(super) const fn listing_version(&self) -> u64 {
        self.listing_version
    }

    pub(super) const fn next_stamp(&self) -> u64 {
        self.next_stamp
    }

    pub(super) fn create(&mut self, name: &str) -> Inode {
        let inode = self.next_inode;
        self.next_inode += 1;
        let stamp = self.stamp();
        self.directory_mut().create(name, inode, stamp);
        self.files.push((inode, Arc::new(FileState::new(self.sector_bytes))));
        inode
    }

    pub(super) fn rename(&mut self, from: &str, to: &str) -> bool {
        let stamp = self.stamp();
        self.directory_mut().rename(from, to, stamp)
    }

    pub(super) fn remove(&mut self, name: &str) -> bool {
        let stamp = self.stamp();
        self.directory_mut().remove(name, stamp)
    }

    pub(super) fn remove_file(&mut self, inode: Inode) {
        let name = self.directory.entries().find(|(_, of)| *of == inode).map(|(name, _)| name.to_owned());
        if let Some(name) = name {
            self.remove(&name);
        }
    }

    pub(super) fn sync_directory(&mut self) {
        if self.directory.stamps().next().is_some() {
            self.directory_mut().sync();
        }
    }

    /// Simulates a failed directory sync: only a prefix of the entry operations becomes durable.
    pub(super) fn fail_sync_directory(&mut self, survivors: Survivors) {
        let count = self.directory.stamps().count();
        let durable = (0..count).take_while(|&rank| survivors.keeps(rank)).count();
        self.directory_mut().fail_sync(durable);
    }

    pub(super) fn sync(&mut self, inode: Inode) {
        if self.file_state(inode).stamps().next().is_some() {
            self.file_mut(inode).sync();
        }
    }

    /// Simulates a failed sync: some changes become durable, and all pages are marked clean.
    pub(super) fn fail_sync(&mut self, inode: Inode, survivors: Survivors) {
        let keep = |rank| survivors.keeps(rank);
        if !self.is_like_windows {
            self.file_mut(inode).stick_new_sectors(keep);
        }
        self.file_mut(inode).fail_sync(keep);
    }

    pub(super) fn write_through(&mut self, inode: Inode, sectors: Range<usize>) {
        let stamp = self.stamp();
        self.file_mut(inode).write_through(sectors, stamp);
    }

    pub(super) fn set_modified(&mut self, inode: Inode, nanos: u64) {
        self.file_mut(inode).derived.modified = nanos.into();
    }

    pub(super) fn set_len(&mut self, inode: Inode, len: u64) {
        let stamp = self.stamp();
        self.listing_version += 1;
        self.file_mut(inode).set_len(len, stamp);
    }

    /// Writes bytes whose sectors survive together.
    pub(super) fn write_piece(&mut self, inode: Inode, offset: u64, piece: &[u8], landing: Landing) {
        if !piece.is_empty() {
            let stamp = self.stamp();
            self.listing_version += u64::from(offset + piece.len() as u64 > self.file_state(inode).len());
            self.file_mut(inode).write_piece(offset, piece, landing, stamp);
        }
    }

    pub(super) fn append_zeros(&mut self, inode: Inode, len: usize) {
        if len > 0 {
            let stamp = self.stamp();
            self.listing_version += 1;
            self.file_mut(inode).append_zeros(len, stamp);
        }
    }

    /// Returns the number of bytes from `offset` to the end of the sector with the last of `len` bytes.
    pub(super) fn to_sector_end(&self, offset: u64, len: usize) -> usize {
        let end = (offset + len as u64).next_multiple_of(self.sector_bytes as u64);
        usize::try_from(end - offset).expect("a write fits into memory")
    }

    /// Returns how many of `len` bytes at `offset` there is space for.
    pub(super) fn space_for(&self, inode: Inode, offset: u64, len: usize) -> usize {
        let Some(capacity) = self.capacity else { return len };
        let mut free = capacity.saturating_sub(self.allocated_bytes()) / self.sector_bytes as u64;
        let (file, mut fitting) = (self.file_state(inode), 0);
        while fitting < len {
            let Some(left) = free.checked_sub(file.needs_space(offset + fitting as u64).into()) else {
                break;
            };
            (free, fitting) = (left, self.to_sector_end(offset, fitting + 1));
        }
        fitting.min(len)
    }

    pub(super) fn file_state(&self, inode: Inode) -> &FileState {
        self.find(inode).expect("a handle of this disk")
    }

    fn find(&self, inode: Inode) -> Option<&FileState> {
        let at = self.files.binary_search_by_key(&inode, |(inode, _)| *inode).ok()?;
        self.files.get(at).map(|(_, file)| &**file)
    }

    fn directory_mut(&mut self) -> &mut Directory {
        self.listing_version += 1;
        Arc::make_mut(&mut self.directory)
    }

    fn file_mut(&mut self, inode: Inode) -> &mut FileState {
        let at = self.files.binary_search_by_key(&inode, |(inode, _)| *inode).ok();
        let file = at.and_then(|at| self.files.get_mut(at)).expect("a handle of this disk");
        let file = Arc::make_mut(&mut file.1);
        file.derived = Derived::default();
        file
    }

    fn stamp(&mut self) -> u64 {
        let stamp = self.next_stamp;
        self.next_stamp += STAMPS_PER_CHANGE;
        stamp
    }

    fn unsynced_stamps(&self) -> Vec<u64> {
        let files = self.files.iter().flat_map(|(_, file)| file.stamps());
        let mut stamps: Vec<u64> = files.chain(self.directory.stamps()).collect();
        stamps.sort_unstable();
        stamps
    }
}
