//! Each test covers one rule of the disk model.

use std::io::{self, ErrorKind};

use strandline::disk::DiskFile;
use strandline::tools::codes;
use strandline::{Access, Disk};

use super::*;

const SECTOR: usize = 4;

fn disk() -> SimDisk {
    SimDisk::new(SECTOR)
}

/// Creates a disk with one durable file, and opens the file.
fn with_file(name: &str, bytes: &[u8]) -> (SimDisk, DiskFile) {
    let disk = disk();
    let file = disk.create(name).unwrap();
    assert_eq!(disk.write_at(&file, 0, bytes).unwrap(), bytes.len());
    disk.sync(&file).unwrap();
    disk.sync_directory().unwrap();
    assert_eq!(disk.state().unsynced(), 0);
    (disk, file)
}

fn after(disk: &SimDisk, survivors: Survivors) -> DiskState {
    disk.state().power_loss(survivors)
}

fn bytes_after(disk: &SimDisk, survivors: Survivors) -> Vec<u8> {
    after(disk, survivors).file("f").expect("the file survives").to_vec()
}

fn names(state: &DiskState) -> Vec<&str> {
    state.files().map(|(name, _)| name).collect()
}

fn code<T>(result: io::Result<T>) -> Option<i32> {
    result.err().expect("an error").raw_os_error()
}

#[test]
fn only_synced_bytes_survive_every_power_loss() {
    let (disk, file) = with_file("f", b"aaaabbbb");
    disk.write_at(&file, 0, b"XXXXYYYYZZ").unwrap();
    assert_eq!(disk.state().file("f"), Some(&b"XXXXYYYYZZ"[..]), "reads return the cache");
    assert_eq!(bytes_after(&disk, Survivors::None), b"aaaabbbb");
    assert_eq!(bytes_after(&disk, Survivors::All), b"XXXXYYYYZZ");
    disk.sync(&file).unwrap();
    assert_eq!(bytes_after(&disk, Survivors::None), b"XXXXYYYYZZ");
}

#[test]
fn sectors_and_lengths_survive_independently() {
    let (disk, file) = with_file("f", b"aaaa");
    disk.write_at(&file, 0, b"XXXXYYYYZZ").unwrap();
    // The unsynced changes, in order: sector 0, length 8, sector 1, length 10, sector 2.
    assert_eq!(disk.state().unsynced(), 5);
    assert_eq!(bytes_after(&disk, Survivors::Prefix(1)), b"XXXX");
    assert_eq!(bytes_after(&disk, Survivors::Prefix(2)), b"XXXX\0\0\0\0", "a length without its bytes");
    assert_eq!(bytes_after(&disk, Survivors::AllBut(0)), b"aaaaYYYYZZ");
    assert_eq!(bytes_after(&disk, Survivors::AllBut(1)), b"XXXXYYYYZZ", "a later length replaces it");
    assert_eq!(bytes_after(&disk, Survivors::AllBut(2)), b"XXXX\0\0\0\0ZZ");
    assert_eq!(
        bytes_after(&disk, Survivors::AllBut(3)),
        b"XXXXYYYY",
        "the last sector survived but is after the end"
    );
}

#[test]
fn a_later_version_of_a_sector_includes_the_earlier_ones() {
    let (disk, file) = with_file("f", b"aaaa");
    disk.write_at(&file, 0, b"X").unwrap();
    disk.write_at(&file, 1, b"Y").unwrap();
    assert_eq!(bytes_after(&disk, Survivors::Prefix(1)), b"Xaaa");
    assert_eq!(bytes_after(&disk, Survivors::AllBut(0)), b"XYaa");
}

#[test]
fn later_writes_can_survive_a_lost_truncate() {
    let (disk, file) = with_file("f", b"aaaabbbb");
    disk.set_len(&file, 2).unwrap();
    assert_eq!(bytes_after(&disk, Survivors::None), b"aaaabbbb");
    assert_eq!(bytes_after(&disk, Survivors::All), b"aa");
    disk.write_at(&file, 2, b"XX").unwrap();
    // The unsynced changes, in order: truncate to 2, length 4, sector 0.
    assert_eq!(bytes_after(&disk, Survivors::AllBut(0)), b"aaXX", "a later length replaces the truncate");
    disk.write_at(&file, 4, b"YY").unwrap();
    // The second write adds length 6 and sector 1.
    assert_eq!(bytes_after(&disk, Survivors::AllBut(4)), b"aaXX\0\0");
    assert_eq!(bytes_after(&disk, Survivors::AllBut(0)), b"aaXXYY");
}

