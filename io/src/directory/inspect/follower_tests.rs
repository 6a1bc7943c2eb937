//! Tests of followers. `sim/tests/it/follower.rs` adds crashes, full disks and races.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use crate::disk::{DiskFile, DiskLayer};
use crate::maintenance::Target;
use crate::{
    Access, Config, Directory, Disk, FollowError, Follower, InspectError, JournalName, ReadStep, ReadUpTo,
    RecordFraming, RecordJournal, Seq, SyncPolicy,
};
use strandline_core::SegmentId;
use strandline_core::storage::Refusal;

type Records = Follower<RecordFraming>;

const FIRST_FILE: &str = "j-00000000000000000000.seg";
/// The offset of the first record, after the header and the first mark.
const FIRST_RECORD: u64 = 56;

/// Returns settings without idle marks, so that the files change only during calls.
fn config() -> Config {
    Config { idle_mark_ms: 3_600_000, preallocate_bytes: 0, ..Config::default() }
}

fn open(directory: &Directory, config: Config) -> RecordJournal {
    RecordJournal::open_with(directory, "j", config).unwrap().0
}

fn write(directory: &Directory, config: Config, payloads: &[&str]) {
    let journal = open(directory, config);
    payloads.iter().for_each(|payload| _ = journal.append(payload.as_bytes()).unwrap());
    journal.close().unwrap();
}

fn follow(disk: &Arc<dyn Disk>, from: u64, until: ReadUpTo) -> Records {
    let target = Target::Journal(JournalName::parse("j").unwrap());
    Follower::on(Arc::clone(disk), target, Seq::new(from), until).unwrap()
}

/// Returns everything that is available, as words.
fn drain(follower: &mut Records) -> Result<String, FollowError> {
    let mut words = Vec::new();
    loop {
        match follower.next_batch(Some(Duration::ZERO))? {
            ReadStep::Records(batch) => {
                words.extend(
                    batch.records().map(|record| String::from_utf8_lossy(record.payload).into_owned()),
                );
            }
            ReadStep::Trimmed { first } => words.push(format!("trimmed:{first}")),
            ReadStep::PastEnd { end } => return Ok(format!("end:{end}")),
            _ => return Ok(words.join(" ")),
        }
    }
}

fn overwrite(directory: &Directory, name: &str, offset: u64, bytes: &[u8]) {
    let disk = directory.disk();
    disk.write_at(&disk.open(name, Access::ReadWrite).unwrap(), offset, bytes).unwrap();
}

/// Replaces the files of `to` with those of `from`.
fn replace(to: &Directory, from: &Directory) {
    let (to, from) = (to.disk(), from.disk());
    to.list().unwrap().iter().for_each(|entry| to.remove(&entry.name).unwrap());
    for entry in from.list().unwrap() {
        let mut bytes = vec![0; usize::try_from(entry.len).unwrap()];
        from.read_at(&from.open(&entry.name, Access::Read).unwrap(), 0, &mut bytes).unwrap();
        to.write_at(&to.create(&entry.name).unwrap(), 0, &bytes).unwrap();
    }
}

fn replaced(next: u64, end: Option<u64>) -> Result<String, FollowError> {
    Err(FollowError::Replaced { next: Seq::new(next), end: end.map(Seq::new) })
}

#[test]
fn durable_records_wait_for_their_proof() {
    for version in [1, 2] {
        let directory = Directory::in_memory();
        let journal = open(&directory, Config { sync: SyncPolicy::Never, version, ..config() });
        let [mut durable, mut written, mut trusting] =
            [ReadUpTo::Durable, ReadUpTo::Written, ReadUpTo::Durable]
                .map(|until| follow(directory.disk(), 0, until));
        trusting.trust_unmarked();
        journal.append(b"a").unwrap();
        assert_eq!([&mut durable, &mut written].map(|follower| drain(follower).unwrap()), ["", "a"]);
        assert_eq!(drain(&mut trusting).unwrap(), if version == 1 { "a" } else { "" });
        journal.close().unwrap();
        assert_eq!([&mut durable, &mut written].map(|follower| drain(follower).unwrap()), ["a", ""]);
    }
}

