//! Remembers that a read has found corruption, so that a server can report it to more than that one reader.

use strandline_core::base::IoCause;
use strandline_core::storage::Trims;
use strandline_core::{EventFraming, Framing, ReadError, Seq};

use crate::journal::shared::Shared;
use crate::sync::atomic::Ordering;

impl<F: Framing> Shared<F> {
    /// Remembers the record of an error, if the cause is its file.
    pub(crate) fn note_read_error(&self, error: &ReadError) {
        let record = match *error {
            ReadError::Corrupt { expected, .. } | ReadError::Shrank { expected, .. } => expected,
            ReadError::Failed { expected, failure, .. } => match failure.cause {
                IoCause::NotFound | IoCause::IsADirectory | IoCause::EndOfFile | IoCause::Other => expected,
                _ => return,
            },
            _ => return,
        };
        self.newest_corrupt.fetch_max(record.get(), Ordering::Relaxed);
    }
}

impl Shared<EventFraming> {
    /// Returns a retained event that a read has found corrupt since the journal was opened, or one whose loss no
    /// operator has accepted. Reads no file.
    pub(crate) fn corrupt_event(&self) -> Option<Seq> {
        let found = Seq::new(self.newest_corrupt.load(Ordering::Relaxed));
        let state = self.try_lock().ok()?;
        let view = state.view();
        if found > Seq::ZERO && found >= view.first() {
            return Some(found);
        }
        let lost_files = view.check_files(view.first()..Seq::LAST, Trims::Skipped).err();
        match view.unaccepted_loss().or(lost_files)? {
            ReadError::Lost { from, .. } | ReadError::Unaccepted { from } => Some(from),
            _ => None,
        }
    }
}
