//! The files with which a directory describes itself.

use strandline_core::directory::ManifestState;
use strandline_core::directory::copy::Switch;
use strandline_core::storage::manifest::{Erasure, Manifest, ManifestError, ManifestFile};
use strandline_core::{SegmentId, Seq, Timestamp};

fn sample() -> Manifest {
    let mut manifest = Manifest::default();
    manifest.directory = 1;
    [manifest.oldest, manifest.undone] = [16, 17].map(Seq::new);
    [manifest.origin, manifest.trimmed, manifest.end] = [2, 3, 4].map(Seq::new);
    manifest.newest = Some(SegmentId(Seq::new(5)));
    [manifest.tagged_from, manifest.reused_from] = [6, 7].map(|seq| Some(Seq::new(seq)));
    manifest.understated = Some(Timestamp::from_millis(8));
    (manifest.limits.size, manifest.limits.age_ms_max) = (Some((9, 10)), Some(None));
    (manifest.tag, manifest.is_salvaged, manifest.has_events) = (11, true, true);
    manifest.history.branch(12, Seq::new(13));
    manifest.lost.push(Seq::new(14)..Seq::new(15));
    manifest
}

fn slot(version: u8) -> Vec<u8> {
    let numbers = |all: &[u64]| all.iter().flat_map(|number| number.to_le_bytes()).collect::<Vec<_>>();
    let fixed = numbers(&[0, 1, 2, 3, 4, 5, 6, 7, u64::MAX, 8, 9, 10, u64::MAX, 0, 16, 17]);
    let one = [1, 0, 0, 0];
    let slot = [
        b"SLMF",
        &[version, 0, 0b101_1010, 0],
        &fixed[..],
        &[11, 0, 0, 0],
        &one,
        &numbers(&[12, 13]),
        &one,
        &numbers(&[14, 15]),
        &[&one[..], &numbers(&[18, 19])].concat().repeat((version > 1).into()),
        &[&one[..], &numbers(&[20, 21])].concat().repeat((version > 2).into()),
        &numbers(&[23, 24]).repeat((version > 4).into()),
        &[&numbers(&[22])[..], b"\x01\0b"].concat().repeat((version > 3).into()),
    ]
    .concat();
    [&slot[..], &crc32c::crc32c(&slot).to_le_bytes()].concat()
}

/// Only the core can create an erasure, so this decodes one.
pub(crate) fn erasure(id: u64) -> Erasure {
    let mut erasure = decode(&slot(5).repeat(2)).unwrap().erasure.unwrap();
    erasure.id = id;
    erasure
}

fn decode(file: &[u8]) -> Result<Manifest, ManifestError> {
    ManifestFile::decode(file).map(|file| file.manifest)
}

#[test]
fn a_manifest_has_the_documented_bytes() {
    assert_eq!(sample().encode_file(), slot(1).repeat(2));
    assert_eq!(decode(&slot(1).repeat(2)), Ok(sample()));
    assert_eq!(decode(&[slot(5), slot(6)].concat()), Err(ManifestError::Version(6)));
    assert_eq!(decode(&[]), Err(ManifestError::Corrupt));

    let mut with_loss = sample();
    with_loss.unaccepted.push(Seq::new(18)..Seq::new(19));
    assert_eq!(with_loss.encode_file(), slot(2).repeat(2));
    assert_eq!(decode(&slot(2).repeat(2)), Ok(with_loss.clone()));

    with_loss.accepted.push(Seq::new(20)..Seq::new(21));
    assert_eq!(with_loss.encode_file(), slot(3).repeat(2));
    assert_eq!(decode(&slot(3).repeat(2)), Ok(with_loss.clone()));

    let next = strandline_core::JournalName::parse("b").unwrap();
    with_loss.part = Some(strandline_core::storage::manifest::Part { backup: 22, next });
    assert_eq!(with_loss.encode_file(), slot(4).repeat(2));
    assert_eq!(decode(&slot(4).repeat(2)), Ok(with_loss.clone()));

    let mut erased = decode(&slot(5).repeat(2)).unwrap();
    assert_eq!(erased.erasure.map(|erasure| [erasure.id, erasure.unreached_end.get()]), Some([23, 24]));
    assert_eq!(erased.erasure_id(), Some(23));
    with_loss.erasure = erased.erasure;
    assert_eq!(erased, with_loss);
    assert_eq!(with_loss.encode_file(), slot(5).repeat(2));
    erased.part = None;
    assert_eq!(decode(&erased.encode_file()), Ok(erased));
}

#[test]
fn a_torn_change_leaves_the_earlier_manifest() {
    let mut file = sample().encode_file();
    let mut state = ManifestState::new(sample(), ManifestFile::decode(&file).ok(), [].into_iter());
    for trimmed in [20, 30, 40].map(Seq::new) {
        let before = decode(&file).unwrap().trimmed;
        state.note_trim(trimmed);
        let mut writes = 0..3;
        while !state.is_stored() {
            writes.next().expect("the writes do not end");
            let write = state.next_write(true);
            for (at, byte) in (usize::try_from(write.offset.unwrap()).unwrap()..).zip(&write.bytes) {
                file[at] = *byte;
                assert!([before, trimmed].contains(&decode(&file).unwrap().trimmed));
            }
            state.handle_written(write);
        }
        assert_eq!(decode(&file).unwrap().trimmed, trimmed);
    }
}

#[test]
fn a_switch_changes_only_the_files_of_journals() {
    let decode = |changes: &str| {
        let text = format!("strandline switch 1\n{changes}\n");
        Switch::decode(format!("{text}{:08x}\n", crc32c::crc32c(text.as_bytes())).as_bytes())
    };
    let switch = decode("a.manifest.copying a.manifest\ncopy-incomplete -").unwrap();
    assert!(switch.changes().eq([("a.manifest.copying", Some("a.manifest")), ("copy-incomplete", None)]));
    for changes in
        ["notes.txt -", "../a.manifest -", "a.manifest /a.manifest", "a.manifest -\nb.manifest a.manifest"]
    {
        assert_eq!(decode(changes), None, "{changes}");
    }
    let mut flipped = switch.encode();
    flipped[20] = b'b';
    assert_eq!(Switch::decode(&flipped), None);
}

#[test]
fn a_corrupt_slot_does_not_bring_back_an_earlier_limit() {
    let (mut file, mut raised) = (sample().encode_file(), sample());
    raised.limits.size = Some((90, 100));
    let mut state = ManifestState::new(raised.clone(), ManifestFile::decode(&file).ok(), [].into_iter());
    let mut writes = 0..3;
    while !state.is_stored() {
        writes.next().expect("the writes do not end");
        let write = state.next_write(true);
        file[usize::try_from(write.offset.unwrap()).unwrap()..][..write.bytes.len()]
            .copy_from_slice(&write.bytes);
        state.handle_written(write);
    }
    for at in 0..file.len() {
        let mut corrupt = file.clone();
        corrupt[at] ^= 1;
        assert_eq!(decode(&corrupt).as_ref(), Ok(&raised));
    }
}