#[test]
fn a_follower_reads_about_the_new_bytes_of_a_preallocated_segment() {
    struct Counting(Arc<dyn Disk>, Arc<AtomicUsize>);
    impl DiskLayer for Counting {
        fn below(&self) -> &dyn Disk {
            &*self.0
        }

        fn read_at(&self, file: &DiskFile, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
            self.0.read_at(file, offset, buffer).inspect(|len| _ = self.1.fetch_add(*len, Ordering::Relaxed))
        }
    }
    let (directory, read) = (Directory::in_memory(), Arc::new(AtomicUsize::new(0)));
    let journal = open(&directory, Config { preallocate_bytes: 64 << 20, ..config() });
    (0..3_000).for_each(|_| _ = journal.append(&[b'x'; 3_000]).unwrap());
    journal.append(b"new").unwrap();
    let disk: Arc<dyn Disk> = Arc::new(Counting(Arc::clone(directory.disk()), Arc::clone(&read)));
    let mut follower = follow(&disk, 3_000, ReadUpTo::Durable);
    assert_eq!(drain(&mut follower).unwrap(), "");
    let to_start = read.swap(0, Ordering::Relaxed);
    for _ in 0..20 {
        journal.append(b"new").unwrap();
        assert_eq!(drain(&mut follower).unwrap(), "new");
    }
    let each = read.load(Ordering::Relaxed) / 20;
    assert!(to_start < 2 << 20 && each < 4_096, "{to_start} bytes to start, and {each} for each record");
}

#[test]
fn an_idle_follower_does_not_list_its_directory() {
    struct Counting(Arc<dyn Disk>, AtomicUsize);
    impl DiskLayer for Counting {
        fn below(&self) -> &dyn Disk {
            &*self.0
        }

        fn list(&self) -> io::Result<Vec<crate::disk::Entry>> {
            self.1.fetch_add(1, Ordering::Relaxed);
            self.0.list()
        }
    }
    for (until, segment_bytes) in [(ReadUpTo::Durable, 100), (ReadUpTo::Written, 1 << 20)] {
        let (directory, config) = (Directory::in_memory(), Config { segment_bytes, ..config() });
        write(&directory, config.clone(), &[]);
        let disk = Arc::new(Counting(Arc::clone(directory.disk()), AtomicUsize::new(0)));
        let mut follower = follow(&(disk.clone() as Arc<dyn Disk>), 0, until);
        for payloads in [&[][..], &["a"], &["b", "c"]] {
            write(&directory, config.clone(), payloads);
            assert_eq!(drain(&mut follower).unwrap(), payloads.join(" "));
            let listings = disk.1.load(Ordering::Relaxed);
            (0..100).for_each(|_| assert_eq!(drain(&mut follower).unwrap(), ""));
            assert_eq!(disk.1.load(Ordering::Relaxed), listings);
        }
    }
}

/// A full disk, or a writer of an older release, leaves the manifest unchanged.
#[test]
fn an_idle_follower_notices_a_segment_that_no_other_file_announces() {
    let (directory, copy) = (Directory::in_memory(), Directory::in_memory());
    let (config, second) = (Config { segment_bytes: 100, ..config() }, "j-00000000000000000001.seg");
    write(&directory, config.clone(), &["a"]);
    replace(&copy, &directory);
    write(&copy, config, &["b"]);
    let mut follower = follow(directory.disk(), 0, ReadUpTo::Durable);
    assert_eq!(drain(&mut follower).unwrap(), "a");
    let (disk, mut bytes) = (copy.disk(), [0; 1_000]);
    let len = disk.read_at(&disk.open(second, Access::Read).unwrap(), 0, &mut bytes).unwrap();
    directory.disk().create(second).unwrap();
    overwrite(&directory, second, 0, &bytes[..len]);
    assert_eq!(drain(&mut follower).unwrap(), "b");
}

#[test]
fn an_idle_follower_notices_a_single_mark_and_a_torn_tail() {
    let (directory, copy) = (Directory::in_memory(), Directory::in_memory());
    let journal = open(&directory, config());
    journal.append(b"a").unwrap();
    replace(&copy, &directory);
    let mut follower = follow(copy.disk(), 0, ReadUpTo::Durable);
    assert_eq!(drain(&mut follower).unwrap(), "");
    journal.close().unwrap();
    let (disk, mut bytes) = (directory.disk(), [0; 1_000]);
    let len = disk.read_at(&disk.open(FIRST_FILE, Access::Read).unwrap(), 0, &mut bytes).unwrap();
    overwrite(&copy, FIRST_FILE, 0, &bytes[..len]);
    assert_eq!(drain(&mut follower).unwrap(), "a");
    overwrite(&copy, FIRST_FILE, len as u64, &[9, 0, 0]);
    (0..2).for_each(|_| assert_eq!(drain(&mut follower).unwrap(), ""));
    assert_eq!(follower.torn_tail().map(|torn| torn.offset), Some(len as u64));
}

