//! Tests of the real disk.

use std::fs;
use std::io::ErrorKind;

use crate::disk::std_disk::{DirectoryLock, StdDisk};
use crate::disk::test_disk::symlink;
use crate::disk::{Access, Disk, Entry};

/// Windows has no modes.
#[cfg(unix)]
fn mode(path: &std::path::Path) -> u32 {
    std::os::unix::fs::MetadataExt::mode(&fs::metadata(path).unwrap()) & 0o7777
}

#[test]
fn a_missing_directory_is_created_for_the_owner_only() {
    let root = tempfile::tempdir().unwrap();
    let path = root.path().join("a");
    let disk = StdDisk::create(&path).unwrap();
    disk.create("file").unwrap();
    #[cfg(unix)]
    assert_eq!([mode(&path), mode(&path.join("file"))], [0o700, 0o600]);
    assert_eq!(disk.create("file").unwrap_err().kind(), ErrorKind::AlreadyExists);
    assert!(StdDisk::create(&path).is_ok(), "an existing directory can be opened");
}

#[test]
fn a_missing_parent_is_not_created() {
    let root = tempfile::tempdir().unwrap();
    let error = StdDisk::create(root.path().join("volume/shop")).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::NotFound);
    assert!(error.to_string().contains("volume is missing"), "{error}");
    assert_eq!(fs::read_dir(root.path()).unwrap().count(), 0);
}

#[test]
fn a_path_to_a_file_is_refused() {
    let root = tempfile::tempdir().unwrap();
    let path = root.path().join("file");
    fs::write(&path, "").unwrap();
    assert_eq!(StdDisk::create(&path).unwrap_err().kind(), ErrorKind::NotADirectory);
    assert_eq!(StdDisk::open(&path).unwrap_err().kind(), ErrorKind::NotADirectory);
    assert_eq!(StdDisk::create(path.join("below")).unwrap_err().kind(), ErrorKind::NotADirectory);
    assert_eq!(StdDisk::open(root.path().join("none")).unwrap_err().kind(), ErrorKind::NotFound);
}

#[test]
#[cfg_attr(strandline_wine, ignore = "Wine creates no symbolic links")]
fn listing_follows_symbolic_links() {
    let root = tempfile::tempdir().unwrap();
    let disk = StdDisk::open(root.path()).unwrap();
    fs::write(root.path().join("file"), "12345").unwrap();
    fs::create_dir(root.path().join("folder")).unwrap();
    symlink("file", root.path().join("link")).unwrap();
    symlink("nowhere", root.path().join("dangling")).unwrap();
    let mut entries = disk.list().unwrap();
    entries.sort_by(|a, b| a.name.cmp(&b.name));
    let entry = |name: &str, len, is_file| Entry { name: name.into(), len, is_file };
    assert_eq!(
        entries,
        [
            entry("dangling", fs::symlink_metadata(root.path().join("dangling")).unwrap().len().max(1), true),
            entry("file", 5, true),
            entry("folder", 0, false),
            entry("link", 5, true)
        ]
    );
}

#[test]
fn the_lock_is_exclusive_until_it_is_dropped() {
    let root = tempfile::tempdir().unwrap();
    let first = StdDisk::open(root.path()).unwrap();
    let second = StdDisk::open(root.path()).unwrap();
    let lock = first.try_lock().unwrap();
    assert_eq!(second.try_lock().unwrap_err().kind(), ErrorKind::WouldBlock);
    drop(lock);
    let lock = wait_for_lock(&second);
    assert_eq!(first.try_lock().unwrap_err().kind(), ErrorKind::WouldBlock);
    drop(second);
    assert!(first.try_lock().is_err(), "the lock keeps the handle open");
    drop(lock);
    drop(wait_for_lock(&first));
}

