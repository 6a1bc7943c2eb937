//! Packs the indexes of segments, keeps them in side files, and reads them for searches. The simulator runs these steps too.

use std::cell::RefCell;

use bytes::Bytes;
use strandline_core::storage::SegmentView;
use strandline_core::storage::side::{
    IdentityHead, IndexFile, IndexFileId, IndexNeed, SideFile, StoredIndex, SummaryId,
};
use strandline_core::{EventFraming, Framing, Journal as Core, ReadError, SegmentFile, SegmentId, Seq};

use crate::directory::files::perform::Performer;
use crate::directory::files::side_files::side_files;
use crate::directory::open::Opened;
use crate::disk::whole_file::read_whole;
use crate::journal::shared::Shared;
use crate::journal::summaries::{discard_summary, store_summaries};

/// A plain journal stores the index of a segment with more bytes. A shorter segment is read as quickly.
pub(crate) const STORED_ABOVE: u64 = 64 * 1024;

/// A close has to write the whole index of the last segment again. So it does that only if the new bytes exceed the
/// threshold for sealed segments by this factor.
const LAST_INDEX_FACTOR: u64 = 16;

/// A journal that other threads may use between two calls.
pub trait RunningJournal<F: Framing = EventFraming> {
    /// Returns the performer of its effects.
    fn performer(&self) -> &Performer;

    /// Calls `change` with the state machine, unless that must no longer be used.
    fn with_core(&self, change: &mut dyn FnMut(&mut Core<F>));

    /// Reports a failed read, so that the journal can remember corruption.
    fn note_read_error(&self, _: &ReadError) {}
}

impl<F: Framing> RunningJournal<F> for Shared<F> {
    fn performer(&self) -> &Performer {
        &self.performer
    }

    fn with_core(&self, change: &mut dyn FnMut(&mut Core<F>)) {
        if let Ok(mut state) = self.try_lock()
            && let Ok(core) = state.core()
        {
            change(core);
        }
    }

    fn note_read_error(&self, error: &ReadError) {
        Self::note_read_error(self, error);
    }
}

/// A journal that only one thread uses.
pub struct Unshared<'a, F: Framing = EventFraming> {
    performer: &'a Performer,
    core: RefCell<&'a mut Core<F>>,
}

impl<'a, F: Framing> Unshared<'a, F> {
    /// Borrows both parts of the journal.
    pub const fn new(performer: &'a Performer, core: &'a mut Core<F>) -> Self {
        Self { performer, core: RefCell::new(core) }
    }
}

impl<F: Framing> RunningJournal<F> for Unshared<'_, F> {
    fn performer(&self) -> &Performer {
        self.performer
    }

    fn with_core(&self, change: &mut dyn FnMut(&mut Core<F>)) {
        change(&mut self.core.borrow_mut());
    }
}

/// Returns the answer of the state machine, or the default if it must no longer be used.
pub(crate) fn ask<F: Framing, R: Default>(
    journal: &dyn RunningJournal<F>,
    ask: impl FnOnce(&mut Core<F>) -> R,
) -> R {
    let mut ask = Some(ask);
    let mut answer = None;
    journal.with_core(&mut |core| answer = ask.take().map(|ask| ask(core)));
    answer.unwrap_or_default()
}

/// Writes a side file of `len` bytes if there is room for it. Returns whether it was written.
pub(crate) fn store<F: Framing>(
    journal: &dyn RunningJournal<F>,
    segment: SegmentId,
    kind: SideFile,
    len: u64,
    mut parts: impl Iterator<Item = Vec<u8>>,
) -> bool {
    if !ask(journal, |core| core.reserve_side_file(segment, kind, len)) {
        return false;
    }
    let is_written = journal.performer().write_side_file(segment, kind, &mut parts);
    if !is_written {
        ask(journal, |core| core.reserve_side_file(segment, kind, 0));
    }
    is_written
}

/// Packs and stores the index of the newest segment of more than `above` bytes whose file is missing or
/// outdated. Returns whether a file was written.
pub fn store_index<F: Framing>(journal: &dyn RunningJournal<F>, above: u64) -> bool {
    let segment = ask(journal, |core| {
        core.without_side_file(SideFile::Index, above).find(|it| it.layout().has_marks()).cloned()
    });
    segment.is_some_and(|segment| store_index_of(journal, segment))
}

/// Works like [`store_index`] for the last segment of a closed journal.
pub fn store_last_index<F: Framing>(journal: &dyn RunningJournal<F>, above: u64) -> bool {
    let last = ask(journal, |core| core.last_to_index(above.saturating_mul(LAST_INDEX_FACTOR)).cloned());
    last.is_some_and(|last| store_index_of(journal, last))
}

