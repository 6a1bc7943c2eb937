//! Describes a directory in one line, so that the tests can be tables.
//!
//! A semicolon separates journals. A name alone is a sound journal with the files 0, 4 and 6, which ends before
//! record 8. Events start with 1 instead of 0. Further words change that:
//!
//! | word | meaning |
//! |---|---|
//! | `files=4,6`, `to=7` | the files, and the end of their records |
//! | `empty=6`, `foreign=4`, `corrupt=0` | files without bytes, with another tag, or with a changed byte |
//! | `marks=4` | the start that the marks state |
//! | `v1`, `same_salt` | no marks, or one salt for all files |
//! | `v3` | the format of atomic batches |
//! | `open`, `torn=9` | no mark at the end, or this number of invalid bytes |
//! | `backup`, `unscanned` | a backup has written the directory, or only the names were read |
//! | `manifest=none`, `manifest=corrupt`, `manifest=newer` | no usable manifest |
//! | `new` | neither files nor a manifest |
//! | `trimmed=4`, `newest=`, `lost=1,3`, `is_session` | a field of the manifest |
//! | `part=1,b` | a copy in the backup 1, whose next journal is `b` |
//! | `needs=9`, `events_end=9` | the resume position of a subscription, or the recorded end of the events |
//! | `snapshot=3,5` | the last command of a snapshot, and its next event |
//! | `handover=4,6,3` | the same for the boundary of a handover, and the command after which it has begun |

use std::fmt::Debug;

use bytes::{Bytes, BytesMut};
use strandline_core::base::Verify;
use strandline_core::directory::{References, Survey};
use strandline_core::session::{EventDigest, Position, Snapshot};
use strandline_core::storage::Mark;
use strandline_core::storage::manifest::{Manifest, ManifestError, Part};
use strandline_core::{Framing, JournalName, RecordFraming, SegmentId, Seq};

use crate::disk::{Disk, at, scan_all};

pub(super) const TAG: u32 = 77;

/// The description of one journal.
#[derive(Clone, Copy)]
pub(super) struct Words<'a>(pub(super) &'a str);

impl<'a> Words<'a> {
    pub(super) fn has(self, word: &str) -> bool {
        self.0.split_whitespace().any(|it| it == word)
    }

