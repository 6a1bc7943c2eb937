//! The ways out for a session that has lost its start: the snapshot that replaced its trimmed commands, or
//! its setup. No single journal shows this.

use std::path::Path;
use std::sync::Arc;

use strandline::maintenance::Target;
use strandline::session::with_archive;
use strandline::tools::{inspect_on, lost_start, manifest_of};
use strandline::{Disk, ScanOptions};
use strandline_core::directory::{EVENTS, Fault, INPUT, STATE};
use strandline_core::session::FIRST_EVENT;
use strandline_core::storage::Verdict;
use strandline_core::storage::names::FileName;
use strandline_core::{JournalName, RecordFraming, Seq};

use super::ways_out::{WayOut, salvage_command};
use super::{Diagnosis, Explanation};

/// The cause of a problem in which the journal is valid, but lacks records that the session needs to start.
const INCOMPLETE: &str = "session_incomplete";

pub(super) fn is_session(disk: &dyn Disk, journals: &[Diagnosis]) -> bool {
    manifest_of(disk, &JournalName::own(INPUT)).is_some_and(|manifest| manifest.is_session)
        || journals.iter().any(|journal| journal.name == STATE)
}

/// Corrects the losses of a salvage if the salvaged session would not open. Adds the way out that starts with
/// the setup.
pub(super) fn correct_ways(
    directory: &Path,
    disk: &Arc<dyn Disk>,
    faults: &[Fault],
    journals: &mut [Diagnosis],
) {
    if !is_session(&**disk, journals) {
        return;
    }

    let why = lost_start(disk, faults);
    let salvage = salvage_command(directory);
    let has_kept = disk
        .list()
        .is_ok_and(|files| files.iter().any(|file| matches!(FileName::of(&file.name), FileName::Kept(..))));
    let from_setup = if why.is_some() || has_kept { from_setup(disk, journals) } else { None };

    for journal in journals.iter_mut().filter(|journal| [INPUT, EVENTS, STATE].contains(&&*journal.name)) {
        if let Some(why) = why
            && let Some(way) = journal.ways_out.iter_mut().find(|way| way.action == salvage)
        {
            way.loses = format!("the session: the result does not open, because {why}");
        }
        let is_end = |problem: &Explanation| ["newest_missing", "shortened"].contains(&problem.cause);
        if journal.name == EVENTS
            && journal.problems.iter().any(is_end)
            && !faults.iter().any(Fault::stops_session)
        {
            let action = "start the session, which makes the lost events again".to_string();
            journal.ways_out.insert(0, WayOut { action, loses: "nothing".to_string() });
        }
        let lacks_snapshot = journal.name == STATE && why.is_some();
        if journal.problems.iter().any(|problem| lacks_snapshot || problem.cause == INCOMPLETE) {
            journal.ways_out.extend(from_setup.clone());
        }
    }
}

/// Returns the way that applies all commands again, if the directory or an archive can have them.
fn from_setup(disk: &Arc<dyn Disk>, journals: &[Diagnosis]) -> Option<WayOut> {
    let is_intact = |journal: &str| {
        let diagnoses = journals.iter().filter(|diagnosis| diagnosis.name == journal);
        let mut problems = diagnoses.flat_map(|diagnosis| &diagnosis.problems);
        problems.all(|problem| problem.cause == INCOMPLETE)
            && manifest_of(&**disk, &JournalName::own(journal))
                .is_none_or(|manifest| manifest.lost.is_empty())
    };
    let is_whole = |journal: &str, first: Seq| {
        let all = with_archive(Arc::clone(disk), Arc::clone(disk));
        let target = Target::Journal(JournalName::own(journal));
        inspect_on::<RecordFraming>(all, target, ScanOptions::default()).is_ok_and(|found| {
            !matches!(found.report.verdict, Verdict::Refused(_)) && found.view.with_trimmed().first() <= first
        })
    };
    if !is_intact(INPUT) {
        return None;
    }

    let loses = "the snapshots, but no command and no event; skips and handovers have to be repeated, and the engine needs the rules of all commands";
    let (action, loses) = if !is_whole(INPUT, Seq::ZERO) {
        let manifest = manifest_of(&**disk, &JournalName::own(INPUT))?;
        if !manifest.keeps_old {
            return None;
        }
        ("if an archive has all files *.seg.old, copy them back and run `doctor` again", "nothing")
    } else if is_intact(EVENTS) && is_whole(EVENTS, FIRST_EVENT) {
        ("move the files state* away, rename any *.seg.old to *.seg, and start the session", loses)
    } else {
        (
            "move the files state* and events-* away, rename any *.seg.old to *.seg, and open the session with `rebuild_events`",
            "the snapshots, but no command; the engine makes all events again, so those before a handover can change, and skips and handovers have to be repeated",
        )
    };
    Some(WayOut { action: action.to_string(), loses: loses.to_string() })
}
