//! Erases payloads in a small journal or bus, and then updates its backup. The erasure is crashed at every byte, and
//! meets a full disk at every sector and call. The update is crashed at every call. Both run the production code.
//!
//! | invariant | |
//! |---|---|
//! | E1 | a reader and the next writer agree on all old payloads, or on all new ones with the notice; nothing else changes |
//! | E2 | the command succeeds if there is space, its result is true and durable, and repeating it completes it |
//! | E3 | after success, no file has an erased payload, not even a hidden one, and its side files are gone |
//! | E4 | the backup can always be restored, to its earlier events or to the erased ones |
//! | E5 | after a full or quick update, no file has an erased payload, unless the update reports it |
//! | E6 | an unerased original never overwrites an erased backup |
//! | E7 | an open file follower continues without an error, and neither skips nor repeats an event |
//! | E8 | a cached state is refused, or equals a fresh fold |

mod backups;
mod commands;
mod contents;
mod erasing;
mod model;
mod readers;
mod scenario;
mod setup;

use strandline_core::base::Verify;

use crate::disk::{Detail, SimDisk};
use crate::journal::explorer::guarded;
use crate::operator::Checked;
use crate::operator::files::{describe, text};
use crate::{Broken, BrokenPromise, Options, Statistics, Trace, explore_application_on};
use backups::Updating;
use erasing::{Erasing, Space};
use model::Model;
use scenario::Scenario;
use setup::Directories;

const SECTOR_BYTES: usize = 512;

/// Runs one seed with all its crashes.
pub(crate) fn explore_erasure(
    seed: u64,
    options: Options,
    trace: &mut Trace,
) -> Result<Statistics, BrokenPromise> {
    let scenario = Scenario::from_seed(seed);
    trace.line(&format!("{scenario:?}"));
    let Directories { live, backup } = without_crash(|| setup::build(&scenario))?;
    trace.line(&format!("live {}; backup {}", describe(&live), describe(&backup)));
    let model = without_crash(|| Model::new(&scenario, live, &backup))?;

    let disk = SimDisk::from_state(model.start.clone());
    without_crash(|| commands::erase(&disk, &model.choice).map_err(text))?;
    let erased = disk.state();
    trace.line(&format!("erased {}", describe(&erased)));

    // In a few states, the repeated command crashes too.
    let deeper_every = if options.detail == Detail::Landmarks { 500 } else { 5_000 };
    let options = Options { deeper_every, depth_max: 2, ..options };
    let erasing = Erasing::new(&model, Space::Enough);
    let mut total = explore_application_on(&erasing, model.start.clone(), options)?;
    total.add(&erasing::fill_disks(&model, options)?);
    trace.line(&format!("erasures: {total}"));

    let options = Options { detail: Detail::Landmarks, depth_max: 1, ..options };
    for verify in [Verify::All, Verify::Quick] {
        let updating = without_crash(|| Updating::new(&model, &erased, &backup, verify))?;
        let statistics = explore_application_on(&updating, backup.clone(), options)?;
        trace.line(&format!("updates with {verify:?}: {statistics}"));
        total.add(&statistics);
    }
    Ok(total)
}

/// Runs a step that must succeed, because its disk has no faults.
fn without_crash<T>(step: impl FnOnce() -> Checked<T>) -> Result<T, BrokenPromise> {
    let result = guarded(|| Ok(step())).unwrap_or_else(|Broken { detail, .. }| Err(detail));
    result.map_err(|why| BrokenPromise {
        promised: 0,
        crashes: Vec::new(),
        detail: format!("E2: a step fails without a fault: {why}"),
    })
}
