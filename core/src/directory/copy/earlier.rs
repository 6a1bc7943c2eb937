//! Decides whether a copy may update an earlier backup, and what happens to each of its files. A record
//! leaves a backup only if the same journal has provably trimmed it, and a payload only if that journal has erased it.

use alloc::vec::Vec;
use core::ops::Range;

use super::{CopyPlan, RecordHash};
use crate::directory::Survey;
use crate::storage::framing::front_mark;
use crate::storage::manifest::Manifest;
use crate::{Framing, SegmentId, Seq};

/// The earlier backup of a journal.
#[derive(Clone, Debug)]
pub struct Earlier {
    /// Its manifest. `None` if it has no valid one.
    pub manifest: Option<Manifest>,
    /// Its segments, oldest first.
    pub files: Vec<EarlierFile>,
    /// Whether it was made from the same path. This proves nothing.
    pub has_same_path: bool,
    /// Whether it or the original has trimmed segments of this journal that were kept.
    pub has_kept: bool,
}

/// A segment of an earlier backup, compared with the journal.
#[derive(Clone, Copy, Debug)]
pub struct EarlierFile {
    /// The segment.
    pub id: SegmentId,
    /// Its salt. `None` if it has no valid first mark.
    pub salt: Option<u64>,
    /// The end of its records (exclusive).
    pub end: Seq,
    /// Whether it has exactly the bytes that the new copy would have.
    pub is_current: bool,
    /// Whether one of its valid records equals the journal's record with that number.
    pub has_equal: bool,
    /// Whether one of its valid records differs from the journal's record with that number.
    pub has_different: bool,
    /// Whether some of its bytes were not compared, because they are unreadable or no valid frames.
    pub has_unknown: bool,
    /// Whether it has a payload that the journal has erased. Such a record counts as equal.
    pub lacks_erasure: bool,
    /// Its first erased event whose payload the journal has. Such a record counts as different.
    pub only_erased_here: Option<Seq>,
}

impl EarlierFile {
    /// Describes a file of which no record was compared yet.
    #[must_use]
    pub const fn new(id: SegmentId, salt: Option<u64>) -> Self {
        Self {
            id,
            salt,
            end: id.0,
            is_current: false,
            has_equal: false,
            has_different: false,
            has_unknown: false,
            lacks_erasure: false,
            only_erased_here: None,
        }
    }

    /// Compares one of its records with the journal's record of that number.
    pub fn compare(&mut self, seq: Seq, own: RecordHash, original: RecordHash) {
        let has_equal_fields = own.fields == original.fields;
        if own == original {
            self.has_equal = true;
        } else if has_equal_fields && original.payload.is_none() {
            self.has_equal = true;
            self.lacks_erasure = true;
        } else {
            self.has_different = true;
            if has_equal_fields && own.payload.is_none() {
                self.only_erased_here.get_or_insert(seq);
            }
        }
    }
}

impl Earlier {
    /// Returns the files, each with the end of the records that it may have.
    fn files_at_most(&self) -> Vec<EarlierFile> {
        let starts = self.files.iter().skip(1).map(|next| next.id.0);
        let ends = starts.chain([self.manifest.as_ref().map_or(Seq::ZERO, |manifest| manifest.end)]);
        let widen = |(file, end): (&EarlierFile, Seq)| match file.has_unknown {
            true => EarlierFile { end: file.end.max(end), ..*file },
            false => *file,
        };
        self.files.iter().zip(ends).map(widen).collect()
    }

    fn has_identity(&self) -> bool {
        self.manifest.as_ref().is_some_and(|manifest| manifest.history.current().is_some())
    }
}

/// The change of a segment of an earlier backup that the new copy does not replace.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fate {
    /// Its records were trimmed, or are in other segments of the new copy.
    Remove,
    /// It was trimmed, and the journal keeps trimmed segments. It gets the suffix `.old`.
    Archive,
    /// It may have been trimmed, but nothing proves that. It gets the suffix `.unproven`.
    SetAside,
}

/// The changes of an earlier backup.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Update {
    /// The segments that leave the journal of the backup.
    pub leaving: Vec<(SegmentId, Fate)>,
    /// Records that the original lacks. Their segments stay in the backup.
    pub rescued: Option<Range<Seq>>,
    /// Records that the backup has retained so far, and that the original has trimmed without keeping their files.
    pub dropped: Option<Range<Seq>>,
}

