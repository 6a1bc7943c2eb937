//! Decides which of the records that a salvage finds are copied, and accounts for all others.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::ops::Range;

use super::{Copied, RecordHash};
use crate::base::SyncPolicy;
use crate::directory::{EVENTS, INPUT, Missing, STATE, SUBSCRIPTIONS, Survey};
use crate::storage::SalvagedSegment;
use crate::storage::manifest::{Manifest, confirmed_trim};
use crate::{Config, Framing, JournalName, RecordFraming, SegmentId, Seq};

/// The maximum number of consecutive lost records that are replaced. A misplaced file of another journal can
/// begin with a much higher number. Replacing all records before this number would take too long.
const LOST_MAX: u64 = 10_000_000;
/// New segments are as large as the largest old one, but have at least this size in bytes.
const SEGMENT_BYTES_MIN: u64 = 1 << 20;
/// The largest size of new segments, in bytes.
const SEGMENT_BYTES_MAX: u64 = 64 << 20;

/// The accounts of the salvage of one journal. The caller passes its files in the order of their records.
#[derive(Debug, Default)]
pub struct Salvage {
    manifest: Option<Manifest>,
    /// The settings to store if the manifest is lost.
    assumed: Manifest,
    /// The first record that the session of this journal can make again.
    rebuilds_from: Option<Seq>,
    /// The first record of the new journal. `None` before the first valid frame.
    first: Option<Seq>,
    next: Seq,
    /// The end of the records that certainly existed.
    end: Seq,
    /// The start of the old journal, if anything states it.
    stated_first: Option<Seq>,
    /// The number in the name of the oldest file, even if that has no valid frame.
    named_first: Option<Seq>,
    /// Whether trimmed records are still read, so that their loss counts.
    reads_trimmed: bool,
    /// The first number of the current file.
    file_first: Seq,
    /// The first number of the next file.
    next_file_first: Option<Seq>,
    /// The first number of each file with a valid frame.
    starts: Vec<Seq>,
    newest: Option<SegmentId>,
    /// The copied records that a later file may have too.
    fingerprints: BTreeMap<Seq, RecordHash>,
    summary: SalvageSummary,
}

/// The result of the salvage of one journal.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct SalvageSummary {
    /// The records of the new journal, with the placeholders.
    pub range: Range<Seq>,
    /// The lost records, including trimmed ones that the journal keeps. Those in `range` have placeholders.
    pub lost: Vec<Range<Seq>>,
    /// The first of the events that were left out because the session makes them again.
    pub rebuilt_from: Option<Seq>,
    /// The number of valid records that were not copied, because other records have their numbers.
    pub left_out: u64,
    /// Whether an unknown number of records is lost, with a file that is missing or has no valid frame.
    pub has_unknown_loss: bool,
    /// The number of flipped bits that were corrected.
    pub corrected: u64,
    /// The number of events whose copy has another domain, type or source.
    pub changed: u64,
}

impl SalvageSummary {
    /// The number of copied records.
    #[must_use]
    pub fn records(&self) -> u64 {
        let Range { start, end } = self.range;
        let replaced = self.lost.iter().map(|lost| lost.start.max(start).until(lost.end.min(end)));
        start.until(end) - replaced.sum::<u64>()
    }

    /// Returns what the new journal lacks.
    pub fn missing(&self, journal: &JournalName) -> impl Iterator<Item = Missing> {
        let others = [
            self.has_unknown_loss.then(|| Missing::Unknown(journal.clone())),
            (self.left_out > 0).then(|| Missing::LeftOut(journal.clone(), self.left_out)),
            (self.changed > 0).then(|| Missing::Changed(journal.clone(), self.changed)),
        ];
        self.lost
            .iter()
            .map(|lost| Missing::Lost(journal.clone(), lost.clone()))
            .chain(others.into_iter().flatten())
    }