fn store_index_of<F: Framing>(journal: &dyn RunningJournal<F>, segment: SegmentView) -> bool {
    let id = segment.id();
    let segment_bytes = segment.bytes();
    let Some(index) = whole_index(journal, &segment) else { return false };
    // From now on, no new search needs the file that is about to be replaced.
    ask(journal, |core| core.take_packed(index.clone()));
    // This frees the unpacked index, without the journal's lock.
    drop(segment);

    let bytes = index.encode();
    let len = bytes.len() as u64;
    let home = ask(journal, |core| Some(core.index_home()));
    let file = home.and_then(|home| IndexFile::of_bytes(&bytes, home));
    let is_written = store(journal, id, SideFile::Index, len, std::iter::once(bytes));
    ask(journal, |core| core.note_indexed_bytes(id, segment_bytes));
    if is_written && let Some(file) = file {
        ask(journal, |core| core.note_index_file(file));
    }
    is_written
}

/// Returns the packed index of all events of a segment, including those that only its file has.
pub(super) fn whole_index<F: Framing>(
    journal: &dyn RunningJournal<F>,
    segment: &SegmentView,
) -> Option<StoredIndex> {
    let Some(file) = segment.index_file() else { return StoredIndex::of(segment) };
    let earlier = journal.performer().read_index(segment.id(), segment.bytes());
    if let Some(whole) = earlier.and_then(|earlier| earlier.extended_to(segment)) {
        return Some(whole);
    }
    rebuild(journal, file).ok()?;
    let rebuilt = ask(journal, |core| core.view().segment(segment.id()).cloned());
    StoredIndex::of(&rebuilt?)
}

/// Does what the search of an index file needs, and returns the answer for it.
///
/// # Errors
/// Fails if the file is bad, and its segment cannot be read either.
pub fn serve_index<F: Framing>(journal: &dyn RunningJournal<F>, need: IndexNeed) -> Result<Bytes, ReadError> {
    match need {
        IndexNeed::Read(request) => Ok(journal.performer().read_index_blocks(request)),
        IndexNeed::Rebuild(file) => rebuild(journal, file).map(|()| Bytes::new()),
        IndexNeed::ReadSummary(read) => Ok(journal.performer().read_summary(read)),
        IndexNeed::DiscardSummary(bad) => {
            discard_summary(journal, bad);
            Ok(Bytes::new())
        }
        IndexNeed::Time(_) => Ok(Bytes::new()),
    }
}

/// Replaces a bad index file with an index in memory, unless the journal no longer uses that file.
fn rebuild<F: Framing>(journal: &dyn RunningJournal<F>, bad: IndexFileId) -> Result<(), ReadError> {
    let builder = ask(journal, |core| Some(core.rebuilder(bad))).ok_or(ReadError::NotIndexed)?;
    let Some(mut builder) = builder else { return Ok(()) };
    let name = SideFile::Index.name(journal.performer().journal(), bad.segment());
    tracing::warn!("{name}: this cache is missing or invalid, so it is built again from its segment");
    journal.performer().run_builder(&mut builder)?;
    let is_retained = || {
        ask(journal, |core| {
            core.view().segment(bad.segment()).is_some_and(|it| it.end() > core.view().first())
        })
    };
    if builder.has_unreadable() && is_retained() {
        let file = journal.performer().journal().segment_file(bad.segment());
        tracing::error!(
            "{file}: some events are corrupt or missing, so queries treat them as lost; run `strandline doctor`"
        );
    }
    ask(journal, |core| core.add_index(builder));
    Ok(())
}

/// Loads the most useful part of the index files that fits into `bytes_max`. Returns whether there was one.
///
/// # Errors
/// Returns the need to rebuild its file.
pub fn load_tier<F: Framing>(journal: &dyn RunningJournal<F>, bytes_max: usize) -> Result<bool, IndexNeed> {
    let Some(mut load) = ask(journal, |core| core.plan_index_memory(bytes_max)) else { return Ok(false) };
    let request = load.request();
    let bytes = journal.performer().read_index_blocks(request);
    journal.performer().close_side_file(request.segment, SideFile::Index);
    load.handle_read(&bytes).map_err(IndexNeed::Rebuild)?;
    ask(journal, |core| core.add_tier(load));
    Ok(true)
}

