//! Decides whether a journal may open for writing, and how its manifest changes before any segment does.

use alloc::vec::Vec;
use core::hash::Hasher as _;

use siphasher::sip::SipHasher13;

use super::bus::settle_limits;
use super::{Admits, EVENT_JOURNAL, EVENTS, Fault, FaultKind, INPUT, STATE, SUBSCRIPTIONS, Survey, judge};
use crate::base::config::tag_of;
use crate::storage::HistoryId;
use crate::storage::manifest::{BusLimits, Manifest, ManifestError};
use crate::{Config, Framing, JournalName, Recovery, RecoveryStep, Report, SegmentId, Seq, View};

/// The most losses that a manifest lists. They all need only one acceptance.
const UNACCEPTED_MAX: usize = 16;

/// The faults with which the caller wants to continue.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Accepts {
    /// None. Only a session opens with those that do not affect its start.
    #[default]
    Nothing,
    /// Also lost events, because the caller is a bus, which reports gaps to its subscribers.
    LostEvents,
    /// All faults, because an operator has accepted them.
    Everything,
    /// Only those after which no number is reused, because the caller only maintains the directory.
    Lasting,
}

/// The wishes of the caller that opens a journal.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct Intent {
    /// The faults with which the journal opens.
    pub accepts: Accepts,
    /// Whether the caller is a session.
    pub is_session: bool,
    /// The new limits of the bus.
    pub limits: BusLimits,
}

impl Intent {
    /// Creates an intent without new limits.
    #[must_use]
    pub fn new(accepts: Accepts) -> Self {
        Self { accepts, ..Self::default() }
    }

    /// Returns the intent of a session.
    #[must_use]
    pub fn of_session() -> Self {
        Self { is_session: true, ..Self::default() }
    }
}

/// The role of a journal for the program that opens it.
#[derive(Clone, Copy)]
struct JournalRole {
    /// Whether it belongs to a session.
    is_session: bool,
    /// Whether the program can continue without its old records.
    is_expendable: bool,
}

impl JournalRole {
    fn of(own: &Survey, intent: Intent) -> Self {
        let is_session = intent.is_session || own.is_session();
        let is_expendable = match own.name.as_str() {
            // A session makes these records again.
            EVENTS | STATE => is_session,
            // These files may have been moved away on purpose.
            SUBSCRIPTIONS => own.is_empty() && intent.accepts != Accepts::Nothing,
            _ => false,
        };
        Self { is_session, is_expendable }
    }
}

/// The decision to open a journal. The caller stores the manifest, removes the files, and then recovers.
#[derive(Debug)]
#[non_exhaustive]
pub struct Opening {
    /// The new manifest.
    pub manifest: Manifest,
    /// Whether the journal must stay closed if there is no space for the manifest.
    pub needs_manifest: bool,
    /// Files without any bytes. Their names would make the journal reuse numbers.
    pub emptied: Vec<SegmentId>,
    /// The faults with which the journal opens. The caller reports them.
    pub faults: Vec<Fault>,
    /// The appends that the open journal accepts.
    pub admits: Admits,
    /// The first number, if the journal starts without files.
    fresh: Option<Seq>,
}

impl Opening {
    /// Whether the decision about `own` depends on the records of this partner, and not only on its files.
    #[must_use]
    pub fn reads(own: &Survey, partner: &JournalName, intent: Intent) -> bool {
        match partner.as_str() {
            STATE => intent.is_session && !own.trimmed_but_present().is_empty(),
            other => other == SUBSCRIPTIONS,
        }
    }

    /// Whether this may be the first writer of a backup, which must [check it as a whole](super::judge_parts).
    #[must_use]
    pub fn checks_parts(own: &Survey, intent: Intent) -> bool {
        let may_be_copy = own.manifest().is_none_or(|manifest| manifest.copied_from.is_some());
        intent.accepts != Accepts::Everything && may_be_copy
    }

