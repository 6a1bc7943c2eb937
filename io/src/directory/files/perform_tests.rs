//! Tests which disk operations each effect uses, and which files remain after a failure.
//!
//! A spare is a file of zeros that a journal prepares in advance. It becomes the next segment.

use std::sync::Arc;

use bytes::Bytes;
use strandline_core::base::{IoCause, IoOperation};
use strandline_core::{Effect, JournalName, ReadRequest, SegmentId, Seq};

use crate::directory::files::perform::Performer;
use crate::disk::test_disk::{EIO, ENOSPC, Fault, TestDisk};
use crate::sync::Locked as _;

impl Performer {
    /// Returns the length of the spare file in bytes, or 0 if there is none.
    pub(crate) fn spare_bytes(&self) -> u64 {
        self.spare.locked().as_ref().map_or(0, |spare| spare.len)
    }
}

const SEGMENT: SegmentId = SegmentId(Seq::new(7));
const FILE: &str = "a-00000000000000000007.seg";

fn performer() -> (TestDisk, Performer) {
    let disk = TestDisk::new();
    let performer = Performer::new(Arc::new(disk.clone()), JournalName::parse("a").unwrap());
    (disk, performer)
}

fn create(file_len: u64) -> Effect {
    Effect::Create { segment: SEGMENT, head: Bytes::from_static(b"HEAD"), file_len }
}

fn set_aside(offset: u64, len: u64) -> Effect {
    Effect::SetAside { segment: SEGMENT, offset, len }
}

fn head_and_zeros(len: usize) -> Vec<u8> {
    let mut bytes = b"HEAD".to_vec();
    bytes.resize(len, 0);
    bytes
}

#[test]
fn a_segment_gets_its_name_after_it_is_synced() {
    let (disk, performer) = performer();
    performer.perform(&create(64)).unwrap();
    assert_eq!(
        disk.take_log(),
        [
            format!("create {FILE}.new-0"),
            format!("write {FILE}.new-0 0+4"),
            format!("zeros {FILE}.new-0 4+60"),
            format!("sync {FILE}.new-0"),
            format!("rename {FILE}.new-0 {FILE}"),
            "sync_directory".to_string(),
        ]
    );
    assert_eq!(disk.read(FILE), head_and_zeros(64));
}

#[test]
fn a_failed_create_reports_its_operation_and_leaves_no_file() {
    for (call, code, operation, cause) in [
        ("create", ENOSPC, IoOperation::Open, IoCause::NoSpace),
        ("write", ENOSPC, IoOperation::Write, IoCause::NoSpace),
        ("zeros", EIO, IoOperation::Write, IoCause::Other),
        ("sync a", ENOSPC, IoOperation::Sync, IoCause::NoSpace),
        ("rename", ENOSPC, IoOperation::Rename, IoCause::NoSpace),
    ] {
        let (disk, performer) = performer();
        disk.inject(call, Fault::Error(code), 1);
        let failure = performer.perform(&create(64)).unwrap_err();
        assert_eq!(
            (failure.operation, failure.cause, failure.code),
            (operation, cause, Some(code)),
            "{call}"
        );
        assert_eq!(disk.names(), [""; 0], "{call}");
        performer.perform(&create(64)).unwrap();
        assert_eq!(disk.names(), [FILE], "{call}: the second attempt succeeds");
    }
}

/// Preallocated zeros only make later syncs faster, so a segment can do without them. A journal can therefore
/// use an almost full disk, or one that is smaller than a segment.
#[test]
fn a_segment_is_created_without_zeros_on_a_full_disk() {
    for spare in [0, 32] {
        let (disk, performer) = performer();
        if spare > 0 {
            performer.prepare_spare(spare).unwrap();
        }
        disk.inject("zeros", Fault::Short(7), 1);
        disk.inject("zeros", Fault::Error(ENOSPC), 1);
        performer.perform(&create(64)).unwrap();
        assert_eq!(disk.read(FILE), head_and_zeros(4), "spare of {spare} bytes");
        let zeros = Effect::Preallocate { segment: SEGMENT, from: 64, to: 100 };
        performer.perform(&zeros).unwrap();
        assert_eq!(disk.read(FILE), head_and_zeros(100), "spare of {spare} bytes: zeros fill the rest");
    }
}

