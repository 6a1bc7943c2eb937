//! The segments of one listing, and the searches in them that a follower needs only rarely.

use alloc::vec::Vec;

use super::walk::{WalkPlace, read};
use super::{Files, Setback};
use crate::storage::files::Naming;
use crate::storage::manifest::Manifest;
use crate::storage::{ScanOptions, ScanStep, StartPoint, Verdict};
use crate::{Framing, Listing, Scan, SegmentFile, SegmentId, Seq};

/// This many zeros probably follow the last frame of a file.
const PROBE_BYTES: usize = 4096;

/// The files of a journal at one moment.
pub(super) struct ListedFiles {
    segments: Vec<SegmentFile>,
    pub(super) naming: Naming,
    pub(super) manifest: Option<Manifest>,
}

/// How far a segment is known to be written.
#[derive(Clone, Copy, Debug)]
pub(super) struct WrittenUpTo {
    pub(super) segment: SegmentId,
    pub(super) offset: u64,
}

/// The result of [`ListedFiles::locate`].
pub(super) struct Located {
    pub(super) segment: SegmentId,
    /// `None` if the segment has no valid beginning.
    pub(super) place: Option<WalkPlace>,
    /// The first needed record that is retained.
    pub(super) first: Seq,
    /// The newest segment, and an offset after which it has a byte that is not zero, or 0.
    pub(super) written: WrittenUpTo,
}

impl ListedFiles {
    pub(super) fn new(listing: Listing, manifest: Option<Manifest>) -> Self {
        Self { segments: listing.files(), naming: listing.naming(), manifest }
    }

    /// Returns the first record of the next segment. All earlier records are durable if there is one.
    pub(super) fn successor(&self, segment: SegmentId) -> Option<Seq> {
        self.segments.iter().map(|file| file.id).find(|id| *id > segment).map(|id| id.0)
    }

    /// Finds a place at or before the record `from`, or else the first retained one. With `even_trimmed`, the
    /// place precedes `from` as long as a file has that record.
    pub(super) fn locate<F: Framing>(
        &self,
        files: &mut dyn Files,
        from: Seq,
        even_trimmed: bool,
    ) -> Result<Located, Setback> {
        let mut segments = self.segments.clone();
        let newest = segments.last_mut().ok_or(Setback::Stale)?;
        // Shorten the file for the search, which would otherwise read all preallocated zeros. If that hides some
        // marks, the search only finds an earlier place.
        let written_offset = last_written(files, *newest)?;
        let written = WrittenUpTo { segment: newest.id, offset: written_offset };
        newest.len = newest.len.min(written_offset + 2 * PROBE_BYTES as u64);
        let listing = self.listing(segments);
        let start = StartPoint::find_with::<F>(self.manifest.as_ref(), &listing, (from, None), |request| {
            files.read(request)
        });

        let containing = self.segments.iter().rfind(|file| file.id.0 <= from);
        let point = match containing {
            Some(file) if even_trimmed && start.from() > from => StartPoint::at(file.id, 0, from),
            _ => start,
        };
        let StartPoint { segment, offset, next, .. } = point;
        let head = WalkPlace::start::<F>(files, segment, self.naming)?;
        let first = head.map_or(start.from(), |head| head.seq.max(start.from()));
        let place = match head {
            Some(head) if offset >= head.offset && offset > 0 => {
                Some(head.after_mark::<F>(files, offset, next)?)
            }
            head => head,
        };
        Ok(Located { segment, place, first, written })
    }

    /// Returns the verdict of a scan on the rest of a segment, and on the number of the next one.
    pub(super) fn judge<F: Framing>(&self, files: &mut dyn Files, start: StartPoint) -> Verdict {
        let segment = start.segment;
        let segments = self.segments.iter().filter(|file| file.id >= segment).take(2);
        let listing = self.listing(segments.copied().collect());
        let options = ScanOptions { has_writer: true, ..ScanOptions::default() };
        let mut step = Scan::<F>::start_at(listing, options, start);
        loop {
            step = match step {
                ScanStep::Read(request, _) if request.segment != segment => return Verdict::Sound,
                ScanStep::Read(request, scan) => {
                    let answer = files.read(request);
                    scan.resume(answer.as_deref().map_err(|failure| *failure))
                }
                ScanStep::Done(_, report) => return report.verdict,
            };
        }
    }

    /// Returns whether a file was listed with at least this length.
    pub(super) fn reaches(&self, segment: SegmentId, offset: u64) -> bool {
        self.segments.iter().any(|file| file.id == segment && file.len >= offset)
    }

    fn listing(&self, segments: Vec<SegmentFile>) -> Listing {
        match (self.naming, segments.first()) {
            (Naming::Bare, Some(file)) => Listing::Bare { len: file.len },
            _ => Listing::Segments(segments),
        }
    }
}

/// Bisects a file for a block that has data and is followed by zeros. Returns its offset, or 0. This is the last
/// written block, unless a payload contains a whole block of zeros.
fn last_written(files: &mut dyn Files, file: SegmentFile) -> Result<u64, Setback> {
    let block = PROBE_BYTES as u64;
    let mut low = 0;
    let mut high = file.len.div_ceil(block);
    while low + 1 < high {
        let middle = low.midpoint(high);
        let bytes = read(files, file.id, middle * block, PROBE_BYTES)?;
        if bytes.iter().any(|byte| *byte != 0) {
            low = middle;
        } else {
            high = middle;
        }
    }
    Ok(low * block)
}
