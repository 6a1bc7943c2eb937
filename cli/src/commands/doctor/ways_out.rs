//! The ways to continue after a problem, and the records that each one loses.

use std::path::{Path, PathBuf};

use serde::Serialize;
use strandline::bus::SUBSCRIPTIONS;
use strandline::maintenance::{Evidence, JournalSalvage, Problem};
use strandline_core::directory::{EVENTS, INPUT, STATE, describe_records};
use strandline_core::storage::{Cause, TornTail, Verdict};
use strandline_core::{JournalName, SegmentId};

use crate::output::terminal::shell_word;

/// The losses of a restore from a backup.
pub(super) const NEWER: &str = "the records that are newer than the backup";

/// A way to continue, and the records that it loses.
#[derive(Clone, Serialize)]
pub(super) struct WayOut {
    pub(super) action: String,
    pub(super) loses: String,
}

/// Lists every way to continue, and the records that it loses.
pub(super) fn ways_out(
    directory: &Path,
    name: &JournalName,
    salvage: &JournalSalvage,
    verdict: Option<&Verdict>,
    problems: &[Problem],
) -> Vec<WayOut> {
    if problems.is_empty() && verdict.is_none() {
        return Vec::new();
    }
    let mut ways: Vec<_> =
        problems.iter().filter_map(|problem| way_out_for(problem, name, salvage)).collect();
    let mut add = |action: String, loses: String| ways.push(WayOut { action, loses });
    if let Some(Verdict::TornTail(TornTail { first_lost, bytes, .. })) = verdict {
        let loses = format!(
            "the last {bytes} bytes; if they contain record {first_lost} or later ones, these were probably never acknowledged"
        );
        add("open the journal, which truncates the file".to_string(), loses);
    }
    add("restore a backup".to_string(), NEWER.to_string());
    let lost = describe_lost(problems);
    let is_whole = problems.iter().all(|problem| problem.lost.is_empty());
    add(salvage_command(directory), if is_whole { lost } else { with_skip(name, &lost) });

    if name.as_str() == SUBSCRIPTIONS {
        let action = format!("move the files {name}-* out of the directory");
        add(action, "all durable subscriptions, but no event".to_string());
    } else if [INPUT, EVENTS, STATE].contains(&name.as_str()) {
        // A session does not start without its old segments.
    } else if matches!(verdict, Some(Verdict::Refused(_))) && problems.len() == 1 && are_ordered(problems) {
        ways.extend(without_old_segments(directory, salvage, problems));
    }
    ways.extend(from_backup(name, salvage, problems));
    ways
}

impl WayOut {
    /// Returns a number that is lower if the way loses less. A backup can be of any age.
    pub(super) fn rank(&self) -> u8 {
        let starts = |starts: &[&str]| starts.iter().any(|start| self.loses.starts_with(start));
        if starts(&["nothing", "no record", "no command"]) {
            0
        } else if starts(&["all ", "the session"]) || self.action.contains("older segments") {
            3
        } else if self.action == "restore a backup" {
            2
        } else {
            1
        }
    }
}

/// Returns the way out for the directory of a node.
pub(super) fn from_other_node() -> WayOut {
    WayOut {
        action: "replace this directory with a copy of another node of its cluster".to_string(),
        loses: "nothing that the cluster has".to_string(),
    }
}

/// Returns the way out that copies segments from a backup. It exists only if all affected segments are
/// sealed.
fn from_backup(name: &JournalName, salvage: &JournalSalvage, problems: &[Problem]) -> Option<WayOut> {
    let newest = &salvage.files().last()?.name;
    let file = |problem: &Problem| match problem.evidence {
        Evidence::Name { .. } | Evidence::Overlap { .. } => None,
        Evidence::Missing { .. } if problem.cause != Cause::TruncatedFile => Some(format!(
            "the segments from {} on that are missing",
            name.segment_file(SegmentId(problem.lost.start))
        )),
        _ => Some(problem.file.clone()).filter(|file| file != newest),
    };
    let mut files: Vec<_> = problems.iter().map(file).collect::<Option<_>>()?;
    files.dedup();
    let action = format!("copy {} from a backup", files.join(", "));
    let loses = "nothing, if the backup also has a later segment".to_string();
    (!files.is_empty()).then_some(WayOut { action, loses })
}

