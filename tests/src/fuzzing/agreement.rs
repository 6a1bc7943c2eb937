//! Checks that all ways to read the same files return the same verdict and the same records.

use std::collections::BTreeMap;
use std::sync::Arc;

use strandline::core::base::RecoveryPolicy;
use strandline::core::storage::{
    Batch, Event, FramingKind, OpaqueRecord, RecoveryError, Refusal, ScanOptions, Verdict,
};
use strandline::core::{
    Completion, Config, Cursor, CursorStep, EventFraming, FileKind, Framing, Journal, JournalName, Listing,
    Output, ReadRequest, ReadUpTo, RecordFraming, Report, SegmentId, Seq, Timestamp,
};
use strandline::disk::recover;
use strandline::maintenance::Target;
use strandline::tools::{files_of, inspect_at_rest};
use strandline::{Disk, Follower, Performer, ReadStep};
use strandline_sim::disk::{SimDisk, Survivors};

use super::plain::Owned;
use super::plain_journal::{Expected, Judged, PlainVerdict, judge};
use super::watched_disk::WatchedDisk;

pub(super) const JOURNAL: &str = "fuzzed";
const BARE: &str = "event-journal.bin";

/// A framing whose records can be copied and compared.
pub(super) trait Known: Framing {
    const KIND: FramingKind;
    fn own(record: Self::Record<'_>) -> Owned;
    /// Returns the record that the check appends after opening the journal.
    fn draft() -> Self::Draft<'static>;
}

impl Known for RecordFraming {
    const KIND: FramingKind = FramingKind::Record;

    fn own(record: OpaqueRecord<'_>) -> Owned {
        Owned { seq: record.seq.get(), payload: record.payload.to_vec(), ..Owned::default() }
    }

    fn draft() -> &'static [u8] {
        b"one more"
    }
}

impl Known for EventFraming {
    const KIND: FramingKind = FramingKind::Event;

    fn own(event: Event<'_>) -> Owned {
        let tags = event.tags.verbatim();
        Owned {
            seq: event.seq.get(),
            timestamp: event.timestamp.as_millis(),
            domain: event.domain,
            event_type: event.event_type.to_owned(),
            source: event.source.to_owned(),
            tags: tags.iter().map(String::from).collect(),
            payload: event.payload.to_vec(),
        }
    }

    fn draft() -> strandline::core::storage::EventDraft<'static> {
        strandline::core::storage::EventDraft::new("more", "fuzzer", b"one more")
    }
}

/// Copies the records of a batch.
pub(super) fn owned<F: Known>(batch: &Batch<F>) -> impl Iterator<Item = Owned> {
    batch.records().map(F::own)
}

/// The settings of the check.
#[derive(Clone, Copy, Debug, Default)]
pub struct CheckSettings {
    /// The recovery policy.
    pub policy: RecoveryPolicy,
    /// The format version of new segments, 1 to 3. Any other value means 2.
    pub version: u8,
    /// Whether new segments are preallocated.
    pub preallocate: bool,
    /// Whether the journal is a single file without a sequence number in its name. The key of its bytes must
    /// be 0. The check reads such a file, but does not open the journal for writing.
    pub bare: bool,
}

/// The result that all readers agree on.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Agreement {
    /// The row of the verdict table that applied. `None` if the journal is sound or was refused for another
    /// reason.
    pub diagnosis: Option<&'static str>,
    /// Whether the journal was refused.
    pub refused: bool,
    /// The first sequence number of the journal.
    pub first: u64,
    /// The end of the valid records.
    pub end: u64,
    /// The end of the records that a mark or a later segment proves.
    pub proven_end: u64,
    /// All records of the journal.
    pub records: Vec<Owned>,
}

/// Reads and opens the files of a journal in every possible way. The keys of `files` are their first sequence
/// numbers.
///
/// Compares the verdict, the watermarks and the records with those of a simple second implementation. The
/// inspection (`verify`), the offline readers (`cat`, `tail`) and the recovery must all agree with it. A
/// refusal must not change any file. A recovered journal must be sound and keep its records after a power
/// loss, and must accept another record.
///
/// # Panics
/// Panics if two results differ.
#[must_use]
pub fn check_agreement(
    kind: FramingKind,
    files: &BTreeMap<u64, Vec<u8>>,
    settings: CheckSettings,
) -> Agreement {
    match kind {
        FramingKind::Record => check_as::<RecordFraming>(files, settings),
        FramingKind::Event => check_as::<EventFraming>(files, settings),
    }
}

