//! Replaces large segments with small ones that have the same events.

use std::sync::Arc;

use strandline_core::base::{IoCause, IoFailure, IoOperation};
use strandline_core::directory::copy::{Split, Switch};
use strandline_core::directory::{Accepts, EVENT_JOURNAL, Intent};
use strandline_core::storage::Poison;
use strandline_core::{Config, EventFraming, JournalName, ReadError, SegmentId, Seq, View};

use crate::directory::files::switch::Staging;
use crate::directory::inspect::offline::OfflineReader;
use crate::directory::inspect::step::ReadStep;
use crate::directory::open::error::OpenError;
use crate::directory::open::{Opened, open_journal, step_failed};
use crate::disk::Disk;
use crate::disk::failure::failed;
use crate::disk::transfer::write_all;
use crate::disk::whole_file::create_anew;

/// Splits segments of a journal that was just opened, one at a time. Afterwards, open the journal again.
///
/// # Errors
/// Returns the failure of the disk. The journal then still has all its events.
pub(crate) fn split_segments(
    journal: &Opened<EventFraming>,
    splits: &[Split],
    seed: u64,
) -> Result<(), IoFailure> {
    let staging = Staging(Arc::clone(journal.performer.disk()));
    staging.clear()?;
    for split in splits {
        let mut switch = Switch::default();
        let staged = stage(journal, split, seed, &staging).and_then(|()| staging.add_to(&mut switch));
        // The first new segment has the name of the old one, and so replaces it. Windows does not replace an
        // open file.
        journal.performer.close_files();
        let switched = staged.and_then(|()| staging.commit(&switch));
        switched.inspect_err(|_| _ = staging.clear())?;
    }
    if !splits.is_empty() {
        journal.performer.release_manifest();
    }
    Ok(())
}

/// Splits a segment of a bus at the event `first`, if the segment is much larger than `segment_bytes` of `config`.
/// A trim up to `first` then frees the space of all trimmed events. Opens the journal only if a recent view of its
/// `events` shows that there may be work.
///
/// # Errors
/// Returns an [`OpenError`] if the journal is refused or the disk fails. It then still has all its events.
pub fn split_at(
    disk: &Arc<dyn Disk>,
    config: &Config,
    first: Seq,
    events: &View<EventFraming>,
) -> Result<(), OpenError> {
    let needs_file = first == events.written_end();
    if !needs_file && Split::plan_at(events, config.segment_bytes, first).is_empty() {
        return Ok(());
    }

    let name = JournalName::own(EVENT_JOURNAL);
    let open = |config| open_journal::<EventFraming>(disk, &name, config, Intent::new(Accepts::Lasting));
    let unindexed = Config { index_events: false, preallocate_bytes: 0, ..config.clone() };
    let mut journal = open(Config { index_events: true, ..unindexed.clone() })?;

    // A journal that keeps its trimmed segments frees no space, and its archive has them whole.
    let frees = journal.performer.stored_manifest().is_none_or(|manifest| !manifest.keeps_old);
    let splits =
        if frees { Split::plan_at(journal.core.view(), config.segment_bytes, first) } else { Vec::new() };

    let not_split = step_failed(&name, "split", SegmentId(first));
    if !splits.is_empty() {
        split_segments(&journal, &splits, config.salt_seed).map_err(not_split)?;
        journal = open(unindexed)?;
    } else if first == journal.core.view().written_end() {
        // A trim can remove the newest segment only after it has created another. Check that there is space.
        let staging = Staging(Arc::clone(disk));
        let tried = create_anew(&staging, &name.segment_file(SegmentId(first)))
            .and_then(|file| write_all(&staging, &file, 0, &[0; 4_096]));
        staging.clear().and(tried).map_err(not_split)?;
    }
    journal.close().map_err(|Poison { segment, failure }| step_failed(&name, "close", segment)(failure))
}

fn stage(journal: &Opened<EventFraming>, split: &Split, seed: u64, to: &dyn Disk) -> Result<(), IoFailure> {
    let performer = &journal.performer;
    let view = journal.core.view().clone().with_trimmed();
    let name = performer.journal();
    let tag = performer.stored_manifest().map_or(0, |manifest| manifest.tag);
    let mut writer = split.writer(seed, tag);
    let Some(first) = split.pieces.first() else { return Ok(()) };

    let mut reader = OfflineReader::of(performer.disk(), name, &view, first.start);
    let mut batch = None;
    for (index, piece) in split.pieces.iter().enumerate() {
        let file = create_anew(to, &name.segment_file(SegmentId(piece.start)))?;
        while writer.piece() == index {
            if let Some((offset, bytes)) = batch.as_mut().and_then(|batch| writer.encode(batch)) {
                write_all(to, &file, offset, &bytes)?;
                continue;
            }
            batch = match reader.next_batch() {
                Ok(ReadStep::Records(next)) => Some(next),
                Err(ReadError::Failed { failure, .. }) => return Err(failure),
                _ => return Err(IoFailure::new(IoOperation::Read, IoCause::FileRemoved)),
            };
        }
        to.sync(&file).map_err(failed(IoOperation::Sync))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::test_disk::{ENOSPC, Fault, TestDisk};
    use crate::{Directory, EventDraft, EventJournal};

    /// Returns the result of a split of ten events, and the number of segments afterwards.
    fn split(disk: &TestDisk, keeps_old: bool, first: u64, is_full: bool) -> (bool, usize) {
        let config = Config { keeps_old, ..Config::default() };
        let (journal, _) =
            EventJournal::open_with(&Directory::on(disk.clone()), EVENT_JOURNAL, config).unwrap();
        journal.append_all([EventDraft::new("t", "s", &[0; 1_000]); 10]).unwrap();
        let events = journal.view();
        drop(journal);
        disk.inject("create", Fault::Error(ENOSPC), if is_full { usize::MAX } else { 0 });
        let config = Config { segment_bytes: 4_096, ..Config::default() };
        let is_split = split_at(&(Arc::new(disk.clone()) as _), &config, Seq::new(first), &events).is_ok();
        (is_split, disk.names().iter().filter(|name| name.ends_with("seg")).count())
    }

    #[test]
    fn a_split_needs_space_even_at_the_end_and_leaves_an_archived_segment_whole() {
        assert_eq!(split(&TestDisk::new(), false, 9, false), (true, 2));
        assert_eq!(split(&TestDisk::new(), true, 9, false), (true, 1));
        assert_eq!(
            [false, true].map(|is_full| split(&TestDisk::new(), false, 11, is_full)),
            [(true, 1), (false, 1)]
        );
    }
}
