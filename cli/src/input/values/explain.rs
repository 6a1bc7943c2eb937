//! Explains invalid input: shows the text, and names its form.

use std::fmt;

use strandline_core::{DraftError, PAYLOAD_BYTES_MAX};
use strandline_http::cloud_event::Incomplete;

use super::excerpt::{SHOWN_BYTES, excerpt};

/// The reason why a line is invalid.
#[derive(Debug, thiserror::Error)]
pub enum Reason {
    /// The line is longer than the limit for payloads.
    #[error("longer than {PAYLOAD_BYTES_MAX} bytes (16 MiB)")]
    TooLong,
    /// The line has a NUL byte at this column, starting with 1.
    #[error("a NUL byte at column {0}")]
    Nul(usize),
    /// The line has invalid UTF-8 at this column, starting with 1.
    #[error("not UTF-8 at column {0}")]
    Encoding(usize),
    /// The line begins with a byte order mark.
    #[error("the line begins with a byte order mark; remove the mark")]
    ByteOrderMark,
    /// The line is not one JSON value. Contains the error and its column.
    #[error("not one JSON value: {0}")]
    Json(String),
    /// The line is a CloudEvents 1.0 object without a required attribute.
    #[error(transparent)]
    CloudEvent(#[from] Incomplete),
    /// The journal cannot store the event.
    #[error(transparent)]
    Draft(#[from] DraftError),
}

/// The reason why a part of the input is not an event.
#[derive(Debug)]
pub(crate) struct Bad {
    message: String,
    /// Whether the message has a remedy for the whole input. Skipping lines would then store only fragments.
    pub(crate) has_remedy: bool,
    pub(super) is_too_long: bool,
    /// False if only a comma or a bracket is wrong, so that skipping the fault leaves nothing out.
    pub(crate) has_text: bool,
}

impl Bad {
    pub(crate) fn new(message: impl fmt::Display) -> Self {
        Self { message: message.to_string(), has_remedy: false, is_too_long: false, has_text: true }
    }

    pub(super) fn without_text(message: &str) -> Self {
        Self { has_text: false, ..Self::new(message) }
    }

    /// Creates a reason whose message states what to do.
    pub(crate) fn with_remedy(message: impl fmt::Display) -> Self {
        Self { has_remedy: true, ..Self::new(message) }
    }

    /// Creates the reason for damaged text that begins before `--from-line`, and may hide values after it.
    pub(super) fn around_start(first: u64, last: u64) -> Self {
        Self::new(format!(
            "--from-line points into damaged text from line {first} to line {last}, whose values cannot be counted"
        ))
    }

    pub(super) fn start_in_whole_line() -> Self {
        Self::with_remedy(
            "--from-line counts more values than this line has; add the --split-arrays or --salvage of the earlier command",
        )
    }

    pub(super) fn too_long(bytes_max: usize, is_array: bool) -> Self {
        let message = format!("longer than {bytes_max} bytes ({} MiB)", bytes_max >> 20);
        let bad = if is_array {
            Self::with_remedy(format!(
                "an array that is {message}; make its elements events with --split-arrays"
            ))
        } else {
            Self::new(message)
        };
        Self { is_too_long: true, ..bad }
    }

    /// Explains why a line is invalid. Only the first line of an input shows the form of the others.
    pub(crate) fn of_line(reason: &Reason, line: &[u8], is_first: bool) -> Self {
        let column = match reason {
            Reason::Nul(column) | Reason::Encoding(column) => *column,
            Reason::Json(message) => message.rsplit(' ').next().and_then(|it| it.parse().ok()).unwrap_or(1),
            Reason::Draft(_) if line.len() > PAYLOAD_BYTES_MAX => {
                return Self::too_long(PAYLOAD_BYTES_MAX, line.starts_with(b"["));
            }
            _ => return Self::new(reason),
        };
        let at = column.saturating_sub(1);
        let message = format!("{reason}, in {}", excerpt(line, at));
        if let Some(bad) = Self::of_other_encoding(&message, line, at) {
            return bad;
        }

        match (reason, other_form(line.trim_ascii(), is_first)) {
            (Reason::Json(_), Some((name, remedy))) => {
                Self::with_remedy(format!("{message}; this looks like {name}: {remedy}"))
            }
            (Reason::Json(_), None) if is_first && line.first().is_some_and(u8::is_ascii_alphanumeric) => {
                Self::new(format!("{message}; `jq -R .` turns plain text into JSON"))
            }
            (Reason::Nul(_), _) if is_first && line.iter().any(|byte| matches!(byte, 1..=8)) => {
                Self::new(format!("{message}; this looks like binary data, perhaps compressed"))
            }
            (Reason::Nul(_), _) => {
                Self::new(format!("{message}; a crash can leave such bytes in a log file"))
            }
            (Reason::Encoding(_), _) => {
                Self::new(format!("{message}; `iconv` converts other encodings, such as Latin-1"))
            }
            _ => Self::new(message),
        }
    }

    /// Recognises a line that a program has appended in another encoding or compression, and names that form.
    /// `at` is the offset of the fault. Such a line is sound, so the user must not skip it.
    pub(super) fn of_other_encoding(message: &str, line: &[u8], at: usize) -> Option<Self> {
        let is_text = |byte: &u8| byte.is_ascii_graphic() || byte.is_ascii_whitespace();
        let mut near = line.get(at.saturating_sub(1)..)?.windows(4).take(SHOWN_BYTES);
        // UTF-16LE makes these characters of the bytes with which an object begins in UTF-8.
        let misread = ["\u{227b}", "\u{0a7b}", "\u{0d7b}", "\u{bbef}\u{7bbf}"];
        let (name, remedy) = if let Some(form) = super::decode::other_form(line) {
            form
        } else if near.any(|four| matches!(four, [a, 0, b, 0] if is_text(a) && is_text(b))) {
            ("UTF-16, as `>>` of Windows PowerShell writes it", "use `iconv -f UTF-16 -t UTF-8`")
        } else if misread.iter().any(|start| line.starts_with(start.as_bytes())) {
            ("UTF-8 after UTF-16", "use `iconv -f UTF-8 -t UTF-16LE`")
        } else {
            return None;
        };
        Some(Self::with_remedy(format!("{message}; this part is {name}; to convert it alone, {remedy}")))
    }

    /// Returns the message with the command's own advice, unless it has a better one.
    pub(crate) fn or_advice(&self, advice: &str) -> String {
        if self.has_remedy { self.message.clone() } else { format!("{}; {advice}", self.message) }
    }
}

impl fmt::Display for Bad {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

/// Returns the name of the form of a line that is not JSON, and how to convert it.
fn other_form(line: &[u8], is_first: bool) -> Option<(&'static str, &'static str)> {
    const CONVERT: &str = "convert it to JSON first";
    let word = line.split(u8::is_ascii_whitespace).next()?;
    let is_separated = |by: u8| line.contains(&by) && !line.windows(2).any(|two| two == [by, b' ']);
    Some(match line {
        [b'{' | b'['] => ("JSON over several lines among JSON Lines", "convert it with `jq -c .`"),
        _ if !is_first => return None,
        [0x1e, ..] => ("a JSON text sequence", "remove its separators with `tr -d '\\036'`"),
        [b'{', b'\'', ..] | [b'[', b'{', b'\'', ..] => ("a value of Python", "write it with `json.dumps`"),
        [b'{' | b'[', ..] if line.windows(3).any(|three| three == b"}\r{") => {
            ("lines that end with carriage returns", "convert them with `tr '\\r' '\\n'`")
        }
        [b'{' | b'[', ..] => return None,
        [b'<', ..] => ("XML or HTML", CONVERT),
        _ if word == b"---" => ("YAML", CONVERT),
        // The end of a torn record has commas too.
        _ if line.ends_with(b"}") => return None,
        _ if word.contains(&b'=') => ("logfmt", "convert it with `mlr --ojsonl cat`"),
        _ if word.contains(&b',') && is_separated(b',') => {
            ("CSV", "convert it with `mlr --icsv --ojsonl cat`")
        }
        _ if word.contains(&b';') && is_separated(b';') => ("CSV with semicolons", CONVERT),
        _ if line.get(word.len()) == Some(&b'\t') => ("TSV", "convert it with `mlr --itsv --ojsonl cat`"),
        _ => return None,
    })
}