fn check_as<F: Known>(files: &BTreeMap<u64, Vec<u8>>, settings: CheckSettings) -> Agreement {
    let expected = judge(Judged { kind: F::KIND, policy: settings.policy, bare: settings.bare, files });
    let disk = disk_of(files, settings);
    let before = files_on(disk.simulated());
    let report = inspect::<F>(&disk, files, settings, &expected);
    assert_eq!(files_on(disk.simulated()), before, "the inspection changed a file");
    let found = agreement(&report, kept(&expected));
    if settings.bare {
        return found;
    }
    match open::<F>(&disk, settings, 1, files) {
        Err(RecoveryError::Refused { refusal, report: seen }) => {
            assert_eq!(Verdict::Refused(refusal), report.verdict, "open and verify disagree");
            assert_eq!(*seen, report, "the reports of open and verify differ");
            assert_eq!(files_on(disk.simulated()), before, "the refusal changed a file");
        }
        Err(other) => panic!("unexpected error: {other}"),
        Ok((mut journal, performer, recovered)) => {
            assert_eq!(recovered.verdict, report.verdict, "open and verify disagree");
            assert_eq!((recovered.first, recovered.end), (report.first, report.end));
            assert_eq!(recovered.segments, report.segments);
            assert_eq!(
                read::<F>(&journal, &performer, &disk, files),
                found.records,
                "open and verify read different records"
            );
            check_batches(&journal, &expected);
            check_repairs(&report, &before, &files_on(disk.simulated()));
            reopen::<F>(disk.simulated(), settings, &found.records);
            append(&mut journal, &performer, &disk, &found.records);
        }
    }
    found
}

/// Returns the records that are not trimmed.
fn kept(expected: &Expected) -> Vec<Owned> {
    expected.records.iter().filter(|record| record.seq >= expected.first).cloned().collect()
}

/// Returns the start of a directory without a manifest. Its marks state `stated`, but trim no whole file.
pub(super) fn start_without_manifest(files: &BTreeMap<u64, Vec<u8>>, stated: u64) -> u64 {
    let mut starts = files.keys().copied();
    match (starts.next(), starts.next()) {
        (Some(oldest), Some(second)) if second <= stated => oldest,
        _ => stated,
    }
}

pub(super) fn name() -> JournalName {
    JournalName::parse(JOURNAL).expect("a valid journal name")
}

fn file_name(first: u64) -> String {
    name().segment_file(SegmentId(Seq::new(first)))
}

pub(super) fn disk_of(files: &BTreeMap<u64, Vec<u8>>, settings: CheckSettings) -> Arc<WatchedDisk> {
    let disk = SimDisk::new(512);
    for (first, bytes) in files {
        let name = if settings.bare { BARE.to_owned() } else { file_name(*first) };
        let file = disk.create(&name).expect("a new file");
        let mut written = 0;
        while written < bytes.len() {
            written +=
                disk.write_at(&file, written as u64, &bytes[written..]).expect("a disk without faults");
        }
        disk.sync(&file).expect("a disk without faults");
    }
    disk.sync_directory().expect("a disk without faults");
    Arc::new(WatchedDisk::new(disk))
}

fn files_on(disk: &SimDisk) -> BTreeMap<String, Vec<u8>> {
    disk.state().files().map(|(name, bytes)| (name.to_owned(), bytes.to_vec())).collect()
}

/// Runs one pass over the files, and limits the reads that it may do.
fn bounded<T>(disk: &WatchedDisk, files: &BTreeMap<u64, Vec<u8>>, pass: impl FnOnce() -> T) -> T {
    let total: u64 = files.values().map(|bytes| bytes.len() as u64).sum();
    let pieces = total / ReadRequest::LEN_MAX as u64;
    // A reader reads some bytes again: those of a frame that crosses the end of a read, and those after an
    // invalid frame.
    disk.begin(4 * (files.len() as u64 + 1) + 6 * pieces);
    let result = pass();
    let bytes = disk.end();
    assert!(bytes <= 4 * total + 4_096, "{bytes} bytes were read from files of {total} bytes");
    result
}

