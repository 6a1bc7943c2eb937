//! Performs the effects of a recovery.

use strandline_core::storage::RecoveryError;
use strandline_core::{
    Answer, Config, Effect, Framing, Journal as Core, Listing, Recovery, RecoveryStep, Report,
};

use crate::directory::files::perform::Performer;
use crate::directory::open::read;

/// Recovers a journal from its files, or creates it if there are none. Use the same performer for the effects
/// of the returned journal, because it remembers the files that recovery has opened. Unlike
/// [`Journal::open_with`](crate::Journal::open_with), this uses the seed and the time in `config` unchanged, even a seed of 0. It
/// neither reads nor writes the manifest, so it does not notice missing files.
///
/// # Errors
/// Returns a [`RecoveryError`] if the journal is corrupt or the disk failed. A corrupt journal is not
/// changed.
pub fn recover<F: Framing>(
    performer: &Performer,
    config: Config,
    listing: Listing,
) -> Result<(Core<F>, Report), RecoveryError> {
    run_recovery(performer, Recovery::start(config, listing))
}

pub(super) fn run_recovery<F: Framing>(
    performer: &Performer,
    mut step: RecoveryStep<F>,
) -> Result<(Core<F>, Report), RecoveryError> {
    let mut buffer = Vec::new();
    loop {
        step = match step {
            RecoveryStep::Perform(Effect::Read(request), recovery) => {
                let bytes = read(performer, request, &mut buffer);
                recovery.resume(bytes.map_or_else(Answer::Failed, Answer::Bytes))?
            }
            RecoveryStep::Perform(effect, recovery) => {
                let performed = match effect {
                    Effect::Open { segment } => performer.open_to_recover(segment, recovery.unproven_bytes()),
                    _ => performer.perform(&effect),
                };
                recovery.resume(performed.map_or_else(Answer::Failed, |()| Answer::Done))?
            }
            RecoveryStep::Done(journal, mut report) => {
                report.repair.copies_removed = performer.copies_removed();
                return Ok((*journal, *report));
            }
        };
    }
}