/// Returns the way out that concerns only the file of this problem, if there is one.
fn way_out_for(problem: &Problem, name: &JournalName, salvage: &JournalSalvage) -> Option<WayOut> {
    match problem.evidence {
        Evidence::Name { proven_first: Some(first) } => {
            let right = name.segment_file(SegmentId(first));
            // Renaming must not replace another file.
            let is_free = salvage.files().iter().all(|file| file.name != right);
            let action = format!("rename {} to {right}", problem.file);
            is_free.then(|| WayOut { action, loses: "nothing".to_string() })
        }
        _ if problem.cause == Cause::ForeignFile => Some(WayOut {
            action: format!("move {} out of the directory", problem.file),
            loses: describe_lost(std::slice::from_ref(problem)),
        }),
        _ => None,
    }
}

/// Returns the way out that keeps only the segments after the last problem.
fn without_old_segments(directory: &Path, salvage: &JournalSalvage, problems: &[Problem]) -> Option<WayOut> {
    let files = salvage.files();
    let last = files.iter().rposition(|file| problems.iter().any(|problem| problem.file == file.name));
    let (old, new) = files.split_at(last.map_or(0, |last| last + 1));
    let first = old.first()?;
    let last = old.last()?;
    let loses = match new.first() {
        Some(next) => describe_records(&(first.first()..next.first())),
        None => "all records, and new records may reuse their numbers".to_string(),
    };
    let action = format!(
        "move {} and all older segments out of the directory, and run `strandline accept-loss {}`",
        last.name,
        shell_word(directory)
    );
    Some(WayOut { action, loses })
}

/// Returns whether each file has the right name, and no two files contain the same records.
fn are_ordered(problems: &[Problem]) -> bool {
    !problems
        .iter()
        .any(|problem| matches!(problem.evidence, Evidence::Name { .. } | Evidence::Overlap { .. }))
}

/// Lists the records that cannot be read.
fn describe_lost(problems: &[Problem]) -> String {
    // Flipped bits, wrong headers and wrong file names lose no record. For all other problems, an empty
    // `lost` means that the lost records are unknown.
    let is_harmless = |problem: &Problem| {
        matches!(problem.evidence, Evidence::Bit(_) | Evidence::Header { .. } | Evidence::Name { .. })
    };
    let is_certain = !problems.is_empty() && problems.iter().all(is_harmless);
    let lost = problems.iter().map(|problem| &problem.lost).filter(|lost| !lost.is_empty());
    let lost: Vec<_> = lost.map(describe_records).collect();
    if !lost.is_empty() {
        lost.join(", ")
    } else if is_certain {
        "nothing".to_string()
    } else {
        "unknown; `strandline salvage` lists the lost records".to_string()
    }
}

/// Adds the steps that a session needs to the description of the records that a salvage loses.
pub(super) fn with_skip(journal: &JournalName, loses: &str) -> String {
    if journal.as_str() != INPUT {
        return loses.to_string();
    }
    format!(
        "{loses}; a session that needs lost commands opens only with `skip`, and perhaps `rebuild_events`"
    )
}

pub(super) fn salvage_command(directory: &Path) -> String {
    // `.` has no name to extend, and `..new` would be inside the directory.
    let named = if directory.file_name().is_none() { directory.canonicalize().ok() } else { None };
    let plain = |path: &Path| path.components().collect::<PathBuf>().into_os_string();
    let mut new = plain(named.as_deref().unwrap_or(directory));
    let directory = plain(directory);
    new.push(".new");
    let from = shell_word(&directory);
    let to = shell_word(&new);
    format!("strandline salvage {from} --to {to}")
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_current_directory_is_salvaged_beside_itself() {
        let command = super::salvage_command(".".as_ref());
        let name = std::env::current_dir().unwrap().file_name().unwrap().to_string_lossy().into_owned();
        assert!(
            command.starts_with("strandline salvage . --to ") && command.contains(&format!("{name}.new"))
        );
    }
}