    /// Whether the new journal has all records, unchanged.
    #[must_use]
    pub const fn is_complete(&self) -> bool {
        self.lost.is_empty() && self.left_out == 0 && self.changed == 0 && !self.has_unknown_loss
    }
}

/// The treatment of a valid record.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Take {
    /// The number of placeholders to append first.
    pub placeholders: u64,
    /// Whether to append the record.
    pub is_copied: bool,
}

/// More records are lost than a salvage replaces.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{lost} records are missing before record {end}, which is too many to replace; move the segment files that begin with record {end} or later into another directory, and salvage both directories"
)]
pub struct TooManyLost {
    lost: u64,
    end: Seq,
}

/// Puts the events of a session last, because its other journals decide which of them it can make again.
pub fn salvage_order(journals: &mut [JournalName]) {
    journals.sort_by_key(|name| name.as_str() == EVENTS);
}

/// Returns the first event that a session can make again from its salvaged journals `input` and `state`.
fn first_rebuildable(session: &[&Survey]) -> Option<Seq> {
    let input = Survey::find(session, INPUT)?;
    let (first_command, _) = input.range()?;
    let has_setup = first_command == Seq::ZERO;
    let is_whole = has_setup && input.manifest()?.lost.is_empty() && !Survey::is_inherited(session);
    let has_state = Survey::find(session, STATE).is_some();
    if is_whole || has_setup && !has_state {
        return Some(Survey::first_own_event(session));
    }

    // Without the commands after its start, the session cannot make any event.
    let has_commands = Survey::needed_from(session, INPUT)? >= input.extent.as_ref()?.oldest;
    if has_commands { Survey::needed_from(session, EVENTS) } else { None }
}

impl Salvage {
    /// Starts the salvage of a journal. `salts` are those of its files. `session` has the new journals
    /// `input` and `state` if this journal has the events of a session.
    #[must_use]
    pub fn new(manifest: Option<Manifest>, salts: &[(SegmentId, u64)], session: &[&Survey]) -> Self {
        // If all files are foreign, the manifest is the file that does not belong here.
        let fits = |manifest: &Manifest| {
            salts.is_empty() || !salts.iter().all(|(id, salt)| manifest.is_foreign(*id, *salt))
        };
        let manifest = manifest.filter(fits);
        Self {
            rebuilds_from: first_rebuildable(session),
            reads_trimmed: manifest.as_ref().is_some_and(|manifest| manifest.keeps_old),
            file_first: manifest.as_ref().map_or(Seq::ZERO, |manifest| manifest.end),
            manifest,
            ..Self::default()
        }
    }

    /// Adds the evidence of the names in the directory. `oldest` is the number of the journal's oldest
    /// segment, and `has_kept` states whether it has trimmed segments that were kept.
    #[must_use]
    pub fn with_names(self, journal: &JournalName, oldest: Option<Seq>, has_kept: bool) -> Self {
        // A replay check reads all commands and events that the files have.
        let reads_trimmed = self.reads_trimmed || has_kept || [INPUT, EVENTS].contains(&journal.as_str());
        let mut assumed = Manifest { keeps_old: has_kept, ..Manifest::default() };
        // The bus may have kept all events. A limit in the manifest of its events takes precedence.
        if journal.as_str() == SUBSCRIPTIONS {
            assumed.limits = assumed.limits.or_unlimited();
        }
        Self { named_first: oldest, reads_trimmed, assumed, ..self }
    }

    /// Begins a file with this first number. `next` is the first number of the next file. Returns false if
    /// the file must not be read, because another journal has written it.
    pub fn begin_file(&mut self, first: Seq, salt: Option<u64>, next: Option<Seq>) -> bool {
        self.file_first = first;
        self.next_file_first = next;
        self.fingerprints = self.fingerprints.split_off(&first);
        let known = self.manifest.as_ref().zip(salt);
        let is_foreign = known.is_some_and(|(manifest, salt)| manifest.is_foreign(SegmentId(first), salt));
        self.summary.has_unknown_loss |= is_foreign;
        !is_foreign
    }