    /// Decides about the scanned journal `own`. `others` are its [partners](super::partners).
    ///
    /// # Errors
    /// Returns the first [`Fault`] with which the journal must not open.
    pub fn plan<F: Framing>(
        own: &Survey,
        others: &[&Survey],
        config: &Config,
        intent: Intent,
    ) -> Result<Self, Fault> {
        config.assert_valid();
        let all = [&[own], others].concat();
        let mut faults = judge(&all);
        // A session decides itself whether it has the records that it needs, because it can rebuild some.
        faults.retain(|fault| fault.journal == own.name && !matches!(fault.kind, FaultKind::SessionNeeds(_)));
        let purpose = JournalRole::of(own, intent);
        if let Some(fault) = faults.iter().find(|fault| !may_open(fault, intent.accepts, purpose)) {
            return Err(fault.clone());
        }

        let manifest = own.current_manifest();
        let admits = if own.is_in_backup() { Admits::Nothing } else { Admits::Everything };
        let mut opening =
            Self { manifest, needs_manifest: false, emptied: Vec::new(), faults, admits, fresh: None };
        let is_lost = opening.faults.iter().any(|fault| matches!(fault.kind, FaultKind::NewestMissing(_)));
        // An earlier opening after a loss may have stopped before it created a segment. If an operator has accepted
        // that loss, only the branch in the history shows this.
        let is_unfinished = own.manifest().is_some_and(|old| {
            old.newest.is_none() && (old.end > old.trimmed || old.history.branch_points().next().is_some())
        });
        if own.files.is_empty() || own.is_empty() && (is_lost || is_unfinished) {
            let first = config.first_seq.unwrap_or(F::FIRST_SEQ);
            let continues = (is_lost || is_unfinished) && !purpose.is_expendable;
            opening.start_fresh(own, first, continues);
        }
        let (first, end) = match opening.fresh {
            Some(first) => (first, first),
            None => own.range().unwrap_or_default(),
        };

        opening.identify(own, others, config, first, end);
        opening.record_losses(intent.accepts, end, purpose);
        opening.undo_needed_trim(own, &all, intent);
        opening.apply_settings(own, others, config, intent);

        let manifest = &mut opening.manifest;
        if intent.accepts == Accepts::Everything && manifest.trimmed < first {
            manifest.origin = first;
            manifest.trimmed = first;
            manifest.end = manifest.end.max(first);
            manifest.oldest = first;
        }
        for list in [&mut manifest.lost, &mut manifest.accepted] {
            list.retain(|lost| lost.start < end);
            for lost in list {
                lost.end = lost.end.min(end);
            }
        }
        manifest.has_events = F::MAGIC == crate::EventFraming::MAGIC;
        manifest.is_session = purpose.is_session;
        opening.needs_manifest |= intent.accepts == Accepts::Everything
            || own.manifest().is_some_and(|old| old.choices() != manifest.choices());

        assert!(
            manifest.trimmed <= first && manifest.end <= end,
            "opening neither trims nor demands records"
        );
        assert!(manifest.trimmed <= manifest.end, "trimmed records were durable");
        assert!(
            intent.accepts == Accepts::Everything || manifest.unaccepted.len() >= own.unaccepted().count(),
            "a loss stays on record until an operator accepts it"
        );
        debug_assert!(manifest.history.current().is_some(), "an open journal has a history");
        Ok(opening)
    }

    /// Lets the queries of an indexed journal ignore all events that a salvage has lost, because an operator has
    /// accepted that.
    pub fn accept_lost(&mut self, view: &View<crate::EventFraming>) {
        self.manifest.accepted = view.all_lost();
        self.manifest.accepted.truncate(Manifest::LOST_MAX);
    }

    /// Adds the caller's settings to the stored ones. The reader of a backup changes none.
    fn apply_settings(&mut self, own: &Survey, others: &[&Survey], config: &Config, intent: Intent) {
        let is_backup = self.admits == Admits::Nothing;
        let (limits, admits) = settle_limits(own, others, if is_backup { Intent::default() } else { intent });
        self.manifest.limits = limits;
        // If the manifest is lost, the kept segments still show the setting.
        self.manifest.keeps_old |= own.has_kept && own.manifest().is_none();
        if is_backup {
            self.manifest.part = own.manifest().and_then(|old| old.part.clone());
        } else {
            self.manifest.keeps_old |= config.keeps_old;
            self.admits = admits;
        }
    }

    /// Undoes the trim of records that a session needs again, because the snapshot that allowed the trim is lost.
    fn undo_needed_trim(&mut self, own: &Survey, all: &[&Survey], intent: Intent) {
        if intent.is_session
            && let Some(needed) = Survey::needed_if(intent.is_session, all, own.name.as_str())
            && own.trimmed_but_present().contains(&needed)
        {
            self.manifest.undone = self.manifest.undone.max(self.manifest.trimmed);
            self.manifest.trimmed = needed;
            self.needs_manifest = true;
        }
    }