/// The reason why a copy must not update an earlier backup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Conflict {
    /// The backup has another journal, another history or a newer state.
    OtherHistory,
    /// The directory is an original: a writer has opened it, and no backup of this path has made it.
    InUse,
    /// The backup has the last copy of these records, and the new copy cannot continue them.
    LastCopy(Range<Seq>),
    /// This event is erased in the backup, and the copy would bring its payload back.
    Erased(Seq),
}

impl CopyPlan {
    /// Decides how this copy of `source` updates an earlier backup.
    ///
    /// # Errors
    /// Returns a [`Conflict`] if the backup would lose a record that was not trimmed.
    pub fn update(&mut self, source: &Survey, earlier: &Earlier) -> Result<Update, Conflict> {
        if let Some(seq) = earlier.files.iter().find_map(|file| file.only_erased_here) {
            return Err(Conflict::Erased(seq));
        }
        let files = earlier.files_at_most();
        let Some(end) = files.iter().map(|file| file.end).max() else { return Ok(Update::default()) };
        let end = earlier.manifest.as_ref().map_or(end, |manifest| manifest.end.max(end));
        if end > self.parts.end || earlier.files.iter().any(|file| file.has_different) {
            return Err(Conflict::OtherHistory);
        }
        if earlier.manifest.as_ref().is_some_and(|old| old.history.is_separate_from(&self.manifest.history)) {
            return Err(Conflict::OtherHistory);
        }
        if !earlier.has_same_path && earlier.manifest.as_ref().is_some_and(|old| old.copied_from.is_none()) {
            return Err(Conflict::InUse);
        }

        let oldest = self.oldest();
        let (older, covered): (Vec<&EarlierFile>, Vec<_>) =
            files.iter().partition(|file| file.id.0 < oldest.min(file.end));
        // A salvage keeps the history, but the bytes that were not compared may be the records that it has lost.
        let is_proven = |file: &EarlierFile| {
            let is_salvaged_since = self.is_rewritten(earlier) && self.manifest.is_salvaged;
            !is_salvaged_since && self.is_copy_of(source, earlier, file.end)
        };
        if covered.iter().any(|file| file.has_unknown && !is_proven(file)) {
            return Err(Conflict::OtherHistory);
        }
        // Events of another journal can differ in nothing but their payloads.
        if files.iter().any(|file| file.lacks_erasure && !self.is_copy_of(source, earlier, file.end)) {
            return Err(Conflict::OtherHistory);
        }

        let replaced = covered.iter().map(|file| file.id).filter(|id| !self.is_planned(*id));
        let mut update =
            Update { leaving: replaced.map(|id| (id, Fate::Remove)).collect(), ..Update::default() };
        self.update_older(source, earlier, &older, end, &mut update)?;
        update.dropped = self.dropped(earlier, end);
        Ok(update)
    }

    /// Returns [`Update::dropped`] for a backup that ends at `end`.
    fn dropped(&self, earlier: &Earlier, end: Seq) -> Option<Range<Seq>> {
        let start = earlier.files.first()?.id.0;
        let retained = earlier.manifest.as_ref().map_or(start, |old| old.trimmed.max(start));
        let records = retained..self.manifest.trimmed.min(end);
        (!records.is_empty() && !self.manifest.keeps_old).then_some(records)
    }