#[test]
fn the_largest_record_and_a_large_batch_arrive_whole() {
    let directory = Directory::in_memory();
    let journal = open(&directory, config());
    let mut follower = follow(directory.disk(), 0, ReadUpTo::Written);
    assert_eq!(drain(&mut follower).unwrap(), "");
    let payload = vec![7; 16 << 20];
    journal.append_atomic(&[&payload[..100_000]; 100]).unwrap();
    journal.append(&payload).unwrap();
    for end in [100, 101] {
        let step = follower.next_batch(Some(Duration::ZERO));
        assert!(matches!(step, Ok(ReadStep::Records(batch)) if batch.end() == Seq::new(end)));
    }
    assert_eq!(drain(&mut follower).unwrap(), "");
}

#[test]
fn trims_and_a_position_past_the_end_are_reported() {
    let directory = Directory::in_memory();
    let journal = open(&directory, config());
    journal.append(b"a").unwrap();
    let [mut early, mut late] = [0, 5].map(|from| follow(directory.disk(), from, ReadUpTo::Written));
    assert_eq!([&mut early, &mut late].map(|follower| drain(follower).unwrap()), ["a", "end:1"]);
    journal.append_all([&b"b"[..], b"c", b"d", b"e"]).unwrap();
    journal.trim_to(Seq::new(3)).unwrap();
    journal.append(b"f").unwrap();
    assert_eq!([&mut early, &mut late].map(|follower| drain(follower).unwrap()), ["trimmed:3 d e f", "f"]);
}

#[test]
fn an_older_copy_is_noticed_before_and_after_it_grows() {
    let (directory, copy) = (Directory::in_memory(), Directory::in_memory());
    write(&directory, config(), &["a"]);
    replace(&copy, &directory);
    let [mut behind, mut ahead] = [(); 2].map(|()| follow(directory.disk(), 0, ReadUpTo::Durable));
    assert_eq!(drain(&mut behind).unwrap(), "a");
    write(&directory, config(), &["b"]);
    assert_eq!(drain(&mut ahead).unwrap(), "a b");
    replace(&directory, &copy);
    assert_eq!(drain(&mut ahead), replaced(2, Some(1)));
    write(&directory, config(), &["B", "C"]);
    assert_eq!(drain(&mut ahead), replaced(2, None));
    assert_eq!(drain(&mut behind).unwrap(), "B C");
}

#[test]
fn another_history_is_noticed_although_the_last_record_is_equal() {
    let (directory, other) = (Directory::in_memory(), Directory::in_memory());
    let unmarked = Config { version: 1, ..config() };
    write(&directory, unmarked.clone(), &["a", "b"]);
    write(&other, unmarked, &["A", "b", "c"]);
    let mut follower = follow(directory.disk(), 1, ReadUpTo::Durable);
    assert_eq!(drain(&mut follower).unwrap(), "b");
    replace(&directory, &other);
    assert_eq!(drain(&mut follower), replaced(2, None));
}

#[test]
fn an_idle_follower_notices_another_history_by_its_manifest_alone() {
    let (directory, other) = (Directory::in_memory(), Directory::in_memory());
    let unmarked = Config { version: 1, ..config() };
    write(&directory, unmarked.clone(), &["a", "b"]);
    write(&other, unmarked, &["A", "b"]);
    let mut follower = follow(directory.disk(), 1, ReadUpTo::Durable);
    assert_eq!(drain(&mut follower).unwrap(), "b");
    replace(&directory, &other);
    assert_eq!(drain(&mut follower), replaced(2, None));
}

#[test]
fn a_restore_during_a_check_is_noticed() {
    struct Restoring(Directory, Directory, AtomicUsize);
    impl DiskLayer for Restoring {
        fn below(&self) -> &dyn Disk {
            &**self.0.disk()
        }

        /// The first listing opens the follower. The second one follows its first look at the manifest.
        fn list(&self) -> io::Result<Vec<crate::disk::Entry>> {
            if self.2.fetch_add(1, Ordering::Relaxed) == 1 {
                replace(&self.0, &self.1);
            }
            self.below().list()
        }
    }
    let (directory, other) = (Directory::in_memory(), Directory::in_memory());
    write(&directory, config(), &["a", "b"]);
    write(&other, config(), &["A", "B"]);
    let disk: Arc<dyn Disk> = Arc::new(Restoring(directory, other, AtomicUsize::new(0)));
    let mut follower = follow(&disk, 1, ReadUpTo::Durable);
    assert_eq!(drain(&mut follower), replaced(1, None));
}