/// Retries, because a process that another test starts may briefly hold a copy of the handle.
fn wait_for_lock(disk: &StdDisk) -> DirectoryLock {
    loop {
        match disk.try_lock() {
            Ok(lock) => return lock,
            Err(error) => assert_eq!(error.kind(), ErrorKind::WouldBlock),
        }
    }
}

#[test]
#[cfg_attr(windows, ignore = "Windows does not move or delete an open directory")]
fn a_moved_directory_stays_open_and_a_new_one_at_its_path_is_ignored() {
    let root = tempfile::tempdir().unwrap();
    let path = root.path().join("journal");
    let disk = StdDisk::create(&path).unwrap();
    disk.create("old").unwrap();
    fs::rename(&path, root.path().join("moved")).unwrap();
    fs::create_dir(&path).unwrap();
    fs::write(path.join("other"), "theirs").unwrap();
    disk.create("new").unwrap();
    disk.rename("old", "other").unwrap();
    disk.set_len(&disk.open("other", Access::ReadWrite).unwrap(), 0).unwrap();
    assert_eq!(disk.remove("missing").unwrap_err().kind(), ErrorKind::NotFound);
    disk.remove("new").unwrap();
    let names: Vec<_> = disk.list().unwrap().into_iter().map(|entry| entry.name).collect();
    assert_eq!(names, ["other"]);
    assert_eq!(fs::read(path.join("other")).unwrap(), b"theirs");
    assert_eq!(fs::read_dir(&path).unwrap().count(), 1);
}

#[test]
#[cfg_attr(windows, ignore = "Windows does not move or delete an open directory")]
#[cfg_attr(target_os = "macos", ignore = "APFS does not show that an open directory was deleted")]
fn a_deleted_directory_is_reported_as_the_cause() {
    let root = tempfile::tempdir().unwrap();
    let path = root.path().join("journal");
    let disk = StdDisk::create(&path).unwrap();
    fs::remove_dir(&path).unwrap();
    fs::create_dir(&path).unwrap();
    let errors = [
        disk.create("file").unwrap_err(),
        disk.open("file", Access::Read).unwrap_err(),
        disk.rename("file", "other").unwrap_err(),
        disk.remove("file").unwrap_err(),
        disk.list().unwrap_err(),
    ];
    for error in errors {
        assert_eq!(error.to_string(), "the directory was deleted while it was open");
    }
    assert_eq!(fs::read_dir(&path).unwrap().count(), 0);
}

/// The umask applies to the whole process, and so to other tests. So a shell sets it and starts this test
/// again. Windows has no umask.
#[cfg(unix)]
#[test]
fn the_owner_has_access_under_any_umask() {
    const CHILD: &str = "STRANDLINE_UMASK_TEST";
    if let Ok(root) = std::env::var(CHILD) {
        StdDisk::create(std::path::Path::new(&root).join("journal")).unwrap().create("file").unwrap();
        return;
    }
    for umask in ["0777", "0000"] {
        let root = tempfile::tempdir().unwrap();
        let status = std::process::Command::new("sh")
            .args(["-c", &format!("umask {umask}; exec \"$0\" --exact \"$1\"")])
            .arg(std::env::current_exe().unwrap())
            .arg("disk::std_disk_tests::the_owner_has_access_under_any_umask")
            .env(CHILD, root.path())
            .stdout(std::process::Stdio::null())
            .status()
            .unwrap();
        assert!(status.success(), "umask {umask}");
        assert_eq!(mode(&root.path().join("journal")), 0o700, "umask {umask}");
        assert_eq!(mode(&root.path().join("journal/file")), 0o600, "umask {umask}");
    }
}

fn names(disk: &StdDisk) -> Vec<String> {
    let mut names: Vec<_> = disk.list().unwrap().into_iter().map(|entry| entry.name).collect();
    names.sort();
    names
}

