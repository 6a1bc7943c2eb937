//! Runs a script with one chosen crash, so that a fuzzer can try many scripts.

use strandline_core::storage::FramingKind;
use strandline_core::{EventFraming, RecordFraming};

use super::Options;
use super::crash::Crashes;
use super::machine::shared_buffer;
use crate::disk::Detail;
use crate::journal::workload::{Script, Settings, SimFraming};
use crate::violation::{Broken, Loss, Stop};

/// Runs a script, and checks one crash of it in the same way as [`explore`](super::explore).
///
/// The first number of `choices` selects the first operation that can crash, and the second selects the faults of
/// the recovery. Each following pair selects a step and a loss: for the script, and then for the recovery.
///
/// # Errors
/// Returns the first check that failed.
pub fn explore_chosen(settings: &Settings, script: &Script, choices: [u16; 6]) -> Result<(), Broken> {
    let explored = match settings.framing {
        FramingKind::Record => explore_as::<RecordFraming>(settings, script, choices),
        FramingKind::Event => explore_as::<EventFraming>(settings, script, choices),
    };
    match explored {
        Ok(()) | Err(Stop::Refused) => Ok(()),
        Err(Stop::Broken(broken)) => Err(broken),
    }
}

fn explore_as<F: SimFraming>(settings: &Settings, script: &Script, choices: [u16; 6]) -> Result<(), Stop> {
    let [from, faults, step, loss, deeper_step, deeper_loss] = choices;
    let options = Options { deeper_every: 5, depth_max: 2, ..Options::default() };
    let mut crashes = Crashes::<F>::new(settings, options, shared_buffer());
    // The number of a state selects its faults.
    crashes.statistics.states = faults.into();
    crashes.chosen_deeper = Some([deeper_step, deeper_loss]);
    // A snapshot at every byte is costly, so most inputs choose among the landmarks.
    let detail = if step.is_multiple_of(7) { Detail::EveryStep } else { Detail::Landmarks };
    let from = usize::from(from) % script.operations.len().max(1);
    let (mut running, _) = crashes.new_machine().recording((from == 0).then_some(detail)).open(Loss::Kill)?;
    for (index, operation) in script.operations.iter().enumerate() {
        if index > 0 && index == from {
            running.machine.start_recording(detail);
        }
        running = running.execute(operation)?;
    }
    let (machine, closed) = running.close()?;
    crashes.visit_one(&machine.moments, [step / 7, loss])?;
    machine.open_after_close(closed).map(drop)
}
