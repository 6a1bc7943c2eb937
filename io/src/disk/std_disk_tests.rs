//! Tests of the real disk.

use std::fs;
use std::io::ErrorKind;
use std::os::unix::fs::{MetadataExt, symlink};
use std::path::Path;

use crate::disk::lock::DirectoryLock;
use crate::disk::std_disk::StdDisk;
use crate::disk::{Access, Disk, Entry};

fn mode(path: &Path) -> u32 {
    fs::metadata(path).unwrap().mode() & 0o7777
}

#[test]
fn missing_directories_are_created_for_the_owner_only() {
    let root = tempfile::tempdir().unwrap();
    let path = root.path().join("a/b");
    let disk = StdDisk::create(&path).unwrap();
    disk.create("file").unwrap();
    assert_eq!(mode(&root.path().join("a")), 0o700);
    assert_eq!(mode(&path), 0o700);
    assert_eq!(mode(&path.join("file")), 0o600);
    assert_eq!(disk.create("file").unwrap_err().kind(), ErrorKind::AlreadyExists);
    assert!(StdDisk::create(&path).is_ok(), "an existing directory can be opened");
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
            entry("dangling", 7, true),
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
/// again.
#[test]
fn the_owner_has_access_under_any_umask() {
    const CHILD: &str = "STRANDLINE_UMASK_TEST";
    if let Ok(root) = std::env::var(CHILD) {
        StdDisk::create(Path::new(&root).join("journal")).unwrap().create("file").unwrap();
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
