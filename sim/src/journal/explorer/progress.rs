//! Checks that a journal with a size limit makes progress once faults stop.
//!
//! The scripts have no such limit, because the disk itself refuses their writes. And a bus has many segments, so it
//! never needs to replace its only one.

use strandline_core::base::Monotonic;
use strandline_core::{Config, Seq, Timestamp};

use crate::disk::{Call, Fault, SimDisk, Survivors};
use crate::journal::driven::{Driven, Stopped, stopped};
use crate::journal::workload::{Settings, SimFraming, Submitted};
use crate::violation::{Broken, Check};

/// Fills journals, trims them during a fault, and then demands an append or a close. The limits differ by a few
/// bytes, because the room that is left decides whether a new segment fits.
pub(super) fn check_progress<F: SimFraming>(settings: &Settings) -> Result<(), Broken> {
    for case in 0..12 {
        let limit = 500 + settings.seed % 200 + 7 * case;
        let config =
            Config { segments_bytes_max: limit, first_seq: None, ..settings.config(0, Timestamp::default()) };
        let config =
            Config { segment_bytes: if case < 6 { 2 * limit } else { config.segment_bytes }, ..config };
        let run = recover::<F>(&SimDisk::new(settings.sector_bytes), config, case);
        run.map_err(|Stopped(why)| {
            Check::WorkCompletes.broken(format!("with a limit of {limit} bytes: {why}"))
        })?;
    }
    Ok(())
}

fn recover<F: SimFraming>(disk: &SimDisk, config: Config, case: u64) -> Result<(), Stopped> {
    let mut driven = Driven::<F>::open(disk, "limited", config).map_err(stopped)?;
    while append(&mut driven)? {}
    match case % 3 {
        0 => disk.plan_fault(Call::Create, 0, true, Fault::NoSpace),
        1 => disk.plan_fault(Call::Remove, 0, true, Fault::Error(Survivors::None)),
        _ => {}
    }
    driven.journal.trim_to(Seq::LAST);
    if case.is_multiple_of(2) {
        while driven.step()?.is_some() {}
        disk.clear_faults();
        driven.journal.tick(Monotonic::from_millis(3_600_000));
        append(&mut driven)?.then_some(()).ok_or_else(|| stopped("the journal stays full after a trim"))?;
    }
    driven.close()
}

/// Appends a record, and returns whether it has become durable.
fn append<F: SimFraming>(driven: &mut Driven<F>) -> Result<bool, Stopped> {
    let record = Submitted::new(0, Timestamp::default(), 20, &[]);
    let accepted = driven.journal.append(record.at, F::draft(&record)).map_err(stopped)?;
    driven.journal.request_sync();
    while driven.step()?.is_some() {}
    Ok(accepted.seq < driven.journal.view().durable_end())
}
