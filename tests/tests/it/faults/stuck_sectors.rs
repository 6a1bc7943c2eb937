//! On ext4, a new sector whose sync failed ignores later writes while it is cached. Nothing that is acknowledged
//! afterwards may depend on such a sector.

use std::io::{self, ErrorKind};
use std::ops::Range;
use std::sync::Arc;

use strandline::core::cluster::{ClusterAddress, Membership};
use strandline::core::directory::EVENT_JOURNAL;
use strandline::core::store::erase::Choice;
use strandline::core::{Config, Effect, JournalName, SegmentId, Seq};
use strandline::disk::{DiskFile, DiskLayer};
use strandline::tools::{
    CopyKind, CopyRequest, Destination, ErasePreview, read_membership, write_membership,
};
use strandline::{Access, Directory, Disk, EventStore, OwnedDraft, Performer, Query, RecordJournal};
use strandline_sim::disk::{Call, Fault, SimDisk, Survivors};

use super::lab::{JOURNAL, Lab, config, name};

const SECTOR_BYTES: usize = 512;
const FAILURE: Fault = Fault::Error(Survivors::None);

fn ext4() -> Lab {
    Lab { disk: SimDisk::like_ext4(SECTOR_BYTES) }
}

/// Returns a journal with a durable record, and one of `len` bytes whose sync has failed.
fn after_failed_sync(config: &Config, len: usize) -> Lab {
    let lab = ext4();
    let mut open = lab.open(config.clone());
    open.commit(&[100]);
    lab.disk.plan_fault(Call::Sync, 0, false, FAILURE);
    open.commit(&[len]);
    assert_eq!(open.durable_end(), 1);
    lab
}

/// A disk that does not write through, and returns this error if there is one.
struct WithoutWriteThrough(SimDisk, Option<ErrorKind>);

impl DiskLayer for WithoutWriteThrough {
    fn below(&self) -> &dyn Disk {
        &self.0
    }

    fn write_through(&self, _: &DiskFile, _: Range<u64>) -> io::Result<()> {
        self.1.map_or(Ok(()), |kind| Err(kind.into()))
    }
}

/// Opens the journal, and appends one record.
fn append_on(disk: impl Disk) -> Result<Seq, String> {
    let opened = RecordJournal::open_with(&Directory::on(disk), JOURNAL, config());
    let (journal, _) = opened.map_err(|error| error.to_string())?;
    Ok(journal.append(b"later").unwrap())
}

#[test]
fn records_after_a_failed_sync_survive_wherever_that_commit_ended() {
    for version in [1, 2] {
        let config = Config { version, ..config() };
        for len in 0..=2 * SECTOR_BYTES {
            let lab = after_failed_sync(&config, len);
            lab.open(config.clone()).commit(&[10]);
            assert_eq!(lab.power_loss(Survivors::None).seqs(), [0, 1, 2], "version {version}, {len} bytes");
        }
    }
}

#[test]
fn records_after_a_failed_closing_mark_survive() {
    for len in 0..=SECTOR_BYTES {
        let lab = ext4();
        let mut open = lab.open(config());
        open.commit(&[len]);
        lab.disk.plan_fault(Call::Sync, 0, false, FAILURE);
        open.core.close();
        open.drain();
        assert!(lab.disk.has_failed());

        lab.open(config()).commit(&[10]);
        assert_eq!(lab.power_loss(Survivors::None).seqs(), [0, 1], "{len} bytes");
    }
}

#[test]
fn a_rewrite_in_the_cache_alone_loses_later_records() {
    let lab = after_failed_sync(&config(), 2_000);
    assert_eq!(append_on(WithoutWriteThrough(lab.disk.clone(), None)), Ok(Seq::new(2)));
    assert_eq!(lab.seqs(), [0, 1, 2]);
    assert_eq!(lab.power_loss(Survivors::All).seqs(), [0]);
}

/// A disk of another program, which has only the required methods.
struct OwnDisk(SimDisk);

impl Disk for OwnDisk {
    fn list(&self) -> io::Result<Vec<strandline::disk::Entry>> {
        self.0.list()
    }

    fn create(&self, name: &str) -> io::Result<DiskFile> {
        self.0.create(name)
    }

    fn open(&self, name: &str, access: Access) -> io::Result<DiskFile> {
        self.0.open(name, access)
    }

    fn len(&self, file: &DiskFile) -> io::Result<u64> {
        self.0.len(file)
    }

    fn look_up(&self, name: &str, file: &DiskFile) -> io::Result<Option<strandline::disk::Named>> {
        self.0.look_up(name, file)
    }

    fn read_at(&self, file: &DiskFile, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read_at(file, offset, buffer)
    }

    fn write_at(&self, file: &DiskFile, offset: u64, data: &[u8]) -> io::Result<usize> {
        self.0.write_at(file, offset, data)
    }

    fn sync(&self, file: &DiskFile) -> io::Result<()> {
        self.0.sync(file)
    }

    fn set_len(&self, file: &DiskFile, len: u64) -> io::Result<()> {
        self.0.set_len(file, len)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.0.rename(from, to)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.0.remove(name)
    }