#[test]
fn a_truncate_that_survives_never_shows_old_bytes_again() {
    let (disk, file) = with_file("f", b"aaaabbbb");
    disk.write_at(&file, 8, b"cccc").unwrap();
    disk.set_len(&file, 5).unwrap();
    disk.set_len(&file, 12).unwrap();
    // The unsynced changes, in order: length 12, sector 2, truncate to 5, length 12.
    assert_eq!(disk.state().file("f"), Some(&b"aaaab\0\0\0\0\0\0\0"[..]));
    assert_eq!(bytes_after(&disk, Survivors::All), b"aaaab\0\0\0\0\0\0\0");
    assert_eq!(
        bytes_after(&disk, Survivors::AllBut(0)),
        b"aaaab\0\0\0\0\0\0\0",
        "the truncate also erased bytes after the old end"
    );
    assert_eq!(bytes_after(&disk, Survivors::AllBut(2)), b"aaaabbbbcccc", "without the truncate");
}

#[test]
fn an_entry_is_lost_until_the_directory_is_synced() {
    let (disk, _) = with_file("old", b"o");
    let file = disk.create("f").unwrap();
    disk.write_at(&file, 0, b"new").unwrap();
    disk.sync(&file).unwrap();
    assert_eq!(names(&after(&disk, Survivors::None)), ["old"], "the synced file has no entry");
    assert_eq!(names(&after(&disk, Survivors::All)), ["f", "old"]);
    disk.sync_directory().unwrap();
    assert_eq!(bytes_after(&disk, Survivors::None), b"new");
}

#[test]
fn renames_and_removals_can_be_lost() {
    let (disk, _) = with_file("a", b"1");
    disk.rename("a", "b").unwrap();
    disk.create("c").unwrap();
    disk.remove("c").unwrap();
    assert_eq!(names(&disk.state()), ["b"]);
    assert_eq!(names(&after(&disk, Survivors::None)), ["a"]);
    assert_eq!(names(&after(&disk, Survivors::Prefix(1))), ["b"]);
    assert_eq!(names(&after(&disk, Survivors::Prefix(2))), ["b", "c"]);
    assert_eq!(names(&after(&disk, Survivors::AllBut(0))), ["a"], "any subset, not only a prefix");
    assert_eq!(after(&disk, Survivors::All).file("b"), Some(&b"1"[..]));
}

#[test]
fn a_rename_survives_without_the_create_before_it() {
    let disk = disk();
    let file = disk.create("temporary").unwrap();
    disk.write_at(&file, 0, b"x").unwrap();
    disk.sync(&file).unwrap();
    disk.rename("temporary", "f").unwrap();
    let state = after(&disk, Survivors::AllBut(0));
    assert_eq!((names(&state), state.file("f")), (vec!["f"], Some(&b"x"[..])));
}

#[test]
fn a_journaled_directory_keeps_a_prefix_of_its_operations() {
    let disk = disk();
    for name in ["a", "b", "c", "d"] {
        disk.create(name).unwrap();
    }
    let (mut prefixes, mut others) = (0, 0);
    for seed in 0..64 {
        let state = after(&disk, Survivors::Random(seed));
        let is_prefix = ["a", "b", "c", "d"].starts_with(&names(&state));
        assert!(is_prefix || !Survivors::Random(seed).orders_directory());
        if is_prefix { prefixes += 1 } else { others += 1 }
    }
    assert!(prefixes > 16 && others > 16, "both must occur: {prefixes} prefixes, {others} other subsets");
}

#[test]
fn a_process_kill_keeps_the_cache_and_the_unsynced_changes() {
    let (disk, file) = with_file("f", b"aaaa");
    disk.write_at(&file, 0, b"XXXX").unwrap();
    disk.create("g").unwrap();
    let reopened = SimDisk::from_state(disk.state());
    assert_eq!(reopened.state().file("f"), Some(&b"XXXX"[..]));
    assert_eq!(names(&reopened.state()), ["f", "g"]);
    assert_eq!(bytes_after(&reopened, Survivors::None), b"aaaa");
    assert_eq!(names(&after(&reopened, Survivors::None)), ["f"]);
    assert_eq!(reopened.state().digest(), disk.state().digest());
    assert_ne!(reopened.state().digest(), after(&reopened, Survivors::All).digest(), "the platters differ");
}

