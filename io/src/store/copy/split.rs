//! Replaces large segments with small ones that have the same events.

use std::sync::Arc;

use strandline_core::copy::{Split, Switch};
use strandline_core::directory::{Accepts, EVENT_JOURNAL, Intent};
use strandline_core::{
    Config, EventFraming, IoCause, IoFailure, IoOperation, JournalName, Poison, ReadError, SegmentId,
};

use crate::disk::Disk;
use crate::disk::failure::failed;
use crate::disk::transfer::write_all;
use crate::disk::whole_file::create_anew;
use crate::store::files::switch::Staging;
use crate::store::inspect::offline::OfflineReader;
use crate::store::inspect::step::ReadStep;
use crate::store::open::error::OpenError;
use crate::store::open::{Opened, open_journal, step_failed};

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
        staged.and_then(|()| staging.commit(&switch)).inspect_err(|_| _ = staging.clear())?;
    }
    if !splits.is_empty() {
        journal.performer.release_manifest();
    }
    Ok(())
}

/// Frees the space of the trimmed events in the oldest segment of a bus, if it is much larger than
/// `segment_bytes` of `config`.
///
/// # Errors
/// Returns an [`OpenError`] if the journal is refused or the disk fails. It then still has all its events.
pub fn free_trimmed(disk: &Arc<dyn Disk>, config: &Config) -> Result<(), OpenError> {
    let name = JournalName::own(EVENT_JOURNAL);
    let config = Config { index_events: true, preallocate_bytes: 0, ..config.clone() };
    let open =
        || open_journal::<EventFraming>(disk, &name, config.clone(), Intent::new(Accepts::Lasting, true));
    let mut journal = open()?;
    let first = journal.core.view().first();
    let mut splits = Split::plan(journal.core.view(), config.segment_bytes, first);
    splits.retain(|split| split.pieces.iter().any(|piece| piece.end == first));
    if !splits.is_empty() {
        split_segments(&journal, &splits, config.salt_seed).map_err(step_failed(
            &name,
            "split",
            SegmentId(first),
        ))?;
        journal = open()?;
    }
    journal.close().map_err(|Poison { segment, failure }| step_failed(&name, "close", segment)(failure))
}

fn stage(journal: &Opened<EventFraming>, split: &Split, seed: u64, to: &dyn Disk) -> Result<(), IoFailure> {
    let (performer, view) = (&journal.performer, journal.core.view().clone().with_trimmed());
    let name = performer.journal();
    let mut writer = split.writer(seed, performer.stored_manifest().map_or(0, |manifest| manifest.tag));
    let Some(first) = split.pieces.first() else { return Ok(()) };
    let (mut reader, mut batch) = (OfflineReader::of(performer.disk(), name, &view, first.start), None);
    for (index, piece) in split.pieces.iter().enumerate() {
        let file = create_anew(to, &name.segment_file(SegmentId(piece.start)))?;
        while writer.piece() == index {
            if let Some((offset, bytes)) = batch.as_mut().and_then(|batch| writer.encode(batch)) {
                write_all(to, &file, offset, &bytes).map_err(failed(IoOperation::Write))?;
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