/// Compares the results of `verify`, `cat` and `tail` with those of the second implementation. Returns the
/// report that a recovery must give, which knows no manifests and follows the marks.
fn inspect<F: Known>(
    disk: &Arc<WatchedDisk>,
    files: &BTreeMap<u64, Vec<u8>>,
    settings: CheckSettings,
    expected: &Expected,
) -> Report {
    let target = if settings.bare { Target::File(BARE.to_owned()) } else { Target::Journal(name()) };
    let options = ScanOptions { policy: settings.policy, ..ScanOptions::default() };
    follow::<F>(disk.simulated(), &target, expected);
    let found = bounded(disk, files, || {
        inspect_at_rest::<F>(disk.clone(), target, options).expect("the journal exists")
    });
    let (stated, is_refused) = (expected.first, matches!(expected.verdict, PlainVerdict::Refused { .. }));
    let first = if is_refused { stated } else { start_without_manifest(files, stated) };
    let expected = &Expected { first, ..expected.clone() };
    check_report(&found.report, expected);
    let records = kept(expected);
    for (until, end) in [(ReadUpTo::Written, expected.end), (ReadUpTo::Durable, expected.proven_end)] {
        let mut reader = found.reader(Seq::ZERO, until);
        let printed = bounded(disk, files, || {
            let mut printed = Vec::new();
            loop {
                match reader.next_batch().expect("valid records can be read") {
                    ReadStep::Records(batch) => {
                        assert!(!batch.is_empty(), "the batch is empty");
                        printed.extend(owned(&batch));
                    }
                    ReadStep::Trimmed { first } => assert_eq!(first.get(), expected.first),
                    ReadStep::Closed => break printed,
                    step => panic!("an offline reader returned {step:?}"),
                }
            }
        });
        let wanted: Vec<Owned> = records.iter().filter(|record| record.seq < end).cloned().collect();
        assert_eq!(printed, wanted, "{until:?}");
    }
    let mut report = found.report;
    report.first = Seq::new(stated);
    report
}

/// Checks that a follower skips nothing silently, and returns the records of a sound journal up to its end.
fn follow<F: Known>(disk: &SimDisk, target: &Target, expected: &Expected) {
    let follower = Follower::<F>::on(Arc::new(disk.clone()), target.clone(), Seq::ZERO, ReadUpTo::Written);
    let (mut follower, mut found) = (follower.expect("the journal exists"), Vec::new());
    let last = loop {
        let next = follower.next_seq();
        match follower.next_batch(Some(std::time::Duration::ZERO)) {
            Ok(ReadStep::Records(batch)) => {
                assert!((next..=next.max(F::FIRST_SEQ)).contains(&batch.first()), "records were skipped");
                found.extend(owned(&batch));
            }
            Ok(ReadStep::Trimmed { first }) => {
                assert!(first > next);
                found.clear();
            }
            last => break last,
        }
    };
    if expected.verdict == PlainVerdict::Sound {
        assert!(last.is_ok(), "{last:?}");
        assert!(expected.records.ends_with(&found) && found.ends_with(&kept(expected)), "{found:?}");
    }
}

fn check_report(report: &Report, expected: &Expected) {
    assert_eq!(plain_verdict(&report.verdict), expected.verdict, "{report:?}");
    let found = (report.first.get(), report.end.get(), report.proven_end.get());
    assert_eq!(found, (expected.first, expected.end, expected.proven_end), "{report:?}");
    let counted: u64 = report.segments.iter().map(|segment| segment.first.until(segment.end)).sum();
    assert_eq!(counted, expected.records.len() as u64, "{report:?}");
}