#[test]
fn a_failed_sync_marks_unwritten_pages_as_clean() {
    let (disk, file) = with_file("f", b"aaaabbbb");
    disk.write_at(&file, 0, b"XXXXYYYY").unwrap();
    disk.plan_fault(Call::Sync, 0, false, Fault::Error(Survivors::Prefix(1)));
    assert_eq!(code(disk.sync(&file)), Some(codes::BROKEN_DISK));
    disk.sync(&file).unwrap();
    assert_eq!((disk.state().unsynced(), disk.state().is_durable()), (0, false));
    assert_eq!(disk.state().file("f"), Some(&b"XXXXYYYY"[..]), "reads still show both sectors");
    assert_eq!(bytes_after(&disk, Survivors::All), b"XXXXbbbb", "the next sync did not write sector 1");
    disk.write_at(&file, 4, b"Y").unwrap();
    disk.sync(&file).unwrap();
    assert_eq!(bytes_after(&disk, Survivors::None), b"XXXXYYYY", "a new write makes the page dirty again");
}

#[test]
fn lengths_of_a_failed_sync_are_covered_by_the_next_one() {
    let (disk, file) = with_file("f", b"aaaabbbb");
    disk.set_len(&file, 4).unwrap();
    disk.write_at(&file, 4, b"XX").unwrap();
    disk.plan_fault(Call::Sync, 0, false, Fault::Error(Survivors::All));
    assert_eq!(code(disk.sync(&file)), Some(codes::BROKEN_DISK));
    assert_eq!(
        bytes_after(&disk, Survivors::None),
        b"aaaabbbb",
        "after a failed sync, no write after an unsynced truncate reaches the platter"
    );
    disk.sync(&file).unwrap();
    assert_eq!(bytes_after(&disk, Survivors::None), b"aaaa\0\0");
}

#[test]
fn a_failed_directory_sync_makes_a_prefix_durable() {
    let disk = disk();
    disk.create("a").unwrap();
    disk.create("b").unwrap();
    disk.plan_fault(Call::SyncDirectory, 0, false, Fault::Error(Survivors::Prefix(1)));
    assert_eq!(code(disk.sync_directory()), Some(codes::BROKEN_DISK));
    assert_eq!(names(&after(&disk, Survivors::None)), ["a"]);
    assert_eq!(names(&disk.state()), ["a", "b"]);
    disk.sync_directory().unwrap();
    assert_eq!(names(&after(&disk, Survivors::None)), ["a", "b"]);
}

#[test]
fn a_write_on_a_full_disk_is_short_and_the_next_one_fails() {
    let disk = disk();
    disk.set_capacity(Some(8));
    let file = disk.create("f").unwrap();
    assert_eq!(disk.write_at(&file, 0, b"aaaabbbbcccc").unwrap(), 8);
    assert_eq!(code(disk.write_at(&file, 8, b"cccc")), Some(codes::NO_SPACE));
    assert_eq!(disk.write_at(&file, 0, b"XXXXYYYY").unwrap(), 8, "overwriting needs no space");
    assert_eq!(disk.state().file("f"), Some(&b"XXXXYYYY"[..]));
}

#[test]
fn a_hole_needs_no_space_until_it_is_written() {
    let disk = disk();
    disk.set_capacity(Some(4));
    let file = disk.create("f").unwrap();
    disk.set_len(&file, 12).unwrap();
    assert_eq!(disk.state().allocated_bytes(), 0);
    assert_eq!(disk.write_at(&file, 8, b"cccc").unwrap(), 4);
    assert_eq!(code(disk.write_at(&file, 0, b"a")), Some(codes::NO_SPACE));
    assert_eq!(disk.state().file("f"), Some(&b"\0\0\0\0\0\0\0\0cccc"[..]));
}

#[test]
fn truncating_and_removing_files_frees_space() {
    let disk = disk();
    disk.set_capacity(Some(8));
    let file = disk.create("f").unwrap();
    disk.write_at(&file, 0, b"aaaabbbb").unwrap();
    disk.set_len(&file, 3).unwrap();
    assert_eq!(disk.state().allocated_bytes(), 4);
    let other = disk.create("g").unwrap();
    disk.write_at(&other, 0, b"cccc").unwrap();
    assert_eq!(code(disk.write_at(&file, 4, b"b")), Some(codes::NO_SPACE));
    disk.remove("g").unwrap();
    assert_eq!(disk.write_at(&file, 4, b"b").unwrap(), 1);
}