    fn name(self) -> &'a str {
        self.0.split_whitespace().next().unwrap()
    }

    pub(super) fn start(self) -> u64 {
        self.name().starts_with("event").into()
    }

    fn value(self, key: &str) -> Option<&'a str> {
        self.0.split_whitespace().find_map(|word| word.strip_prefix(key)?.strip_prefix('='))
    }

    fn list(self, key: &str, default: &[u64]) -> Vec<u64> {
        self.value(key).map_or(default.to_vec(), |list| {
            list.split_terminator(',').map(|it| it.parse().unwrap()).collect()
        })
    }

    pub(super) fn disk(self) -> Disk {
        let files = if self.has("new") { vec![] } else { self.list("files", &[self.start(), 4, 6]) };
        let ends = files.iter().copied().skip(1).chain(self.list("to", &[8]));
        let file = |(first, end): (&u64, u64)| (SegmentId(Seq::new(*first)), self.file(*first, end));
        let mut disk = Disk { files: files.iter().zip(ends).map(file).collect(), ..Disk::default() };
        for len in self.list("torn", &[]) {
            disk.last_file().extend((0..len).map(|_| 9));
        }
        disk
    }

    fn file(self, first: u64, end: u64) -> Vec<u8> {
        let is = |key| self.list(key, &[]).contains(&first);
        let (version, mut out) =
            (if self.has("v1") { 1 } else { 2 + u8::from(self.has("v3")) }, BytesMut::new());
        let tag = if is("foreign") { 100 + first } else { TAG.into() };
        let salt = if self.has("same_salt") { tag } else { first << 24 | tag };
        let mark = |end, out: &mut BytesMut| {
            let (first, mut bytes) =
                (Seq::new(self.list("marks", &[self.start()])[0].min(end)), [0; RecordFraming::MARK_LEN]);
            let mark = Mark { durable_end: Seq::new(end), salt, offset: out.len() as u64, first };
            RecordFraming::encode_mark(&mark, at(0), &mut bytes);
            out.extend_from_slice(if version == 1 { &[] } else { &bytes });
        };
        RecordFraming::encode_header(version, Seq::new(first), &mut out);
        mark(first, &mut out);
        for seq in first..end {
            RecordFraming::encode(RecordFraming::layout(version), Seq::new(seq), at(0), b"x", &mut out);
        }
        *out.last_mut().unwrap() ^= u8::from(is("corrupt"));
        if !self.has("open") {
            mark(end, &mut out);
        }
        if is("empty") { Vec::new() } else { out.into() }
    }

    pub(super) fn manifest(self) -> Manifest {
        let (mut it, start) = (Manifest::default(), self.start());
        let seq = |key, default: &[u64]| self.list(key, default).pop().map(Seq::new);
        let ranges = |key| self.list(key, &[]).chunks(2).map(|it| Seq::new(it[0])..Seq::new(it[1])).collect();
        [it.origin, it.trimmed, it.oldest] =
            ["origin", "trimmed", "oldest"].map(|key| seq(key, &[start]).unwrap());
        (it.undone, it.end) = (seq("undone", &[0]).unwrap(), seq("end", &[8]).unwrap());
        (it.newest, it.tagged_from) = (seq("newest", &[6]).map(SegmentId), seq("tagged_from", &[start]));
        [it.reused_from, it.copied_from] = ["reused_from", "copied_from"].map(|key| seq(key, &[]));
        [it.lost, it.unaccepted] = ["lost", "unaccepted"].map(ranges);
        [it.is_session, it.is_salvaged, it.has_subscriptions, it.keeps_old] =
            ["is_session", "is_salvaged", "has_subscriptions", "keeps_old"].map(|flag| self.has(flag));
        (it.directory, it.tag) = (self.list("directory", &[5])[0], TAG);
        if let Some((backup, next)) = self.value("part").and_then(|part| part.split_once(',')) {
            it.part = Some(Part { backup: backup.parse().unwrap(), next: name(next) });
            it.copied_from = Some(Seq::new(start));
        }
        it.history.branch(1, Seq::ZERO);
        it
    }

    /// Returns the record that refers to other journals. `core/schema/` defines the bytes.
    fn reference(self) -> Option<Vec<u8>> {
        let header = |len: u16, id| [len, id, 7301, 0].map(u16::to_le_bytes).concat();
        if let [needs] = self.list("needs", &[])[..] {
            let numbers = [1, needs - 1, needs, 0].map(u64::to_le_bytes).concat();
            // A suspended subscription without a gap and a filter, whose name is `s`.
            return Some([&header(58, 2)[..], &numbers, &[2], &[0; 25 + 8], b"\x01\0s\0\0"].concat());
        }
        if let [end] = self.list("events_end", &[])[..] {
            return Some([&header(8, 5)[..], &end.to_le_bytes()].concat());
        }
        let [command, next_event] = <[u64; 2]>::try_from(self.list("snapshot", &[])).ok()?.map(Seq::new);
        let position = Position { command, next_event, digest: EventDigest::default() };
        Some(
            Snapshot {
                pieces: Seq::ZERO..Seq::ZERO,
                position,
                skipped: vec![],
                setup: Bytes::new(),
                format: 0,
            }
            .encode()
            .into(),
        )
    }

    /// Returns the record that lists one handover from the engine `a` to the engine `b`.
    fn handover(self) -> Option<Vec<u8>> {
        let [command, next_event, from] = <[u64; 3]>::try_from(self.list("handover", &[])).ok()?;
        let header = [0, 6, 7302, 3, 104, 1].map(u16::to_le_bytes).concat();
        let numbers = [command, next_event, from, 0].map(u64::to_le_bytes).concat();
        let digests = [0; 32 + 8 + 32];
        Some([&header[..], &numbers, &digests, b"\0\0\x01\0a\x01\0b"].concat())
    }

    pub(super) fn survey(self) -> Survey {
        let manifest = match () {
            () if self.has("new") || self.has("manifest=none") => None,
            () if self.has("manifest=corrupt") => Some(Err(ManifestError::Corrupt)),
            () if self.has("manifest=newer") => Some(Err(ManifestError::Version(9))),
            () => Some(Ok(self.manifest())),
        };
        let disk = self.disk();
        let mut survey = Survey::new(name(self.name()), disk.listing(), manifest);
        survey.is_backup = self.has("backup");
        survey.has_kept = self.has("has_kept");
        if self.has("in_backup") {
            survey.directory_use = strandline_core::directory::DirectoryUse::Backup;
        }
        if !self.has("unscanned") {
            let (mut view, mut report) = scan_all::<RecordFraming>(&disk);
            survey.add_scan(&mut view, &mut report, Verify::All);
        }
        for record in self.handover().into_iter().chain(self.reference()) {
            let references = survey.references.get_or_insert_with(|| References::of(&survey.name).unwrap());
            assert!(references.add(Seq::ZERO, &record));
        }
        survey
    }
}

pub(super) fn name(text: &str) -> JournalName {
    JournalName::parse(text).unwrap()
}

pub(super) fn surveys(directory: &str) -> Vec<Survey> {
    directory.split(';').map(|journal| Words(journal).survey()).collect()
}

/// Returns the names and numbers in a value, such as `Shortened,7,8`.
pub(super) fn brief(value: &(impl Debug + ?Sized)) -> String {
    let text = format!("{value:?}");
    let words = text.split(|it: char| !it.is_alphanumeric() && it != '-');
    let wrappers = ["", "Some", "None", "Seq", "SegmentId", "JournalName"];
    words.filter(|word| !wrappers.contains(word)).collect::<Vec<_>>().join(",")
}

/// Checks each row `description => result` of a table.
#[track_caller]
pub(super) fn check(table: &str, result: impl Fn(&str) -> String) {
    let wrong = table.lines().filter_map(|row| {
        let (given, expected) = row.split_once("=>").unwrap();
        let found = result(given);
        (found != expected.trim()).then(|| format!("{}, but found: {found}", row.trim()))
    });
    let wrong: Vec<_> = wrong.collect();
    assert!(wrong.is_empty(), "{wrong:#?}");
}