#[test]
fn overlapping_segments_are_not_joined() {
    let (directory, other) = (Directory::in_memory(), Directory::in_memory());
    write(&directory, Config { segment_bytes: 100, ..config() }, &["a", "b"]);
    write(&other, config(), &["A", "B"]);
    let (disk, mut bytes) = (other.disk(), [0; 1_000]);
    let len = disk.read_at(&disk.open(FIRST_FILE, Access::Read).unwrap(), 0, &mut bytes).unwrap();
    overwrite(&directory, FIRST_FILE, 0, &bytes[..len]);
    let error = drain(&mut follow(directory.disk(), 0, ReadUpTo::Durable)).unwrap_err();
    assert!(matches!(error, FollowError::Refused(Refusal::Overlap { .. })), "{error}");
}

#[test]
fn a_replaced_written_record_is_noticed_although_the_last_one_is_equal() {
    let (directory, copy) = (Directory::in_memory(), Directory::in_memory());
    let unsynced = Config { sync: SyncPolicy::Never, ..config() };
    let journal = open(&directory, unsynced.clone());
    replace(&copy, &directory);
    let mut follower = follow(directory.disk(), 0, ReadUpTo::Written);
    for payload in ["a", "b"] {
        journal.append(payload.as_bytes()).unwrap();
        assert_eq!(drain(&mut follower).unwrap(), payload);
    }
    journal.close().unwrap();
    write(&copy, unsynced, &["A", "b", "c"]);
    replace(&directory, &copy);
    assert_eq!(drain(&mut follower), replaced(2, None));
}

#[test]
fn corruption_is_an_error_and_a_torn_tail_is_not() {
    // The zeros look like the end of the segment.
    for damage in [&[1][..], &[0; 1_000]] {
        let directory = Directory::in_memory();
        let journal = open(&directory, config());
        (0..5).for_each(|_| _ = journal.append(&[b'x'; 3_000]).unwrap());
        overwrite(&directory, FIRST_FILE, FIRST_RECORD, damage);
        let error = drain(&mut follow(directory.disk(), 0, ReadUpTo::Durable)).unwrap_err();
        assert!(
            matches!(error, FollowError::Refused(Refusal::Corrupt { offset: FIRST_RECORD, .. })),
            "{error}"
        );
    }
    let directory = Directory::in_memory();
    write(&directory, config(), &[]);
    overwrite(&directory, FIRST_FILE, FIRST_RECORD, &[9, 0, 0]);
    let mut follower = follow(directory.disk(), 0, ReadUpTo::Written);
    let torn = [(); 2].map(|()| drain(&mut follower).map(|_| follower.torn_tail().map(|torn| torn.offset)));
    assert_eq!(torn, [Ok(None), Ok(Some(FIRST_RECORD))]);
    write(&directory, config(), &["a"]);
    assert_eq!((drain(&mut follower).unwrap(), follower.torn_tail()), ("a".into(), None));
}

#[test]
fn a_missing_segment_is_not_skipped() {
    let directory = Directory::in_memory();
    write(&directory, Config { segment_bytes: 100, ..config() }, &["a", "b", "c"]);
    directory.disk().remove(&JournalName::parse("j").unwrap().segment_file(SegmentId(Seq::new(1)))).unwrap();
    let mut follower = follow(directory.disk(), 0, ReadUpTo::Durable);
    assert!(matches!(drain(&mut follower), Err(FollowError::Refused(Refusal::MissingRecords { .. }))));
    assert_eq!(follower.next_seq(), Seq::new(1));
}

#[test]
fn a_wrong_name_is_reported_at_once() {
    let root = tempfile::tempdir().unwrap();
    let open = |name| Records::open(root.path(), name, Seq::ZERO, ReadUpTo::Durable).unwrap_err();
    assert!(matches!(open("J"), FollowError::Name(_)));
    assert!(matches!(open("j"), FollowError::Inspect(InspectError::NoJournal(_))));
}