    /// Decides about the next valid record.
    ///
    /// # Errors
    /// Returns [`TooManyLost`] if too many records are missing before it.
    pub fn take<F: Copied>(&mut self, record: F::Record<'_>) -> Result<Take, TooManyLost> {
        let seq = F::seq(record);
        self.start();
        if seq < self.next {
            // Two files have the same records if one is a copy of the other.
            let is_copy = self.fingerprints.get(&seq) == Some(&F::fingerprint(record));
            if !is_copy {
                self.summary.left_out += 1;
            }
            return Ok(Take::default());
        }

        let missing = self.next.until(seq);
        let placeholders = self.lose_until(seq)?;
        assert!(placeholders == missing || self.summary.rebuilt_from.is_some(), "a copy keeps its number");
        if self.next_file_first.is_some_and(|next| next <= seq) {
            self.fingerprints.insert(seq, F::fingerprint(record));
        }

        // The session may now start from an older snapshot, and so reach the placeholder of an earlier
        // salvage.
        let was_lost = |old: &Manifest| old.lost.iter().any(|lost| lost.contains(&seq));
        let can_rebuild = self.rebuilds_from.is_some_and(|from| from <= seq);
        if can_rebuild && self.manifest.as_ref().is_some_and(was_lost) {
            self.summary.rebuilt_from.get_or_insert(seq);
        }
        self.next = seq.next();
        Ok(Take { placeholders, is_copied: self.summary.rebuilt_from.is_none() })
    }

    /// Ends a file of `len` bytes. `left_out` is the number of its valid records that repeat a number.
    pub fn end_file<F: Framing>(&mut self, len: u64, found: SalvagedSegment, left_out: u64) {
        self.summary.left_out += left_out;
        let id = SegmentId(self.file_first);
        let is_valid = found.records + found.marks > 0;
        if is_valid || !self.manifest.as_ref().is_some_and(|manifest| manifest.is_tagged(id)) {
            self.newest = Some(id);
        }
        if !is_valid {
            self.summary.has_unknown_loss |= len > 0;
            return;
        }

        self.starts.push(self.file_first);
        self.start();
        if found.marks > 0 {
            self.stated_first = self.stated_first.max(Some(found.journal_first.max(F::FIRST_SEQ)));
        }
        self.end = self.end.max(found.end);
    }

    /// Ends the last file. Returns the number of placeholders to append.
    ///
    /// # Errors
    /// Returns [`TooManyLost`] if a mark proves too many missing records.
    pub fn end_files(&mut self) -> Result<u64, TooManyLost> {
        let first = self.start();
        let mut end = self.end.max(self.next);
        if let Some(manifest) = &self.manifest {
            let is_own = self.newest >= manifest.newest;
            let oldest = self.starts.first().copied().unwrap_or(first);
            self.stated_first =
                Some(manifest.trimmed_in(oldest..end, &self.starts, self.stated_first, is_own));
            let is_near = self.next.until(manifest.end) <= LOST_MAX;
            self.summary.has_unknown_loss |= self.newest < manifest.newest || !is_near;
            if is_near {
                end = end.max(manifest.end);
            }
        } else {
            self.stated_first =
                self.stated_first.map(|stated| confirmed_trim(stated, Seq::ZERO, &self.starts));
        }
        self.lose_until(end)
    }

    /// Returns the settings of the new journal. `largest` is the size of the largest old file.
    pub fn config(&mut self, given: &Config, largest: u64) -> Config {
        Config {
            first_seq: Some(self.start()),
            sync: SyncPolicy::Never,
            preallocate_bytes: 0,
            segment_bytes: largest.clamp(SEGMENT_BYTES_MIN, SEGMENT_BYTES_MAX).min(given.segment_bytes),
            tail_bytes_max: 0,
            keeps_old: self.manifest.as_ref().map_or(given.keeps_old, |old| old.keeps_old),
            ..given.clone()
        }
    }

