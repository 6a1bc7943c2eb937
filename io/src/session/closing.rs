//! Writes and checks the file that records the clean close of a session.

use std::error::Error;

use strandline_core::JournalName;
use strandline_core::session::{JournalEnd, close_record};
use strandline_core::storage::names::SESSION_CLOSED;

use super::opening::{BlockingJournal, read_one};
use super::{EVENTS, INPUT};
use crate::directory::files::manifest::manifest_of;
use crate::disk::Disk;
use crate::disk::whole_file::{read_whole, replace_whole};

/// Records that all commands in `input` have their events in `events`.
///
/// # Errors
/// Returns an error if a journal or its manifest cannot be read, or if the file cannot be written.
pub fn record_close<J: BlockingJournal>(
    disk: &dyn Disk,
    input: &J,
    events: &J,
) -> Result<(), Box<dyn Error>> {
    let record = current_record(disk, input, events)?;
    Ok(replace_whole(disk, SESSION_CLOSED, &record)?)
}

/// Returns whether a close is recorded for the current ends of these journals.
pub fn is_closed<J: BlockingJournal>(disk: &dyn Disk, input: &J, events: &J) -> bool {
    let Ok(expected) = current_record(disk, input, events) else { return false };
    let stored = read_whole(disk, SESSION_CLOSED, expected.len() as u64 + 1);
    stored.is_ok_and(|stored| stored == Some(expected))
}

fn current_record<J: BlockingJournal>(
    disk: &dyn Disk,
    input: &J,
    events: &J,
) -> Result<Vec<u8>, Box<dyn Error>> {
    Ok(close_record(&end_of(disk, INPUT, input)?, &end_of(disk, EVENTS, events)?))
}

fn end_of(disk: &dyn Disk, name: &str, journal: &impl BlockingJournal) -> Result<JournalEnd, Box<dyn Error>> {
    let history = manifest_of(disk, &JournalName::own(name)).and_then(|manifest| manifest.history.current());
    let history = history.ok_or_else(|| format!("journal `{name}` has no readable manifest"))?;
    let end = journal.retained().end;
    let last = read_one(journal, end.previous())?.unwrap_or_default();
    Ok(JournalEnd { history, end, last })
}
