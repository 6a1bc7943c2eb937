//! Compares the files of an earlier backup with a journal. It compares valid records, so that a corrupt copy
//! is not mistaken for another history.

use std::collections::VecDeque;

use strandline_core::base::{IoFailure, IoOperation};
use strandline_core::directory::copy::{ComparedFile, Copied, CopyPlan, EarlierFile, RecordHash, head_salt};
use strandline_core::{Framing, ReadError, ReadUpTo, SegmentFile, Seq};

use crate::directory::copy::error::BackupError;
use crate::directory::inspect::Inspection;
use crate::directory::inspect::offline::OfflineReader;
use crate::directory::inspect::salvage::{Salvaged, read_segment};
use crate::directory::inspect::step::ReadStep;
use crate::disk::failure::failed;
use crate::disk::transfer::{FileRange, read_up_to};
use crate::disk::whole_file::read_whole;
use crate::disk::{Access, Disk};

/// Whether `to` has a readable file with the same name, which consists of the first `len` bytes of this one.
pub(super) fn is_equal(from: &dyn Disk, name: &str, len: u64, to: &dyn Disk) -> Result<bool, IoFailure> {
    let Ok(copy) = to.open(name, Access::Read) else { return Ok(false) };
    if to.len(&copy).ok() != Some(len) {
        return Ok(false);
    }

    let file = &from.open(name, Access::Read).map_err(failed(IoOperation::Open))?;
    let original = FileRange { disk: from, file, offset: 0, len };
    let compared = original.is_in(to, &copy)?;
    Ok(compared.unwrap_or(false))
}

/// Returns the salt of a segment, if its first mark is readable and valid.
pub(super) fn salt_of<F: Framing>(disk: &dyn Disk, name: &str) -> Option<u64> {
    let head = read_whole(disk, name, (F::HEADER_LEN + F::MARK_LEN) as u64).ok()??;
    head_salt::<F>(&head)
}

/// Recognises a backup's file by its ends, if its first `equal` bytes are those of the journal.
pub(super) fn recognise<F: Framing>(
    plan: &CopyPlan,
    to: &dyn Disk,
    name: &str,
    file: SegmentFile,
    equal: u64,
) -> Option<EarlierFile> {
    let open = to.open(name, Access::Read).ok()?;
    let tail = read_up_to(to, &open, file.len.saturating_sub(F::MARK_LEN as u64), F::MARK_LEN).ok()?;
    plan.recognise::<F>(ComparedFile { file, equal, salt: salt_of::<F>(to, name), tail: &tail })
}

/// Compares each valid record of a backup's file with the record of `source` that has its number. `next` is
/// the first number of the backup's next file. The view of `source` must include the trimmed records.
pub(super) fn compare_records<F: Copied>(
    source: &Inspection<F>,
    to: &dyn Disk,
    name: &str,
    file: SegmentFile,
    next: Option<Seq>,
) -> Result<EarlierFile, BackupError> {
    let reader = source.reader(file.id.0.max(source.view.first()), ReadUpTo::Written);
    let mut ours = Fingerprints { reader, known: VecDeque::new() };

    let mut compared = EarlierFile::new(file.id, None);
    let (found, search) = read_segment::<F, BackupError>(to, name, file, next, |found, _| {
        compared.has_unknown |= match &found {
            Salvaged::Unreadable { .. } => true,
            Salvaged::Invalid(range) => !range.is_zero,
            Salvaged::Record(_) | Salvaged::Corrected(_) => false,
        };
        if let Salvaged::Record(record) = found {
            let known = ours.of(F::seq(record)).map_err(|error| match error {
                ReadError::Failed { failure, .. } => BackupError::Copy { segment: file.id, failure },
                ReadError::Corrupt { segment, offset, .. } => BackupError::Corrupt { segment, offset },
                _ => BackupError::Corrupt { segment: file.id, offset: 0 },
            })?;
            if let Some(original) = known {
                compared.compare(F::seq(record), F::fingerprint(record), original);
            }
        }
        Ok(())
    })?;

    compared.has_unknown |= search.left_out() > 0;
    Ok(EarlierFile { end: found.end, salt: salt_of::<F>(to, name), ..compared })
}

/// The fingerprints of a journal's records, in order.
struct Fingerprints<F: Copied> {
    reader: OfflineReader<F>,
    known: VecDeque<(Seq, RecordHash)>,
}

impl<F: Copied> Fingerprints<F> {
    /// Returns the fingerprint of a record. `None` if the journal does not have the record.
    fn of(&mut self, seq: Seq) -> Result<Option<RecordHash>, ReadError> {
        loop {
            match self.known.front() {
                Some((known, _)) if *known < seq => _ = self.known.pop_front(),
                Some((known, fingerprint)) => return Ok((*known == seq).then_some(*fingerprint)),
                None => {
                    let ReadStep::Records(batch) = self.reader.next_batch()? else { return Ok(None) };
                    let known = |record| (F::seq(record), F::fingerprint(record));
                    self.known.extend(batch.records().map(known));
                }
            }
        }
    }
}
