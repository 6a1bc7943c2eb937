//! The place of a value in the input, and the flags that continue there.

use std::fmt;
use std::path::Path;

use strandline::AppendError;
use strandline::tools::shell_quoted;

use crate::output::terminal::shell_word;

/// The line in which a value begins, and its number among the values that begin there. Both start with 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Position {
    pub(crate) line: u64,
    pub(crate) value: u64,
}

impl Position {
    pub(crate) const FIRST: Self = Self { line: 1, value: 1 };

    pub(super) fn parse(text: &str) -> Result<Self, &'static str> {
        let (line, value) = text.split_once(':').unwrap_or((text, "1"));
        match (line.parse(), value.parse()) {
            (Ok(line @ 1..), Ok(value @ 1..)) => Ok(Self { line, value }),
            _ => {
                Err("write the number of a line, such as 83, or 83:5 for its fifth value; both start with 1")
            }
        }
    }
}

/// A position in one of the inputs.
#[derive(Clone, Copy, Debug)]
pub(crate) struct InputPlace {
    /// The file as the user has named it. `None` for standard input alone.
    pub(crate) file: Option<&'static Path>,
    pub(super) has_other_files: bool,
    pub(crate) position: Position,
}

impl InputPlace {
    /// The place of the first value on standard input.
    pub(crate) const FIRST: Self = Self { file: None, has_other_files: false, position: Position::FIRST };

    /// Describes the first value that a command has not stored, and how to continue with it. `stored` is the
    /// participle for this command, such as "recorded".
    pub(crate) fn first_missing(self, stored: &str, reason: &dyn fmt::Display) -> String {
        format!("{self} is the first that was not {stored}: {reason}; {}", self.how_to_continue())
    }

    /// Works like [`first_missing`](Self::first_missing) for an append that has failed in `directory`.
    pub(crate) fn not_appended(self, stored: &str, error: &AppendError, directory: &Path) -> String {
        // The outcome of the commit is unknown, and later values may already have been appended too.
        if let AppendError::Poisoned(_) = error {
            return may_be_missing(&format_args!("{self} and later lines"), stored, error, directory);
        }
        self.first_missing(stored, error)
    }

    /// Returns advice that stays true if it is followed again, because skipped lines keep their numbers.
    pub(crate) fn how_to_continue(self) -> String {
        let file = match self.file {
            Some(file) if self.has_other_files => format!("--from-file {} ", shell_quoted(file.as_os_str())),
            _ => String::new(),
        };
        let Position { line, value } = self.position;
        let value = if value > 1 { format!(":{value}") } else { String::new() };
        format!(
            "to continue at this line, repeat the command on the whole input with `{file}--from-line {line}{value}`"
        )
    }
}

impl fmt::Display for InputPlace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.position.value > 1 {
            write!(f, "value {} in ", self.position.value)?;
        }
        write!(f, "line {}", self.position.line)?;
        if let Some(file) = self.file {
            write!(f, " of {}", file.display())?;
        }
        Ok(())
    }
}

/// Describes `lines` whose outcome is unknown after an `error` of the journal, and how to find it out.
pub(crate) fn may_be_missing(
    lines: &dyn fmt::Display,
    stored: &str,
    error: &dyn fmt::Display,
    directory: &Path,
) -> String {
    format!(
        "{lines} may be missing: {error}. Do not repeat all these lines, because some may be stored. \
         `strandline record` with empty input reopens the journal, and `strandline tail -n 1 {}` then shows the \
         last event that was {stored}; continue after its line with `--from-line`",
        shell_word(directory)
    )
}
