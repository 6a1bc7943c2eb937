//! Judges a whole directory: whether absent records were trimmed or are missing, and whether its journals fit
//! together. Invalid bytes are left to the [verdict](crate::verdict) of each journal.

use alloc::vec::Vec;
use core::ops::Range;

use super::{EVENT_JOURNAL, EVENTS, INPUT, STATE, SUBSCRIPTIONS, Survey, describe_records, partners};
use crate::storage::manifest::{Manifest, ManifestError};
use crate::{JournalName, SegmentId, Seq};

/// A problem of a directory whose files may all be valid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("journal `{journal}`: {kind}; {}", kind.remedy())]
#[non_exhaustive]
pub struct Fault {
    /// The affected journal.
    pub journal: JournalName,
    /// The problem.
    pub kind: FaultKind,
}

impl Fault {
    /// Whether maintenance must leave the directory alone. It may only continue if that reuses no number.
    #[must_use]
    pub const fn stops_maintenance(&self) -> bool {
        !matches!(self.kind, FaultKind::OldestMissing(_) | FaultKind::Unaccepted(_))
    }

    /// Whether this fault suggests an incomplete transfer, and so keeps the first writer out of a directory. A bus
    /// still opens without its manifests, and reports that as a loss.
    #[must_use]
    pub fn stops_first_writer(&self, accepts: super::Accepts) -> bool {
        matches!(self.kind, FaultKind::PartOfBackup(_))
            || self.kind == FaultKind::Manifest(ManifestError::Missing) && accepts == super::Accepts::Nothing
    }

    /// Whether a salvage must report this fault of its source, because its own accounts do not show it.
    #[must_use]
    pub const fn outlasts_salvage(&self, is_copied: bool) -> bool {
        match self.kind {
            FaultKind::Manifest(ManifestError::Missing) | FaultKind::PartOfBackup(_) => true,
            FaultKind::NewestMissing(_) => !is_copied,
            _ => false,
        }
    }

    /// Whether a session does not open, even if its remaining commands lead to its remaining events.
    #[must_use]
    pub fn stops_session(&self) -> bool {
        use FaultKind::{CorruptEnd, ForeignSegment, Manifest, OtherDirectory, SessionNeeds};
        let stops = matches!(
            self.kind,
            Manifest(_) | ForeignSegment(_) | OtherDirectory(_) | CorruptEnd(_) | SessionNeeds(_)
        );
        stops && [INPUT, EVENTS, STATE].contains(&self.journal.as_str()) || self.outdates_events()
    }

    /// Whether a session has lost its newest commands. Its events must then be rebuilt, because some of them
    /// may have no command.
    #[must_use]
    pub fn outdates_events(&self) -> bool {
        self.journal.as_str() == INPUT
            && matches!(self.kind, FaultKind::NewestMissing(_) | FaultKind::Shortened(_))
    }
}

/// The kinds of [`Fault`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum FaultKind {
    /// The manifest cannot be used.
    #[error(transparent)]
    Manifest(ManifestError),
    /// These oldest records are absent, and nothing states that they were trimmed.
    #[error("records {} to {} are missing, because the oldest files are gone without a trim", .0.start, .0.end.previous())]
    OldestMissing(Range<Seq>),
    /// The newest files are absent or empty. They had at least these records.
    #[error("the newest files are missing or empty, so all records from {} on are gone", .0.start)]
    NewestMissing(Range<Seq>),
    /// These records were durable, but the newest file ends before them.
    #[error("records {} to {} were durable, but the newest file ends before them", .0.start, .0.end.previous())]
    Shortened(Range<Seq>),
    /// These records were durable. They look like a torn write, but some of them may be valid.
    #[error("records {} to {} were durable, so the invalid bytes before them are corruption", .0.start, .0.end.previous())]
    CorruptEnd(Range<Seq>),
    /// Another journal has written this segment.
    #[error("segment {0} belongs to another journal")]
    ForeignSegment(SegmentId),
    /// This other journal of the bus or session comes from another directory.
    #[error("it comes from another directory than the journal `{0}`")]
    OtherDirectory(JournalName),
    /// Subscribers have received these events, which the journal does not have.
    #[error("subscribers have received events {} to {}, which are gone", .0.start, .0.end.previous())]
    SubscribersAhead(Range<Seq>),
    /// A session cannot start without these records, which the journal does not have.
    #[error("the session cannot start from its snapshot or setup without records {} to {}", .0.start, .0.end.previous())]
    SessionNeeds(Range<Seq>),
    /// The journal has continued without these records, and no operator has accepted that. An empty range stands
    /// for the newest records from its start on.
    #[error("it has continued after a loss of {}", match .0.is_empty() {
        true => alloc::format!("its records from {} on, whose numbers it may have reused", .0.start),
        false => describe_records(.0),
    })]
    Unaccepted(Range<Seq>),
    /// The directory is a backup in which this journal is absent, or has files of another backup.
    #[error(
        "it is part of a backup in which the journal `{0}` is missing or from another time, as after an interrupted transfer"
    )]
    PartOfBackup(JournalName),
}

