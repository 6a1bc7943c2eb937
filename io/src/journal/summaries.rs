//! Writes the summaries with which a search skips segments. The simulator runs these steps too.

use std::cell::RefCell;
use std::collections::BTreeSet;

use strandline_core::Framing;
use strandline_core::storage::side::{SummaryBuilder, SummaryFileId, SummaryRead};

use super::side_files::{RunningJournal, ask, store, whole_index};

/// Writes all summaries that are due, until one fails.
pub(super) fn store_summaries<F: Framing>(journal: &dyn RunningJournal<F>) {
    while !journal.performer().has_closed_side_files() && store_summary(journal, SummaryBuilder::PARTS) {}
}

/// Writes the next summary with this many parts. Returns `false` if none is due, or if its write has failed.
pub fn store_summary<F: Framing>(journal: &dyn RunningJournal<F>, parts: usize) -> bool {
    let Some(builder) = ask(journal, |core| core.summary_builder(parts)) else { return false };
    let Some(builder) = builder.with_indexes(|segment| whole_index(journal, segment)) else { return false };
    let id = builder.id();
    ask(journal, |core| core.forget_summary(id));
    // Without room, the summary stays due.
    let Some(len) = write(journal, &builder) else { return false };
    let head = journal.performer().read_summary_head(id);
    if ask(journal, |core| core.add_summary(id, &head, len)) {
        return true;
    }

    journal.performer().remove_side_file(id.segment, id.kind());
    let Some(bad) = builder.bad_part() else {
        ask(journal, |core| core.reserve_side_file(id.segment, id.kind(), 0));
        return false;
    };
    discard_summary(journal, bad);
    true
}

/// Returns the number of bytes that the file has got.
fn write<F: Framing>(journal: &dyn RunningJournal<F>, builder: &SummaryBuilder) -> Option<u64> {
    let lower_files = RefCell::new(BTreeSet::new());
    let read = |read: SummaryRead| {
        lower_files.borrow_mut().insert((read.request.segment, read.kind));
        journal.performer().read_summary(read)
    };
    let (len, blocks) = builder.encode(&read);
    let mut written = 0;
    let blocks = blocks.inspect(|block| written += block.len() as u64);
    let is_stored = store(journal, builder.id().segment, builder.id().kind(), len, blocks);

    // Searches now rarely read these files, and only some files may stay open.
    for (segment, kind) in lower_files.take() {
        journal.performer().close_side_file(segment, kind);
    }
    is_stored.then_some(written)
}

/// Makes a bad summary due again.
pub(super) fn discard_summary<F: Framing>(journal: &dyn RunningJournal<F>, bad: SummaryFileId) {
    if ask(journal, |core| core.discard_summary(bad)) {
        let name = bad.id.kind().name(journal.performer().journal(), bad.id.segment);
        tracing::warn!("{name}: this cache is missing or invalid, so it is built again from the indexes");
    }
}
