//! Finds the events of a large bus by their identities, without keeping these in memory. The simulator runs
//! these steps too.

mod groups;

use std::collections::BTreeSet;
use std::fmt;
use std::ops::Range;
use std::sync::{Arc, OnceLock};

use strandline_core::storage::SegmentView;
use strandline_core::storage::side::{
    Fingerprint, Identify, Identity, IdentityBuilder, IdentityFilter, IdentityHead, IdentityTable, SideFile,
};
use strandline_core::{Cursor, CursorStep, ReadError, ReadUpTo, Seq};

use self::groups::Group;
use crate::directory::inspect::segment_reader::SegmentReader;
use crate::directory::open::parallel::for_each_segment;
use crate::disk::transfer::read_up_to;
use crate::disk::{Disk, DiskFile};
use crate::journal::side_files::{RunningJournal, ask, store};
use crate::sync::{Locked, Mutex};

/// Events that could not be read are tried again after this many renewals.
const RETRY_RENEWALS: u32 = 60;

/// The identities of all retained events before [`end`](Self::end). Unless they are
/// [loaded](Self::load), they are read when they are first needed.
#[derive(Clone)]
pub struct Identities {
    identify: Identify,
    /// Only larger segments get a file.
    above: u64,
    /// Oldest first.
    segments: Vec<Arc<SegmentIdentities>>,
    /// The filters of runs of sealed segments, oldest first.
    groups: Vec<Group>,
    renewals: u32,
}

/// The identities of the first events of one segment, or of all.
struct SegmentIdentities {
    events: Fingerprint,
    filter: OnceLock<IdentityFilter>,
    /// The identities, while they are in no file.
    table: Mutex<Option<IdentityTable>>,
    /// The error of the last event that could not be read.
    skipped: OnceLock<ReadError>,
    /// Whether its file was unreadable when a group was made. It then keeps its own filter.
    stays_alone: OnceLock<()>,
    /// Whether the filter of a group has these identities.
    is_in_group: bool,
}

/// The identities of some consecutive events.
pub struct NewIdentities {
    /// The events, including those without an identity.
    pub events: Range<Seq>,
    /// Their identities.
    pub found: Vec<(Identity, Seq)>,
}

impl SegmentIdentities {
    fn new(events: Fingerprint) -> Arc<Self> {
        Arc::new(Self::unread(events))
    }

    fn unread(events: Fingerprint) -> Self {
        Self {
            events,
            filter: OnceLock::new(),
            table: Mutex::new(None),
            skipped: OnceLock::new(),
            stays_alone: OnceLock::new(),
            is_in_group: false,
        }
    }

    fn may_have(&self, identity: &Identity) -> bool {
        self.filter.get().is_none_or(|filter| filter.may_have(identity))
    }

    /// Looks up identities in the file. Returns `None` if that is missing or corrupt.
    fn find_in_file(
        &self,
        journal: &dyn RunningJournal,
        wanted: &[&Identity],
        from: Seq,
    ) -> Option<Vec<Option<Seq>>> {
        let disk = &**journal.performer().disk();
        let file = journal.performer().open_identities(self.events.segment())?;
        if self.filter.get().is_none() {
            let head = read(disk, &file, 0, IdentityHead::LEN)?;
            let head = IdentityHead::decode(&head, disk.len(&file).ok()?, self.events)?;
            let bytes = read(disk, &file, 0, head.filter_end())?;
            let filter = IdentityFilter::decode(head, &bytes)?;
            self.filter.set(filter).ok()?;
        }

        let filter = self.filter.get()?;
        let find = |identity: &&Identity| {
            if !filter.may_have(identity) {
                return Some(None);
            }
            let (offset, len) = filter.bucket(identity);
            let bucket = read(disk, &file, offset, len)?;
            filter.find(identity, &bucket, from)
        };
        wanted.iter().map(find).collect()
    }
}

fn read(disk: &dyn Disk, file: &DiskFile, offset: u64, len: usize) -> Option<Vec<u8>> {
    read_up_to(disk, file, offset, len).ok().filter(|bytes| bytes.len() == len)
}

