//! The files of a journal: their names, and the list of them in a directory.

pub mod names;

use alloc::borrow::Cow;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;

use crate::{SegmentId, Seq};

/// Digits of the first sequence number in a segment's file name.
const SEQ_DIGITS: usize = 20;
const SUFFIX: &str = ".seg";

/// The name of the journal of a bus's events.
pub const EVENT_JOURNAL: &str = "event-journal";
/// The name of the journal of a bus's durable subscriptions.
pub const SUBSCRIPTIONS: &str = "subscriptions";
/// The name of the journal of a session's commands.
pub const INPUT: &str = "input";
/// The name of the journal of a session's events.
pub const EVENTS: &str = "events";
/// The name of the journal of a session's snapshots.
pub const STATE: &str = "state";

/// The name of a journal in its directory. It matches `[a-z0-9][a-z0-9._-]{0,63}`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct JournalName(Cow<'static, str>);

/// A text that is not a valid name of a journal.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{0:?} is not a journal name; use 1 to 64 of a-z, 0-9, '.', '_' and '-', starting with a letter or a digit"
)]
pub struct InvalidName(pub String);

impl JournalName {
    /// The maximum length of a name in bytes.
    pub const LEN_MAX: usize = 64;

    /// Parses a name.
    ///
    /// # Errors
    /// Returns [`InvalidName`] if the name does not match the pattern of [`JournalName`].
    pub fn parse(name: &str) -> Result<Self, InvalidName> {
        // Each listing parses the usual names once for each file, so they need no allocation.
        match [EVENT_JOURNAL, SUBSCRIPTIONS, INPUT, EVENTS, STATE].into_iter().find(|usual| *usual == name) {
            Some(usual) => Ok(Self(Cow::Borrowed(usual))),
            None if Self::is_valid(name) => Ok(Self(Cow::Owned(name.into()))),
            None => Err(InvalidName(name.into())),
        }
    }

    fn is_valid(name: &str) -> bool {
        let is_allowed = |byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'.' | b'_' | b'-');
        matches!(name.as_bytes(), [b'a'..=b'z' | b'0'..=b'9', ..])
            && name.len() <= Self::LEN_MAX
            && name.bytes().all(is_allowed)
    }

    /// Returns one of the names that a bus or a session gives its journals, such as [`INPUT`].
    pub fn own(name: &str) -> Self {
        Self::parse(name).expect("the name is valid")
    }

    /// The name as text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns the file name of a segment: `{name}-{first_seq:020}.seg`.
    ///
    /// ```
    /// use strandline_core::{JournalName, SegmentId, Seq};
    /// let name = JournalName::parse("events").unwrap();
    /// assert_eq!(name.segment_file(SegmentId(Seq::new(7))), "events-00000000000000000007.seg");
    /// ```
    #[must_use]
    pub fn segment_file(&self, segment: SegmentId) -> String {
        let mut digits = [b'0'; SEQ_DIGITS];
        let mut rest = segment.0.get();
        for digit in digits.iter_mut().rev() {
            *digit += (rest % 10) as u8;
            rest /= 10;
        }
        [self.as_str(), "-", str::from_utf8(&digits).expect("digits are ASCII"), SUFFIX].concat()
    }
}

impl fmt::Display for JournalName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The kind of a file in the directory, according to its name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FileKind {
    /// A segment of a journal.
    Segment {
        /// The journal of the segment.
        journal: JournalName,
        /// The id of the segment.
        segment: SegmentId,
    },
    /// A file with the suffix of a segment but an invalid name. For example, it has the wrong number of
    /// digits, or a number that no record can have.
    NearSegment,
    /// Any other file.
    Other,
}

impl FileKind {
    /// Classifies a file by its name alone.
    #[must_use]
    pub fn of(file: &str) -> Self {
        match parse_segment(file) {
            Some((journal, segment)) => Self::Segment { journal, segment },
            None if file.ends_with(SUFFIX) && file.contains('-') => Self::NearSegment,
            None => Self::Other,
        }
    }

    /// Whether `file` matches `{journal}-*.seg` but is not the valid name of a segment of any journal, or is the
    /// name of one of its segments with upper case. Such a file could be a missing segment that was renamed. If
    /// the file system ignores case, a new segment could even replace it.
    #[must_use]
    pub fn is_doubtful(file: &str, journal: &JournalName) -> bool {
        let looks_like = file
            .strip_prefix(journal.as_str())
            .is_some_and(|rest| rest.starts_with('-') && rest.ends_with(SUFFIX));
        if looks_like && matches!(Self::of(file), Self::NearSegment) {
            return true;
        }
        has_upper_case(file)
            && parse_segment(&file.to_ascii_lowercase()).is_some_and(|(of, _)| of == *journal)
    }
}

