//! Verifies the segments of a large journal on several threads, before it opens.

use std::sync::Mutex;
use std::thread;

use strandline_core::{Ahead, Framing, Scan};

use crate::store::files::perform::Performer;
use crate::store::inspect::segment_reader::SegmentReader;
use crate::sync::Locked;

/// A smaller journal is verified in less time than it takes to start threads.
const BYTES_MIN: u64 = 4 << 20;
/// Each thread holds the unpacked index of one segment.
const THREADS_MAX: usize = 4;

/// Passes the valid frames of the segments to a scan that has not read anything yet. Failures are ignored,
/// because the scan reads again where a check has ended.
pub(super) fn verify_ahead<F: Framing>(performer: &Performer, scan: &mut Scan<F>) {
    let waiting: Vec<_> = scan.ahead().collect();
    if waiting.len() < 2 || waiting.iter().map(Ahead::bytes).fold(0, u64::saturating_add) < BYTES_MIN {
        return;
    }
    let threads = thread::available_parallelism().map_or(1, usize::from).min(waiting.len()).min(THREADS_MAX);
    let shared = Mutex::new((waiting.into_iter(), scan));
    let lock = || shared.locked();
    let work = || {
        let mut files = SegmentReader::of(performer);
        while let Some(mut ahead) = { lock().0.next() } {
            while let Some(request) = ahead.next_read() {
                ahead.handle_read(files.peek(request).unwrap_or_default());
            }
            files.close_files();
            lock().1.add_ahead(ahead);
        }
    };
    thread::scope(|scope| {
        for _ in 1..threads {
            // Without more threads, this one does all the work.
            let _ = thread::Builder::new().name("strandline-verify".into()).spawn_scoped(scope, work);
        }
        work();
    });
}
