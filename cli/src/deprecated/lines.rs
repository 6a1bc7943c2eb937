//! Splits untrusted input into lines, and limits the memory that a line can take.

use std::io::{BufRead, ErrorKind};

/// One line, without its line feed and the carriage return before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[deprecated = "no command reads its input this way"]
pub enum Line<'a> {
    /// The bytes of a complete line.
    Whole(&'a [u8]),
    /// A line that is longer than the limit. The next call skips the rest of it.
    TooLong,
}

/// Splits an input into lines.
#[derive(Debug)]
#[deprecated = "no command reads its input this way"]
pub struct Lines<R> {
    input: R,
    line: Vec<u8>,
    bytes_max: usize,
    number: u64,
    /// Whether the input still contains the rest of a line that was too long.
    skip_rest: bool,
}

impl<R: BufRead> Lines<R> {
    /// Creates a reader of lines. Lines longer than `bytes_max` bytes are [`Line::TooLong`].
    #[must_use]
    pub const fn new(input: R, bytes_max: usize) -> Self {
        Self { input, line: Vec::new(), bytes_max, number: 0, skip_rest: false }
    }

    /// The number of the last line that was returned, starting with 1.
    #[must_use]
    pub const fn number(&self) -> u64 {
        self.number
    }

    /// Returns the next line, or `None` at the end of the input. The last line needs no line feed.
    ///
    /// # Errors
    /// Returns an error if the input cannot be read.
    pub fn next_line(&mut self) -> std::io::Result<Option<Line<'_>>> {
        if std::mem::take(&mut self.skip_rest) {
            self.input.skip_until(b'\n')?;
        }
        self.line.clear();
        // The longest valid line can end with a carriage return, which is one more byte.
        let buffered_max = self.bytes_max + 1;
        loop {
            let available = match self.input.fill_buf() {
                Err(error) if error.kind() == ErrorKind::Interrupted => continue,
                available => available?,
            };
            if available.is_empty() {
                break;
            }
            let feed = available.iter().position(|byte| *byte == b'\n');
            let piece = available.get(..feed.unwrap_or(available.len())).unwrap_or(available);
            if self.line.len() + piece.len() > buffered_max {
                self.number += 1;
                self.skip_rest = true;
                return Ok(Some(Line::TooLong));
            }
            grow(&mut self.line, piece.len(), buffered_max);
            self.line.extend_from_slice(piece);
            let used = piece.len() + usize::from(feed.is_some());
            self.input.consume(used);
            if feed.is_some() {
                self.number += 1;
                return Ok(Some(self.finish()));
            }
        }
        if self.line.is_empty() {
            return Ok(None);
        }
        self.number += 1;
        Ok(Some(self.finish()))
    }

    fn finish(&self) -> Line<'_> {
        let line = self.line.strip_suffix(b"\r").unwrap_or(&self.line);
        if line.len() > self.bytes_max { Line::TooLong } else { Line::Whole(line) }
    }
}

/// Grows the capacity by doubling, as a vector does, but not beyond `max`.
fn grow(line: &mut Vec<u8>, more: usize, max: usize) {
    let needed = line.len() + more;
    if needed > line.capacity() {
        let capacity = line.capacity().saturating_mul(2).clamp(needed, max.max(needed));
        line.reserve_exact(capacity - line.len());
    }
}

#[cfg(test)]
mod tests {
    use std::io::BufReader;

    use super::*;

    fn all(input: &[u8], bytes_max: usize) -> Vec<(u64, Option<Vec<u8>>)> {
        // A tiny buffer, so that lines span several reads.
        let mut lines = Lines::new(BufReader::with_capacity(3, input), bytes_max);
        let mut found = Vec::new();
        while let Some(line) = lines.next_line().unwrap() {
            let bytes = match line {
                Line::Whole(bytes) => Some(bytes.to_vec()),
                Line::TooLong => None,
            };
            found.push((lines.number(), bytes));
        }
        found
    }

    #[test]
    fn only_the_line_ending_is_removed() {
        let some = |text: &[u8]| Some(text.to_vec());
        assert_eq!(
            all(b"one\r\n\n two \r\r\n\xff\0last", 10),
            [(1, some(b"one")), (2, some(b"")), (3, some(b" two \r")), (4, some(b"\xff\0last"))]
        );
        assert_eq!(all(b"", 10), []);
        assert_eq!(all(b"a\n", 10), [(1, some(b"a"))]);
    }

    #[test]
    fn a_line_over_the_limit_is_skipped_and_not_buffered() {
        let some = |text: &[u8]| Some(text.to_vec());
        assert_eq!(
            all(b"12345\n123456\n12345\r\n123456\r\nabcdefghijklmn\nx", 5),
            [(1, some(b"12345")), (2, None), (3, some(b"12345")), (4, None), (5, None), (6, some(b"x"))]
        );
        let long = vec![b'x'; 10_000];
        let mut lines = Lines::new(BufReader::new(&*long), 100);
        assert_eq!(lines.next_line().unwrap(), Some(Line::TooLong));
        assert!(lines.line.capacity() <= 101, "{}", lines.line.capacity());
        assert_eq!(lines.next_line().unwrap(), None);
    }
}
