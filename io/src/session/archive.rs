//! A session together with its trimmed segments, so that its whole history can be checked.

use std::io;
use std::sync::Arc;

use strandline_core::storage::names::FileName;

use crate::disk::layer::DiskLayer;
use crate::disk::{Access, Disk, DiskFile, Entry};
use crate::session::{EVENTS, INPUT};

/// Shows the files of two directories as one. Trimmed segments appear without their suffix `.old`, like other
/// segments.
struct Archive {
    session: Arc<dyn Disk>,
    archive: Arc<dyn Disk>,
}

/// Joins the directory of a session with `archive`, the directory of its trimmed segments. A session keeps
/// trimmed segments only with [`Config::keeps_old`](strandline_core::Config::keeps_old). If you have not moved
/// them, pass the directory of the session twice. Both disks must have the same type, because `session` also
/// reads the files that `archive` opens.
///
/// Pass the result to [`replay_check_on`](super::replay_check_on) to check the whole history.
#[must_use]
pub fn with_archive(session: Arc<dyn Disk>, archive: Arc<dyn Disk>) -> Arc<dyn Disk> {
    Arc::new(Archive { session, archive })
}

impl DiskLayer for Archive {
    fn below(&self) -> &dyn Disk {
        &*self.session
    }

    fn real_name(&self, name: &str) -> String {
        if self.session.open(name, Access::Read).is_ok() { name.to_string() } else { kept(name) }
    }

    fn list(&self) -> io::Result<Vec<Entry>> {
        let mut entries = self.session.list()?;
        // Ignore the journal `state` of the archive. If the archive is a backup, its snapshots are older than
        // those of the session.
        let is_history = |entry: &Entry| match FileName::of(&entry.name) {
            FileName::Segment(journal, _) | FileName::Kept(journal, _) => {
                [INPUT, EVENTS].contains(&journal.as_str())
            }
            _ => false,
        };
        entries.extend(self.archive.list()?.into_iter().filter(is_history));
        // A segment can exist with and without `.old`, for example after a power loss undid its trim. List it
        // once.
        entries.sort_by(|a, b| a.name.cmp(&b.name));
        for entry in &mut entries {
            if let FileName::Kept(journal, segment) = FileName::of(&entry.name) {
                entry.name = journal.segment_file(segment);
            }
        }
        entries.dedup_by(|a, b| a.name == b.name);
        Ok(entries)
    }

    fn open(&self, name: &str, access: Access) -> io::Result<DiskFile> {
        let old = kept(name);
        let places =
            [(&self.session, name), (&self.archive, name), (&self.session, &old), (&self.archive, &old)];
        let mut missing = io::Error::from(io::ErrorKind::NotFound);
        for (disk, name) in places {
            match disk.open(name, access) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => missing = error,
                opened => return opened,
            }
        }
        Err(missing)
    }
}

/// Returns the name under which a segment is kept. Other files have no second name.
fn kept(name: &str) -> String {
    match FileName::of(name) {
        FileName::Segment(journal, segment) => FileName::Kept(journal, segment).to_string(),
        _ => name.to_string(),
    }
}