    /// Decides about the `older` files of the backup, which begin before this copy. `end` is the end of the backup.
    fn update_older(
        &mut self,
        source: &Survey,
        earlier: &Earlier,
        older: &[&EarlierFile],
        end: Seq,
        update: &mut Update,
    ) -> Result<(), Conflict> {
        let Some(start) = older.first().map(|file| file.id.0) else { return Ok(()) };
        let oldest = self.oldest();
        let is_continued = self.continues(source, earlier, end.min(oldest));
        let proven_trim = if is_continued { source.trimmed() } else { None };
        let Some(trimmed) = proven_trim else {
            // Releases without manifests leave no proof, and their backups must continue.
            let is_likely = earlier.has_same_path || earlier.files.iter().any(|file| file.has_equal);
            if earlier.has_identity() || !is_likely || self.manifest.is_original {
                return Err(Conflict::OtherHistory);
            }
            update.leaving.extend(older.iter().map(|file| (file.id, Fate::SetAside)));
            return Ok(());
        };

        // A program that only repairs the journal may have opened it without `keeps_old`.
        let keeps_old = self.manifest.keeps_old || earlier.manifest.as_ref().is_some_and(|old| old.keeps_old);
        let retained = earlier.manifest.as_ref().map_or(start, |manifest| manifest.trimmed.max(start));
        // Trimmed records that were to be kept are lost like any others if their file is gone.
        let needed_from = if keeps_old || earlier.has_kept { start } else { retained };
        let lost = needed_from..self.manifest.origin.min(end);
        if !lost.is_empty() {
            return Err(Conflict::LastCopy(lost));
        }

        let (gone, rescued): (Vec<&EarlierFile>, Vec<_>) =
            older.iter().partition(|file| file.end.min(oldest) <= trimmed);
        if let (Some(first), Some(last)) = (rescued.first(), rescued.last()) {
            let records = first.id.0.max(self.manifest.trimmed)..last.end.min(oldest);
            if last.end != oldest {
                return Err(Conflict::LastCopy(records));
            }
            let theirs = earlier.manifest.as_ref().map_or(Some(Manifest::UNCHECKED), |old| old.understated);
            self.manifest.understated = self.manifest.understated.max(theirs);
            self.manifest.oldest = self.manifest.oldest.min(first.id.0);
            self.manifest.copied_from = Some(first.id.0);
            update.rescued = Some(records);
        }

        // A salvage divides the records differently, so the kept segments of both would overlap.
        if keeps_old && self.is_rewritten(earlier) && !gone.is_empty() {
            return Err(Conflict::OtherHistory);
        }
        let fate = if keeps_old { Fate::Archive } else { Fate::Remove };
        for file in gone {
            let is_put_back = earlier.manifest.as_ref().is_some_and(|old| file.id.0 < old.oldest);
            let fate = if is_put_back { Fate::SetAside } else { fate };
            update.leaving.push((file.id, fate));
        }
        assert!(
            !update.leaving.iter().any(|(id, _)| self.is_planned(*id)),
            "no planned segment leaves a backup"
        );
        Ok(())
    }

    /// The first number of the oldest segment of this copy, or its end if it has none.
    fn oldest(&self) -> Seq {
        self.parts.segments.first().map_or(self.parts.end, |(id, _)| id.0)
    }

    fn is_planned(&self, segment: SegmentId) -> bool {
        self.parts.segments.binary_search_by_key(&segment, |(id, _)| *id).is_ok()
    }

    /// Whether the salts of the source and of the backup have different tags, as after a salvage.
    fn is_rewritten(&self, earlier: &Earlier) -> bool {
        earlier.has_identity() && earlier.manifest.as_ref().is_some_and(|old| old.tag != self.manifest.tag)
    }

    /// Whether the source has the records of the backup before `end`, although some cannot be compared. Equal
    /// records count only if one side has no identity: two sessions can begin alike.
    fn is_copy_of(&self, source: &Survey, earlier: &Earlier, end: Seq) -> bool {
        let are_known = earlier.has_identity() && self.manifest.history.current().is_some();
        self.continues(source, earlier, end) || !are_known && earlier.files.iter().any(|file| file.has_equal)
    }

    /// Whether the records of the backup before `end` provably belong to the history of the source.
    fn continues(&self, source: &Survey, earlier: &Earlier, end: Seq) -> bool {
        let theirs = earlier.manifest.as_ref().filter(|old| old.history.current().is_some());
        if let Some(shared) = theirs.and_then(|old| old.history.shared_with(&self.manifest.history)) {
            return end <= shared;
        }
        let salts = source.extent.as_ref().map_or(&[][..], |extent| &extent.salts);
        let is_same =
            |file: &EarlierFile| file.salt.is_some_and(|salt| salts.binary_search(&(file.id, salt)).is_ok());
        earlier.files.iter().any(is_same)
    }
}

/// A trimmed segment that a journal has kept.
#[derive(Clone, Copy, Debug)]
pub struct KeptFile {
    /// Whether all its frames are valid.
    pub is_sound: bool,
    /// The end of its valid records (exclusive).
    pub end: Seq,
}

impl KeptFile {
    /// Decides about the backup's copies of this segment, which were compared with it. [`Fate::Remove`] means
    /// that this file takes their place.
    #[must_use]
    pub fn fate_of(self, copies: &[EarlierFile]) -> Fate {
        let is_same = |copy: &EarlierFile| !copy.has_different && (copy.has_equal || !copy.has_unknown);
        let replaces = |copy: &EarlierFile| self.is_sound && is_same(copy) && copy.end <= self.end;
        if copies.iter().all(replaces) { Fate::Remove } else { Fate::Archive }
    }
}

/// Returns the salt of the segment that begins with these bytes. `None` if its first mark is missing or
/// invalid.
#[must_use]
pub fn head_salt<F: Framing>(head: &[u8]) -> Option<u64> {
    front_mark::<F>(F::layout(2), head.get(F::HEADER_LEN..)?).map(|mark| mark.salt)
}