    /// Stores each loss with which the journal opens, because new records or a trim would hide it.
    fn record_losses(&mut self, accepts: Accepts, end: Seq, purpose: JournalRole) {
        let makes_again = purpose.is_session && purpose.is_expendable;
        let unaccepted = &mut self.manifest.unaccepted;
        for fault in &self.faults {
            let lost = match &fault.kind {
                FaultKind::NewestMissing(_) | FaultKind::Shortened(_) if makes_again => continue,
                FaultKind::OldestMissing(lost) => lost.clone(),
                FaultKind::NewestMissing(lost)
                | FaultKind::Shortened(lost)
                | FaultKind::SubscribersAhead(lost) => lost.start..lost.start,
                FaultKind::Manifest(_) => end..end,
                _ => continue,
            };
            if !unaccepted.contains(&lost) && unaccepted.len() < UNACCEPTED_MAX {
                unaccepted.push(lost);
                self.needs_manifest = true;
            }
        }
        if accepts == Accepts::Everything {
            unaccepted.clear();
        }
    }

    /// Plans a journal without files. If it `continues` after lost records, it reuses no number that is
    /// known.
    fn start_fresh(&mut self, own: &Survey, mut first: Seq, continues: bool) {
        if continues {
            let lost = self.faults.iter().filter_map(|fault| fault.kind.lost());
            let known = lost.map(|lost| lost.end).chain(own.manifest().map(|old| old.end));
            let newest_file = own.files.last().map(|file| file.id.0);
            first = known.chain(newest_file).fold(first, Seq::max).min(Seq::LAST);
            let oldest_event = if own.name.as_str() == EVENT_JOURNAL { Seq::new(1) } else { Seq::ZERO };
            self.manifest.trimmed = self.manifest.trimmed.max(oldest_event).min(first);
        } else {
            self.manifest.origin = first;
            self.manifest.trimmed = first;
            self.manifest.oldest = first;
            self.manifest.is_original |= own.manifest.is_none();
        }

        self.manifest.newest = None;
        self.manifest.end = first;
        self.manifest.understated = None;
        assert!(own.is_empty(), "opening removes only files without bytes");
        self.emptied = own.files.iter().map(|file| file.id).collect();
        self.fresh = Some(first);
    }

    /// Gives the journal an identity, and a new history if numbers can be used twice.
    fn identify(&mut self, own: &Survey, others: &[&Survey], config: &Config, first: Seq, end: Seq) {
        let manifest = &mut self.manifest;
        let mut hasher = SipHasher13::new_with_keys(config.salt_seed, 2);
        hasher.write(own.name.as_str().as_bytes());
        hasher.write(&manifest.encode(end.get()));
        let mut random = || {
            hasher.write(&[0]);
            hasher.finish().max(1)
        };

        if manifest.history.current().is_none() {
            // The tag of the newest segment ties the manifest to the existing files.
            let last = own.extent.as_ref().and_then(|extent| extent.salts.last());
            let newest = last.filter(|(id, _)| Some(*id) == manifest.newest);
            let salt = match newest {
                Some((_, salt)) => *salt,
                None => random(),
            };
            manifest.tag = tag_of(salt);
            manifest.tagged_from = newest.map(|(id, _)| id.0);
            // Events that are older than their manifest keep their ids.
            let id = if manifest.is_original { HistoryId::of_new_store(random()).0 } else { random() };
            manifest.history.branch(id, Seq::ZERO);
        }

        // Only one journal chooses the number, because a full disk can delay its manifest.
        let chooses = [EVENT_JOURNAL, INPUT].contains(&own.name.as_str()) || others.is_empty();
        manifest.directory = match known_directory(own, others) {
            Some(directory) => directory,
            None if chooses => random(),
            None => 0,
        };

        let next_segment = manifest.newest.map_or(first, |newest| newest.0.next());
        let tagged_from = manifest.tagged_from.unwrap_or(next_segment).min(next_segment);
        let can_tag = config.version > 1 && tagged_from <= Seq::LAST;
        manifest.tagged_from = can_tag.then_some(tagged_from);

        let reused = self.faults.iter().filter_map(|fault| match fault.kind {
            FaultKind::NewestMissing(_)
            | FaultKind::Shortened(_)
            | FaultKind::SubscribersAhead(_)
            | FaultKind::Manifest(ManifestError::Missing) => Some(end),
            FaultKind::ForeignSegment(segment) => Some(segment.0),
            FaultKind::OtherDirectory(_) => Some(first),
            FaultKind::Manifest(_)
            | FaultKind::OldestMissing(_)
            | FaultKind::CorruptEnd(_)
            | FaultKind::Unaccepted(_)
            | FaultKind::PartOfBackup(_)
            | FaultKind::SessionNeeds(_) => None,
        });
        // The original may have continued after a copy was made. A backup gets no records, so it stays a copy.
        let copied = if self.admits == Admits::Nothing {
            manifest.copied_from = Some(manifest.copied_from.unwrap_or(first).min(end));
            None
        } else {
            manifest.copied_from.take().map(|_| end)
        };
        if let Some(at) = reused.chain(copied).min() {
            manifest.history.branch(random(), at);
            if own.name.as_str() == EVENT_JOURNAL {
                manifest.reused_from = Some(manifest.reused_from.map_or(at, |earlier| earlier.min(at)));
                manifest.history.has_new_loss |= self.faults.iter().any(loses_unseen);
            }
            self.needs_manifest = true;
        }
    }

