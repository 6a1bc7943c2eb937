//! Decides whether a journal may open for writing, and how its manifest changes before any segment does.

use alloc::vec::Vec;
use core::hash::Hasher as _;

use siphasher::sip::SipHasher13;

use super::{
    BusLimits, EVENT_JOURNAL, EVENTS, Fault, FaultKind, INPUT, Manifest, ManifestError, STATE, SUBSCRIPTIONS,
    Survey, judge,
};
use crate::config::tag_of;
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
    /// Whether the stored `keeps_old` applies, because the caller has chosen no settings.
    pub uses_stored: bool,
    /// Whether the caller is a session.
    pub is_session: bool,
    /// The new limits of the bus.
    pub limits: BusLimits,
}

impl Intent {
    /// Creates an intent without new limits.
    #[must_use]
    pub fn new(accepts: Accepts, uses_stored: bool) -> Self {
        Self { accepts, uses_stored, limits: BusLimits::default(), is_session: false }
    }

    /// Returns the intent of a session.
    #[must_use]
    pub fn of_session() -> Self {
        Self { is_session: true, ..Self::default() }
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
        intent.accepts != Accepts::Everything && own.manifest().is_none_or(|it| it.copied_from.is_some())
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
        let is_session = intent.is_session || own.is_session();
        // A session makes these records again, and the files of subscriptions may be moved away on purpose.
        let is_expendable = match own.name.as_str() {
            EVENTS | STATE => is_session,
            SUBSCRIPTIONS => own.is_empty() && intent.accepts != Accepts::Nothing,
            _ => false,
        };
        if let Some(fault) =
            faults.iter().find(|fault| !may_open(fault, intent.accepts, (is_session, is_expendable)))
        {
            return Err(fault.clone());
        }
        let (manifest, range) = (own.current_manifest(), own.range());
        let mut opening = Self { manifest, needs_manifest: false, emptied: Vec::new(), faults, fresh: None };
        let is_lost = opening.faults.iter().any(|fault| matches!(fault.kind, FaultKind::NewestMissing(_)));
        // An opening after a loss ended before its first segment. After an acceptance, only the branch shows that.
        let is_unfinished = own.manifest().is_some_and(|old| {
            old.newest.is_none() && (old.end > old.trimmed || old.history.branch_points().next().is_some())
        });
        if own.files.is_empty() || own.is_empty() && (is_lost || is_unfinished) {
            let first = config.first_seq.unwrap_or(F::FIRST_SEQ);
            opening.start_fresh(own, first, (is_lost || is_unfinished) && !is_expendable);
        }
        let (first, end) = opening.fresh.map(|first| (first, first)).or(range).unwrap_or_default();
        opening.identify(own, others, config, (first, end));

        opening.record_losses(intent.accepts, end, is_session && is_expendable);
        let manifest = &mut opening.manifest;
        // The snapshot that allowed a trim can be lost. The session then needs the trimmed records again.
        let needed = Survey::needed_if(true, &all, own.name.as_str()).filter(|_| intent.is_session);
        if let Some(needed) = needed.filter(|needed| own.trimmed_but_present().contains(needed)) {
            (manifest.undone, manifest.trimmed) = (manifest.undone.max(manifest.trimmed), needed);
            opening.needs_manifest = true;
        }
        if intent.accepts == Accepts::Everything && manifest.trimmed < first {
            (manifest.origin, manifest.trimmed, manifest.end) = (first, first, manifest.end.max(first));
            manifest.oldest = first;
        }
        for list in [&mut manifest.lost, &mut manifest.accepted] {
            list.retain(|lost| lost.start < end);
            list.iter_mut().for_each(|lost| lost.end = lost.end.min(end));
        }
        manifest.keeps_old = config.keeps_old || intent.uses_stored && manifest.keeps_old;
        manifest.has_events = F::MAGIC == crate::EventFraming::MAGIC;
        manifest.is_session = is_session;
        manifest.limits = intent.limits.or(manifest.limits);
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

    /// Stores each loss with which the journal opens, because new records or a trim would hide it.
    fn record_losses(&mut self, accepts: Accepts, end: Seq, makes_again: bool) {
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
        unaccepted.retain(|_| accepts != Accepts::Everything);
    }

    /// Plans a journal without files. If it `continues` after lost records, it reuses no number that is
    /// known.
    fn start_fresh(&mut self, own: &Survey, mut first: Seq, continues: bool) {
        if continues {
            let lost = self.faults.iter().filter_map(|fault| fault.kind.lost());
            let known = lost.map(|lost| lost.end).chain(own.manifest().map(|old| old.end));
            first = known.chain(own.files.last().map(|file| file.id.0)).fold(first, Seq::max).min(Seq::LAST);
            let oldest_event = Seq::new((own.name.as_str() == EVENT_JOURNAL).into());
            self.manifest.trimmed = self.manifest.trimmed.max(oldest_event).min(first);
        } else {
            (self.manifest.origin, self.manifest.trimmed, self.manifest.oldest) = (first, first, first);
            self.manifest.is_original |= own.manifest.is_none();
        }
        (self.manifest.newest, self.manifest.end, self.manifest.understated) = (None, first, None);
        assert!(own.is_empty(), "opening removes only files without bytes");
        self.emptied = own.files.iter().map(|file| file.id).collect();
        self.fresh = Some(first);
    }

    /// Gives the journal an identity, and a new history if numbers can be used twice.
    fn identify(&mut self, own: &Survey, others: &[&Survey], config: &Config, (first, end): (Seq, Seq)) {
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
            let newest = own
                .extent
                .as_ref()
                .and_then(|extent| extent.salts.last())
                .filter(|(id, _)| Some(*id) == manifest.newest);
            (manifest.tag, manifest.tagged_from) =
                (tag_of(newest.map_or_else(&mut random, |(_, salt)| *salt)), newest.map(|(id, _)| id.0));
            manifest.history.branch(random(), Seq::ZERO);
        }
        let with_files = others.iter().filter(|other| !other.is_empty()).find_map(|other| other.directory());
        let any = || others.iter().find_map(|other| other.directory());
        // Only one journal chooses the number, because a full disk can delay its manifest.
        let chooses = [EVENT_JOURNAL, INPUT].contains(&own.name.as_str()) || others.is_empty();
        manifest.directory = with_files
            .or_else(|| own.directory().filter(|_| !own.is_empty()))
            .or_else(any)
            .or(own.directory())
            .or_else(|| chooses.then(&mut random))
            .unwrap_or(0);
        let next_segment = manifest.newest.map_or(first, |newest| newest.0.next());
        manifest.tagged_from = Some(manifest.tagged_from.unwrap_or(next_segment).min(next_segment))
            .filter(|from| config.version > 1 && *from <= Seq::LAST);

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
        // The original may have continued after a copy was made.
        let copied = manifest.copied_from.take().map(|_| end);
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
    pub fn recover<F: Framing>(&self, config: Config, view: View<F>, report: Report) -> RecoveryStep<F> {
        let (mut view, mut report) =
            self.fresh.map_or((view, report), |first| (View::empty(first), Report::empty(first)));
        view.set_trimmed(self.manifest.trimmed);
        // The manifest alone proves nothing: it has the same origin after an accepted loss or a partial import.
        view.set_origin(config.first_seq.unwrap_or(F::FIRST_SEQ).min(self.manifest.origin.max(F::FIRST_SEQ)));
        view.unaccepted = self.manifest.reused().collect();
        view.accepted = self.manifest.accepted.as_slice().into();
        report.first = view.first();
        Recovery::after_scan(
            Config { keeps_old: self.manifest.keeps_old, ..config },
            self.manifest.tag,
            view,
            report,
        )
    }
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

/// Decides whether a journal opens with a fault. `makes_again` states that it needs none of its old records.
fn may_open(fault: &Fault, accepts: Accepts, (is_session, makes_again): (bool, bool)) -> bool {
    let is_bus = accepts == Accepts::LostEvents;
    let reports_gaps = is_bus && fault.journal.as_str() == EVENT_JOURNAL;
    match fault.kind {
        _ if accepts == Accepts::Lasting => !fault.stops_maintenance(),
        _ if accepts == Accepts::Everything => fault.kind.can_be_accepted(),
        // A session decides itself whether it needs its oldest records.
        FaultKind::OldestMissing(_) | FaultKind::Unaccepted(_) => is_bus || is_session,
        FaultKind::Shortened(_) | FaultKind::SubscribersAhead(_) => is_bus || makes_again,
        FaultKind::Manifest(ManifestError::Missing) => is_bus,
        FaultKind::NewestMissing(_) => reports_gaps || makes_again,
        FaultKind::OtherDirectory(_) => reports_gaps,
        FaultKind::SessionNeeds(_)
        | FaultKind::CorruptEnd(_)
        | FaultKind::Manifest(_)
        | FaultKind::PartOfBackup(_)
        | FaultKind::ForeignSegment(_) => false,
    }
}