#[test]
fn a_call_with_a_planned_error_has_no_effect() {
    let (disk, file) = with_file("f", b"aaaa");
    let eio = Fault::Error(Survivors::All);
    disk.plan_fault(Call::Write, 1, false, eio);
    disk.plan_fault(Call::Read, 0, true, eio);
    assert_eq!(disk.write_at(&file, 0, b"X").unwrap(), 1);
    assert_eq!(code(disk.write_at(&file, 1, b"Y")), Some(codes::BROKEN_DISK));
    assert_eq!(disk.state().file("f"), Some(&b"Xaaa"[..]));
    for _ in 0..2 {
        assert_eq!(code(disk.read_at(&file, 0, &mut [0; 4])), Some(codes::BROKEN_DISK), "the fault repeats");
    }
    disk.clear_faults();
    disk.plan_fault(Call::Write, 0, false, Fault::Interrupted);
    assert_eq!(disk.write_at(&file, 0, b"Y").unwrap_err().kind(), ErrorKind::Interrupted);
    disk.plan_fault(Call::Write, 0, false, Fault::Short(2));
    assert_eq!(disk.write_at(&file, 0, b"1234").unwrap(), 2);
    disk.plan_fault(Call::Read, 0, false, Fault::Short(3));
    let mut buffer = [0; 4];
    assert_eq!((disk.read_at(&file, 0, &mut buffer).unwrap(), &buffer), (3, b"12a\0"));
    disk.plan_fault(Call::Rename, 0, false, Fault::NoSpace);
    assert_eq!(code(disk.rename("f", "g")), Some(codes::NO_SPACE));
    assert_eq!(names(&disk.state()), ["f"]);
}

#[test]
fn lost_and_misdirected_writes_are_visible_only_after_a_power_loss() {
    let (disk, file) = with_file("f", b"aaaabbbbcccc");
    disk.plan_fault(Call::Write, 0, false, Fault::LostWrite);
    disk.plan_fault(Call::Write, 0, false, Fault::MisdirectedWrite(1));
    disk.write_at(&file, 0, b"XXXX").unwrap();
    disk.write_at(&file, 4, b"YYYY").unwrap();
    disk.sync(&file).unwrap();
    assert_eq!(disk.state().file("f"), Some(&b"XXXXYYYYcccc"[..]));
    assert_eq!(bytes_after(&disk, Survivors::All), b"aaaabbbbYYYY");
}

#[test]
fn flip_bit_changes_the_cache_and_the_platter() {
    let (disk, _) = with_file("f", b"aaaa");
    assert!(disk.flip_bit("f", 1, 0));
    assert!(!disk.flip_bit("f", 4, 0), "after the end");
    assert!(!disk.flip_bit("g", 0, 0), "no such file");
    assert_eq!(disk.state().file("f"), Some(&b"a`aa"[..]));
    assert_eq!(bytes_after(&disk, Survivors::None), b"a`aa");
}

/// Makes several kinds of calls, until one fails.
fn some_calls(disk: &SimDisk) -> io::Result<()> {
    let file = disk.create("temporary")?;
    disk.write_at(&file, 0, b"abcdefg")?;
    disk.sync(&file)?;
    disk.rename("temporary", "f")?;
    disk.sync_directory()?;
    disk.write_at(&file, 3, b"XYZ")?;
    disk.set_len(&file, 4)?;
    disk.remove("f")
}

#[test]
fn after_the_crash_point_every_call_fails_and_nothing_changes() {
    let disk = disk();
    disk.crash_after(1 + 3);
    let error = some_calls(&disk).unwrap_err();
    assert_eq!(error.to_string(), Crashed.to_string());
    assert!(disk.is_crashed());
    assert_eq!(disk.state().file("temporary"), Some(&b"abc"[..]), "the first bytes of the interrupted write");
    let before = disk.state().digest();
    assert!(disk.list().is_err() && disk.create("g").is_err() && disk.sync_directory().is_err());
    assert_eq!((disk.state().digest(), disk.steps()), (before, 4));
}

#[test]
fn each_snapshot_equals_the_state_after_a_crash_at_its_step() {
    let recorded = disk();
    recorded.record(Detail::EveryStep);
    some_calls(&recorded).unwrap();
    let snapshots = recorded.take_snapshots();
    assert_eq!(recorded.steps(), 1 + 7 + 3 + 3 + 2, "each call and each byte of a write is a step");
    let mut steps = Vec::new();
    for snapshot in snapshots {
        let crashed = disk();
        crashed.crash_after(snapshot.step);
        assert!(some_calls(&crashed).is_err(), "step {}", snapshot.step);
        assert_eq!(crashed.state().digest(), snapshot.state.digest(), "step {}", snapshot.step);
        steps.push(snapshot.step);
    }
    assert_eq!(steps, (0..recorded.steps()).collect::<Vec<_>>(), "each step once");
}