#[test]
fn a_failed_directory_sync_leaves_the_renamed_segment() {
    let (disk, performer) = performer();
    disk.inject("sync_directory", Fault::Error(EIO), 1);
    let failure = performer.perform(&create(64)).unwrap_err();
    assert_eq!(failure.operation, IoOperation::SyncDirectory);
    assert!(!failure.is_no_space());
    assert_eq!(disk.names(), [FILE]);
}

#[test]
fn short_and_interrupted_writes_are_continued_and_a_write_of_zero_bytes_fails() {
    let (disk, performer) = performer();
    performer.perform(&create(4)).unwrap();
    disk.take_log();
    disk.inject("write", Fault::Short(3), 2);
    disk.inject("write", Fault::Interrupted, 1);
    let data = Bytes::from_static(b"0123456789");
    let write = Effect::Write { segment: SEGMENT, offset: 4, data };
    performer.perform(&write).unwrap();
    assert_eq!(disk.read(FILE), b"HEAD0123456789");
    assert_eq!(disk.take_log().len(), 4, "two short writes, an interrupted one and the last one");
    disk.inject("write", Fault::Short(0), 1);
    let failure = performer.perform(&write).unwrap_err();
    assert_eq!((failure.operation, failure.cause), (IoOperation::Write, IoCause::Other));
}

#[test]
fn the_active_segment_stays_open() {
    let (disk, performer) = performer();
    performer.perform(&create(4)).unwrap();
    disk.inject("open", Fault::Error(EIO), 1);
    for offset in [4, 5, 6] {
        let data = Bytes::from_static(b"x");
        performer.perform(&Effect::Write { segment: SEGMENT, offset, data }).unwrap();
        performer.perform(&Effect::Sync { segment: SEGMENT }).unwrap();
    }
    assert_eq!(disk.read(FILE), b"HEADxxx");
}

/// Another journal may use the moved file. A write would destroy that journal's records.
#[test]
fn a_moved_file_is_not_changed() {
    let (disk, performer) = performer();
    performer.perform(&create(64)).unwrap();
    std::fs::rename(disk.path().join(FILE), disk.path().join("moved")).unwrap();
    let data = Bytes::from_static(b"x");
    for effect in [
        Effect::Write { segment: SEGMENT, offset: 4, data },
        Effect::Preallocate { segment: SEGMENT, from: 64, to: 128 },
        Effect::Truncate { segment: SEGMENT, len: 4 },
        Effect::Sync { segment: SEGMENT },
    ] {
        assert_eq!(performer.perform(&effect).unwrap_err().cause, IoCause::FileRemoved, "{effect:?}");
        assert_eq!(disk.read("moved"), head_and_zeros(64), "{effect:?}");
    }
}

#[test]
fn a_write_past_the_end_of_a_truncated_file_is_refused() {
    let (disk, performer) = performer();
    performer.perform(&create(4)).unwrap();
    std::fs::write(disk.path().join(FILE), b"").unwrap();
    let data = Bytes::from_static(b"x");
    let write = Effect::Write { segment: SEGMENT, offset: 4, data };
    assert_eq!(performer.perform(&write).unwrap_err().cause, IoCause::FileRemoved);
    assert_eq!(disk.read(FILE), b"");
}

/// Another program may have restored a missing segment, whose records must not be lost.
#[test]
fn a_new_segment_does_not_replace_a_file_with_records() {
    let (disk, performer) = performer();
    disk.put(FILE, b"records");
    let failure = performer.perform(&create(64)).unwrap_err();
    assert_eq!((failure.operation, failure.cause), (IoOperation::Rename, IoCause::AlreadyExists));
    assert_eq!(disk.read(FILE), b"records");
    disk.put(FILE, b"");
    performer.perform(&create(64)).unwrap();
    assert_eq!(disk.read(FILE), head_and_zeros(64), "an empty file is replaced");
}

#[test]
fn a_spare_segment_that_was_renamed_or_hard_linked_is_not_used() {
    for links in [false, true] {
        let (disk, performer) = performer();
        performer.prepare_spare(64).unwrap();
        let spare = disk.path().join(&disk.names()[0]);
        let moved = disk.path().join("moved");
        if links {
            std::fs::hard_link(&spare, &moved).unwrap();
        } else {
            std::fs::rename(&spare, &moved).unwrap();
        }
        performer.perform(&create(64)).unwrap();
        assert_eq!(disk.read(FILE), head_and_zeros(64), "hard link: {links}");
        assert_eq!(disk.read("moved"), [0; 64], "hard link: {links}");
    }
}