fn plain_verdict(verdict: &Verdict) -> PlainVerdict {
    let (why, offset) = match verdict {
        Verdict::Sound => return PlainVerdict::Sound,
        Verdict::TornTail(cut) => {
            let (segment, diagnosis) = (cut.segment.0.get(), cut.diagnosis.label());
            return PlainVerdict::TornTail { diagnosis, segment, offset: cut.offset, bytes: cut.bytes };
        }
        Verdict::Refused(refusal) => match *refusal {
            Refusal::Magic { .. } => ("magic", 0),
            Refusal::UnsupportedVersion { .. } => ("version", 0),
            Refusal::HeaderMismatch { offset, .. } => ("header", offset),
            Refusal::MissingRecords { .. } => ("gap", 0),
            Refusal::Overlap { .. } => ("overlap", 0),
            Refusal::MarkInVersion1 { offset, .. } => ("mark in version 1", offset),
            Refusal::Corrupt { diagnosis, offset, .. } => (diagnosis.label(), offset),
            Refusal::Unreadable { .. } => ("unreadable", 0),
            Refusal::Shrank { .. } => ("shrank", 0),
            _ => ("unknown", 0),
        },
    };
    let Verdict::Refused(refusal) = verdict else { return PlainVerdict::Sound };
    PlainVerdict::Refused { why, segment: refusal.segment().0.get(), offset }
}

fn agreement(report: &Report, records: Vec<Owned>) -> Agreement {
    let diagnosis = match plain_verdict(&report.verdict) {
        PlainVerdict::TornTail { diagnosis, .. } => Some(diagnosis),
        PlainVerdict::Refused { .. } => match &report.verdict {
            Verdict::Refused(refusal) => refusal.diagnosis().map(strandline::core::verdict::Diagnosis::label),
            _ => None,
        },
        PlainVerdict::Sound => None,
    };
    let refused = matches!(report.verdict, Verdict::Refused(_));
    let (first, end, proven_end) = (report.first.get(), report.end.get(), report.proven_end.get());
    Agreement { diagnosis, refused, first, end, proven_end, records }
}

type Opened<F> = (Journal<F>, Performer, Report);

fn open<F: Known>(
    disk: &Arc<WatchedDisk>,
    settings: CheckSettings,
    opening: u64,
    files: &BTreeMap<u64, Vec<u8>>,
) -> Result<Opened<F>, RecoveryError> {
    let preallocate_bytes = if settings.preallocate { 4_096 } else { 0 };
    let config = Config {
        version: if matches!(settings.version, 1 | 3) { settings.version } else { 2 },
        recovery: settings.policy,
        preallocate_bytes,
        ..Config::new(opening, Timestamp::from_millis(1_000))
    };
    let performer = Performer::new(disk.clone(), name());
    let listing = files_of(&**disk, &name()).expect("all names are valid").listing;
    assert!(matches!(listing, Listing::Segments(_)));
    // Recovery scans all files, and reads the unproven records again.
    let total = files.values().map(Vec::len).sum::<usize>() as u64;
    disk.begin(8 * (files.len() as u64 + 2) + 12 * (total / ReadRequest::LEN_MAX as u64));
    let (journal, report) = recover::<F>(&performer, config, listing)?;
    let bytes = disk.end();
    assert!(bytes <= 8 * total + 16 * 1_024, "{bytes} bytes were read from files of {total} bytes");
    Ok((journal, performer, report))
}

/// Returns all records that a reader of the open journal receives.
fn read<F: Known>(
    journal: &Journal<F>,
    performer: &Performer,
    disk: &WatchedDisk,
    files: &BTreeMap<u64, Vec<u8>>,
) -> Vec<Owned> {
    let mut cursor = Cursor::<F>::new(Seq::ZERO, ReadUpTo::Durable);
    bounded(disk, files, || {
        let mut records = Vec::new();
        loop {
            match cursor.poll(journal.view()) {
                CursorStep::Records(batch) => records.extend(owned(&batch)),
                CursorStep::Read(request) => {
                    let mut buffer = vec![0; request.len];
                    let read = performer.read(request, &mut buffer).map(|n| {
                        buffer.truncate(n);
                        buffer.into()
                    });
                    cursor.handle_read(read).expect("recovered records can be read");
                }
                CursorStep::Trimmed { first } => assert_eq!(first, journal.view().first()),
                CursorStep::CaughtUp => break records,
                CursorStep::PastEnd { end } => panic!("the journal ends at {end}, before the cursor"),
            }
        }
    })
}