impl Identities {
    /// Covers the events that are durable now. Reads nothing.
    #[must_use]
    pub fn new(journal: &dyn RunningJournal, identify: Identify, above: u64) -> Self {
        let segments = ask(journal, |core| {
            let all = core.view().segments().filter_map(|segment| segment.fingerprint());
            all.filter_map(|events| events.before(core.view().durable_end()))
                .map(SegmentIdentities::new)
                .collect()
        });
        Self { identify, above, segments, groups: Vec::new(), renewals: 0 }
    }

    /// The exclusive end of the events that are covered.
    #[must_use]
    pub fn end(&self) -> Seq {
        self.segments.last().map_or(Seq::ZERO, |segment| segment.events.end())
    }

    /// Whether the bus is so large that it keeps identities in files.
    #[must_use]
    pub const fn has_files(&self) -> bool {
        self.above < u64::MAX
    }

    /// Returns the covered events, without the segments in which some could not be read.
    #[must_use]
    pub fn complete(&self) -> Vec<Range<Seq>> {
        let mut complete = Vec::new();
        let mut from = Seq::ZERO;
        for doubtful in self.segments.iter().filter(|segment| segment.skipped.get().is_some()) {
            complete.push(from..doubtful.events.segment().0);
            from = doubtful.events.end();
        }
        complete.push(from..self.end());
        complete
    }

    /// Returns the error of a retained event whose identity is unknown. Either a lookup could not read it, or it is lost
    /// and no operator has accepted that.
    #[must_use]
    pub fn unknown(&self, journal: &dyn RunningJournal) -> Option<ReadError> {
        let skipped = self.segments.iter().rev().find_map(|segment| segment.skipped.get().copied());
        ask(journal, |core| {
            let first = core.view().first();
            let is_retained =
                matches!(skipped, Some(ReadError::Corrupt { expected, .. }) if expected >= first);
            if is_retained { skipped } else { core.view().unaccepted_loss() }
        })
    }

    /// Returns identities that also cover the segments that were sealed meanwhile, and not those that were
    /// removed. Reads nothing.
    #[must_use]
    pub fn renewed(&self, journal: &dyn RunningJournal) -> Self {
        let renewals = (self.renewals + 1) % RETRY_RENEWALS;
        let known = |events: Fingerprint| {
            let at = self.segments.binary_search_by_key(&events.segment(), |known| known.events.segment());
            let known = self.segments.get(at.ok()?)?;
            let is_retried = renewals == 0 && known.skipped.get().is_some();
            Some(if is_retried { SegmentIdentities::new(known.events) } else { Arc::clone(known) })
        };
        let segments = ask(journal, |core| {
            let mut all = core.view().segments().filter_map(|segment| segment.fingerprint());
            let last = all.next_back().and_then(known);
            // A segment that has grown before it was sealed must be read again.
            let whole = |events| match known(events) {
                Some(segment) if segment.events == events => segment,
                _ => SegmentIdentities::new(events),
            };
            Some(all.map(whole).chain(last).collect())
        });
        let segments: Vec<_> = segments.unwrap_or_else(|| self.segments.clone());
        let first = segments.first().map_or(Seq::ZERO, |oldest| oldest.events.segment().0);
        let groups = self.groups.iter().filter(|group| group.events().end > first).cloned().collect();
        Self { segments, groups, renewals, ..*self }
    }

    /// Reads the filters of all segments on several threads, so that no lookup waits for them. Builds the files
    /// that are missing. Asks `is_wanted` before each segment whether to continue.
    ///
    /// A shortage ends the work too. The next lookup then reads the other segments, or reports the shortage.
    pub fn load(&self, journal: &(dyn RunningJournal + Sync), is_wanted: impl Fn() -> bool + Sync) {
        self.load_segments(journal, self.segments.iter().rev().collect(), is_wanted);
    }

    /// Works like [`load`](Self::load), but leaves the newest segment, which has no file, to the first lookup.
    pub fn load_sealed(&self, journal: &(dyn RunningJournal + Sync)) {
        self.load_segments(journal, self.segments.iter().rev().skip(1).collect(), || true);
    }

