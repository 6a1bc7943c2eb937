//! Decides which files of an earlier backup need not be read again. Bytes that equal those which the scan of
//! the original has verified are valid too.

use alloc::vec::Vec;

use super::{CopyPlan, EarlierFile};
use crate::directory::{References, Survey};
use crate::storage::framing::front_mark;
use crate::{Framing, SegmentFile};

/// A segment of an earlier backup, whose bytes were compared with the journal's during the scan.
#[derive(Clone, Copy, Debug)]
pub struct ComparedFile<'a> {
    /// The segment and its length.
    pub file: SegmentFile,
    /// The number of bytes at its start that equal the scanned ones.
    pub equal: u64,
    /// Its salt. `None` if it has no valid first mark.
    pub salt: Option<u64>,
    /// Its last [`Framing::MARK_LEN`] bytes, or all of a shorter file.
    pub tail: &'a [u8],
}

impl CopyPlan {
    /// Recognises a file that has the planned bytes, or the first of them and a closing mark. The records of
    /// any other file must be compared one by one.
    #[must_use]
    pub fn recognise<F: Framing>(&self, compared: ComparedFile<'_>) -> Option<EarlierFile> {
        let ComparedFile { file, equal, salt, tail } = compared;
        let segments = &self.parts.segments;
        let index = segments.binary_search_by_key(&file.id, |(id, _)| *id).ok()?;
        let (_, len) = *segments.get(index)?;
        let next = segments.get(index + 1);
        let end = next.map_or(self.parts.end, |(id, _)| id.0);
        let mark: &[u8] = match &self.parts.mark {
            Some((_, mark)) if next.is_none() => mark,
            _ => &[],
        };

        let is_current = equal >= len && file.len == len + mark.len() as u64 && tail.ends_with(mark);
        let end = if is_current {
            end
        } else {
            let mark = front_mark::<F>(F::layout(2), tail)?;
            let is_closing =
                Some(mark.salt) == salt && mark.offset.checked_add(tail.len() as u64) == Some(file.len);
            if !is_closing || mark.offset > equal.min(len) {
                return None;
            }
            mark.durable_end
        };

        let has_equal = end > file.id.0;
        Some(EarlierFile { end, is_current, has_equal, ..EarlierFile::new(file.id, salt) })
    }

    /// Returns the oldest files of the written copy that need not be read back. `listed` is the copy without a
    /// scan, and `current` the number of oldest planned segments that the backup already had.
    #[must_use]
    pub fn proven_files(&self, listed: &Survey, current: usize) -> Vec<SegmentFile> {
        let planned = self.parts.segments.iter().map(|(id, _)| *id);
        let is_as_planned = listed.files.iter().map(|file| file.id).eq(planned);
        // The references are in the records of all files.
        let needs_all = References::of(&listed.name).is_some() && current < listed.files.len();
        if !is_as_planned || needs_all {
            return Vec::new();
        }
        listed.files.iter().copied().take(current).collect()
    }

    /// Adds the [`proven`](Self::proven_files) files to the survey of the copy's other files. Their contents
    /// are taken from the survey of the original.
    pub fn add_proven(&self, copy: &mut Survey, proven: &[SegmentFile], source: Survey) {
        let Some(last) = proven.last() else { return };
        let Some(mut known) = source.extent else { return };
        if copy.files.is_empty() {
            let closing = self.parts.mark.as_ref().map(|_| self.manifest.trimmed);
            known.stated_first = known.stated_first.max(closing);
            known.has_long_tail = false;
            copy.extent = Some(known);
            copy.references = source.references;
        } else if let Some(extent) = &mut copy.extent {
            extent.salts.splice(..0, known.salts.into_iter().filter(|(id, _)| *id <= last.id));
            extent.oldest = known.oldest;
            extent.stated_first = known.stated_first.max(extent.stated_first);
        }
        copy.files.splice(..0, proven.iter().copied());
    }
}
