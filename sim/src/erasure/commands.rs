//! Calls the production code, as the command line and a program do.

use sha2::{Digest as _, Sha256};
use strandline::maintenance::BackupError;
use strandline::tools::{CopyKind, CopyRequest, Destination, EraseError, ErasePreview, Opened, open_journal};
use strandline_core::base::Verify;
use strandline_core::directory::{Accepts, EVENT_JOURNAL, Intent};
use strandline_core::storage::side::Identity;
use strandline_core::store::erase::Choice;
use strandline_core::{Config, EventFraming, Timestamp};

use crate::disk::{DiskState, SimDisk};
use crate::operator::Checked;
use crate::operator::files::{name, shared, text};

/// The time of each erasure.
pub(super) const NOW: Timestamp = Timestamp::from_millis(1_000);
/// The beginning of the payloads that have an identity, as CloudEvents do.
pub(super) const IDENTIFIED: &[u8] = b"id:";

pub(super) fn identify(payload: &[u8]) -> Option<Identity> {
    let id = payload.strip_prefix(IDENTIFIED)?;
    Sha256::digest(id).first_chunk().copied()
}

pub(super) fn config() -> Config {
    Config { preallocate_bytes: 0, index_events: true, ..Config::new(1, NOW) }
}

pub(super) fn open(disk: &SimDisk, config: Config) -> Checked<Opened<EventFraming>> {
    let intent = Intent::new(Accepts::Nothing);
    open_journal(&shared(disk), &name(EVENT_JOURNAL), config, intent).map_err(text)
}

/// Runs the command. If other programs keep a removed file, ends them as the message asks, and repeats it.
pub(super) fn erase(disk: &SimDisk, choice: &Choice) -> Result<(), EraseError> {
    match erase_once(disk, choice) {
        Err(EraseError::Disk(failure)) if failure.cause == strandline_core::base::IoCause::InUse => {
            disk.end_other_programs();
            erase_once(disk, choice)
        }
        result => result,
    }
}

fn erase_once(disk: &SimDisk, choice: &Choice) -> Result<(), EraseError> {
    let disk = shared(disk);
    let preview = ErasePreview::search(&disk, &name(EVENT_JOURNAL), choice.clone())?;
    preview.erase(&disk, &Config::new(2, NOW), identify).map(drop)
}

/// Makes or updates a backup. Returns the files that it reports as not erased.
pub(super) fn back_up(from: &DiskState, to: &SimDisk, verify: Verify) -> Checked<Vec<String>> {
    let mut request = CopyRequest::new(CopyKind::Backup);
    request.waits_for_writer = false;
    request.verify = verify;
    let from = SimDisk::from_state(from.clone());
    match request.run(&shared(&from), &Destination::on(shared(to), "live")) {
        Ok(_) => Ok(Vec::new()),
        Err(BackupError::NotErased { files, .. }) => Ok(files),
        Err(error) => Err(text(error)),
    }
}
