//! Performs the steps of the [scrubber](strandline_core::storage::scrub) on a worker. The simulator runs them too.

use std::sync::Arc;
use std::time::Duration;

use strandline_core::storage::names::FileName;
use strandline_core::storage::scrub::{ScrubStep, Scrubber};
use strandline_core::storage::side::{IndexFileId, IndexNeed, SideFile};
use strandline_core::{Framing, ReadError, SegmentId};

use crate::directory::files::perform::Performer;
use crate::directory::inspect::segment_reader::SegmentReader;
use crate::disk::transfer::write_all;
use crate::disk::whole_file::{create_anew, read_whole};
use crate::journal::shared::Shared;
use crate::journal::side_files::{RunningJournal, ask, serve_index};
use crate::sync::Locked;

/// The target under which the scrubber logs its findings.
pub const SCRUBBER_LOG: &str = module_path!();

/// Returns a scrubber that continues at the stored place.
#[must_use]
pub fn resume_scrubber<F: Framing>(performer: &Performer, store_bytes: u64) -> Scrubber<F> {
    let name = FileName::ScrubPlace(performer.journal().clone()).to_string();
    let stored = read_whole(&**performer.disk(), &name, Scrubber::<F>::FILE_LEN).unwrap_or_default();
    Scrubber::new(stored.as_deref(), store_bytes)
}

/// Performs steps until the scrubber waits, and returns the milliseconds. `None` if the journal must no longer be used.
pub fn scrub<F: Framing>(journal: &dyn RunningJournal<F>, scrubber: &mut Scrubber<F>) -> Option<u64> {
    let performer = journal.performer();
    let disk = &**performer.disk();
    let place = FileName::ScrubPlace(performer.journal().clone()).to_string();
    loop {
        match ask(journal, |core| Some(scrubber.poll(core.view())))? {
            ScrubStep::Wait(ms) => return Some(ms),
            // The file does not stay open, because a trim must free its space.
            ScrubStep::Read(request) => scrubber.handle_read(SegmentReader::of(performer).peek(request)),
            ScrubStep::Corrupt(error) => {
                journal.note_read_error(&error);
                tracing::error!(
                    "{}: the check in the background has found corruption: {error}",
                    performer.journal()
                );
            }
            ScrubStep::WrongIndex(segment, file) => replace_wrong_index(journal, segment, file),
            ScrubStep::Store(_) | ScrubStep::Forget if ask(journal, |core| core.is_backup()) => {}
            // Without the place, a restart only begins with the oldest segment again.
            ScrubStep::Store(bytes) => {
                _ = create_anew(disk, &place).map(|file| write_all(disk, &file, 0, &bytes));
            }
            ScrubStep::Forget => _ = disk.remove(&place),
        }
    }
}

/// The journal may have folded states from the wrong index, so this counts as corruption until it is opened again.
fn replace_wrong_index<F: Framing>(
    journal: &dyn RunningJournal<F>,
    segment: SegmentId,
    file: Option<IndexFileId>,
) {
    tracing::error!(
        "{}: this segment has other events than its index describes, so queries and decisions may have missed events; restart the program, and check its recent decisions",
        journal.performer().journal().segment_file(segment)
    );
    let expected = ask(journal, |core| core.view().first()).max(segment.0);
    journal.note_read_error(&ReadError::Corrupt { segment, offset: 0, expected });
    journal.performer().remove_side_file(segment, SideFile::Index);
    if let Some(file) = file {
        // After a failure, the next search that misses the file tries again.
        _ = serve_index(journal, IndexNeed::Rebuild(file));
    }
}

impl<F: Framing> Shared<F> {
    /// Lets a worker continue the scrubber after this many milliseconds, unless the journal is closed by then.
    pub(crate) fn scrub_after(self: &Arc<Self>, ms: u64) {
        let workers = Arc::clone(&self.workers);
        let journal = Arc::downgrade(self);
        let work = move || {
            if let Some(shared) = journal.upgrade()
                && let Some(ms) = shared.scrub_now()
            {
                shared.scrub_after(ms);
            }
        };
        self.lock()
            .housekeeping
            .shifts
            .set_timer(self.id, Duration::from_millis(ms), move || drop(workers.run(work)));
    }

    fn scrub_now(&self) -> Option<u64> {
        let mut scrubber = self.scrubber.locked();
        if self.lock().is_over() {
            return None;
        }
        scrub(
            self,
            scrubber.get_or_insert_with(|| resume_scrubber(&self.performer, Scrubber::<F>::STORE_BYTES)),
        )
    }
}
