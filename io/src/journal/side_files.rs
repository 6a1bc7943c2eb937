//! Packs the indexes of sealed segments, and keeps them in side files. The simulator runs these steps too.

use std::cell::RefCell;

use strandline_core::side::{IdentityHead, SideFile, StoredIndex};
use strandline_core::{EventFraming, Framing, Journal as Core, SegmentId, SegmentView};

use crate::disk::whole_file::read_whole;
use crate::journal::shared::Shared;
use crate::store::files::perform::Performer;
use crate::store::files::side_files::side_files;
use crate::store::open::Opened;

/// A plain journal stores the index of a segment with more bytes. A shorter segment is read as quickly.
pub(crate) const STORED_ABOVE: u64 = 64 * 1024;

/// A journal that other threads may use between two calls.
pub trait RunningJournal<F: Framing = EventFraming> {
    /// Returns the performer of its effects.
    fn performer(&self) -> &Performer;

    /// Calls `change` with the state machine, unless that must no longer be used.
    fn with_core(&self, change: &mut dyn FnMut(&mut Core<F>));
}

impl<F: Framing> RunningJournal<F> for Shared<F> {
    fn performer(&self) -> &Performer {
        &self.performer
    }

    fn with_core(&self, change: &mut dyn FnMut(&mut Core<F>)) {
        if let Ok(mut state) = self.try_lock() {
            state.core().into_iter().for_each(change);
        }
    }
}

/// A journal that only one thread uses.
pub struct Unshared<'a, F: Framing = EventFraming>(&'a Performer, RefCell<&'a mut Core<F>>);

impl<'a, F: Framing> Unshared<'a, F> {
    /// Borrows both parts of the journal.
    pub const fn new(performer: &'a Performer, core: &'a mut Core<F>) -> Self {
        Self(performer, RefCell::new(core))
    }
}

impl<F: Framing> RunningJournal<F> for Unshared<'_, F> {
    fn performer(&self) -> &Performer {
        self.0
    }

    fn with_core(&self, change: &mut dyn FnMut(&mut Core<F>)) {
        change(&mut self.1.borrow_mut());
    }
}

/// Returns the answer of the state machine, or the default if it must no longer be used.
pub(crate) fn ask<F: Framing, R: Default>(
    journal: &dyn RunningJournal<F>,
    mut ask: impl FnMut(&mut Core<F>) -> R,
) -> R {
    let mut answer = R::default();
    journal.with_core(&mut |core| answer = ask(core));
    answer
}

/// Writes a side file of `len` bytes if there is room for it. Returns whether it was written.
pub(crate) fn store<F: Framing>(
    journal: &dyn RunningJournal<F>,
    (segment, kind): (SegmentId, SideFile),
    len: u64,
    mut parts: impl Iterator<Item = Vec<u8>>,
) -> bool {
    if !ask(journal, |core| core.reserve_side_file(segment, kind, len)) {
        return false;
    }
    let is_written = journal.performer().write_side_file((segment, kind), &mut parts);
    if !is_written {
        ask(journal, |core| core.reserve_side_file(segment, kind, 0));
    }
    is_written
}

/// Packs and stores the index of the newest segment of more than `above` bytes that has no such file. Returns
/// whether a file was written.
pub fn store_index<F: Framing>(journal: &dyn RunningJournal<F>, above: u64) -> bool {
    let segment = ask(journal, |core| {
        core.without_side_file(SideFile::Index, above).find(|it| it.layout().has_marks()).cloned()
    });
    let Some(index) = segment.as_ref().and_then(StoredIndex::of) else { return false };
    ask(journal, |core| core.take_packed(index.clone()));
    let parts = index.encode();
    let len = parts.iter().map(|part| part.len() as u64).sum();
    store(journal, (index.fingerprint().segment(), SideFile::Index), len, parts.into_iter().map(Vec::from))
}

/// Works like [`store_index`], or else only packs an index. Returns whether it has done either.
pub(crate) fn tend_index<F: Framing>(journal: &dyn RunningJournal<F>, above: u64) -> bool {
    let pack = || {
        let packed = StoredIndex::of(&ask(journal, |core| core.unpacked().cloned())?)?;
        Some(ask(journal, |core| core.take_packed(packed.clone())))
    };
    store_index(journal, above) || pack() == Some(true)
}

/// Counts the side files of a journal that was just opened. Removes those that are wrong or have no room, and
/// stores the missing indexes of segments of more than `above` bytes.
pub(crate) fn adopt_side_files<F: Framing>(Opened { core, performer, .. }: &mut Opened<F>, above: u64) {
    performer.begin_side_files();
    let mut files = side_files(&**performer.disk(), performer.journal());
    // An index saves the most time for its size.
    files.sort_by_key(|(_, kind, _)| *kind);
    for (id, kind, len) in files {
        let segment = core.view().segments().find(|segment| segment.id() == id);
        let is_right = segment.is_some_and(|segment| is_right(performer, segment, kind, len));
        if !(is_right && core.reserve_side_file(id, kind, len)) {
            performer.remove_side_file(id, kind);
        }
    }
    while store_index(&Unshared::new(performer, core), above) {}
}

fn is_right(performer: &Performer, segment: &SegmentView, kind: SideFile, len: u64) -> bool {
    if kind == SideFile::Index {
        let read = || performer.read_index(segment.id(), segment.bytes());
        return segment.has_stored_index() || read().is_some_and(|index| index.equals(segment));
    }
    let name = kind.name(performer.journal(), segment.id());
    let head = read_whole(&**performer.disk(), &name, IdentityHead::LEN as u64).ok().flatten();
    head.zip(segment.fingerprint())
        .is_some_and(|(head, events)| IdentityHead::decode(&head, len, events).is_some())
}