#[test]
fn the_name_of_a_removed_open_file_is_free_at_once() {
    let root = tempfile::tempdir().unwrap();
    let disk = StdDisk::open(root.path()).unwrap();
    let old = disk.create("file").unwrap();
    disk.write_at(&old, 0, b"old").unwrap();
    disk.remove("file").unwrap();
    assert_eq!(names(&disk), [""; 0]);
    assert_eq!(disk.open("file", Access::Read).unwrap_err().kind(), ErrorKind::NotFound);
    drop(disk.create("file").unwrap());
    assert_eq!(disk.look_up("file", &old).unwrap(), None);
    let mut bytes = [0; 3];
    assert_eq!((disk.read_at(&old, 0, &mut bytes).unwrap(), &bytes), (3, b"old"));
    drop(old);
    assert_eq!(fs::read_dir(root.path()).unwrap().count(), 1);
}

#[test]
fn a_read_only_file_is_deleted_without_a_rest() {
    let root = tempfile::tempdir().unwrap();
    let (disk, path) = (StdDisk::open(root.path()).unwrap(), root.path().join("file"));
    fs::write(&path, "").unwrap();
    let mut permissions = fs::metadata(&path).unwrap().permissions();
    permissions.set_readonly(true);
    fs::set_permissions(&path, permissions).unwrap();
    disk.remove("file").unwrap();
    assert_eq!(fs::read_dir(root.path()).unwrap().count(), 0);
}

#[test]
fn a_directory_in_place_of_a_file_is_not_removed() {
    let root = tempfile::tempdir().unwrap();
    let disk = StdDisk::open(root.path()).unwrap();
    fs::create_dir(root.path().join("file")).unwrap();
    assert!(disk.remove("file").is_err());
    assert_eq!(disk.create("file").unwrap_err().kind(), ErrorKind::AlreadyExists);
    assert_eq!(disk.open("file", Access::ReadWrite).unwrap_err().kind(), ErrorKind::IsADirectory);
    assert_eq!(names(&disk), ["file"]);
}

#[test]
fn a_writer_deletes_what_an_interrupted_removal_has_left_and_nothing_else() {
    let root = tempfile::tempdir().unwrap();
    let left = root.path().join(".strandline-removed-00000000000000af");
    let others = [
        ".strandline-removed-",
        ".strandline-removed-+0000000000000af",
        ".strandline-removed-00000000000000af.txt",
        ".strandline-removed-af",
    ];
    fs::write(&left, "removed").unwrap();
    others.iter().for_each(|name| fs::write(root.path().join(name), "theirs").unwrap());
    assert_eq!(names(&StdDisk::open(root.path()).unwrap()), others);
    assert!(left.exists(), "a reader changes nothing");
    drop(crate::EventJournal::open(root.path()).unwrap());
    assert!(!left.exists());
    assert!(others.iter().all(|name| root.path().join(name).exists()));
}

#[test]
fn the_names_of_devices_of_windows_are_ordinary_names() {
    let root = tempfile::tempdir().unwrap();
    let disk = StdDisk::open(root.path()).unwrap();
    for name in ["aux.manifest", "con.manifest", "nul.manifest"] {
        disk.write_at(&disk.create(name).unwrap(), 0, b"kept").unwrap();
        assert_eq!(disk.len(&disk.open(name, Access::Read).unwrap()).unwrap(), 4);
        assert_eq!(names(&disk), [name]);
        disk.remove(name).unwrap();
    }
}

/// Only Windows lets one handle forbid the calls of others.
#[cfg(windows)]
mod windows {
    use std::os::windows::fs::OpenOptionsExt as _;

    use strandline_core::base::{IoCause, IoOperation};

    use super::*;

    #[test]
    fn an_open_directory_cannot_be_moved() {
        let root = tempfile::tempdir().unwrap();
        let (path, moved) = (root.path().join("journal"), root.path().join("moved"));
        let disk = StdDisk::create(&path).unwrap();
        assert!(fs::rename(&path, &moved).is_err() && fs::remove_dir(&path).is_err());
        drop(disk);
        fs::rename(&path, &moved).unwrap();
    }

