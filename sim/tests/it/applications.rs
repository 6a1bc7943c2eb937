//! The example applications: the naive log loses an event in a crash, and the journal does not.

#[path = "../../examples/applications/mod.rs"]
mod examples;

use examples::{JsonLines, SECTOR_BYTES, StrandlineLog};
use strandline::{Config, Directory, Disk, RecordJournal};
use strandline_sim::disk::{Detail, SimDisk, Survivors};
use strandline_sim::{Application, Options, Promises, explore_application};

#[test]
fn a_naive_log_loses_a_promised_event() {
    let loss = explore_application(&JsonLines, SECTOR_BYTES, Options::default()).unwrap_err();
    assert_eq!((loss.promised, loss.crashes.len()), (1, 1), "{loss}");
    assert!(loss.to_string().contains("1 events were promised, 0 were found"), "{loss}");
}

#[test]
#[cfg_attr(not(feature = "slow"), ignore = "needs the feature `slow`")]
fn a_journal_loses_nothing() {
    match explore_application(&StrandlineLog, SECTOR_BYTES, Options::smoke()) {
        Ok(statistics) => assert!(statistics.states > 100, "{statistics}"),
        Err(loss) => panic!("{loss}"),
    }
}

/// Appends payloads of these lengths to a journal with the default settings.
struct Defaults(&'static [usize]);

fn open(disk: SimDisk) -> RecordJournal {
    RecordJournal::open_with(&Directory::on(disk), "j", Config::default()).expect("the journal opens").0
}

impl Application for Defaults {
    type Promise = usize;

    fn run(&self, disk: SimDisk, promises: &mut Promises<usize>) {
        let journal = open(disk);
        for len in self.0 {
            journal.append(&vec![7; *len]).expect("the disk works");
            promises.promise(*len);
        }
    }

    fn check(&self, disk: SimDisk, promised: &[usize]) -> Result<(), String> {
        let found: Vec<_> =
            open(disk).records(..).map(|record| record.expect("a valid record").1.len()).collect();
        if found.starts_with(promised) { Ok(()) } else { Err(format!("found only {found:?}")) }
    }
}

#[test]
fn the_default_settings_and_a_large_record_leave_few_states() {
    let options = Options { deeper_every: 0, ..Options::smoke() };
    let statistics = explore_application(&Defaults(&[1, 1 << 20]), 512, options).unwrap();
    assert!((30..1_000).contains(&statistics.states), "{statistics}");
}

#[test]
fn a_large_write_can_lose_its_middle() {
    let disk = SimDisk::new(512);
    let file = disk.create("f").unwrap();
    disk.sync_directory().unwrap();
    disk.record(Detail::EveryStep);
    disk.write_at(&file, 0, &vec![7; 1 << 20]).unwrap();
    let lengths: Vec<_> = disk.take_snapshots().iter().map(|at| at.state.file("f").unwrap().len()).collect();
    assert_eq!(lengths, [0, 1, 1 << 19, (1 << 20) - 1]);
    let left = disk.state().power_loss(Survivors::AllBut(3));
    assert!(left.file("f").unwrap() == [7, 0, 7, 7].map(|byte| vec![byte; 1 << 18]).concat());
}

#[test]
fn runs_of_zeros_take_space_and_overwrite_bytes_whose_truncation_was_lost() {
    let (disk, zeros) = (SimDisk::new(512), vec![0; 100_000]);
    let file = disk.create("f").unwrap();
    disk.write_at(&file, 0, &vec![7; 150_000]).unwrap();
    disk.sync(&file).and_then(|()| disk.sync_directory()).unwrap();
    disk.set_len(&file, 3).unwrap();
    disk.set_capacity(Some(400 * 512));
    let written = [3, 100_003, 200_003].map(|offset| disk.write_at(&file, offset, &zeros).unwrap());
    assert_eq!(written, [100_000, 100_000, 400 * 512 - 200_003]);
    assert_eq!((disk.state().unsynced(), disk.state().allocated_bytes()), (3, 400 * 512));
    let sevens = |survivors| {
        let left = disk.state().power_loss(survivors);
        let bytes = left.file("f").unwrap();
        (bytes.len(), bytes.iter().filter(|byte| **byte == 7).count())
    };
    assert_eq!(sevens(Survivors::None), (150_000, 150_000));
    assert_eq!(sevens(Survivors::AllBut(0)), (400 * 512, 3));
}
