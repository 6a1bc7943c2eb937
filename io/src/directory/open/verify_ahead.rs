//! Verifies the segments of a large journal on several threads, before it opens.

use std::sync::Mutex;

use strandline_core::storage::Ahead;
use strandline_core::{Framing, Scan};

use super::parallel::{SHARED_BYTES_MIN, for_each_segment};
use super::scan_files::ScanFiles;
use crate::directory::files::perform::Performer;
use crate::directory::inspect::segment_reader::SegmentReader;
use crate::sync::Locked;

/// Returns the checks for a scan that has not read anything yet. `None` if they would save no time.
pub(super) fn checks_for<F: Framing>(scan: &Scan<F>) -> Option<Vec<Ahead<F>>> {
    let waiting: Vec<_> = scan.ahead().collect();
    let bytes = waiting.iter().map(Ahead::bytes).fold(0, u64::saturating_add);
    (waiting.len() >= 2 && bytes >= SHARED_BYTES_MIN).then_some(waiting)
}

/// Passes the valid frames of the segments to the scan. Failures are ignored, because the scan reads again where a
/// check has ended.
pub(super) fn verify_ahead<F: Framing>(
    performer: &Performer,
    scan: &mut Scan<F>,
    waiting: Vec<Ahead<F>>,
    indexes: &ScanFiles,
) {
    let scan = Mutex::new(scan);
    for_each_segment(&format!("{}: verifying", performer.journal()), waiting, |mut ahead| {
        let mut files = SegmentReader::of(performer);
        while let Some(request) = ahead.next_read() {
            ahead.handle_read(files.peek(request).unwrap_or_default());
        }
        indexes.store(&mut ahead);
        scan.locked().add_ahead(ahead);
        true
    });
}