    fn load_segments(
        &self,
        journal: &(dyn RunningJournal + Sync),
        segments: Vec<&Arc<SegmentIdentities>>,
        is_wanted: impl Fn() -> bool + Sync,
    ) {
        let task = format!("{}: reading ids", journal.performer().journal());
        for_each_segment(&task, segments, |segment| {
            is_wanted() && self.find_in(journal, segment, &[], Seq::ZERO).is_ok()
        });
    }

    /// Does one step of the work that spares later lookups time or memory: reads the identities of a sealed segment
    /// that has no file, or stores them. Returns `false` if no step is possible.
    ///
    /// # Errors
    /// Returns a [`ReadError`] if a segment cannot be read now.
    pub fn prepare(&self, journal: &dyn RunningJournal) -> Result<bool, ReadError> {
        if journal.performer().has_closed_side_files() {
            return Ok(false);
        }
        let unstored: BTreeSet<_> = ask(journal, |core| {
            core.without_side_file(SideFile::Identities, 0).map(SegmentView::id).collect()
        });
        for segment in self.segments.iter().rev() {
            if !unstored.contains(&segment.events.segment()) {
                continue;
            }
            let mut table = segment.table.locked();
            let is_unread = segment.filter.get().is_none();
            if is_unread {
                *table = Some(self.build(journal, segment)?);
            }
            if self.move_to_file(journal, segment, &mut table) || is_unread {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Whether the first lookup in some segment is still to come, and may have to read all its events.
    #[must_use]
    pub fn has_unread(&self) -> bool {
        self.segments.iter().any(|segment| segment.filter.get().is_none())
    }

    /// Returns `false` if no covered event has this identity. Never blocks.
    #[must_use]
    pub fn may_have(&self, identity: &Identity) -> bool {
        self.groups.iter().any(|group| group.may_have(identity))
            || self.alone().any(|segment| segment.may_have(identity))
    }

    /// Returns the first retained event with each identity. Builds a file again if it is missing or corrupt.
    ///
    /// # Errors
    /// Returns a [`ReadError`] if a segment cannot be read now.
    pub fn find(
        &self,
        journal: &dyn RunningJournal,
        wanted: &[Identity],
    ) -> Result<Vec<Option<Seq>>, ReadError> {
        let from = ask(journal, |core| core.view().first());
        let mut found = vec![None; wanted.len()];
        for (segment, mut positions) in self.candidates(wanted) {
            if segment.events.end() <= from {
                continue;
            }
            positions.retain(|position| found[*position].is_none());
            if positions.is_empty() {
                continue;
            }
            let candidates: Vec<_> = positions.iter().map(|position| &wanted[*position]).collect();
            let numbers = self.find_in(journal, segment, &candidates, from)?;
            for (position, seq) in positions.into_iter().zip(numbers) {
                found[position] = seq;
            }
        }
        Ok(found)
    }

    /// Returns the identities of the next durable events from `from` on. Returns `None` if there are none, or if they
    /// are not in memory and `may_block` is false. Skips a corrupt event, because it must not stop all later publishes.
    ///
    /// # Errors
    /// Returns a [`ReadError`] if only a shortage has prevented the read.
    pub fn read_from(
        &self,
        journal: &dyn RunningJournal,
        from: Seq,
        may_block: bool,
    ) -> Result<Option<NewIdentities>, ReadError> {
        let mut cursor = Cursor::new(from, ReadUpTo::Durable);
        let mut found = Vec::new();
        let end = loop {
            match ask(journal, |core| Some(cursor.poll(core.view()))) {
                Some(CursorStep::Records(batch)) => {
                    for event in batch.records() {
                        let identity = event.tags.identity(event.payload, self.identify);
                        found.extend(identity.map(|identity| (identity, event.seq)));
                    }
                    break batch.end();
                }
                Some(CursorStep::Trimmed { first }) => break first,
                Some(CursorStep::Read(request)) if may_block => {
                    let mut files = SegmentReader::of(journal.performer());
                    let read = files.read(request).or_else(|_| files.read(request));
                    let is_shortage = read.as_ref().is_err_and(|failure| failure.shortage().is_some());
                    match cursor.handle_read(read) {
                        Ok(()) => {}
                        Err(error) if is_shortage => return Err(error),
                        Err(_) if ask(journal, |core| core.view().first()) > cursor.next_seq() => {}
                        Err(error) => {
                            journal.note_read_error(&error);
                            tracing::error!("{error}; a repetition of this event may be stored again");
                            break cursor.next_seq().next();
                        }
                    }
                }
                _ => return Ok(None),
            }
        };
        Ok(Some(NewIdentities { events: from..end, found }))
    }

    /// Looks up identities in one segment. Its filter is in memory afterwards.
    fn find_in(
        &self,
        journal: &dyn RunningJournal,
        segment: &SegmentIdentities,
        wanted: &[&Identity],
        from: Seq,
    ) -> Result<Vec<Option<Seq>>, ReadError> {
        let search =
            |table: &IdentityTable| wanted.iter().map(|identity| table.find(identity, from)).collect();
        let mut table = segment.table.locked();
        if let Some(table) = &*table {
            return Ok(search(table));
        }
        let numbers = segment.find_in_file(journal, wanted, from);
        // Only a file that has answered a lookup is worth a file descriptor.
        if wanted.is_empty() || numbers.is_none() {
            journal.performer().close_side_file(segment.events.segment(), SideFile::Identities);
        }
        if let Some(numbers) = numbers {
            return Ok(numbers);
        }

        let built = self.build(journal, segment)?;
        let numbers = search(table.insert(built));
        self.move_to_file(journal, segment, &mut table);
        Ok(numbers)
    }

    /// Reads the identities from the events.
    fn build(
        &self,
        journal: &dyn RunningJournal,
        segment: &SegmentIdentities,
    ) -> Result<IdentityTable, ReadError> {
        let performer = journal.performer();
        let id = segment.events.segment();
        let view = ask(journal, |core| core.view().segments().find(|view| view.id() == id).cloned());
        let mut builder = IdentityBuilder::new(view, segment.events, self.identify);
        let mut files = SegmentReader::of(performer);
        while let Some(request) = builder.next_read() {
            builder.handle_read(match files.peek(request) {
                // A read that fails only once must not cost the identities of its events.
                Err(_) => files.peek(request),
                read => read,
            })?;
        }

        let table = builder.finish();
        if let Some(error) = table.skipped()
            && segment.events.end() > ask(journal, |core| core.view().first())
        {
            segment.skipped.get_or_init(|| error);
            journal.note_read_error(&error);
            tracing::error!(
                "{}: some events cannot be read, so their repetitions cannot be recognised; run `strandline doctor`",
                performer.journal().segment_file(id)
            );
        }
        segment.filter.get_or_init(|| table.filter().clone());
        Ok(table)
    }

    /// Moves the identities of a large, sealed segment to their file. Returns whether it has done so.
    fn move_to_file(
        &self,
        journal: &dyn RunningJournal,
        segment: &SegmentIdentities,
        table: &mut Option<IdentityTable>,
    ) -> bool {
        let is_wanted = ask(journal, |core| core.may_write_identities(segment.events, self.above));
        let Some(in_memory) = table else { return false };
        // The filter in memory must describe the file.
        if !is_wanted || !segment.filter.get().is_some_and(|own| own.has_same_file(in_memory.filter())) {
            return false;
        }

        let Some((len, parts)) = in_memory.encode() else { return false };
        let is_stored = store(journal, segment.events.segment(), SideFile::Identities, len, parts);
        if is_stored {
            *table = None;
        }
        is_stored
    }
}

impl fmt::Debug for Identities {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Identities").field("end", &self.end()).finish_non_exhaustive()
    }
}

/// The journal of a bus, without keeping it open.
pub type SharedJournal = Arc<dyn RunningJournal + Send + Sync>;
