//! Warns if a journal of opaque records changes during a backup.
//!
//! Such records have no times, so their journal cannot be cut at a common [moment](super::moment). The backup
//! only compares the journal's end before and after the scan.

use std::collections::BTreeMap;
use std::sync::Arc;

use strandline_core::directory::{SUBSCRIPTIONS, partners};
use strandline_core::{JournalName, RecordFraming, Seq};

use crate::directory::copy::backup::CopyRequest;
use crate::directory::copy::moment::{has_events, scan_end};
use crate::directory::files::listing::listed_once;
use crate::disk::Disk;

/// The ends of the journals that a backup cannot keep consistent with the others. An end is `None` if it could not
/// be read.
type OpaqueEnds = BTreeMap<JournalName, Option<Seq>>;

pub(super) fn ends(disk: &Arc<dyn Disk>, names: &[JournalName], request: &CopyRequest) -> OpaqueEnds {
    let listed = listed_once(disk);
    let opaque =
        names.iter().filter(|name| !is_consistent_by_order(name, names) && !has_events(&listed, name));
    let end_of = |name| scan_end::<RecordFraming>(&listed, name, request).map(|report| report.end);
    opaque.map(|name| (name.clone(), end_of(name))).collect()
}

/// Returns a warning for each journal that is new or has another end.
pub(super) fn notes_on_changes(before: &OpaqueEnds, now: &OpaqueEnds) -> Vec<String> {
    let changed = now.iter().filter(|(name, end)| before.get(*name) != Some(*end));
    let note = |(name, _)| {
        format!(
            "the journal {name} was written during the backup, and its records have no times, so its copy can be ahead of the other journals or behind them; if they refer to each other, pause the writer and repeat the backup"
        )
    };
    changed.map(note).collect()
}

/// Whether the order of the scans keeps this journal consistent with all others. The subscriptions are read
/// first, and may be behind any journal. Each journal of a session is read before those to which it refers.
fn is_consistent_by_order(name: &JournalName, all: &[JournalName]) -> bool {
    let is_partner = |other: &JournalName| partners(name).any(|partner| partner == *other);
    name.as_str() == SUBSCRIPTIONS || all.iter().all(|other| other == name || is_partner(other))
}