/// Splits the name of a segment into its journal and its id. It does not check the name of the journal.
fn split_segment(file: &str) -> Option<(&str, SegmentId)> {
    let stem = file.strip_suffix(SUFFIX)?;
    let (name, digits) = stem.split_at_checked(stem.len().checked_sub(SEQ_DIGITS)?)?;
    let name = name.strip_suffix('-')?;

    let mut first: u64 = 0;
    for digit in digits.bytes().skip_while(|digit| *digit == b'0') {
        let value = char::from(digit).to_digit(10)?;
        first = first.checked_mul(10)?.checked_add(value.into())?;
    }
    if first == u64::MAX {
        return None;
    }
    Some((name, SegmentId(Seq::new(first))))
}

fn parse_segment(file: &str) -> Option<(JournalName, SegmentId)> {
    let (name, segment) = split_segment(file)?;
    Some((JournalName::parse(name).ok()?, segment))
}

fn has_upper_case(name: &str) -> bool {
    // Without an early exit, the compiler checks many bytes at once.
    name.bytes().fold(false, |found, byte| found | byte.is_ascii_uppercase())
}

/// One segment file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SegmentFile {
    /// The segment, according to the name of the file.
    pub id: SegmentId,
    /// The length of the file in bytes.
    pub len: u64,
}

/// The files of one journal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Listing {
    /// The segments, in any order. No two segments have the same id, because the file names contain the ids.
    Segments(Vec<SegmentFile>),
    /// A single file without a sequence number in its name, such as `event-journal.bin`. The first sequence
    /// number is read from the file itself. Read requests for this file have the id [`Listing::BARE`].
    Bare {
        /// The length of the file in bytes.
        len: u64,
    },
}

impl Listing {
    /// The id for reads of a file without a number in its name.
    pub const BARE: SegmentId = SegmentId(Seq::ZERO);

    /// The total size of all files.
    pub fn bytes(&self) -> u64 {
        match self {
            Self::Segments(files) => files.iter().fold(0, |sum, file| sum.saturating_add(file.len)),
            Self::Bare { len } => *len,
        }
    }

    /// Returns the files in the order of their first sequence numbers.
    pub fn files(&self) -> Vec<SegmentFile> {
        let mut files = match *self {
            Self::Segments(ref files) => files.clone(),
            Self::Bare { len } => Vec::from([SegmentFile { id: Self::BARE, len }]),
        };
        files.sort_by_key(|file| file.id);
        files
    }

    pub(crate) const fn naming(&self) -> Naming {
        if matches!(self, Self::Bare { .. }) { Naming::Bare } else { Naming::Numbered }
    }
}

/// Whether a file's name states its first sequence number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Naming {
    Numbered,
    Bare,
}

#[cfg(test)]
mod tests {
    use alloc::format;
    use alloc::string::ToString;

    use super::*;

    #[test]
    fn a_name_outside_the_pattern_is_refused() {
        for bad in ["", "-a", ".a", "A", "a b", "a/b", "ä", &"x".repeat(65)] {
            assert_eq!(JournalName::parse(bad), Err(InvalidName(bad.to_string())), "{bad:?}");
        }
        for good in ["a", "0", "event-journal", "a.b_c-d", &"x".repeat(64)] {
            assert!(JournalName::parse(good).is_ok(), "{good:?}");
        }
    }

    #[test]
    fn a_segment_name_needs_exactly_twenty_digits() {
        let of = FileKind::of;
        let journal = JournalName::parse("events").unwrap();
        assert_eq!(
            of("events-00000000000000000012.seg"),
            FileKind::Segment { journal: journal.clone(), segment: SegmentId(Seq::new(12)) }
        );
        assert_eq!(of("events-12.seg"), FileKind::NearSegment);
        assert_eq!(of("events-18446744073709551615.seg"), FileKind::NearSegment, "no record has this number");
        assert_eq!(of("events-99999999999999999999.seg"), FileKind::NearSegment);
        assert_eq!(of("events-00000000000000000012.seg.torn-40"), FileKind::Other);
        assert!(FileKind::is_doubtful("events-12.seg", &journal));
        assert!(FileKind::is_doubtful("events-.seg", &journal));
        assert!(!FileKind::is_doubtful("events-more-00000000000000000001.seg", &journal));
        assert!(!FileKind::is_doubtful("event-12.seg", &journal));
    }

    #[test]
    fn a_segment_name_in_another_case_is_doubtful_for_its_journal() {
        let journal = JournalName::parse("events").unwrap();
        for (name, suffix) in [("EVENTS", "SEG"), ("Events", "seg"), ("events", "SEG")] {
            assert!(
                FileKind::is_doubtful(&format!("{name}-{:020}.{suffix}", 7), &journal),
                "{name} {suffix}"
            );
            assert!(!FileKind::is_doubtful(&format!("{name}-more-{:020}.SEG", 7), &journal), "{name}");
        }
    }
}
