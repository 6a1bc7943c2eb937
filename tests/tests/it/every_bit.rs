//! Flips every bit of a journal, one at a time. All ways to read or open the journal must then return the
//! same verdict.

use std::thread;

use strandline::core::storage::{RecoveryError, Verdict};
use strandline::{ReadStep, ReadUpTo, Seq};

use crate::faults::lab::{Lab, config, file};

const WORKERS: usize = 16;

/// Returns the sequence numbers and payloads that an offline reader returns.
fn read(lab: &Lab, until: ReadUpTo) -> Vec<(u64, Vec<u8>)> {
    let mut reader = lab.inspect().reader(Seq::ZERO, until);
    let mut records = Vec::new();
    while let ReadStep::Records(batch) = reader.next_batch().unwrap() {
        records.extend(batch.records().map(|record| (record.seq.get(), record.payload.to_vec())));
    }
    records
}

fn check_bit(whole: &[(u64, Vec<u8>)], bytes: &[u8], bit: usize) -> &'static str {
    let mut flipped = bytes.to_vec();
    flipped[bit / 8] ^= 1 << (bit % 8);
    let lab = Lab::new();
    lab.put(&file(0), &flipped);

    // `verify` prints this report. `cat` reads all valid records. `tail -f` reads only records that are
    // proven to be durable.
    let report = lab.inspect().report;
    let printed = read(&lab, ReadUpTo::Written);
    assert_eq!(printed, whole[..printed.len()], "bit {bit}: the records changed");
    assert_eq!(printed.len() as u64, report.end.get(), "bit {bit}");
    let followed = read(&lab, ReadUpTo::Durable);
    assert_eq!(followed, whole[..followed.len()], "bit {bit}");
    assert_eq!(followed.len() as u64, report.proven_end.get(), "bit {bit}");
    assert_eq!(lab.files()[&file(0)], flipped, "bit {bit}: the inspection changed the file");

    match (lab.try_open(config()), report.verdict) {
        (Err(RecoveryError::Refused { refusal, .. }), Verdict::Refused(seen)) => {
            assert_eq!(refusal, seen, "bit {bit}");
            assert_eq!(lab.files()[&file(0)], flipped, "bit {bit}: the refusal changed the file");
            "refused"
        }
        (Ok(open), Verdict::TornTail(seen)) => {
            assert_eq!(open.report.verdict, Verdict::TornTail(seen), "bit {bit}");
            assert_eq!(open.report.end.get(), printed.len() as u64, "bit {bit}");
            "torn tail"
        }
        (opened, seen) => panic!("bit {bit}: verify: {seen:?}, open: {:?}", opened.map(|open| open.report)),
    }
}

#[test]
fn open_verify_cat_and_tail_agree_on_every_flipped_bit() {
    let lab = Lab::new();
    let mut open = lab.open(config());
    for len in [10, 0, 25] {
        open.commit(&[len]);
    }
    open.close();
    let (whole, bytes) = (lab.records(), lab.bytes(&file(0)));
    assert_eq!(whole.len(), 3);
    // Each inspection waits a moment to detect an active writer, so many of them run at once.
    let verdicts: Vec<&str> = thread::scope(|scope| {
        let workers: Vec<_> = (0..WORKERS)
            .map(|worker| {
                let (whole, bytes) = (&whole, &bytes);
                scope.spawn(move || {
                    let bits = (worker..bytes.len() * 8).step_by(WORKERS);
                    bits.map(|bit| check_bit(whole, bytes, bit)).collect::<Vec<_>>()
                })
            })
            .collect();
        workers.into_iter().flat_map(|worker| worker.join().unwrap()).collect()
    });
    assert_eq!(verdicts.len(), bytes.len() * 8);
    let cut = verdicts.iter().filter(|verdict| **verdict == "torn tail").count();
    assert_eq!(
        cut,
        40 * 8,
        "only a flip in the last mark gives a torn tail, because nothing proves this frame of 40 bytes"
    );
}