impl FaultKind {
    /// Returns the name of the kind in JSON.
    #[must_use]
    pub const fn label(&self) -> &'static str {
        match self {
            Self::Manifest(_) => "unusable_manifest",
            Self::OldestMissing(_) => "oldest_missing",
            Self::NewestMissing(_) => "newest_missing",
            Self::Shortened(_) => "shortened",
            Self::CorruptEnd(_) => "corrupt_end",
            Self::ForeignSegment(_) => "foreign_segment",
            Self::OtherDirectory(_) => "other_directory",
            Self::SubscribersAhead(_) => "subscribers_ahead",
            Self::SessionNeeds(_) => "session_incomplete",
            Self::Unaccepted(_) => "unaccepted_loss",
            Self::PartOfBackup(_) => "incomplete_backup",
        }
    }

    /// Returns the records that are certainly gone.
    #[must_use]
    pub fn lost(&self) -> Option<Range<Seq>> {
        match self {
            Self::OldestMissing(lost)
            | Self::NewestMissing(lost)
            | Self::Shortened(lost)
            | Self::CorruptEnd(lost)
            | Self::SubscribersAhead(lost)
            | Self::SessionNeeds(lost) => Some(lost.clone()).filter(|lost| !lost.is_empty()),
            Self::Manifest(_)
            | Self::ForeignSegment(_)
            | Self::OtherDirectory(_)
            | Self::Unaccepted(_)
            | Self::PartOfBackup(_) => None,
        }
    }

    /// Whether the directory is sound again once an operator has accepted the fault.
    #[must_use]
    pub const fn can_be_accepted(&self) -> bool {
        !matches!(
            self,
            Self::Manifest(ManifestError::Version(_)) | Self::SessionNeeds(_) | Self::CorruptEnd(_)
        )
    }

    const fn remedy(&self) -> &'static str {
        match self {
            Self::Manifest(ManifestError::Version(_)) => "use a newer program",
            Self::Unaccepted(_) => "to accept that, stop the program and run `strandline accept-loss`",
            _ => "restore the files or a backup, or run `strandline doctor`, which lists every way out",
        }
    }
}

/// Returns the faults of a directory, as far as the surveys show them.
#[must_use]
pub fn judge(surveys: &[&Survey]) -> Vec<Fault> {
    let mut faults = Vec::new();
    for survey in surveys {
        let kinds = [
            survey.manifest_error(surveys).map(FaultKind::Manifest),
            survey.foreign_segment().map(FaultKind::ForeignSegment),
            other_directory(survey, surveys),
            oldest_missing(survey),
            lost_end(survey, surveys),
            session_needs(survey, surveys),
        ];
        // Until a trim covers it, a loss of the oldest files is a fault anyway. Do not report it twice.
        let is_reported =
            |lost: &Range<Seq>| oldest_missing(survey).is_some_and(|kind| kind.lost().as_ref() == Some(lost));
        let stored = survey.unaccepted().filter(|lost| !is_reported(lost));
        let kinds = kinds.into_iter().flatten().chain(stored.map(FaultKind::Unaccepted));
        faults.extend(kinds.map(|kind| Fault { journal: survey.name.clone(), kind }));
    }
    faults
}