/// Lets readers begin near `seq`. After a failure, they begin at the start of its segment.
pub(crate) fn prepare_seek<F: Framing>(journal: &dyn RunningJournal<F>, seq: Seq) {
    let Some(mut load) = ask(journal, |core| core.view().plan_seek(seq)) else { return };
    if load.handle_read(&journal.performer().read_index_blocks(load.request())).is_ok() {
        ask(journal, |core| core.add_seek_points(load));
    }
}

/// Works like [`store_index`], or else only packs an index. Returns whether it has done either.
pub(crate) fn tend_index<F: Framing>(journal: &dyn RunningJournal<F>, above: u64) -> bool {
    if store_index(journal, above) {
        return true;
    }

    let unpacked = ask(journal, |core| core.unpacked().cloned());
    let Some(packed) = unpacked.and_then(|segment| StoredIndex::of(&segment)) else { return false };
    ask(journal, |core| core.take_packed(packed.clone()))
}

/// Counts the side files of a journal that was just opened. Removes those that are wrong or have no room, and
/// stores the missing indexes of segments of more than `above` bytes. Unless that is `u64::MAX`, also stores the
/// missing summaries.
pub fn adopt_side_files<F: Framing>(opened: &mut Opened<F>, above: u64) {
    let Opened { core, performer, .. } = opened;
    performer.begin_side_files();
    let mut files = side_files(&**performer.disk(), performer.journal());
    // An index saves the most time for its size.
    files.sort_by_key(|(_, kind, _)| *kind);
    for (id, kind, len) in files {
        let last =
            core.view().segments().next_back().map(|last| SegmentFile { id: last.id(), len: last.bytes() });
        let stays = match last {
            Some(last) if last.id == id => {
                kind == SideFile::Index && adopt_last_index(core, performer, last, len)
            }
            _ => adopt_of_sealed(core, performer, id, kind, len),
        };
        if !stays {
            if kind == SideFile::Index {
                load_index(&Unshared::new(performer, core), id);
            }
            performer.remove_side_file(id, kind);
        } else if kind == SideFile::Index {
            performer.adopt_index(id);
        }
    }

    let journal = Unshared::new(performer, core);
    while store_index(&journal, above) {}
    if above < u64::MAX {
        store_summaries(&journal);
    }
}

/// Moves an index from its file into memory. After a failure, the next search builds it from its segment.
fn load_index<F: Framing>(journal: &dyn RunningJournal<F>, id: SegmentId) {
    let segment =
        ask(journal, |core| core.view().segment(id).filter(|it| it.index_file().is_some()).cloned());
    if let Some(index) = segment.and_then(|segment| whole_index(journal, &segment)) {
        ask(journal, |core| core.take_packed(index.clone()));
    }
}

/// Counts a side file of a sealed segment. Returns whether it can stay.
fn adopt_of_sealed<F: Framing>(
    core: &mut Core<F>,
    performer: &Performer,
    segment: SegmentId,
    kind: SideFile,
    len: u64,
) -> bool {
    let SideFile::Summary(level) = kind else {
        let is_right =
            core.view().segment(segment).is_some_and(|segment| is_right(performer, segment, kind, len));
        return is_right && core.reserve_side_file(segment, kind, len);
    };
    let id = SummaryId { segment, level };
    if !core.add_summary(id, &performer.read_summary_head(id), len) {
        return false;
    }
    let has_room = core.reserve_side_file(segment, kind, len);
    if !has_room {
        core.forget_summary(id);
    }
    has_room
}

/// Counts the index file of the last segment. Returns whether it can stay.
fn adopt_last_index<F: Framing>(
    core: &mut Core<F>,
    performer: &Performer,
    last: SegmentFile,
    len: u64,
) -> bool {
    let Some(prefix) = performer.proven_index(last) else { return false };
    let has_room = core.reserve_side_file(last.id, SideFile::Index, len);
    if has_room {
        core.note_indexed_bytes(last.id, prefix.bytes());
    }
    has_room
}

fn is_right(performer: &Performer, segment: &SegmentView, kind: SideFile, len: u64) -> bool {
    if kind == SideFile::Index {
        let read = || performer.read_index(segment.id(), segment.bytes());
        let is_in_use = segment.has_stored_index() || segment.index_file().is_some();
        return is_in_use || read().is_some_and(|index| index.equals(segment));
    }

    let name = kind.name(performer.journal(), segment.id());
    let Ok(Some(head)) = read_whole(&**performer.disk(), &name, IdentityHead::LEN as u64) else {
        return false;
    };
    let Some(events) = segment.fingerprint() else { return false };
    IdentityHead::decode(&head, len, events).is_some()
}
