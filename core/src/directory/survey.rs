//! The observations about one journal, on which the decisions about its directory rest.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::ops::Range;

use super::{DirectoryUse, EVENT_JOURNAL, EVENTS, INPUT, STATE, SUBSCRIPTIONS};
use crate::base::Verify;
use crate::base::config::tag_of;
use crate::bus::Restore;
use crate::session::StoredState;
use crate::storage::Verdict;
use crate::storage::manifest::{Manifest, ManifestError, confirmed_trim};
use crate::{
    EventFraming, Framing, JournalName, Listing, Report, SegmentFile, SegmentId, Seq, Timestamp, View,
};

/// The observations about one journal.
#[derive(Debug)]
#[non_exhaustive]
pub struct Survey {
    /// The name of the journal.
    pub name: JournalName,
    /// The segment files, oldest first.
    pub files: Vec<SegmentFile>,
    /// The manifest. `None` if there is no such file.
    pub manifest: Option<Result<Manifest, ManifestError>>,
    /// The records in the files. `None` if there are no files, or they were not scanned or are refused.
    pub extent: Option<Extent>,
    /// The statements about other journals. `None` if there are none, or they were not read.
    pub references: Option<References>,
    /// Whether a backup has written the directory.
    pub is_backup: bool,
    /// The use of the whole directory. Only an opening finds it out.
    pub directory_use: DirectoryUse,
    /// Whether the directory has trimmed segments of this journal. Only an opening without a manifest looks.
    pub has_kept: bool,
}

/// The records that a scan has found.
#[derive(Clone, Debug)]
pub struct Extent {
    /// The first number of the oldest file.
    pub(crate) oldest: Seq,
    /// The start of the journal according to its marks. `None` if it has none.
    pub(crate) stated_first: Option<Seq>,
    pub(crate) end: Seq,
    pub(crate) salts: Vec<(SegmentId, u64)>,
    understated: Option<Timestamp>,
    /// Whether the invalid bytes at the end are more than one frame and a mark.
    pub(crate) has_long_tail: bool,
    /// Whether a mark proves all records, as in a complete copy.
    is_proven: bool,
    /// Whether records are in a format that no release without manifests could write.
    implies_manifest: bool,
    /// Whether the journal has stored tags.
    pub(crate) has_tags: bool,
}

/// The contents of a journal that refers to other journals.
#[derive(Debug)]
#[non_exhaustive]
pub enum References {
    /// The subscriptions of a bus.
    Subscriptions(Restore),
    /// The snapshot of a session.
    State(Box<StoredState>),
}

impl References {
    /// Returns empty references if a journal of opaque records with this name can have any.
    #[must_use]
    pub fn of(journal: &JournalName) -> Option<Self> {
        match journal.as_str() {
            SUBSCRIPTIONS => Some(Self::Subscriptions(Restore::new())),
            STATE => Some(Self::State(Box::default())),
            _ => None,
        }
    }

    /// Adds the next record. Returns false if it is invalid, as in a program's own journal with such a name.
    pub fn add(&mut self, seq: Seq, payload: &[u8]) -> bool {
        match self {
            Self::Subscriptions(restore) => restore.add_record(seq, payload).is_ok(),
            Self::State(saved) => saved.add::<()>(seq, payload).is_ok(),
        }
    }
}

/// Returns the other journals of the bus or the session to which a journal with this name can belong.
pub fn partners(journal: &JournalName) -> impl Iterator<Item = JournalName> {
    let groups: [&[&str]; 2] = [&[EVENT_JOURNAL, SUBSCRIPTIONS], &[INPUT, EVENTS, STATE]];
    let group = groups.into_iter().filter(|group| group.contains(&journal.as_str())).flatten();
    group.filter(|name| **name != journal.as_str()).filter_map(|name| JournalName::parse(name).ok())
}

/// Puts each journal before those that it refers to. While a writer runs, the journals that are read later
/// then have all records to which the earlier ones refer.
pub fn reading_order(journals: &mut [JournalName]) {
    journals.sort_by_key(|name| match name.as_str() {
        SUBSCRIPTIONS | STATE => 0,
        EVENTS => 1,
        _ => 2,
    });
}

/// Returns the segment that a file of events without a number in its name becomes. `head` has its first
/// bytes.
#[must_use]
pub fn adopted_segment(head: &[u8]) -> SegmentId {
    SegmentId(EventFraming::stated_first(head).unwrap_or_default().clamp(EventFraming::FIRST_SEQ, Seq::LAST))
}

