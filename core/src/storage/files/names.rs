//! Parses and prints the name of every file of a directory. `core/FORMAT.md` lists these files.
//!
//! A name is often the only proof that a file may be removed, so no other code takes a name apart.

use core::fmt;

use super::{EVENT_JOURNAL, FileKind, JournalName, SUFFIX, has_upper_case, parse_segment, split_segment};
use crate::SegmentId;
use crate::storage::index::SideFile;

/// The marker of a directory that a copy has begun to fill.
pub const FILLING: &str = "copy-incomplete";
/// The stored [`Switch`](crate::directory::copy::Switch).
pub const SWITCH: &str = "copy-switch";
/// The marker that a release without switches leaves if it is interrupted while it renames.
pub const INTERRUPTED: &str = "backup-incomplete";
/// The path from which a backup was made.
pub const SOURCE: &str = "backup-source";
/// The file that a writer locks.
pub const LOCK: &str = ".lock";
/// The address of the server that has the directory open.
pub const SERVER: &str = "server.json";
/// The secret for the role `admin` of that server, if it has no tokens.
pub const SERVER_SECRET: &str = "server.secret";
/// The record of the clean close of a session.
pub const SESSION_CLOSED: &str = "session-closed";
pub(crate) const MEMBERSHIP: &str = "cluster-membership";
const REMOVED: &str = ".strandline-removed-";

