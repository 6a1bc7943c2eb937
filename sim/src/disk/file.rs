//! One file: its cache, its platter, and the unsynced changes between them.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::ops::Range;
use std::sync::{Arc, OnceLock};

use strandline::tools::SparseBytes;

use super::sector_set::SectorSet;
use super::space::Space;

/// A file of the simulated disk.
///
/// Reads return the cache. The platter is what remains after a power loss if no unsynced change survives.
/// `unsynced` lists, in order, the changes in the cache that might not have reached the platter. It stores a
/// whole sector for each write, because a page cache writes back pages and not the bytes of one call. A later
/// version of a sector therefore always includes the earlier ones.
#[derive(Clone, Debug)]
pub(crate) struct FileState {
    sector_bytes: usize,
    cache: SparseBytes,
    /// The cache of a large file in one piece, once a caller has requested it.
    whole: OnceLock<Arc<Vec<u8>>>,
    /// The disk clears this before each change.
    pub(super) derived: Derived,
    platter: Platter,
    unsynced: Vec<Unsynced>,
    allocated: Space,
    /// The sectors whose writes reach only the cache.
    stuck: SectorSet,
    /// Whether the last two unsynced changes are a run of zeros at the end of the file, and its length.
    ends_with_run: bool,
}

/// Results that are computed once, because thousands of crashes share an unchanged file.
#[derive(Clone, Debug, Default)]
pub(super) struct Derived {
    digest: OnceLock<u64>,
    /// The modification time in nanoseconds. Unless it is set, it is a hash of the bytes, so two copies that were
    /// continued differently have different times. It does not count as a difference between two states.
    pub(super) modified: OnceLock<u64>,
    /// The synced file after a power loss, if it differs.
    survivor: OnceLock<Option<Arc<FileState>>>,
}

/// The place on the platter where the sectors of a write end up. Only a planned fault misplaces them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Landing {
    /// The right place.
    Right,
    /// No place, although the write and the next sync report success.
    Lost,
    /// This many sectors after the right place.
    Shifted(u64),
}

/// One change that a power loss may keep or lose.
#[derive(Clone, Debug, Hash)]
struct Unsynced {
    /// The position in the order of all changes of the disk.
    stamp: u64,
    change: Change,
}

#[derive(Clone, Debug, Hash)]
enum Change {
    /// The file was extended to this length.
    Extend(u64),
    /// The file was truncated to this length.
    Truncate(u64),
    /// Whole sectors were written. They contain zeros after `bytes`.
    Sectors { sectors: Range<usize>, bytes: Arc<[u8]> },
}

/// The durable contents. `bytes` can be longer than the file, because a sector can reach the platter before
/// the length does. Reads show the bytes after `len` only once a longer length has reached the platter.
#[derive(Clone, Debug, Default, Hash)]
struct Platter {
    bytes: SparseBytes,
    len: u64,
}

impl FileState {
    /// Creates an empty file.
    pub(crate) fn new(sector_bytes: usize) -> Self {
        Self {
            sector_bytes,
            cache: SparseBytes::default(),
            whole: OnceLock::new(),
            derived: Derived::default(),
            platter: Platter::default(),
            unsynced: Vec::new(),
            allocated: Space::default(),
            stuck: SectorSet::default(),
            ends_with_run: false,
        }
    }

    /// Writes `piece` at `offset`. Its sectors survive together. If the file grows, its new length gets the
    /// position `stamp` in the order of all changes. The sectors get `stamp + 1`.
    pub(crate) fn write_piece(&mut self, offset: u64, piece: &[u8], landing: Landing, stamp: u64) {
        let start = position(offset);
        let end = start + piece.len();
        self.extend(end, stamp);
        self.cache.write(start, piece);
        let sectors = self.sectors(start..end);
        self.note_sectors(sectors.clone(), sectors.end * self.sector_bytes, landing, stamp + 1);
    }

    /// Appends a run of zeros, like a piece. It joins a run that directly precedes it.
    pub(crate) fn append_zeros(&mut self, len: usize, stamp: u64) {
        let start = self.cache.size();
        let sectors = self.sectors(start..start + len);
        if self.ends_with_run
            && let [.., length, run] = &mut self.unsynced[..]
            && let Change::Sectors { sectors: run, .. } = &mut run.change
        {
            (length.change, run.end) = (Change::Extend((start + len) as u64), sectors.end);
            self.whole.take();
            self.cache.resize(start + len);
            return self.allocated.take(sectors);
        }
        self.extend(start + len, stamp);
        self.note_sectors(sectors, start, Landing::Right, stamp + 1);
        self.ends_with_run = true;
    }

    /// Returns whether the last change is an unsynced run of zeros.
    pub(crate) const fn ends_with_run(&self) -> bool {
        self.ends_with_run
    }

    /// Sets the length. An extension is a hole, which takes up no space.
    pub(crate) fn set_len(&mut self, len: u64, stamp: u64) {
        let before = self.len();
        if len == before {
            return;
        }
        self.begin_change();
        self.cache.resize(position(len));
        let sectors = position(len).div_ceil(self.sector_bytes);
        self.allocated.truncate(sectors);
        self.stuck.remove(&(sectors..usize::MAX));
        let change = if len < before { Change::Truncate(len) } else { Change::Extend(len) };
        self.unsynced.push(Unsynced { stamp, change });
    }