/// Whether a segment has a format that only releases with manifests write. A new segment exists just before the
/// manifest that names it, so it counts only with a record.
fn implies_manifest<F: Framing>(view: &View<F>) -> bool {
    view.segments().any(|segment| segment.layout().has_batches() && !segment.is_empty())
}

fn share_a_tag(salts: impl Iterator<Item = u64> + Clone) -> bool {
    salts.clone().zip(salts.skip(1)).any(|(one, next)| one != next && tag_of(one) == tag_of(next))
}

impl Manifest {
    /// Whether a segment with this salt belongs to another journal.
    pub(crate) fn is_foreign(&self, segment: SegmentId, salt: u64) -> bool {
        self.is_tagged(segment) && tag_of(salt) != self.tag
    }

    /// Whether the journal has created this segment with marks. A release without manifests may have created
    /// those after `newest`.
    pub(crate) fn is_tagged(&self, segment: SegmentId) -> bool {
        self.tagged_from.is_some_and(|from| from <= segment.0) && Some(segment) <= self.newest
    }

    /// Returns the number before which all records are provably trimmed. The files have these records and
    /// begin at `starts`, and their marks state the start `stated`. `is_own` is false if the files may be
    /// others than the manifest describes.
    pub(crate) fn trimmed_in(
        &self,
        records: Range<Seq>,
        starts: &[Seq],
        stated: Option<Seq>,
        is_own: bool,
    ) -> Seq {
        // No trim was requested for files that were put back, or that come from an older copy or another
        // journal.
        if records.start < self.oldest {
            return records.start;
        }
        let applies = is_own && self.end.max(self.trimmed) <= records.end;
        let stored = if applies { self.trimmed } else { self.trimmed.min(records.start) };
        match stated {
            Some(stated) if stated > self.undone => confirmed_trim(stated, stored, starts),
            _ => stored,
        }
    }
}

impl Survey {
    /// Creates the survey of a journal that was not scanned.
    #[must_use]
    pub fn new(
        name: JournalName,
        listing: Listing,
        manifest: Option<Result<Manifest, ManifestError>>,
    ) -> Self {
        Self {
            name,
            files: listing.files(),
            manifest,
            extent: None,
            references: None,
            is_backup: false,
            directory_use: DirectoryUse::Original,
            has_kept: false,
        }
    }

    /// Takes the manifest as it is after the files were listed. A writer may have trimmed since the first one
    /// was read. But only the first one tells which files the listing must have.
    pub fn add_later(&mut self, later: &Manifest) {
        let oldest = self.files.first().map_or(Seq::ZERO, |file| file.id.0);
        if let Some(Ok(manifest)) = &mut self.manifest {
            manifest.trimmed = manifest.trimmed.max(later.trimmed.min(oldest));
        }
    }

    /// Takes the result of a scan, and applies the trim that the manifest states to it.
    pub fn add_scan<F: Framing>(&mut self, view: &mut View<F>, report: &mut Report, verify: Verify) {
        let Some(oldest) = self.files.first() else { return };
        if matches!(report.verdict, Verdict::Refused(_)) {
            return;
        }

        let known = self.manifest().map_or(Some(Manifest::UNCHECKED), |manifest| manifest.understated);
        let has_skipped_last = view.last().is_some_and(crate::storage::SegmentView::has_stored_index);
        let is_whole = verify == Verify::All || self.files.len() == 1 && !has_skipped_last;
        self.extent = Some(Extent {
            oldest: oldest.id.0,
            stated_first: report.stated_first,
            end: report.end,
            implies_manifest: implies_manifest(view),
            has_tags: super::bus::has_tags(view),
            has_long_tail: report.has_long_tail,
            is_proven: report.proven_end == report.end && report.verdict == Verdict::Sound,
            salts: view.segments().filter_map(|segment| Some((segment.id(), segment.salt?))).collect(),
            understated: if is_whole { report.understated } else { report.understated.max(known) },
        });

        view.set_trimmed(self.trimmed().unwrap_or(view.first()));
        report.first = view.first();
        report.proven_end = view.durable_end();
    }

    /// The manifest, if it is valid.
    #[must_use]
    pub fn manifest(&self) -> Option<&Manifest> {
        self.manifest.as_ref()?.as_ref().ok()
    }

