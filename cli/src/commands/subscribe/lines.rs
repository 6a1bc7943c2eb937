//! Gathers the lines of events, so that they share their writes.

use std::borrow::Cow;
use std::io::Write as _;

use memchr::{memchr, memchr2, memrchr};

use super::DeliveryLine;
use crate::outcome::{Failure, problem};
use crate::output::terminal::stdout;

/// Lines are written once they have this many bytes.
const GATHERED_BYTES_MAX: usize = 32 << 10;
/// An empty pipe takes this many bytes without blocking. On Linux, no signal and no other writer divides them.
const PIPE_BYTES_MIN: usize = 4 << 10;

/// Lines that are not written yet.
#[derive(Default)]
pub(super) struct Lines {
    bytes: Vec<u8>,
    pub(super) events: u32,
    pub(super) last: Option<u64>,
}

impl Lines {
    /// Adds the line of an event, whose `data` is a CloudEvent in JSON.
    pub(super) fn push(&mut self, sequence: u64, data: &str) -> Result<(), Failure> {
        // JSON allows line breaks only between tokens, where a space means the same.
        let data = match memchr2(b'\n', b'\r', data.as_bytes()) {
            Some(_) => data.replace(['\n', '\r'], " ").into(),
            None => Cow::from(data),
        };
        let event = serde_json::from_str(&data)
            .map_err(|error| problem!("event {sequence}: the data is not valid JSON: {error}"))?;
        serde_json::to_writer(&mut self.bytes, &DeliveryLine::Event { sequence, event })?;
        self.bytes.push(b'\n');
        self.events += 1;
        self.last = Some(sequence);
        Ok(())
    }

    pub(super) const fn is_full(&self) -> bool {
        self.bytes.len() >= GATHERED_BYTES_MAX
    }

    pub(super) const fn fits_empty_pipe(&self) -> bool {
        self.bytes.len() <= PIPE_BYTES_MIN
    }

    /// Writes the lines to standard output.
    pub(super) fn print(self) -> Result<(), Failure> {
        let mut out = stdout();
        let mut rest = self.bytes.as_slice();
        while let Some(end) = end_of_write(rest) {
            let (whole_lines, later) = rest.split_at(end + 1);
            out.write_all(whole_lines)?;
            rest = later;
        }
        Ok(out.flush()?)
    }
}

/// Returns the last line feed of the next write, which has as many lines as a pipe keeps together, or one longer line.
fn end_of_write(lines: &[u8]) -> Option<usize> {
    let together = lines.get(..PIPE_BYTES_MIN).unwrap_or(lines);
    memrchr(b'\n', together).or_else(|| memchr(b'\n', lines))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_ends_with_a_line_and_only_a_long_line_exceeds_the_size_of_a_pipe() {
        let lines = |len: usize| ("x".repeat(len - 1) + "\n").repeat(9).into_bytes();
        assert_eq!(end_of_write(&lines(10)), Some(89));
        assert_eq!(end_of_write(&lines(1_000)), Some(3_999));
        assert_eq!(end_of_write(&lines(5_000)), Some(4_999));
        assert_eq!(end_of_write(b""), None);
    }
}
