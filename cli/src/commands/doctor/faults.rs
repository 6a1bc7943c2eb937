//! Explains the faults of a directory as a whole, such as missing files.

use std::path::Path;

use strandline_core::Seq;
use strandline_core::directory::{EVENT_JOURNAL, EVENTS, Fault, FaultKind, INPUT, describe_records};
use strandline_core::storage::manifest::{Manifest, ManifestError};

use super::ways_out::{NEWER, WayOut, salvage_command, with_skip};
use super::{Diagnosis, Explanation, Positions, Records, subscribers_needing};
use crate::commands::accept_loss::REBUILD;
use crate::output::terminal::shell_word;

impl Diagnosis {
    pub(super) fn add_fault(
        &mut self,
        directory: &Path,
        fault: &Fault,
        all: &[Fault],
        positions: &Positions,
    ) {
        let journal = &fault.journal;
        let lost = fault.kind.lost();
        let positions = if journal.as_str() == EVENT_JOURNAL { &positions[..] } else { &[] };
        let manifest = Manifest::file_name(journal);
        let (file, evidence) = match &fault.kind {
            FaultKind::ForeignSegment(segment) => {
                (journal.segment_file(*segment), "its marks lack the tag that the manifest states")
            }
            FaultKind::Manifest(ManifestError::Missing) => (
                manifest,
                "the segments show that they had a manifest, or they do not end as a complete backup does",
            ),
            FaultKind::Unaccepted(_) => (manifest, "the program that opened the journal has noted this"),
            FaultKind::Manifest(_) => (manifest, "this program can use neither of its two slots"),
            FaultKind::PartOfBackup(other) => (
                Manifest::file_name(other),
                "the manifests of a backup name each other, and state where each journal ends",
            ),
            FaultKind::OtherDirectory(_) => (manifest, "the two manifests state different identities"),
            _ => (
                format!("{journal}-*.seg"),
                "the manifest, the marks or another journal state that these records existed",
            ),
        };

        self.problems.push(Explanation {
            cause: fault.kind.label(),
            message: fault.kind.to_string(),
            file,
            offset: 0,
            affected: lost.as_ref().map(Records::of),
            is_correctable: false,
            evidence: evidence.to_string(),
            unacknowledged_by: subscribers_needing(lost.as_ref(), positions),
        });
        self.add_ways(directory, fault, all);
    }

    fn add_ways(&mut self, directory: &Path, fault: &Fault, all: &[Fault]) {
        let journal = &fault.journal;
        let lost = fault.kind.lost();
        let accept = format!("strandline accept-loss {}", shell_word(directory));
        let loses = match &fault.kind {
            FaultKind::Unaccepted(_) => {
                self.add_way("restore a backup", NEWER);
                return self.add_way(&accept, "nothing more; keep the backups that have these records");
            }
            FaultKind::Manifest(ManifestError::Missing) => {
                "all later records, if there were any; new records may reuse their numbers".to_string()
            }
            FaultKind::PartOfBackup(_) => "all records that have not arrived; the journals may then contradict each other".to_string(),
            FaultKind::NewestMissing(lost) => {
                format!("all records from {} on; new records may reuse their numbers", lost.start)
            }
            FaultKind::Manifest(_) => "no record; it loses only the journal's identity, stored settings such as `keeps_old`, and the list of commands that a salvage has replaced".to_string(),
            _ => lost
                .as_ref()
                .map_or("the replaced records; those of the other journal stay".to_string(), describe_records),
        };

        let lacks_commands = all.iter().any(|fault| fault.journal.as_str() == INPUT);
        let lacks_setup = all
            .iter()
            .any(|fault| matches!(&fault.kind, FaultKind::SessionNeeds(lost) if lost.start == Seq::ZERO));
        // The ways so far come from the verdict, which mistakes these lost records for an unacknowledged
        // write.
        if matches!(
            fault.kind,
            FaultKind::NewestMissing(_) | FaultKind::Shortened(_) | FaultKind::CorruptEnd(_)
        ) {
            self.ways_out.clear();
            if !lacks_setup {
                let loses = with_skip(journal, "the records that are gone or invalid; it lists them");
                self.add_way(&salvage_command(directory), &loses);
            }
        }

        self.add_way("put the original files back", "nothing");
        self.add_way("restore a backup", NEWER);
        if all.iter().all(|fault| fault.kind.can_be_accepted()) {
            let action = if fault.outdates_events() { format!("{accept}, then {REBUILD}") } else { accept };
            self.add_way(&action, &loses);
        } else if !lacks_commands
            && journal.as_str() == EVENTS
            && matches!(fault.kind, FaultKind::SessionNeeds(_))
        {
            self.add_way(REBUILD, "the events of trimmed commands");
        } else if matches!(&fault.kind, FaultKind::SessionNeeds(lost) if lost.start > Seq::ZERO)
            && journal.as_str() == INPUT
        {
            self.add_way(
                "if `input` still begins with record 0, move the files state-* away and run `doctor` again",
                "the snapshots, and the numbers of skipped commands",
            );
        }
    }

    fn add_way(&mut self, action: &str, loses: &str) {
        match self.ways_out.iter_mut().find(|way| way.action == action) {
            Some(way) if way.loses != loses => way.loses = format!("{}; {loses}", way.loses),
            Some(_) => {}
            None => self.ways_out.push(WayOut { action: action.to_string(), loses: loses.to_string() }),
        }
    }
}