#[test]
fn a_spare_becomes_the_segment() {
    let (disk, performer) = performer();
    performer.prepare_spare(64).unwrap();
    performer.prepare_spare(64).unwrap();
    assert_eq!(disk.names(), ["a.spare.new-0"], "there is at most one spare");
    assert_eq!(performer.spare_bytes(), 64);
    disk.take_log();
    performer.perform(&create(64)).unwrap();
    assert_eq!(
        disk.take_log(),
        [
            "write a.spare.new-0 0+4".to_string(),
            "sync a.spare.new-0".to_string(),
            format!("rename a.spare.new-0 {FILE}"),
            "sync_directory".to_string(),
        ]
    );
    assert_eq!(disk.read(FILE), head_and_zeros(64));
}

#[test]
fn a_spare_is_resized_to_fit_the_segment() {
    for file_len in [4_u64, 32, 100] {
        let (disk, performer) = performer();
        performer.prepare_spare(64).unwrap();
        performer.perform(&create(file_len)).unwrap();
        assert_eq!(disk.read(FILE), head_and_zeros(usize::try_from(file_len).unwrap()), "{file_len}");
    }
}

#[test]
fn the_spare_is_removed_when_space_runs_out() {
    let (disk, performer) = performer();
    performer.perform(&create(4)).unwrap();
    performer.prepare_spare(64).unwrap();
    let write = Effect::Write { segment: SEGMENT, offset: 4, data: Bytes::from_static(b"x") };
    disk.inject("write", Fault::Error(ENOSPC), 1);
    performer.perform(&write).unwrap();
    assert_eq!((disk.names(), disk.read(FILE)), (vec![FILE.to_string()], b"HEADx".to_vec()));
    disk.inject("write", Fault::Error(ENOSPC), 1);
    assert!(performer.perform(&write).unwrap_err().is_no_space(), "there is no spare left to remove");
}

#[test]
fn a_torn_tail_is_copied_once() {
    let (disk, performer) = performer();
    disk.put(FILE, b"good bytes, torn bytes");
    performer.perform(&set_aside(12, 4)).unwrap();
    let copy = format!("{FILE}.torn-12");
    assert_eq!(disk.read(&copy), b"torn");
    assert_eq!(
        disk.take_log(),
        [
            format!("create {copy}.new-0"),
            format!("write {copy}.new-0 0+4"),
            format!("sync {copy}.new-0"),
            format!("rename {copy}.new-0 {copy}"),
            "sync_directory".to_string(),
        ]
    );
    performer.perform(&set_aside(12, 4)).unwrap();
    assert_eq!(disk.take_log(), ["sync_directory"], "the identical copy is reused");
    performer.perform(&set_aside(12, 10)).unwrap();
    assert_eq!(disk.names(), [FILE, &copy, &format!("{copy}.1")]);
    assert_eq!(disk.read(&copy), b"torn", "the first copy is unchanged");
    performer.perform(&set_aside(12, 10)).unwrap();
    assert_eq!(disk.names().len(), 3);
}

#[test]
fn only_the_newest_copies_are_retained() {
    let copies = |disk: &TestDisk| {
        let names = disk.names().into_iter();
        names
            .filter_map(|name| name.split_once(".torn-").map(|(_, place)| place.to_string()))
            .collect::<Vec<_>>()
    };
    let (disk, performer) = performer();
    disk.put("b-00000000000000000007.seg.torn-4", "of another journal");
    for n in 0..12_u8 {
        disk.put(FILE, [b"good".as_slice(), &[n; 9]].concat());
        performer.perform(&set_aside(4, 9)).unwrap();
    }
    assert_eq!(copies(&disk), ["4.10", "4.11", "4.4", "4.5", "4.6", "4.7", "4.8", "4.9", "4"]);
    assert_eq!(performer.copies_removed(), 4);

    disk.put(FILE, vec![1; 2_000_000]);
    performer.perform(&set_aside(4, 600_000)).unwrap();
    performer.perform(&set_aside(5, 300_000)).unwrap();
    performer.perform(&set_aside(6, 600_000)).unwrap();
    assert_eq!(copies(&disk), ["5", "6", "4"], "the copies have at most 1 MiB together");
    performer.perform(&set_aside(7, 1_500_000)).unwrap();
    assert_eq!(copies(&disk), ["7", "4"], "the newest copy is retained whatever its length");
}