/// Checks that the journal knows where each atomic batch begins and ends.
fn check_batches<F: Known>(journal: &Journal<F>, expected: &Expected) {
    let view = journal.view();
    for batch in expected.batches.iter().filter(|batch| batch.start >= expected.first) {
        for seq in batch.clone().map(Seq::new) {
            assert_eq!(view.batch_start(seq).get()..view.batch_end(seq.next()).get(), *batch);
        }
    }
}

/// Checks that recovery removed only the torn tail, and saved a copy of it.
fn check_repairs(report: &Report, before: &BTreeMap<String, Vec<u8>>, after: &BTreeMap<String, Vec<u8>>) {
    for segment in &report.segments {
        let name = name().segment_file(segment.id);
        let old = &before[&name];
        let valid = usize::try_from(segment.bytes).expect("the file fits into memory");
        match after.get(&name) {
            // Recovery may create an empty segment again, with a different version.
            Some(_) if segment.first == segment.end => {}
            Some(new) => assert_eq!(new[..valid], old[..valid], "recovery changed valid bytes"),
            None => assert_eq!(segment.first, segment.end, "recovery removed a file with records"),
        }
    }
    if let Verdict::TornTail(cut) = &report.verdict {
        let name = name().segment_file(cut.segment);
        let at = usize::try_from(cut.offset).expect("the file fits into memory");
        let len = usize::try_from(cut.bytes).expect("the file fits into memory");
        let kept = after.get(&format!("{name}.torn-{}", cut.offset)).map(Vec::as_slice).unwrap_or_default();
        assert_eq!(kept, &before[&name][at..at + len], "the copy of the torn tail is wrong");
    }
}

/// Checks that the journal is sound after a power loss and has the same records. Opening it again must not
/// repair anything.
fn reopen<F: Known>(disk: &SimDisk, settings: CheckSettings, records: &[Owned]) {
    let disk = Arc::new(WatchedDisk::new(SimDisk::from_state(disk.state().power_loss(Survivors::None))));
    let files: BTreeMap<u64, Vec<u8>> = segments(disk.simulated());
    let expected = judge(Judged { kind: F::KIND, policy: settings.policy, bare: false, files: &files });
    assert_eq!(expected.verdict, PlainVerdict::Sound);
    assert_eq!(kept(&expected), records, "recovered records were not durable");
    inspect::<F>(&disk, &files, settings, &expected);
    let (journal, performer, report) =
        open::<F>(&disk, settings, 2, &files).expect("the journal opened before");
    assert_eq!((&report.verdict, report.repair.truncated), (&Verdict::Sound, false));
    assert_eq!(read::<F>(&journal, &performer, &disk, &files), records);
    if !settings.preallocate {
        assert_eq!(segments(disk.simulated()), files, "the second opening changed a file");
    }
}

/// Checks that the recovered journal accepts a record, and that this record survives a power loss.
fn append<F: Known>(journal: &mut Journal<F>, performer: &Performer, disk: &WatchedDisk, records: &[Owned]) {
    let seq = journal.next_seq().get();
    let accepted = journal.append(Timestamp::from_millis(2_000), F::draft());
    assert_eq!(accepted.is_err(), seq == u64::MAX, "{accepted:?}");
    while let Some(output) = journal.poll_output() {
        if let Output::Effect { id, effect } = output {
            let result = performer.perform(&effect);
            journal.handle_completion(Completion { id, result });
        }
    }
    let disk = SimDisk::from_state(disk.simulated().state().power_loss(Survivors::None));
    let files = segments(&disk);
    let judged = Judged { kind: F::KIND, policy: RecoveryPolicy::Strict, bare: false, files: &files };
    let after = judge(judged);
    assert_eq!(after.verdict, PlainVerdict::Sound);
    let found = kept(&after);
    assert_eq!(&found[..records.len()], records);
    let more: Vec<&[u8]> = found[records.len()..].iter().map(|record| &*record.payload).collect();
    let wanted: &[&[u8]] = if accepted.is_ok() { &[b"one more"] } else { &[] };
    assert_eq!(more, wanted);
}

pub(super) fn segments(disk: &SimDisk) -> BTreeMap<u64, Vec<u8>> {
    let mut files = BTreeMap::new();
    for (name, bytes) in files_on(disk) {
        if let FileKind::Segment { segment, .. } = FileKind::of(&name) {
            files.insert(segment.0.get(), bytes);
        }
    }
    files
}