    /// Returns the number before which all records are provably trimmed. `None` if nothing states a start.
    #[must_use]
    pub fn trimmed(&self) -> Option<Seq> {
        let extent = self.extent.as_ref()?;
        let starts: Vec<_> = self.files.iter().map(|file| file.id.0).collect();
        let Some(manifest) = self.manifest() else {
            return extent.stated_first.map(|stated| confirmed_trim(stated, Seq::ZERO, &starts));
        };
        let has_newest = self.files.iter().any(|file| Some(file.id) == manifest.newest);
        let is_own = has_newest && self.foreign_segment().is_none();
        Some(manifest.trimmed_in(extent.oldest..extent.end, &starts, extent.stated_first, is_own))
    }

    /// The oldest retained record, and the end of the records.
    pub(crate) fn range(&self) -> Option<(Seq, Seq)> {
        let extent = self.extent.as_ref()?;
        Some((extent.oldest.max(self.trimmed().unwrap_or_default()), extent.end))
    }

    /// Whether the journal ends where its manifest says. A release without manifests may have appended to it.
    #[must_use]
    pub fn ends_as_stated(&self) -> bool {
        self.manifest().zip(self.extent.as_ref()).is_some_and(|(manifest, extent)| extent.end == manifest.end)
    }

    /// The trimmed records that the files still have.
    #[must_use]
    pub fn trimmed_but_present(&self) -> Range<Seq> {
        match (&self.extent, self.range()) {
            (Some(extent), Some((first, _))) => extent.oldest..first,
            _ => Range::default(),
        }
    }

    /// Returns why the manifest cannot be used. Its absence is an error only if the files show that they had one.
    pub(crate) fn manifest_error(&self, all: &[&Self]) -> Option<ManifestError> {
        if let Some(manifest) = &self.manifest {
            return manifest.clone().err();
        }

        let Extent { salts, is_proven, implies_manifest, .. } = self.extent.as_ref()?;
        // A release without manifests ends each backup with a mark.
        let lacks_closing_mark = !is_proven && !salts.is_empty();
        // Any other release copies the manifests of all journals.
        let has_copied_manifest = |name: JournalName| {
            let manifest = Self::find(all, name.as_str()).and_then(Self::manifest);
            manifest.is_some_and(|manifest| manifest.copied_from.is_some())
        };
        let is_cut = self.is_backup && (lacks_closing_mark || partners(&self.name).any(has_copied_manifest));
        // A release without manifests gives no two segments the same tag.
        let had_manifest = is_cut || *implies_manifest || share_a_tag(salts.iter().map(|(_, salt)| *salt));
        had_manifest.then_some(ManifestError::Missing)
    }

    /// Returns the stored losses, except those whose records were put back.
    pub(crate) fn unaccepted(&self) -> impl Iterator<Item = Range<Seq>> {
        let is_back = |lost: &Range<Seq>| {
            !lost.is_empty() && self.range().is_some_and(|(first, _)| first <= lost.start)
        };
        self.manifest()
            .into_iter()
            .flat_map(|manifest| &manifest.unaccepted)
            .filter(move |lost| !is_back(lost))
            .cloned()
    }

    pub(crate) fn foreign_segment(&self) -> Option<SegmentId> {
        let manifest = self.manifest()?;
        let extent = self.extent.as_ref()?;
        extent.salts.iter().find(|(id, salt)| manifest.is_foreign(*id, *salt)).map(|(id, _)| *id)
    }

    /// Whether the names of the files, or a scan up to their end, suggest that [`judge`](super::judge) finds a
    /// fault.
    #[must_use]
    pub fn may_have_fault<F: Framing>(&self, view: &View<F>) -> bool {
        if self.may_lack_files() {
            return true;
        }
        match &self.manifest {
            // The journal may have lost its manifest.
            None => self.is_backup || self.files.len() > 1 || implies_manifest(view),
            Some(Err(_)) => true,
            Some(Ok(manifest)) => {
                let is_foreign = |segment: &crate::storage::SegmentView| {
                    segment.salt.is_some_and(|salt| manifest.is_foreign(segment.id(), salt))
                };
                view.written_end() < manifest.end
                    || !manifest.unaccepted.is_empty()
                    || view.segments().any(is_foreign)
            }
        }
    }

    /// Whether the names and lengths of the files suggest that some are missing.
    fn may_lack_files(&self) -> bool {
        let newest = self.files.iter().rfind(|file| file.len > 0).map(|file| file.id);
        self.manifest().is_some_and(|manifest| {
            newest < manifest.newest
                || self.files.first().is_some_and(|oldest| oldest.id.0 > manifest.trimmed)
        })
    }