#[test]
fn copying_past_the_end_of_a_file_fails() {
    let (disk, performer) = performer();
    disk.put(FILE, b"short");
    let failure = performer.perform(&set_aside(3, 10)).unwrap_err();
    assert_eq!((failure.operation, failure.cause), (IoOperation::Read, IoCause::EndOfFile));
    assert_eq!(disk.names(), [FILE]);
}

#[test]
fn removing_a_missing_segment_succeeds() {
    let (disk, performer) = performer();
    performer.perform(&create(4)).unwrap();
    disk.take_log();
    let remove = Effect::Remove { segment: SEGMENT, keep: false };
    performer.perform(&remove).unwrap();
    performer.perform(&remove).unwrap();
    assert_eq!(disk.names(), [""; 0]);
    let once = [format!("remove {FILE}"), "sync_directory".to_string()];
    assert_eq!(disk.take_log(), [once.clone(), once].concat(), "the directory is synced either way");
    disk.inject("remove", Fault::Error(EIO), 1);
    assert_eq!(performer.perform(&remove).unwrap_err().operation, IoOperation::Remove);
}

#[test]
fn a_trimmed_segment_can_be_kept_but_never_replaces_a_file() {
    let (disk, performer) = performer();
    performer.perform(&create(4)).unwrap();
    let remove = Effect::Remove { segment: SEGMENT, keep: true };
    disk.take_log();
    performer.perform(&remove).unwrap();
    assert_eq!(disk.names(), [format!("{FILE}.old")]);
    assert_eq!(disk.take_log().last().map(String::as_str), Some("sync_directory"));
    performer.perform(&create(40)).unwrap();
    let failure = performer.perform(&remove).unwrap_err();
    assert_eq!((failure.operation, failure.cause), (IoOperation::Remove, IoCause::AlreadyExists));
    assert_eq!(disk.names(), [FILE.to_string(), format!("{FILE}.old")]);
}

#[test]
fn only_temporary_files_of_the_journal_are_removed() {
    let (disk, performer) = performer();
    let torn = format!("{FILE}.torn-4");
    let others = [FILE, torn.as_str(), "b-00000000000000000007.seg.new-0", "b.spare.new-0", "notes.txt"];
    for name in others {
        disk.put(name, "x");
    }
    for name in [&format!("{FILE}.new-3"), &format!("{FILE}.torn-4.new-1"), "a.spare.new-0"] {
        disk.put(name, "x");
    }
    std::fs::create_dir(disk.path().join(format!("{FILE}.new-5"))).unwrap();
    performer.perform(&Effect::RemoveTemporaries).unwrap();
    let mut expected: Vec<_> = others.iter().map(ToString::to_string).collect();
    expected.push(format!("{FILE}.new-5"));
    expected.sort();
    assert_eq!(disk.names(), expected);
}

#[test]
fn an_existing_temporary_name_is_skipped() {
    let (disk, performer) = performer();
    disk.put(&format!("{FILE}.new-0"), "left by a crash");
    performer.perform(&create(8)).unwrap();
    assert_eq!(disk.read(FILE), head_and_zeros(8));
}

#[test]
fn reads_stop_at_the_end_of_a_truncated_file() {
    let (disk, performer) = performer();
    disk.put(FILE, b"0123456789");
    performer.perform(&Effect::Truncate { segment: SEGMENT, len: 6 }).unwrap();
    performer.perform(&Effect::Preallocate { segment: SEGMENT, from: 6, to: 8 }).unwrap();
    let mut buffer = [b'-'; 8];
    let n = performer.read(ReadRequest { segment: SEGMENT, offset: 4, len: 6 }, &mut buffer).unwrap();
    assert_eq!((n, &buffer), (4, b"45\0\0----"));
    let missing = ReadRequest { segment: SegmentId(Seq::ZERO), offset: 0, len: 1 };
    let failure = performer.read(missing, &mut buffer).unwrap_err();
    assert_eq!((failure.operation, failure.cause), (IoOperation::Open, IoCause::NotFound));
}