#[test]
fn landmarks_are_calls_and_the_first_middle_and_last_byte_of_a_write() {
    let disk = disk();
    disk.record(Detail::Landmarks);
    some_calls(&disk).unwrap();
    let steps: Vec<u64> = disk.take_snapshots().iter().map(|snapshot| snapshot.step).collect();
    // The first write has seven bytes from step 1 on. The second has three bytes from step 11 on.
    assert_eq!(steps, [0, 1, 2, 4, 7, 8, 9, 10, 11, 12, 13, 14, 15]);
}

#[test]
fn an_unchanged_state_is_recorded_once_per_call_of_take_snapshots() {
    let (disk, file) = with_file("f", b"aaaa");
    disk.record(Detail::EveryStep);
    let read = || disk.read_at(&file, 0, &mut [0; 4]).unwrap();
    read();
    read();
    assert_eq!(disk.take_snapshots().len(), 1);
    read();
    assert_eq!(disk.take_snapshots().len(), 1, "the caller may have acknowledged something in between");
}

#[test]
fn the_same_calls_produce_the_same_states() {
    let run = || {
        let disk = disk();
        disk.record(Detail::EveryStep);
        some_calls(&disk).unwrap();
        let states = disk.take_snapshots();
        states.iter().map(|s| s.state.power_loss(Survivors::Random(s.step)).digest()).collect::<Vec<_>>()
    };
    assert_eq!(run(), run());
}

#[test]
fn a_file_opened_for_reading_cannot_be_written() {
    let (disk, _) = with_file("f", b"aaaa");
    let file = disk.open("f", Access::Read).unwrap();
    assert_eq!(code(disk.write_at(&file, 0, b"X")), Some(codes::NOT_WRITABLE));
    assert_eq!(code(disk.set_len(&file, 0)), Some(codes::NOT_WRITABLE));
}

/// Returns a file of three sectors. Only the first existed before a sync failed.
fn after_failed_growth(disk: &SimDisk) -> DiskFile {
    let file = disk.create("f").unwrap();
    disk.sync_directory().unwrap();
    disk.write_at(&file, 0, b"aa").unwrap();
    disk.sync(&file).unwrap();
    disk.write_at(&file, 2, b"aabbbbcccc").unwrap();
    disk.plan_fault(Call::Sync, 0, false, Fault::Error(Survivors::None));
    disk.sync(&file).unwrap_err();
    file
}

/// Overwrites three sectors, syncs them, and returns what a power loss leaves.
fn rewritten(disk: &SimDisk, file: &DiskFile) -> Vec<u8> {
    disk.write_at(file, 0, b"XXXXYYYYZZZZ").unwrap();
    disk.sync(file).unwrap();
    assert_eq!(disk.state().file("f"), Some(&b"XXXXYYYYZZZZ"[..]));
    bytes_after(disk, Survivors::All)
}

#[test]
fn except_on_windows_a_new_sector_ignores_writes_after_a_failed_sync() {
    let ext4 = disk();
    assert_eq!(rewritten(&ext4, &after_failed_growth(&ext4)), b"XXXX\0\0\0\0\0\0\0\0");
    let windows = SimDisk::like_windows(SECTOR);
    assert_eq!(rewritten(&windows, &after_failed_growth(&windows)), b"XXXXYYYYZZZZ");
}

#[test]
fn a_sector_is_stuck_until_it_leaves_the_cache() {
    let disk = SimDisk::like_ext4(SECTOR);
    after_failed_growth(&disk);
    let restart = |state| {
        let disk = SimDisk::from_state(state);
        let file = disk.open("f", Access::ReadWrite).unwrap();
        (disk, file)
    };

    let (killed, file) = restart(disk.state());
    killed.write_through(&file, 5..9).unwrap();
    assert_eq!(rewritten(&killed, &file), b"XXXX\0\0\0\0ZZZZ", "the second sector begins before the range");

    let (truncated, file) = restart(disk.state());
    truncated.set_len(&file, 5).unwrap();
    assert_eq!(rewritten(&truncated, &file), b"XXXX\0\0\0\0ZZZZ", "a part of the second sector stays");

    let (rebooted, file) = restart(after(&disk, Survivors::All));
    assert_eq!(rewritten(&rebooted, &file), b"XXXXYYYYZZZZ");
}