    #[test]
    fn a_file_that_another_program_keeps_is_reported_and_stays() {
        let root = tempfile::tempdir().unwrap();
        let disk = StdDisk::open(root.path()).unwrap();
        drop(disk.create("file").unwrap());
        let kept = fs::File::options().read(true).share_mode(0).open(root.path().join("file")).unwrap();
        let failure =
            crate::disk::failure::io_failure(IoOperation::Remove, &disk.remove("file").unwrap_err());
        assert_eq!((failure.cause, names(&disk)), (IoCause::InUse, vec!["file".to_string()]));
        drop(kept);
        disk.remove("file").unwrap();
    }

    #[test]
    #[cfg_attr(not(strandline_wine), ignore = "NTFS replaces an open file since Windows 10")]
    fn an_open_file_in_the_way_of_a_rename_is_reported_as_in_use() {
        let root = tempfile::tempdir().unwrap();
        let disk = StdDisk::open(root.path()).unwrap();
        let _files = ["old", "new"].map(|name| disk.create(name).unwrap());
        let failure =
            crate::disk::failure::io_failure(IoOperation::Rename, &disk.rename("new", "old").unwrap_err());
        assert_eq!(
            (failure.cause, names(&disk)),
            (IoCause::InUse, vec!["new".to_string(), "old".to_string()])
        );
    }

    #[test]
    fn a_held_lock_cannot_be_deleted_and_a_stopped_check_keeps_no_writer_out() {
        let root = tempfile::tempdir().unwrap();
        let (disk, path) = (StdDisk::open(root.path()).unwrap(), root.path().join(".lock"));
        let lock = disk.try_lock().unwrap();
        assert!(disk.is_locked().unwrap() && fs::remove_file(&path).is_err());
        drop(lock);
        assert!(!disk.is_locked().unwrap());
        let check = fs::File::open(&path).unwrap();
        check.try_lock_shared().unwrap();
        let _lock = disk.try_lock().unwrap();
        assert_eq!(disk.try_lock().unwrap_err().kind(), ErrorKind::WouldBlock);
    }
}

#[test]
fn writing_through_changes_neither_the_bytes_nor_later_writes() {
    let root = tempfile::tempdir().unwrap();
    let disk = StdDisk::open(root.path()).unwrap();
    for len in [0, 1, 4_095, 4_096, 4_097, (4 << 20) + 1] {
        let name = len.to_string();
        let mut bytes = Vec::from_iter((1..=251).cycle().take(len));
        fs::write(root.path().join(&name), &bytes).unwrap();
        let file = disk.open(&name, Access::ReadWrite).unwrap();
        for range in [0..u64::MAX, 0..1, 1..4_097, 5_000..5_000, u64::MAX..u64::MAX] {
            match disk.write_through(&file, range.clone()) {
                // The temporary directory may be encrypted.
                Err(error) if error.kind() == ErrorKind::Unsupported => {}
                written => written.unwrap(),
            }
            assert!(fs::read(root.path().join(&name)).unwrap() == bytes, "{len} bytes, {range:?}");
        }

        assert_eq!(disk.write_at(&file, len as u64, b"end").unwrap(), 3);
        bytes.extend(b"end");
        assert!(fs::read(root.path().join(&name)).unwrap() == bytes, "{len} bytes");
    }
}

#[test]
#[cfg(target_os = "linux")]
fn the_file_of_a_layer_needs_a_copy_if_a_sector_begins_in_the_range() {
    let root = tempfile::tempdir().unwrap();
    let disk = StdDisk::open(root.path()).unwrap();
    let wrapped = crate::disk::DiskFile::new(disk.create("file").unwrap());
    assert!(disk.write_through(&wrapped, 1..512).is_ok());
    for range in [1..513, 0..u64::MAX] {
        assert_eq!(disk.write_through(&wrapped, range).unwrap_err().kind(), ErrorKind::Unsupported);
    }
}
