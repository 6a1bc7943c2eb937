//! Verifies the segments of a large journal on several threads, before it opens.

use std::sync::Mutex;

use strandline_core::{Ahead, Framing, Scan};

use super::parallel::for_each_segment;
use crate::store::files::perform::Performer;
use crate::store::inspect::segment_reader::SegmentReader;
use crate::sync::Locked;

/// A smaller journal is verified in less time than it takes to start threads.
const BYTES_MIN: u64 = 4 << 20;

/// Passes the valid frames of the segments to a scan that has not read anything yet. Failures are ignored,
/// because the scan reads again where a check has ended.
pub(super) fn verify_ahead<F: Framing>(performer: &Performer, scan: &mut Scan<F>) {
    let waiting: Vec<_> = scan.ahead().collect();
    let bytes = waiting.iter().map(Ahead::bytes).fold(0, u64::saturating_add);
    if waiting.len() < 2 || bytes < BYTES_MIN {
        return;
    }

    let scan = Mutex::new(scan);
    for_each_segment(&format!("{}: verifying", performer.journal()), waiting, |mut ahead| {
        let mut files = SegmentReader::of(performer);
        while let Some(request) = ahead.next_read() {
            ahead.handle_read(files.peek(request).unwrap_or_default());
        }
        scan.locked().add_ahead(ahead);
        true
    });
}
