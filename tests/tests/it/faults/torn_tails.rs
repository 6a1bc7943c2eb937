//! Torn tails: writes that reached the disk only in part or out of order, and zeros after a power loss.

use strandline::core::base::{RecoveryPolicy, SyncPolicy};
use strandline::core::storage::Verdict;
use strandline::core::verdict::Diagnosis;
use strandline::core::{Config, EventFraming};

use super::lab::{Lab, config, file};

fn cut(verdict: &Verdict) -> (Diagnosis, u64, u64) {
    match verdict {
        Verdict::TornTail(cut) => (cut.diagnosis, cut.offset, cut.first_lost.get()),
        other => panic!("{other:?}"),
    }
}

/// A record spans two pages. Only the first page reached the disk, and the second one contains zeros.
#[test]
fn fault_001_a_half_written_record_is_removed() {
    let lab = Lab::with_commits(config(), &[&[100, 100, 100], &[5 * 1024]]);
    let whole = lab.bytes(&file(0));
    let start = 56 + 3 * 116 + 40;
    lab.edit(&file(0), |bytes| bytes[4_096..].fill(0));
    let open = lab.open(config());
    assert_eq!(cut(&open.report.verdict), (Diagnosis::TornWrite, start as u64, 3));
    assert!(open.report.repair.truncated && open.report.repair.set_aside);
    assert_eq!(lab.bytes(&format!("{}.torn-{start}", file(0))), whole[start..4_096]);
    assert!(
        lab.bytes(&file(0)).len() <= start + 40,
        "the file may contain only a new mark after the last record"
    );
    let mut open = open;
    assert_eq!(open.append(b"next").unwrap().seq.get(), 3);
}

/// One page in the middle of an unsynced commit is missing, but later pages are present.
#[test]
fn fault_002_a_journal_with_a_missing_page_opens() {
    let lab = Lab::with_commits(config(), &[&[1_024; 20]]);
    lab.edit(&file(0), |bytes| bytes[4_096..8_192].fill(0));
    let open = lab.open(config());
    let (row, _, lost) = cut(&open.report.verdict);
    assert_eq!((row, lost), (Diagnosis::TornWrite, 3), "3 records of 1,040 bytes are before the page");
    drop(open);
    assert_eq!(lab.open(config()).report.verdict, Verdict::Sound, "the second opening must be clean");
    assert_eq!(lab.seqs(), [0, 1, 2]);
}

#[test]
fn fault_003_corruption_of_a_synced_commit_is_refused() {
    let lab = Lab::with_commits(config(), &[&[100], &[100], &[100]]);
    let second = 56 + 116 + 40;
    lab.flip(&file(0), second + 50);
    assert_eq!(lab.corruption(), (Diagnosis::ProvenDurable, 0, second as u64));
}

#[test]
fn fault_006_a_file_that_ends_within_a_record_header_opens() {
    let lab = Lab::with_commits(config(), &[&[10], &[10]]);
    let start = 56 + 26 + 40;
    lab.edit(&file(0), |bytes| bytes.truncate(start + 7));
    let open = lab.open(Config { recovery: RecoveryPolicy::Strict, ..config() });
    assert_eq!(cut(&open.report.verdict), (Diagnosis::TornWrite, start as u64, 1));
    let Verdict::TornTail(cut) = open.report.verdict else { unreachable!() };
    assert!(cut.bytes <= 7 && cut.bytes > 0, "the report must count the remaining bytes");
}

/// Every sync policy writes marks that prove which records are durable.
#[test]
fn fault_007_corruption_before_a_mark_is_refused_under_every_policy() {
    for sync in [SyncPolicy::Always, SyncPolicy::Interval { ms: 1 }, SyncPolicy::Never] {
        for preallocate_bytes in [0, 4_096] {
            let settings = Config { sync, preallocate_bytes, ..config() };
            let lab = Lab::new();
            let mut open = lab.open(settings.clone());
            open.commit(&[100]);
            open.core.request_sync();
            open.drain();
            open.commit(&[100]);
            let proven = lab.inspect().report.proven_end.get();
            assert_eq!(proven, 1, "{sync:?}: the mark of the second commit proves the first");
            lab.flip(&file(0), 56 + 30);
            assert_eq!(lab.corruption(), (Diagnosis::ProvenDurable, 0, 56), "{sync:?}");
        }
    }
}

#[test]
fn fault_008_zeros_in_the_rest_of_the_page_are_a_clean_end() {
    let lab = Lab::with_commits(config(), &[&[100]]);
    lab.edit(&file(0), |bytes| bytes.extend_from_slice(&[0; 4_096]));
    let open = lab.open(config());
    assert_eq!(open.report.verdict, Verdict::Sound);
    assert_eq!(lab.seqs(), [0], "zeros must not become records");
    assert!(lab.bytes(&file(0)).len() < 4_096, "the zeros must be removed");
}

/// The new length of the file reached the disk, but the data did not.
#[test]
fn fault_009_zeros_after_the_end_are_reported_as_a_clean_end() {
    let lab = Lab::with_commits(config(), &[&[100, 100]]);
    let valid = lab.bytes(&file(0)).len() as u64;
    lab.edit(&file(0), |bytes| bytes.extend_from_slice(&vec![0; 1 << 20]));
    let report = lab.inspect().report;
    assert_eq!((report.verdict, report.end.get()), (Verdict::Sound, 2));
    let segment = &report.segments[0];
    assert_eq!(
        (segment.diagnosis, segment.bytes, segment.file_bytes),
        (Some(Diagnosis::CleanEnd), valid, valid + (1 << 20))
    );
    lab.open(config()).close();
    assert_eq!(lab.seqs(), [0, 1]);
}

/// Truncates the second event to every length that a crash can leave.
#[test]
fn fault_052_a_torn_event_loses_no_acknowledged_event() {
    use strandline::Performer;
    use strandline::core::Timestamp;
    use strandline::core::storage::EventDraft;
    use strandline::disk::recover;
    use strandline::tools::files_of;
    let lab = Lab::new();
    let performer = Performer::new(std::sync::Arc::new(lab.disk.clone()), super::lab::name());
    let listing = files_of(&lab.disk, &super::lab::name()).unwrap().listing;
    let (mut journal, _) = recover::<EventFraming>(&performer, config(), listing).unwrap();
    let mut end_of_first = 0;
    for n in 0..2 {
        let draft = EventDraft::new("order", "/shop", br#"{"id":7}"#);
        journal.append(Timestamp::from_millis(1), draft).unwrap();
        while let Some(output) = journal.poll_output() {
            if let strandline::core::Output::Effect { id, effect } = output {
                let result = performer.perform(&effect);
                journal.handle_completion(strandline::core::Completion { id, result });
            }
        }
        if n == 0 {
            end_of_first = lab.bytes(&file(1)).len();
        }
    }
    let whole = lab.bytes(&file(1));
    for len in end_of_first..whole.len() {
        let torn = Lab::new();
        torn.put(&file(1), &whole[..len]);
        let performer = Performer::new(std::sync::Arc::new(torn.disk.clone()), super::lab::name());
        let listing = files_of(&torn.disk, &super::lab::name()).unwrap().listing;
        let (journal, report) = recover::<EventFraming>(&performer, config(), listing).unwrap();
        assert_eq!(report.end.get(), 2, "{len}");
        assert_eq!(journal.next_seq().get(), 2);
    }
}
