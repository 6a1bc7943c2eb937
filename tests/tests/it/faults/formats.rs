//! Format versions. A newer version is reported as unsupported, not as corruption. Old readers refuse new
//! files because of their header.

use std::sync::Arc;

use strandline::JournalName;
use strandline::core::EventFraming;
use strandline::core::storage::{Refusal, ScanOptions, Verdict};
use strandline::core::verdict::Diagnosis;
use strandline::maintenance::Target;
use strandline::tools::inspect_on;

use super::lab::{JOURNAL, Lab, config, file};

#[test]
fn fault_145_newer_versions_and_unknown_kinds_are_refused() {
    let lab = Lab::with_commits(config(), &[&[60], &[60]]);
    lab.edit(&file(0), |bytes| bytes[4] = 4);
    assert!(matches!(lab.refusal(config()), Refusal::UnsupportedVersion { version: 4, .. }));

    // A record with an unknown flag in its length. A later mark proves that the record was durable.
    let lab = Lab::with_commits(config(), &[&[60], &[60], &[60]]);
    lab.edit(&file(0), |bytes| bytes[56 + 3] |= 0x40);
    assert_eq!(lab.corruption().0, Diagnosis::ProvenDurable);

    // An event with a valid checksum but domain 0, which only marks may have.
    let lab = Lab::new();
    let mut event = b"PCPJ\x02\x00\x01\0\x01\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0".to_vec();
    let crc = crc32c::crc32c_append(crc32c::crc32c(&event), b"ts");
    event.extend_from_slice(&crc.to_le_bytes());
    event.extend_from_slice(b"ts");
    let mut first = b"PCPJ\x02\x00\0\0\0\0\x18\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0".to_vec();
    let payload = [0; 24];
    let crc = crc32c::crc32c_append(crc32c::crc32c(&first), &payload);
    first.extend_from_slice(&crc.to_le_bytes());
    first.extend_from_slice(&payload);
    lab.put(&file(0), &[first, event].concat());
    let target = Target::Journal(JournalName::parse(JOURNAL).unwrap());
    let found =
        inspect_on::<EventFraming>(Arc::new(lab.disk.clone()), target, ScanOptions::default()).unwrap();
    let Verdict::Refused(refusal) = found.report.verdict else { panic!("{:?}", found.report.verdict) };
    assert_eq!(refusal.diagnosis(), Some(Diagnosis::Misplaced));
}

/// Only version 2 has marks, the frames that state which records were durable. An old reader would take the
/// first bytes of a mark for a huge length. But it never reads a mark, because it refuses version 2 in the
/// header. This test checks the opposite case: a version 1 file with marks.
#[test]
fn fault_147_a_version_1_file_with_marks_is_refused() {
    let lab = Lab::with_commits(config(), &[&[60], &[60]]);
    lab.edit(&file(0), |bytes| bytes[4] = 1);
    assert!(matches!(lab.refusal(config()), Refusal::MarkInVersion1 { .. }));
}