    /// Returns the result. The new journal must be trimmed to its range.
    #[must_use]
    pub fn summary(&self) -> SalvageSummary {
        let oldest = self.first.unwrap_or_default();
        let end = self.summary.rebuilt_from.unwrap_or(self.next);
        // Without a mark or a manifest, it is unknown whether the records before the oldest file were lost or
        // trimmed.
        let named = self.named_first.map_or(oldest, |named| named.min(oldest));
        let stated = self.stated_first.unwrap_or(named);
        let first = oldest.max(stated.min(end));
        assert!(first <= end, "a salvage trims only records that it has written");

        let from = if self.reads_trimmed { stated.min(named) } else { stated.min(first) };
        let replaced = self.summary.lost.iter().map(|lost| lost.start.max(from)..lost.end);
        let lost = core::iter::once(from..oldest).chain(replaced).filter(|lost| !lost.is_empty()).collect();
        SalvageSummary { range: first..end, lost, ..self.summary.clone() }
    }

    /// Returns the manifest of the new journal. `written` is the one that it got when it was written.
    #[must_use]
    pub fn manifest<F: Framing>(&self, written: &Manifest) -> Manifest {
        let old = self.manifest.as_ref().unwrap_or(&self.assumed).clone();
        let summary = self.summary();
        let first = summary.range.start;
        let mut lost = old.lost;
        if F::MAGIC == RecordFraming::MAGIC {
            let in_files = self.first.unwrap_or(first)..summary.range.end;
            lost.extend(summary.lost.iter().filter(|lost| in_files.contains(&lost.start)).cloned());
            lost.sort_by_key(|lost| lost.start);
        }

        let mut history = if old.history.current().is_some() {
            old.history
        } else {
            written.history.clone().without_long_ids()
        };
        // Without a placeholder at the end, nothing else shows subscribers that the newest files were lost.
        let has_placeholder = summary.lost.last().is_some_and(|lost| lost.end == summary.range.end);
        history.has_new_loss |= old.has_events && self.newest < old.newest && !has_placeholder;

        Manifest {
            origin: if self.stated_first < Some(first) { first } else { old.origin.min(first) },
            reused_from: old.reused_from,
            copied_from: Some(first),
            is_salvaged: true,
            keeps_old: old.keeps_old,
            is_session: old.is_session,
            limits: old.limits,
            unaccepted: old.unaccepted,
            accepted: old.accepted,
            erasure: old.erasure,
            history,
            lost,
            ..written.clone()
        }
    }

    /// Returns the first record of the new journal: that of the first file with a valid frame.
    fn start(&mut self) -> Seq {
        if self.first.is_none() {
            self.next = self.file_first.min(Seq::LAST);
            if let Some(from) = self.rebuilds_from.filter(|from| *from < self.next) {
                self.next = from;
            }
        }
        *self.first.get_or_insert(self.next)
    }

    /// Notes that the records before `end` are lost, and returns the number of their placeholders.
    fn lose_until(&mut self, end: Seq) -> Result<u64, TooManyLost> {
        let lost = self.next.until(end);
        if lost == 0 {
            return Ok(0);
        }
        // A placeholder would differ from the event that the session makes.
        if let Some(from) = self.rebuilds_from.filter(|from| *from < end) {
            self.summary.rebuilt_from.get_or_insert(self.next.max(from));
        }
        let replaced = self.next.until(self.summary.rebuilt_from.unwrap_or(end));
        let ranges = self.summary.lost.len() + self.manifest.as_ref().map_or(0, |old| old.lost.len());
        if replaced > LOST_MAX || ranges >= Manifest::LOST_MAX {
            return Err(TooManyLost { lost, end });
        }

        debug_assert!(self.summary.lost.last().is_none_or(|last| last.end <= self.next), "the losses ascend");
        self.summary.lost.push(self.next..end);
        self.next = end;
        Ok(replaced)
    }
}