    fn sync_directory(&self) -> io::Result<()> {
        self.0.sync_directory()
    }
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "only Linux has ext4")]
fn a_disk_with_only_the_required_methods_keeps_later_records() {
    let lab = after_failed_sync(&config(), 2_000);
    assert_eq!(append_on(OwnDisk(lab.disk.clone())), Ok(Seq::new(2)));
    assert_eq!(lab.power_loss(Survivors::None).seqs(), [0, 1, 2]);
}

#[test]
fn a_segment_that_cannot_be_written_through_is_replaced_by_a_copy() {
    let lab = after_failed_sync(&config(), 2_000);
    let disk = WithoutWriteThrough(lab.disk.clone(), Some(ErrorKind::Unsupported));
    assert_eq!(append_on(disk), Ok(Seq::new(2)));
    assert_eq!(lab.power_loss(Survivors::None).seqs(), [0, 1, 2]);
}

#[test]
fn a_failed_write_through_ends_only_that_opening() {
    let lab = after_failed_sync(&config(), 2_000);
    let error = append_on(WithoutWriteThrough(lab.disk.clone(), Some(ErrorKind::Other))).unwrap_err();
    assert!(error.contains("write failed: input/output error"), "{error}");
    assert_eq!(append_on(lab.disk.clone()), Ok(Seq::new(2)));
    assert_eq!(lab.power_loss(Survivors::None).seqs(), [0, 1, 2]);
}

#[test]
fn a_performer_in_a_loop_of_the_user_writes_through_too() {
    let lab = after_failed_sync(&config(), 2_000);
    let performer = Performer::new(Arc::new(lab.disk.clone()), name());
    performer.perform(&Effect::Open { segment: SegmentId(Seq::ZERO) }).unwrap();
    append_on(WithoutWriteThrough(lab.disk.clone(), None)).unwrap();
    assert_eq!(lab.power_loss(Survivors::None).seqs(), [0, 1, 2]);
}

#[test]
fn a_backup_or_restore_that_is_repeated_after_a_failed_sync_is_durable() {
    let original = Lab::with_commits(Config { segment_bytes: 3_000, ..config() }, &[&[2_000], &[2_000]]);
    original.open(config()).close();
    let from: Arc<dyn Disk> = Arc::new(original.disk);

    for kind in [CopyKind::Backup, CopyKind::Restore(None)] {
        for syncs in 0.. {
            let copy = ext4();
            let to = Destination::on(Arc::new(copy.disk.clone()), "original");
            copy.disk.plan_fault(Call::Sync, syncs, false, FAILURE);
            if CopyRequest::new(kind).run(&from, &to).is_err() {
                CopyRequest::new(kind).run(&from, &to).unwrap();
            }
            assert_eq!(copy.power_loss(Survivors::None).files(), copy.files(), "{kind:?}, sync {syncs}");
            assert_eq!(copy.seqs(), [0, 1]);
            if !copy.disk.has_failed() {
                assert!(syncs >= 4, "two segments, a manifest and a switch are synced");
                break;
            }
        }
    }
}

#[test]
fn an_erasure_removes_a_torn_payload_whose_truncation_is_only_in_the_cache() {
    let lab = ext4();
    let store = EventStore::open_with(&Directory::on(lab.disk.clone()), config()).unwrap();
    store.append(&[OwnedDraft::new("t", "/s", "secret").tag("person:7")]).unwrap();
    store.close().unwrap();
    let journal = JournalName::parse(EVENT_JOURNAL).unwrap();
    let erase = || {
        let disk: Arc<dyn Disk> = Arc::new(lab.disk.clone());
        let choice = Choice::new(Query::tagged("person:7"), []).unwrap();
        let preview = ErasePreview::search(&disk, &journal, choice).unwrap();
        preview.erase(&disk, &config(), |_| None).unwrap();
    };
    erase();

    let segment = journal.segment_file(SegmentId(Seq::new(1)));
    let len = lab.bytes(&segment).len();
    lab.edit(&segment, |bytes| bytes.extend(b"secret"));
    lab.disk.set_len(&lab.disk.open(&segment, Access::ReadWrite).unwrap(), len as u64).unwrap();
    erase();
    assert_eq!(lab.power_loss(Survivors::None).bytes(&segment).len(), len);
}

#[test]
fn a_membership_that_is_stored_again_after_a_failed_sync_is_durable() {
    let membership = Membership::new(ClusterAddress::default()).upgraded(0.into());
    for call in [Call::Sync, Call::SyncDirectory] {
        let lab = ext4();
        lab.disk.plan_fault(call, 0, false, FAILURE);
        write_membership(&lab.disk, &membership).unwrap_err();
        lab.disk.plan_fault(Call::SyncDirectory, 0, false, Fault::NoSpace);
        write_membership(&lab.disk, &membership).unwrap_err();
        write_membership(&lab.disk, &membership).unwrap();
        let stored = read_membership(&lab.power_loss(Survivors::None).disk).unwrap();
        assert_eq!(stored.as_ref(), Some(&membership), "{call:?}");
    }
}
