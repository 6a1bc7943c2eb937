//! The manifest of an open journal.

use strandline_core::directory::ManifestState;
use strandline_core::storage::manifest::{Manifest, ManifestFile};
use strandline_core::{SegmentId, Seq};

use super::notation::{Words, name};

fn state(journal: &str, file: &[u8]) -> ManifestState {
    ManifestState::new(
        Words(journal).manifest(),
        ManifestFile::decode(file).ok(),
        Words(journal).disk().files.into_keys(),
    )
}

/// Stores all changes. Returns the slot of each write, or `None` for a new file.
fn store(state: &mut ManifestState, file: &mut Vec<u8>, may_overwrite: bool) -> Vec<Option<usize>> {
    let mut slots = Vec::new();
    while !state.is_stored() {
        assert!(slots.len() < 3, "the writes do not end");
        let write = state.next_write(may_overwrite);
        let offset = write.offset.map(|offset| usize::try_from(offset).unwrap());
        match offset {
            Some(offset) => file[offset..][..write.bytes.len()].copy_from_slice(&write.bytes),
            None => file.clone_from(&write.bytes),
        }
        slots.push(offset.map(|offset| offset / write.bytes.len()));
        state.handle_written(write);
    }
    assert_eq!(state.stored(), Some(&ManifestFile::decode(file).unwrap().manifest));
    slots
}

#[test]
fn the_manifest_follows_each_change_of_the_journal() {
    let id = |first| SegmentId(Seq::new(first));
    let check = |before, change: &dyn Fn(&mut ManifestState), after| {
        let mut state = state(before, &[]);
        change(&mut state);
        assert_eq!(store(&mut state, &mut Vec::new(), true), [None]);
        assert_eq!(state.stored(), Some(&Words(after).manifest()));
    };
    check("a", &|it| it.note_creation(id(9)), "a newest=9 end=9");
    check("a", &|it| it.note_removal(id(0)), "a trimmed=4");
    check("a", &|it| it.note_removal(id(6)), "a newest=4");
    check("a", &|it| it.note_trim(Seq::new(9)), "a trimmed=9 end=9");
    check("a trimmed=5", &|it| it.note_trim(Seq::new(2)), "a trimmed=5");
    check("a files=4,6 trimmed=4", &ManifestState::note_removed, "a trimmed=4 oldest=4");
    check("a files=4,6 trimmed=3", &ManifestState::note_removed, "a trimmed=3");
    check("a reused_from=3", &ManifestState::note_gaps_recorded, "a");
    check("a", &ManifestState::note_subscriptions, "a has_subscriptions");
}

#[test]
fn the_older_slot_is_overwritten_only_after_the_newer_one_is_durable() {
    let mut file = Words("a").manifest().encode_file();
    for (journal, may_overwrite, slots) in [
        ("a", true, &[Some(0)][..]),
        ("a end=9", true, &[Some(0), Some(1)]),
        ("a end=10", true, &[Some(1), Some(0)]),
        ("a keeps_old", true, &[Some(0), Some(1), Some(0)]),
        ("a", false, &[None]),
        ("a lost=1,2", true, &[None]),
    ] {
        assert_eq!(store(&mut state(journal, &file), &mut file, may_overwrite), slots, "{journal}");
    }
}

#[test]
fn a_file_with_the_last_generation_is_replaced() {
    let mut slot = Words("a").manifest().encode_file();
    slot.truncate(slot.len() / 2 - 4);
    slot[8..16].fill(0xff);
    slot.extend(crc32c::crc32c(&slot).to_le_bytes());
    let mut file = slot.repeat(2);
    let mut state = state("a end=9", &file);
    assert!(state.stored().is_some());
    assert_eq!(store(&mut state, &mut file, true), [None]);
}

#[test]
fn a_manifest_is_named_after_its_journal() {
    assert_eq!(Manifest::file_name(&name("a")), "a.manifest");
}
