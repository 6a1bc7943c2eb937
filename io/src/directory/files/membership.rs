//! The file in which a directory remembers its cluster.

use std::path::Path;
use std::time::{Duration, Instant, SystemTime};

use strandline_core::base::IoFailure;
use strandline_core::cluster::{Lineage, Membership};
use strandline_core::directory::{EVENT_JOURNAL, INPUT};
use strandline_core::storage::HistoryId;
use strandline_core::{JournalName, Seq};

use crate::directory::files::manifest::manifest_of;
use crate::disk::Disk;
use crate::disk::whole_file::{read_whole, replace_whole};
use crate::shell::shell_quoted;

const FILE: &str = Membership::FILE;

/// The time in which a ready node [shows](show_ready) that several times. Some file systems round to two seconds.
const READY_WITHIN: Duration = Duration::from_secs(3);

/// Returns the cluster of a directory, if it has one.
///
/// # Errors
/// Returns a message if the file cannot be read.
pub fn read_membership(disk: &dyn Disk) -> Result<Option<Membership>, String> {
    Ok(read_any_membership(disk)?.filter(|membership| !membership.is_outside))
}

/// Stores the cluster of a directory.
///
/// # Errors
/// Returns a message if the file cannot be written.
pub fn write_membership(disk: &dyn Disk, membership: &Membership) -> Result<(), String> {
    replace_whole(disk, FILE, &membership.encode()).map_err(explain)
}

fn explain(failure: IoFailure) -> String {
    format!("{FILE}: {failure}; {}", failure.remedy())
}

/// Works like [`read_membership`], but also for a directory that has left its cluster for good, or has not joined yet.
///
/// # Errors
/// Returns a message if the file cannot be read.
pub fn read_any_membership(disk: &dyn Disk) -> Result<Option<Membership>, String> {
    let corrupt = || {
        format!(
            "{FILE}: the file is corrupt, so the cluster of the directory is unknown; give the node a copy of the directory of another node (`strandline backup`). If no other node or stream is left, delete the file instead"
        )
    };
    let Some(bytes) = read_file(disk).map_err(explain)? else { return Ok(None) };
    let membership = Membership::decode(&bytes).ok_or_else(corrupt)?;
    let manifest =
        [INPUT, EVENT_JOURNAL].into_iter().find_map(|name| manifest_of(disk, &JournalName::own(name)));
    let manifest = manifest.unwrap_or_default();
    // A copy has its own history from its first opening on.
    let is_unused_copy =
        manifest.copied_from.is_some() || manifest.history.branch_points().last() == Some(manifest.end);
    Ok(Some(membership.upgraded(if is_unused_copy { Seq::ZERO } else { manifest.end })))
}

pub(crate) fn read_file(disk: &dyn Disk) -> Result<Option<Vec<u8>>, IoFailure> {
    read_whole(disk, FILE, 1 << 20)
}

/// Returns the id of the store that a journal of events holds. `None` until a writer of this release has opened it,
/// if it has no manifest or is the journal of a node.
pub fn store_id_of(disk: &dyn Disk, journal: &JournalName) -> Option<HistoryId> {
    let history = manifest_of(disk, journal).filter(|manifest| manifest.has_events)?.history;
    if journal.as_str() != EVENT_JOURNAL {
        return history.first();
    }
    match read_any_membership(disk).ok()? {
        Some(Membership {
            lineage: Lineage { identity: None, .. },
            left_at: None,
            is_outside: false,
            ..
        }) => None,
        Some(membership) => membership.lineage.store(&history),
        None => history.first(),
    }
}

/// Returns the path of a directory as a word of a command.
pub fn path_in_command(disk: &dyn Disk) -> String {
    disk.location().map_or_else(|| "DIR".into(), |path| shell_quoted(path.as_os_str()))
}

/// Checks that a writer may use a directory without being a node.
///
/// # Errors
/// Returns the refusal.
pub fn check_no_node(disk: &dyn Disk) -> Result<(), String> {
    read_membership(disk)?.map_or(Ok(()), |membership| membership.check_writable(&path_in_command(disk)))
}

/// Shows other programs that the node of a directory is ready, through the modification time of the file.
///
/// # Errors
/// Returns an error if the time cannot be set.
pub fn show_ready(directory: &Path) -> std::io::Result<()> {
    std::fs::File::options().write(true).open(directory.join(FILE))?.set_modified(SystemTime::now())
}

/// Waits until the node of a directory [shows](show_ready) that it is ready. Returns false after a few seconds.
#[must_use]
pub fn await_ready(directory: &Path) -> bool {
    let path = directory.join(FILE);
    // A node that is not ready can replace the file, so a new time counts only while the contents stay the same.
    let look = || {
        let before = std::fs::read(&path).ok()?;
        let time = path.metadata().ok()?.modified().ok()?;
        (std::fs::read(&path).ok()? == before).then_some((before, time))
    };
    let deadline = Instant::now() + READY_WITHIN;
    let mut last = look();
    while Instant::now() < deadline {
        std::thread::sleep(Duration::from_millis(20));
        let found = look();
        if let (Some((old_bytes, old_time)), Some((bytes, time))) = (&last, &found)
            && bytes == old_bytes
            && time != old_time
        {
            return true;
        }
        last = found;
    }
    false
}