    /// Whether a session has opened the journal.
    #[must_use]
    pub fn is_session(&self) -> bool {
        self.manifest().is_some_and(|manifest| manifest.is_session)
    }

    /// Whether the journal has the events of a bus, which must also have a journal of subscriptions.
    #[must_use]
    pub fn has_subscriptions(&self) -> bool {
        self.manifest().is_some_and(|manifest| manifest.has_subscriptions)
    }

    /// Whether no file has any bytes.
    pub(crate) fn is_empty(&self) -> bool {
        self.files.iter().all(|file| file.len == 0)
    }

    /// The identity of the directory to which the files belong.
    pub(crate) fn directory(&self) -> Option<u64> {
        self.manifest().map(|manifest| manifest.directory).filter(|directory| *directory != 0)
    }

    /// Returns the manifest that describes the scanned files.
    pub(crate) fn current_manifest(&self) -> Manifest {
        let mut manifest = Manifest { part: None, ..self.manifest().cloned().unwrap_or_default() };
        let Some(extent) = &self.extent else { return manifest };

        manifest.trimmed = self.trimmed().unwrap_or(extent.oldest);
        if let Some(stated) = extent.stated_first.filter(|stated| *stated > manifest.trimmed) {
            manifest.undone = manifest.undone.max(stated);
        }
        if extent.oldest < manifest.oldest {
            manifest.origin = manifest.origin.min(extent.oldest);
        }
        if extent.oldest <= manifest.trimmed {
            manifest.oldest = extent.oldest;
        }

        manifest.newest = self.files.last().map(|file| file.id);
        manifest.end = manifest.end.min(extent.end).max(manifest.trimmed);
        manifest.understated = extent.understated;
        manifest.unaccepted = self.unaccepted().collect();
        if let Some((id, _)) = extent.salts.iter().rfind(|(id, salt)| manifest.is_foreign(*id, *salt)) {
            manifest.tagged_from = Some(id.0.next());
        }
        manifest
    }

    pub(crate) fn find<'a>(surveys: &[&'a Self], name: &str) -> Option<&'a Self> {
        surveys.iter().find(|survey| survey.name.as_str() == name).copied()
    }

    /// Returns the subscriptions that refer to this journal.
    pub(crate) fn subscriptions<'a>(&self, surveys: &[&'a Self]) -> Option<&'a Restore> {
        match &Self::find(surveys, SUBSCRIPTIONS)?.references {
            Some(References::Subscriptions(restore)) if self.name.as_str() == EVENT_JOURNAL => Some(restore),
            _ => None,
        }
    }

    /// Returns the first record of a journal that the session reads when it starts. `None` if the journal is
    /// not the commands or events of a session, or the snapshots are unknown.
    pub(crate) fn needed_from(surveys: &[&Self], journal: &str) -> Option<Seq> {
        let is_session = surveys.iter().any(|survey| survey.is_session());
        Self::needed_if(is_session, surveys, journal)
    }

    /// Works like [`needed_from`](Self::needed_from) if the caller knows whether the directory has a session.
    pub(super) fn needed_if(is_session: bool, surveys: &[&Self], journal: &str) -> Option<Seq> {
        let state = Self::find(surveys, STATE);
        let position = match state.and_then(|state| state.references.as_ref()) {
            Some(References::State(saved)) => saved.newest().map(|snapshot| &snapshot.position),
            _ if state.is_none_or(Self::is_empty) && is_session => None,
            _ => return None,
        };
        match journal {
            INPUT => Some(position.map_or(Seq::ZERO, |position| position.command.next())),
            EVENTS => {
                let after_snapshot = position.map_or(Seq::new(1), |position| position.next_event);
                Some(after_snapshot.max(Self::first_own_event(surveys)))
            }
            _ => None,
        }
    }

    /// Returns the contents of a session's journal `state`, if they are known.
    pub(crate) fn stored_state<'a>(surveys: &[&'a Self]) -> Option<&'a StoredState> {
        match &Self::find(surveys, STATE)?.references {
            Some(References::State(stored)) => Some(stored),
            _ => None,
        }
    }

    /// Returns the first event of a session that comes after all its handovers.
    pub(crate) fn first_own_event(surveys: &[&Self]) -> Seq {
        Self::stored_state(surveys).map_or(Seq::new(1), StoredState::first_own_event)
    }

    /// Returns whether a session cannot start with its setup, because a handover has begun with a snapshot.
    pub(crate) fn is_inherited(surveys: &[&Self]) -> bool {
        Self::stored_state(surveys).is_some_and(StoredState::is_inherited)
    }
}