    /// Applies every unsynced change to the platter.
    pub(crate) fn sync(&mut self) {
        self.ends_with_run = false;
        for unsynced in self.unsynced.drain(..) {
            self.platter.apply(&unsynced.change, self.sector_bytes);
        }
    }

    /// Simulates a failed sync. The sectors that `keep` chooses reach the platter. All pages are marked
    /// clean, so that no later sync writes the others. Lengths are metadata and stay unsynced.
    ///
    /// Sectors that were written after an unsynced truncate never reach the platter. Otherwise the next sync
    /// would apply the truncate after them, and erase them.
    pub(crate) fn fail_sync(&mut self, mut keep: impl FnMut(usize) -> bool) {
        self.ends_with_run = false;
        let mut held_back = false;
        for (rank, unsynced) in std::mem::take(&mut self.unsynced).into_iter().enumerate() {
            let keep = keep(rank);
            match unsynced.change {
                Change::Sectors { .. } if keep && !held_back => {
                    self.platter.apply(&unsynced.change, self.sector_bytes);
                }
                Change::Sectors { .. } => {}
                Change::Extend(_) | Change::Truncate(_) => {
                    held_back |= matches!(unsynced.change, Change::Truncate(_));
                    self.unsynced.push(unsynced);
                }
            }
        }
    }

    /// Lets the new sectors get stuck that the coming [failed sync](Self::fail_sync) will not write.
    pub(crate) fn stick_new_sectors(&mut self, keep: impl Fn(usize) -> bool) {
        let first_new = self.platter.bytes.size().div_ceil(self.sector_bytes);
        let mut lost = SectorSet::default();
        let mut written = Vec::new();
        for (rank, unsynced) in self.unsynced.iter().enumerate() {
            match &unsynced.change {
                Change::Sectors { sectors, .. } if keep(rank) => written.push(sectors),
                Change::Sectors { sectors, .. } => lost.add(sectors.clone()),
                Change::Extend(_) | Change::Truncate(_) => {}
            }
        }
        for sectors in written {
            lost.remove(sectors);
        }
        for sectors in lost.within(first_new..self.cache.size().div_ceil(self.sector_bytes)) {
            self.stuck.add(sectors);
        }
    }

    /// Returns the stuck sectors that begin within these bytes.
    pub(crate) fn stuck_in(&self, bytes: Range<u64>) -> Vec<Range<usize>> {
        let sector_from = |offset: u64| position(offset.min(self.len())).div_ceil(self.sector_bytes);
        self.stuck.within(sector_from(bytes.start)..sector_from(bytes.end)).collect()
    }

    /// Writes stuck sectors past the cache, after which they are ordinary unsynced sectors.
    pub(crate) fn write_through(&mut self, sectors: Range<usize>, stamp: u64) {
        self.begin_change();
        self.stuck.remove(&sectors);
        let end = sectors.end * self.sector_bytes;
        self.note_sectors(sectors, end, Landing::Right, stamp);
    }

    /// Flips a bit in the cache and on the platter. Does nothing after the end of the file.
    pub(crate) fn flip_bit(&mut self, offset: u64, bit: u8) {
        let at = position(offset);
        let mask = 1u8 << (bit & 7);
        self.whole.take();
        for bytes in [&mut self.cache, &mut self.platter.bytes] {
            if let [byte] = bytes.copy(at..at.saturating_add(1))[..] {
                bytes.write(at, &[byte ^ mask]);
            }
        }
    }

    /// Returns the file after a power loss. `keep` chooses the surviving unsynced changes by their stamps.
    pub(crate) fn after_power_loss(&self, keep: impl Fn(u64) -> bool) -> Self {
        let mut platter = self.platter.clone();
        for unsynced in self.unsynced.iter().filter(|unsynced| keep(unsynced.stamp)) {
            platter.apply(&unsynced.change, self.sector_bytes);
        }
        platter.bytes.resize(position(platter.len));
        let mut allocated = self.allocated.clone();
        allocated.resize(platter.bytes.size().div_ceil(self.sector_bytes));
        Self { cache: platter.bytes.clone(), platter, allocated, ..Self::new(self.sector_bytes) }
    }

    /// Returns whether a power loss would leave the file unchanged.
    pub(crate) fn is_durable(&self) -> bool {
        self.unsynced.is_empty()
            && self.stuck.is_empty()
            && self.platter.len == self.len()
            && self.platter.bytes == self.cache
    }

    /// Returns the length in the cache, in bytes.
    pub(crate) fn len(&self) -> u64 {
        self.cache.size() as u64
    }

    /// Returns the contents of the cache.
    pub(crate) fn bytes(&self) -> &[u8] {
        self.cache
            .as_slice()
            .unwrap_or_else(|| self.whole.get_or_init(|| Arc::new(self.cache.copy(0..usize::MAX))))
    }

