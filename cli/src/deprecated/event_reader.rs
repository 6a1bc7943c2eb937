//! Reads JSON Lines as events.

use std::io::{self, BufRead};

use super::lines::{Line, Lines};
use crate::input::event_lines::{Defaults, EventLine, Reason, parse};

/// Reads JSON Lines as events.
///
/// Every line is an event, blank, or a [`BadLine`]. No line is skipped silently.
#[derive(Debug)]
#[deprecated = "no command reads its input this way"]
pub struct EventLines<R> {
    lines: Lines<R>,
    defaults: Defaults,
}

/// The content of a valid line.
#[derive(Debug)]
#[deprecated = "no command reads its input this way"]
pub enum Content<'a> {
    /// Only white space.
    Blank,
    /// An event.
    Event(EventLine<'a>),
}

/// An invalid line.
#[derive(Debug, thiserror::Error)]
#[error("line {line}: {reason}")]
#[deprecated = "no command reads its input this way"]
pub struct BadLine {
    /// The line number, starting with 1.
    pub line: u64,
    /// The reason why the line is invalid.
    #[source]
    pub reason: Reason,
}

impl<R: BufRead> EventLines<R> {
    /// Creates a reader of events from these lines.
    #[must_use]
    pub const fn new(lines: Lines<R>, defaults: Defaults) -> Self {
        Self { lines, defaults }
    }

    /// Returns the content of the next line, or `None` at the end of the input.
    ///
    /// # Errors
    /// Returns an error if the input cannot be read. A bad line is returned as a [`BadLine`], and the next
    /// call continues after it.
    pub fn next_line(&mut self) -> io::Result<Option<Result<Content<'_>, BadLine>>> {
        let number = self.lines.number() + 1;
        let Some(line) = self.lines.next_line()? else { return Ok(None) };
        let content = match line {
            Line::Whole(line) => parse(line, number, &self.defaults),
            Line::TooLong => Err(Reason::TooLong),
        };
        let content = content.map(|event| event.map_or(Content::Blank, Content::Event));
        Ok(Some(content.map_err(|reason| BadLine { line: number, reason })))
    }
}