/// The meaning of a name. A variant with a text contains the name to which it adds its suffix.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FileName<'a> {
    /// A segment.
    Segment(JournalName, SegmentId),
    /// A trimmed segment that was kept.
    Kept(JournalName, SegmentId),
    /// A side file of a segment.
    Side(JournalName, SegmentId, SideFile),
    /// The copy of a torn tail.
    Torn(JournalName, TornCopy),
    /// The manifest of a journal.
    Manifest(JournalName),
    /// The place of the [scrubber](crate::storage::scrub) of a journal.
    ScrubPlace(JournalName),
    /// The single file that a journal consisted of before there were segments.
    Unnumbered(JournalName),
    /// A file of zeros for the next segment. It only ever has a temporary name.
    Spare(JournalName),
    /// A file that gets its name once it is complete and synced. The number makes the name unique.
    Temporary(&'a str, u64),
    /// A file of a copy before its switch.
    Staged(&'a str),
    /// A segment of an earlier backup whose trim nothing proves.
    Unproven(&'a str),
    /// A file that was removed while it may be open.
    Removed(u64),
    /// One of the constants of this module, or a file of another program.
    Plain(&'a str),
}

impl<'a> FileName<'a> {
    /// Parses a name.
    #[must_use]
    pub fn of(name: &'a str) -> Self {
        Self::parse(name).unwrap_or(Self::Plain(name))
    }

    fn parse(name: &'a str) -> Option<Self> {
        if name.ends_with(SUFFIX) {
            return parse_segment(name).map(|(journal, id)| Self::Segment(journal, id));
        }
        let (stem, suffix) = name.rsplit_once(['.'])?;
        let side = |kind| parse_segment(stem).map(|(journal, id)| Self::Side(journal, id, kind));
        let of_journal = |kind: fn(_) -> Self| JournalName::parse(stem).ok().map(kind);
        match suffix.split_once(['-']).unwrap_or((suffix, "")) {
            _ if suffix.ends_with('-') => None,
            ("old", "") => parse_segment(stem).map(|(journal, id)| Self::Kept(journal, id)),
            ("index", "") => side(SideFile::Index),
            ("ids", "") => side(SideFile::Identities),
            ("summary", level @ ("1" | "2" | "3")) => {
                let (journal, id) = parse_segment(&[stem, SUFFIX].concat())?;
                Some(Self::Side(journal, id, SideFile::Summary(level.parse().ok()?)))
            }
            ("manifest", "") => of_journal(Self::Manifest),
            ("scrub", "") => of_journal(Self::ScrubPlace),
            ("bin", "") => of_journal(Self::Unnumbered),
            ("spare", "") => of_journal(Self::Spare),
            ("copying", "") => Some(Self::Staged(stem)),
            ("unproven", "") => Some(Self::Unproven(stem)),
            ("new", n) => Some(Self::Temporary(stem, number(n)?)),
            ("strandline", _) => removed_number(name).map(Self::Removed),
            _ => {
                let (stem, place) = name.rsplit_once(".torn-")?;
                let (journal, segment) = parse_segment(stem)?;
                let (offset, k) = place.split_once('.').unwrap_or((place, "0"));
                Some(Self::Torn(journal, TornCopy { segment, offset: number(offset)?, k: number(k)? }))
            }
        }
    }

    /// Whether this is a temporary file of the journal, which its next writer removes.
    #[must_use]
    pub fn is_temporary_of(&self, journal: &JournalName) -> bool {
        let Self::Temporary(target, _) = self else { return false };
        matches!(
            Self::of(target),
            Self::Segment(of, _) | Self::Torn(of, _) | Self::Manifest(of) | Self::Spare(of) if of == *journal
        )
    }

    /// Whether a copy can write a file with this name. No copy changes any other file.
    #[must_use]
    pub fn is_copied(&self) -> bool {
        let unstaged = if let Self::Staged(name) = self { Self::of(name) } else { self.clone() };
        let target = if let Self::Temporary(name, _) = unstaged { Self::of(name) } else { unstaged };
        match target {
            Self::Segment(..) | Self::Kept(..) | Self::Manifest(_) => true,
            Self::Unproven(name) => matches!(Self::of(name), Self::Segment(..)),
            other => matches!(other, Self::Plain(FILLING | SWITCH | INTERRUPTED | SOURCE | MEMBERSHIP)),
        }
    }
}

impl fmt::Display for FileName<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Segment(journal, id) => f.write_str(&journal.segment_file(*id)),
            Self::Kept(journal, id) => write!(f, "{}.old", journal.segment_file(*id)),
            Self::Side(journal, id, SideFile::Index) => write!(f, "{}.index", journal.segment_file(*id)),
            Self::Side(journal, id, SideFile::Identities) => write!(f, "{}.ids", journal.segment_file(*id)),
            // With the suffix of the segment in this name, older releases would warn of an unknown file.
            Self::Side(journal, id, SideFile::Summary(level)) => {
                write!(f, "{}.summary-{level}", journal.segment_file(*id).trim_end_matches(SUFFIX))
            }
            Self::Torn(journal, TornCopy { segment, offset, k }) => {
                write!(f, "{}.torn-{offset}", journal.segment_file(*segment))?;
                if *k > 0 { write!(f, ".{k}") } else { Ok(()) }
            }
            Self::Manifest(journal) => write!(f, "{journal}.manifest"),
            Self::ScrubPlace(journal) => write!(f, "{journal}.scrub"),
            Self::Unnumbered(journal) => write!(f, "{journal}.bin"),
            Self::Spare(journal) => write!(f, "{journal}.spare"),
            Self::Temporary(name, n) => write!(f, "{name}.new-{n}"),
            Self::Staged(name) => write!(f, "{name}.copying"),
            Self::Unproven(name) => write!(f, "{name}.unproven"),
            Self::Removed(number) => write!(f, "{REMOVED}{number:016x}"),
            Self::Plain(name) => f.write_str(name),
        }
    }
}

fn number(digits: &str) -> Option<u64> {
    if !digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    digits.parse().ok()
}

fn removed_number(name: &str) -> Option<u64> {
    let digits = name.strip_prefix(REMOVED)?;
    if digits.len() != 16 || has_upper_case(digits) {
        return None;
    }
    digits.chars().try_fold(0, |sum, digit| Some(sum * 16 + u64::from(digit.to_digit(16)?)))
}

/// Whether a removal has left this file. The name is the proof that it may be deleted.
#[must_use]
pub fn is_removed_name(name: &str) -> bool {
    removed_number(name).is_some()
}

/// The part that a file has in one journal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// One of its segments.
    Segment(SegmentId),
    /// Perhaps one of its segments: see [`FileKind::is_doubtful`].
    Doubtful,
    /// Its file without a number.
    Unnumbered,
    /// The copy of one of its torn tails.
    Torn,
    /// One of its temporary files.
    Temporary,
    /// A name like that of a segment with another suffix, such as `.bak` or `.swp`.
    Unknown,
    /// A file that the journal neither reads nor counts. The user moves or deletes the kept segments.
    Ignored,
}