fn other_directory(survey: &Survey, surveys: &[&Survey]) -> Option<FaultKind> {
    let is_part = |survey: &Survey| {
        survey.is_session() || [EVENT_JOURNAL, SUBSCRIPTIONS].contains(&survey.name.as_str())
    };
    let directory =
        |survey: &Survey| if !survey.is_empty() && is_part(survey) { survey.directory() } else { None };
    let own = directory(survey)?;
    let is_other = |name: &JournalName| {
        Survey::find(surveys, name.as_str()).and_then(directory).is_some_and(|other| other != own)
    };
    partners(&survey.name).find(is_other).map(FaultKind::OtherDirectory)
}

fn oldest_missing(survey: &Survey) -> Option<FaultKind> {
    let missing = survey.trimmed()?..survey.extent.as_ref()?.oldest;
    (!missing.is_empty()).then_some(FaultKind::OldestMissing(missing))
}

fn lost_end(survey: &Survey, surveys: &[&Survey]) -> Option<FaultKind> {
    let none = Manifest::default();
    let manifest = survey.manifest().unwrap_or(&none);
    let subscriptions = survey.subscriptions(surveys);
    let end = match &survey.extent {
        Some(extent) => extent.end,
        None if survey.files.is_empty() => {
            let first = if subscriptions.is_some() { Seq::new(1) } else { Seq::ZERO };
            manifest.trimmed.max(first)
        }
        None => return None,
    };
    let is_handled =
        [manifest.copied_from, manifest.reused_from].into_iter().flatten().any(|from| from <= end);
    let known_end = match subscriptions {
        Some(known) if survey.is_empty() => known.events_end(),
        _ => Seq::ZERO,
    };

    let last = survey.files.last();
    let is_emptied =
        last.is_some_and(|last| last.len == 0 && (manifest.is_tagged(last.id) || manifest.end > end));
    let is_demanded = survey.name.as_str() == SUBSCRIPTIONS
        && Survey::find(surveys, EVENT_JOURNAL).is_some_and(Survey::has_subscriptions);
    let lacks_newest = last.map(|last| last.id) < manifest.newest || last.is_none() && is_demanded;
    if lacks_newest || is_emptied || known_end > end && !is_handled {
        return Some(FaultKind::NewestMissing(end..manifest.end.max(known_end)));
    }

    if end < manifest.end && last.is_some() {
        let has_more =
            end.next() < manifest.end && survey.extent.as_ref().is_some_and(|extent| extent.has_long_tail);
        let lost = end..manifest.end;
        return Some(if has_more { FaultKind::CorruptEnd(lost) } else { FaultKind::Shortened(lost) });
    }

    let received = subscriptions?.positions().map(|(_, needs)| needs).max()?;
    (received > end && !is_handled).then_some(FaultKind::SubscribersAhead(end..received))
}

fn session_needs(survey: &Survey, surveys: &[&Survey]) -> Option<FaultKind> {
    let mut needed = Survey::needed_from(surveys, survey.name.as_str())?;
    let is_events = survey.name.as_str() == EVENTS;
    let commands = Survey::find(surveys, INPUT).and_then(Survey::range);
    let start = if is_events { Seq::new(1) } else { Seq::ZERO };
    let (first, end) = if survey.is_empty() { (start, start) } else { survey.range()? };
    // Opening the session undoes the trim of records that it needs.
    if first > needed && !survey.trimmed_but_present().contains(&needed) {
        return Some(FaultKind::SessionNeeds(needed..first));
    }

    // Once a session has recorded anything, it needs both journals.
    let has_begun = if is_events {
        commands.is_some_and(|(_, end)| end > Seq::new(1))
    } else {
        Survey::find(surveys, EVENTS).is_some_and(|events| !events.is_empty())
    };
    if survey.is_empty() && has_begun {
        needed = needed.max(start.next());
    }

    if !is_events
        && let Some(handover) = Survey::stored_state(surveys).and_then(|stored| stored.handovers.last())
    {
        needed = needed.max(handover.position.command.next());
    }

    let is_salvaged = !survey.is_empty() && survey.manifest().is_some_and(|manifest| manifest.is_salvaged);
    let has_setup = commands.is_some_and(|(first, _)| first == Seq::ZERO) && !Survey::is_inherited(surveys);
    let first_own = Survey::first_own_event(surveys);
    let is_rebuilt = is_events && is_salvaged && has_setup && first <= first_own && first_own <= end;
    (end < needed && !is_rebuilt).then_some(FaultKind::SessionNeeds(end..needed))
}