    /// Starts the recovery of the scanned files.
    #[must_use]
    pub fn recover<F: Framing>(
        &self,
        config: Config,
        mut view: View<F>,
        mut report: Report,
    ) -> RecoveryStep<F> {
        if let Some(first) = self.fresh {
            view = View::empty(first);
            report = Report::empty(first);
        }

        view.set_trimmed(self.manifest.trimmed);
        // The manifest alone proves nothing: it has the same origin after an accepted loss or a partial import.
        let configured = config.first_seq.unwrap_or(F::FIRST_SEQ);
        let stored = self.manifest.origin.max(F::FIRST_SEQ);
        view.set_origin(configured.min(stored));
        view.unaccepted = self.manifest.reused().collect();
        view.accepted = self.manifest.accepted.as_slice().into();
        view.erasure = self.manifest.erasure_id();
        report.first = view.first();

        let config = Config { keeps_old: self.manifest.keeps_old, ..config };
        Recovery::after_scan(config, self.manifest.tag, view, report)
    }
}

/// Returns the identity of the directory, if a manifest has one. Journals with bytes count before empty ones, and
/// among equals the partners count first.
fn known_directory(own: &Survey, others: &[&Survey]) -> Option<u64> {
    let all = || others.iter().copied().chain([own]);
    let with_bytes = all().filter(|survey| !survey.is_empty()).find_map(Survey::directory);
    with_bytes.or_else(|| all().find_map(Survey::directory))
}

/// Whether events may be lost without a hole in the numbers, so that no subscriber would miss them.
const fn loses_unseen(fault: &Fault) -> bool {
    matches!(
        fault.kind,
        FaultKind::NewestMissing(_)
            | FaultKind::Shortened(_)
            | FaultKind::ForeignSegment(_)
            | FaultKind::Manifest(ManifestError::Missing)
    )
}

/// Decides whether a journal opens with a fault.
fn may_open(fault: &Fault, accepts: Accepts, purpose: JournalRole) -> bool {
    let JournalRole { is_session, is_expendable } = purpose;
    let is_bus = accepts == Accepts::LostEvents;
    let reports_gaps = is_bus && fault.journal.as_str() == EVENT_JOURNAL;
    match fault.kind {
        _ if accepts == Accepts::Lasting => !fault.stops_maintenance(),
        _ if accepts == Accepts::Everything => fault.kind.can_be_accepted(),
        // A session decides itself whether it needs its oldest records.
        FaultKind::OldestMissing(_) | FaultKind::Unaccepted(_) => is_bus || is_session,
        FaultKind::Shortened(_) | FaultKind::SubscribersAhead(_) => is_bus || is_expendable,
        FaultKind::Manifest(ManifestError::Missing) => is_bus,
        FaultKind::NewestMissing(_) => reports_gaps || is_expendable,
        FaultKind::OtherDirectory(_) => reports_gaps,
        FaultKind::SessionNeeds(_)
        | FaultKind::CorruptEnd(_)
        | FaultKind::Manifest(_)
        | FaultKind::PartOfBackup(_)
        | FaultKind::ForeignSegment(_) => false,
    }
}