impl Role {
    /// Classifies a file by its name alone.
    #[must_use]
    pub fn of(name: &str, journal: &JournalName) -> Self {
        // Most names are those of segments or of other journals. They need no full parse.
        let own = journal.as_str();
        if !name.get(..own.len()).is_some_and(|start| start == own || start.eq_ignore_ascii_case(own)) {
            return Self::Ignored;
        }
        if let Some((_, segment)) = split_segment(name).filter(|(of, _)| *of == own) {
            return Self::Segment(segment);
        }
        match FileName::of(name) {
            FileName::Unnumbered(of) if of == *journal => Self::Unnumbered,
            FileName::Torn(of, _) if of == *journal => Self::Torn,
            FileName::Side(of, ..) if of == *journal => Self::Ignored,
            FileName::Segment(..) | FileName::Kept(..) | FileName::Staged(_) | FileName::Unproven(_) => {
                Self::Ignored
            }
            file if file.is_temporary_of(journal) => Self::Temporary,
            _ if FileKind::is_doubtful(name, journal) => Self::Doubtful,
            _ if after_digits(name, journal).is_some() => Self::Unknown,
            _ => Self::Ignored,
        }
    }
}

/// Returns the rest of a name that begins with `{journal}-`, any number of digits, and `.seg`.
fn after_digits<'a>(name: &'a str, journal: &JournalName) -> Option<&'a str> {
    let digits = name.strip_prefix(journal.as_str())?.strip_prefix('-')?;
    digits.trim_start_matches(|digit: char| digit.is_ascii_digit()).strip_prefix(SUFFIX)
}

/// Whether a salvage reads this file as a segment of the journal. It also takes a wrong number of digits, and
/// upper case.
#[must_use]
pub fn may_belong_to(name: &str, journal: &JournalName) -> bool {
    after_digits(&name.to_ascii_lowercase(), journal) == Some("")
}

/// Returns the journal of a segment. A name in upper case counts too, so that such a journal is refused and not
/// overlooked.
#[must_use]
pub fn journal_of_segment(name: &str) -> Option<JournalName> {
    parse_segment(&name.to_ascii_lowercase()).map(|(journal, _)| journal)
}

/// Whether this is the name of a manifest, a kept segment or a file of the whole directory, but with upper case.
/// Other programs have manifests too, so only the files of existing journals count.
#[must_use]
pub fn has_wrong_case(name: &str, exists: impl FnOnce(&JournalName) -> bool) -> bool {
    if !has_upper_case(name) {
        return false;
    }
    match FileName::of(&name.to_ascii_lowercase()) {
        FileName::Kept(journal, _) | FileName::Manifest(journal) => exists(&journal),
        FileName::Unnumbered(journal) => journal.as_str() == EVENT_JOURNAL,
        other => matches!(other, FileName::Plain(FILLING | SWITCH | INTERRUPTED | MEMBERSHIP | LOCK)),
    }
}

/// The copy of a torn tail, as its name describes it. The derived order is from old to new. A journal only
/// grows, so a later torn tail has a higher segment, offset or `k`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TornCopy {
    /// The segment that had the tail.
    pub segment: SegmentId,
    /// The offset at which the tail began.
    pub offset: u64,
    /// The number of earlier copies with the same segment and offset.
    pub k: u64,
}

impl TornCopy {
    /// The maximum number of copies that a journal retains, so that repeated power losses do not fill the disk.
    const COUNT_MAX: usize = 8;
    /// The maximum total size of these copies. The newest copy is retained even if it is larger.
    const BYTES_MAX: u64 = 1024 * 1024;

    /// Returns the copies that must make room for a new one of `len` bytes. `copies` has their lengths, oldest
    /// first.
    pub fn superfluous(copies: &[(Self, u64)], mut len: u64) -> impl Iterator<Item = Self> {
        // The new copy is the first one that counts.
        copies.iter().rev().zip(2..).filter_map(move |((copy, more), count)| {
            len = len.saturating_add(*more);
            (count > Self::COUNT_MAX || len > Self::BYTES_MAX).then_some(*copy)
        })
    }
}
