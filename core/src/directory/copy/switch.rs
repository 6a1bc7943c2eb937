//! Replaces several files of a directory as if in one step. Once the new files are durable, the list of
//! changes is stored. From then on, readers see the new state, and the next writer completes an interrupted
//! switch.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::{String, ToString as _};
use alloc::vec::Vec;

use crate::storage::files::names::{self, FileName};

const HEADER: &str = "strandline switch 1\n";

/// Changes of names. They can be repeated in any order, because no change affects the result of another one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Switch {
    /// Each file with its new name, or with `None` if it is removed.
    changes: BTreeMap<String, Option<String>>,
}

impl Switch {
    /// The largest stored switch, in bytes.
    pub const FILE_BYTES_MAX: u64 = 1 << 30;

    /// Adds a change: `file` gets the name `to`, or is removed.
    pub fn add(&mut self, file: String, to: Option<String>) {
        self.changes.insert(file, to);
    }

    /// Returns each file with its new name, or with `None` if it is removed. A missing file needs no change.
    pub fn changes(&self) -> impl Iterator<Item = (&str, Option<&str>)> {
        self.changes.iter().map(|(file, to)| (file.as_str(), to.as_deref()))
    }

    /// Returns the name that a file has after the switch. `None` if it is removed.
    #[must_use]
    pub fn name_after<'a>(&'a self, file: &'a str) -> Option<&'a str> {
        match self.changes.get(file) {
            Some(to) => to.as_deref(),
            None if file == names::SWITCH => None,
            None => Some(file),
        }
    }

    /// Whether each new manifest exists, under its old or its new name. An interrupted transfer can leave one out,
    /// and then nothing else shows which segments are missing.
    #[must_use]
    pub fn has_manifests(&self, exists: impl Fn(&str) -> bool) -> bool {
        // The old name comes first, because the switch may be running.
        self.changes().all(|(file, to)| {
            let Some(to) = to else { return true };
            let is_manifest = matches!(FileName::of(to), FileName::Manifest(_));
            !is_manifest || exists(file) || exists(to)
        })
    }

    /// Whether a salvage may replace the journals of a directory that has this switch and these files. The
    /// switch must be one that fills a new directory. No program has used such a directory, because a writer would
    /// have removed the switch. A backup is never replaced.
    #[must_use]
    pub fn may_be_repeated<'a>(&self, mut files: impl Iterator<Item = &'a str>) -> bool {
        let fills_new_directory = self.name_after(names::FILLING).is_none();
        let marks_backup =
            |file: &str| file == names::SOURCE || FileName::of(file) == FileName::Staged(names::SOURCE);
        fills_new_directory && !files.any(marks_backup)
    }

    /// Returns a switch that changes no journal, and only states that no program has used the directory.
    #[must_use]
    pub fn unused() -> Self {
        Self { changes: BTreeMap::from([(names::FILLING.to_string(), None)]) }
    }

    /// Makes this switch replace an unused copy. It removes the segments among `files` that get no new
    /// contents.
    pub fn replace_unused<'a>(&mut self, files: impl Iterator<Item = &'a str>) {
        for file in files.filter(|file| matches!(FileName::of(file), FileName::Segment(..))) {
            if !self.changes.contains_key(&FileName::Staged(file).to_string()) {
                self.add(file.to_string(), None);
            }
        }
        self.add(names::FILLING.to_string(), None);
    }

    fn is_valid(&self) -> bool {
        let is_final = |to: &str| FileName::of(to).is_copied() && !self.changes.contains_key(to);
        self.changes().all(|(file, to)| FileName::of(file).is_copied() && to.is_none_or(is_final))
    }

    /// Returns the bytes to store.
    ///
    /// # Panics
    /// Panics if a change affects the result of another one, or a file that no copy writes.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        assert!(self.is_valid(), "a switch can be repeated, and changes only the files of journals");
        let mut text = HEADER.to_string();
        text.extend(self.changes().map(|(file, to)| format!("{file} {}\n", to.unwrap_or("-"))));
        format!("{text}{:08x}\n", crc32c::crc32c(text.as_bytes())).into_bytes()
    }

    /// Decodes a stored switch. Returns `None` if it is corrupt or has another version.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let lines = core::str::from_utf8(bytes).ok()?.strip_prefix(HEADER)?.lines();
        let mut switch = Self::default();
        for (file, to) in lines.filter_map(|line| line.split_once(' ')) {
            switch.add(file.to_string(), (to != "-").then(|| to.to_string()));
        }
        (switch.is_valid() && switch.encode() == bytes).then_some(switch)
    }
}