    /// Reads at `offset` and returns the number of bytes read.
    pub(crate) fn read(&self, offset: u64, buffer: &mut [u8]) -> usize {
        self.cache.read(position(offset), buffer)
    }

    /// Returns the stamps of the unsynced changes in ascending order.
    pub(crate) fn stamps(&self) -> impl Iterator<Item = u64> {
        self.unsynced.iter().map(|unsynced| unsynced.stamp)
    }

    /// Returns the space that the file takes up, in bytes.
    pub(crate) fn allocated_bytes(&self) -> u64 {
        (self.allocated.count() * self.sector_bytes) as u64
    }

    /// Returns whether a write into the sector at `offset` needs new space.
    pub(crate) fn needs_space(&self, offset: u64) -> bool {
        !self.allocated.is_taken(position(offset) / self.sector_bytes)
    }

    pub(crate) fn modified(&self) -> u64 {
        *self.derived.modified.get_or_init(|| {
            let mut hasher = DefaultHasher::new();
            self.cache.hash(&mut hasher);
            // Every system can represent such a time, and Windows counts in steps of 100 ns.
            (1 << 53 | hasher.finish() >> 11) * 100
        })
    }

    /// Hashes everything that can affect later reads: the cache, the unsynced changes, and the platter if it
    /// differs.
    pub(crate) fn hash_state(&self, hasher: &mut impl Hasher) {
        hasher.write_u64(*self.derived.digest.get_or_init(|| {
            let hasher = &mut DefaultHasher::new();
            self.cache.hash(hasher);
            self.unsynced.iter().for_each(|unsynced| unsynced.change.hash(hasher));
            if self.platter.bytes != self.cache {
                self.platter.hash(hasher);
            }
            if !self.stuck.is_empty() {
                self.stuck.hash(hasher);
            }
            hasher.finish()
        }));
    }

    /// Works like [`after_power_loss`](Self::after_power_loss), and computes the result only once for a synced file.
    pub(crate) fn survivor(self: &Arc<Self>, keep: impl Fn(u64) -> bool) -> Arc<Self> {
        if !self.unsynced.is_empty() {
            return Arc::new(self.after_power_loss(keep));
        }
        let changed = || (!self.is_durable()).then(|| Arc::new(self.after_power_loss(keep)));
        Arc::clone(self.derived.survivor.get_or_init(changed).as_ref().unwrap_or(self))
    }

    fn begin_change(&mut self) {
        self.whole.take();
        self.ends_with_run = false;
    }

    /// Begins a write that ends at `end`.
    fn extend(&mut self, end: usize, stamp: u64) {
        self.begin_change();
        if end > self.cache.size() {
            self.cache.resize(end);
            // The length comes first, so that a prefix of the changes can show the length without the bytes.
            self.unsynced.push(Unsynced { stamp, change: Change::Extend(end as u64) });
        }
    }

    /// Returns the sectors that contain these bytes.
    const fn sectors(&self, bytes: Range<usize>) -> Range<usize> {
        bytes.start / self.sector_bytes..bytes.end.div_ceil(self.sector_bytes)
    }

    /// Notes that sectors of the cache have changed. They are zero from the offset `zeros` on.
    fn note_sectors(&mut self, sectors: Range<usize>, zeros: usize, landing: Landing, stamp: u64) {
        self.allocated.take(sectors.clone());
        let by = match landing {
            Landing::Lost => return,
            Landing::Right => 0,
            Landing::Shifted(by) => position(by),
        };
        let start = sectors.start * self.sector_bytes;
        let mut bytes: Arc<[u8]> = std::iter::repeat_n(0, zeros - start).collect();
        self.cache.read(start, Arc::make_mut(&mut bytes));
        for stuck in self.stuck.within(sectors.clone()) {
            let index_of = |sector: usize| (sector * self.sector_bytes).min(zeros) - start;
            Arc::make_mut(&mut bytes)[index_of(stuck.start)..index_of(stuck.end)].fill(0);
        }
        let change = Change::Sectors { sectors: sectors.start + by..sectors.end + by, bytes };
        self.unsynced.push(Unsynced { stamp, change });
    }
}

impl Platter {
    fn apply(&mut self, change: &Change, sector_bytes: usize) {
        match change {
            Change::Extend(len) => self.len = *len,
            Change::Truncate(len) => {
                // A truncate frees everything after the new end, so that it can never become visible again.
                self.bytes.resize(position(*len).min(self.bytes.size()));
                self.len = *len;
            }
            Change::Sectors { sectors, bytes } => {
                let (start, end) = (sectors.start * sector_bytes, sectors.end * sector_bytes);
                self.bytes.resize(end.max(self.bytes.size()));
                self.bytes.write(start, bytes);
                if start + bytes.len() < end {
                    self.bytes.erase(start + bytes.len()..end);
                }
            }
        }
    }
}

/// Converts an offset to an index. The simulated disk is in memory, so a larger offset is a bug of the
/// caller.
fn position(offset: u64) -> usize {
    usize::try_from(offset).expect("simulated files fit into memory")
}
