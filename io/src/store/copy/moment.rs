//! Finds the ends that several journals of events had at one moment, without stopping their writer.
//!
//! A program's own journals can refer to each other in any direction, as a snapshot does to its events. So no order of
//! reading keeps a backup from having an effect without its cause.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use strandline_core::directory::partners;
use strandline_core::{EventFraming, JournalName, ReadUpTo, ScanOptions, Seq, Verify};

use crate::disk::Disk;
use crate::store::inspect::follower::Follower;
use crate::store::inspect::segment_reader::Target;
use crate::store::inspect::step::ReadStep;
use crate::store::inspect::survey::{Scanned, known_journals, survey};

/// The number of checks after which a writer counts as never pausing.
const POLLS_MAX: usize = 20_000;

/// The note of a backup without such a moment.
pub(super) const NO_MOMENT: &str = "the journals were copied at different moments, because they kept changing; if they refer to each other, back up again";

/// Returns the ends (exclusive) of the journals of events, except those of a bus or a session. They include all events
/// that were written before the call. The result is empty for a single journal, and `None` if no moment was found.
pub(super) fn common_ends(
    disk: &Arc<dyn Disk>,
    names: &[JournalName],
    tries: usize,
) -> Option<BTreeMap<JournalName, Seq>> {
    let plain =
        Vec::from_iter(names.iter().filter(|name| !partners(name).any(|other| names.contains(&other))));
    let (options, mut followers) =
        (ScanOptions { verify: Verify::Tail, ..ScanOptions::default() }, Vec::new());
    for &name in plain.iter().filter(|_| plain.len() > 1) {
        if let (_, Some(Scanned::Events(found))) = survey(disk, name, options, tries).ok()? {
            let (target, end) = (Target::Journal(name.clone()), found.view.written_end());
            followers.push((
                name,
                Follower::<EventFraming>::on(Arc::clone(disk), target, end, ReadUpTo::Written).ok()?,
            ));
        }
    }
    if followers.len() < 2 {
        return Some(BTreeMap::new());
    }
    // If all journals in a row have nothing new, they had these ends when the row began.
    let mut unchanged = 0;
    for turn in (0..followers.len()).cycle().take(POLLS_MAX) {
        let step = followers[turn].1.next_batch(Some(Duration::ZERO)).ok()?;
        unchanged = if matches!(step, ReadStep::TimedOut) { unchanged + 1 } else { 0 };
        if unchanged == followers.len() {
            let ends = followers.into_iter().map(|(name, follower)| (name.clone(), follower.next_seq()));
            return (known_journals(&**disk).ok()? == names).then(|| ends.collect());
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use std::io;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;
    use crate::store::copy::backup::{CopyKind, CopyRequest};
    use crate::{Config, Directory, DiskFile, DiskLayer, EventDraft, EventJournal};

    /// Appends to both journals before one of its reads.
    struct Writing(Arc<dyn Disk>, [EventJournal; 2], Arc<AtomicUsize>);

    fn append(journals: &[EventJournal; 2]) {
        for journal in journals {
            journal.append_atomic(&[EventDraft::new("t", "/s", b"1"); 2]).unwrap();
        }
    }

    impl DiskLayer for Writing {
        fn below(&self) -> &dyn Disk {
            &*self.0
        }

        fn read_at(&self, file: &DiskFile, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
            if self.2.fetch_sub(1, Ordering::Relaxed) == 0 {
                append(&self.1);
            }
            self.0.read_at(file, offset, buffer)
        }
    }

    #[test]
    fn a_restore_up_to_an_event_names_the_journal_that_stays_ahead() {
        let root = tempfile::tempdir().unwrap();
        let directory = Directory::open(root.path().join("live")).unwrap();
        let journals = ["event-journal", "positions"]
            .map(|name| EventJournal::open_with(&directory, name, Config::default()).unwrap().0);
        (0..2).for_each(|_| append(&journals));
        drop((journals, directory));
        let restore = CopyRequest::new(CopyKind::Restore(Some(Seq::new(3))));
        let outcome = restore.run_between(&root.path().join("live"), &root.path().join("copy"), &|disk| disk);
        let notes = outcome.unwrap().notes;
        assert!(matches!(&notes[..], [note] if note.contains("positions is restored whole")), "{notes:?}");
    }

    #[test]
    #[cfg_attr(strandline_wine, ignore = "Wine does not let a first batch replace a segment during a read")]
    fn a_backup_has_two_journals_as_they_were_at_one_moment() {
        for reads in 0..40 {
            let root = tempfile::tempdir().unwrap();
            let (live, copy) = (root.path().join("live"), root.path().join("copy"));
            let directory = Directory::open(&live).unwrap();
            let config = Config { preallocate_bytes: 0, ..Config::default() };
            let journals =
                ["a", "b"].map(|name| EventJournal::open_with(&directory, name, config.clone()).unwrap().0);
            // The first backup begins with empty journals.
            for _ in 0..2 {
                let (left, before) = (Arc::new(AtomicUsize::new(reads)), journals[0].durable_end());
                let layer =
                    |disk| Arc::new(Writing(disk, journals.clone(), Arc::clone(&left))) as Arc<dyn Disk>;
                let outcome = CopyRequest::new(CopyKind::Backup).run_between(&live, &copy, &layer).unwrap();
                let [a, b] = [0, 1].map(|index| outcome.journals[index].report.end);
                assert!(
                    a == b && a >= before && outcome.notes.is_empty(),
                    "after {reads} reads: {outcome:?}"
                );
                append(&journals);
            }
        }
    }
}
