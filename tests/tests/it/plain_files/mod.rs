//! Crashes the driver of the core's example, which is compiled here against a simulated `std::fs`.

#[path = "../../../../core/examples/plain_files/driver.rs"]
mod driver;
mod fs;

use driver::{Driver, Journal};
use strandline_core::storage::RecoveryError;
use strandline_core::{Config, Seq, Timestamp};
use strandline_sim::disk::{Call, Fault, SimDisk, Survivors};
use strandline_sim::{Application, Options, Promises, explore_application};

const DIRECTORY: &str = "/simulated";
const SECTOR_BYTES: usize = 64;
const NOW: Timestamp = Timestamp::from_millis(1_000);

type Record = (Seq, Vec<u8>);
type Log = (Driver, Journal);

fn open(disk: &SimDisk) -> driver::Result<Log> {
    fs::mount(disk);
    let config = Config { preallocate_bytes: 0, segment_bytes: 512, ..Config::new(disk.steps(), NOW) };
    Driver::open(DIRECTORY.into(), config)
}

fn records(disk: &SimDisk) -> driver::Result<Vec<Record>> {
    let (mut driver, journal) = open(disk)?;
    driver.read(&journal)
}

fn append((driver, journal): &mut Log, payload: Vec<u8>) -> driver::Result<Record> {
    Ok((driver.append(journal, NOW, &payload)?, payload))
}

fn payload(number: u8) -> Vec<u8> {
    vec![b'a' + number; 90]
}

/// Fills more than one segment, and opens the journal again in between.
struct Notes;

impl Application for Notes {
    type Promise = Record;

    fn run(&self, disk: SimDisk, promises: &mut Promises<Record>) {
        for numbers in [0..1, 1..4] {
            let mut log = open(&disk).unwrap();
            for number in numbers {
                promises.promise(append(&mut log, payload(number)).unwrap());
            }
            let (driver, journal) = log;
            driver.close(journal).unwrap();
        }
        assert_eq!(disk.state().files().count(), 2, "the journal has begun a second segment");
    }

    fn check(&self, disk: SimDisk, promised: &[Record]) -> Result<(), String> {
        let found = records(&disk).map_err(|error| error.to_string())?;
        let are_appended = found.iter().zip(0..).all(|((_, bytes), number)| *bytes == payload(number));
        if found.starts_with(promised) && are_appended { Ok(()) } else { Err(format!("found {found:?}")) }
    }
}

#[test]
fn no_crash_of_the_example_loses_or_invents_a_record() {
    let statistics = explore_application(&Notes, SECTOR_BYTES, Options::default()).unwrap();
    assert!(statistics.states > 500, "{statistics:?}");
}

#[test]
fn the_example_refuses_a_corrupt_last_record_after_a_close() {
    let disk = SimDisk::new(SECTOR_BYTES);
    let (mut driver, mut journal) = open(&disk).unwrap();
    driver.append(&mut journal, NOW, b"last").unwrap();
    driver.close(journal).unwrap();

    let state = disk.state();
    let (name, bytes) = state.files().next().unwrap();
    let offset = bytes.windows(4).position(|window| window == b"last").unwrap();
    assert!(disk.flip_bit(name, offset as u64, 0));
    let error = records(&disk).unwrap_err();
    assert!(matches!(error.downcast_ref(), Some(RecoveryError::Refused { .. })), "{error}");
}

#[test]
fn the_example_keeps_what_it_acknowledges_after_any_failed_call_on_ext4() {
    for call in [Call::Sync, Call::Write, Call::SyncDirectory, Call::Create, Call::Rename] {
        for after in 0.. {
            let disk = SimDisk::like_ext4(SECTOR_BYTES);
            disk.plan_fault(call, after, false, Fault::Error(Survivors::None));
            let mut acknowledged = Vec::new();
            for _opening in 0..2 {
                let Ok(mut log) = open(&disk) else { continue };
                acknowledged.extend((0..4).filter_map(|number| append(&mut log, payload(number)).ok()));
            }
            if !disk.has_failed() {
                assert!(after > 0, "the example never calls {call:?}");
                break;
            }

            assert!(acknowledged.len() >= 4, "one of the openings meets no fault");
            let rebooted = SimDisk::from_state(disk.state().power_loss(Survivors::None));
            let found = records(&rebooted).unwrap_or_else(|error| panic!("{call:?} {after}: {error}"));
            assert!(acknowledged.iter().all(|record| found.contains(record)), "{call:?} {after}: {found:?}");
        }
    }
}
