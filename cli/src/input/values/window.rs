//! Holds the text of an input from the beginning of the current value on.

use std::io;
use std::ops::Range;

use super::decode::{Bytes, is_pause};
use crate::input::json_text::compact;

const READ_BYTES: usize = 64 << 10;

/// The text that was read and not yet taken. After a pause, the caller repeats its step from the same text.
pub(super) struct Window {
    input: Bytes,
    bytes: Vec<u8>,
    unread: Range<usize>,
    /// The number of the line in which the text begins.
    pub(super) line: u64,
    pub(super) has_ended: bool,
    /// Whether the last read has failed, so that a repeated step would find nothing new.
    pub(super) is_stalled: bool,
    /// The error that follows the text.
    failure: Option<io::Error>,
}

impl Window {
    pub(super) fn new(input: Bytes) -> Self {
        Self {
            input,
            bytes: Vec::new(),
            unread: 0..0,
            line: 1,
            has_ended: false,
            is_stalled: false,
            failure: None,
        }
    }

    pub(super) fn text(&self) -> &[u8] {
        self.taken(self.unread.clone())
    }

    /// Returns text that [`take`](Self::take) has removed. It stays until the next read.
    pub(super) fn taken(&self, range: Range<usize>) -> &[u8] {
        &self.bytes[range]
    }

    /// Removes text from the beginning.
    pub(super) fn take(&mut self, len: usize) -> Range<usize> {
        self.line += memchr::memchr_iter(b'\n', &self.text()[..len]).count() as u64;
        self.take_in_line(len)
    }

    /// Works like [`take`](Self::take) for text without a line feed, which is faster.
    pub(super) fn take_in_line(&mut self, len: usize) -> Range<usize> {
        assert!(len <= self.unread.len(), "only text that was read is taken");
        self.unread.start += len;
        self.unread.start - len..self.unread.start
    }

    /// Puts a taken JSON value on one line, unless it has only one.
    pub(super) fn on_one_line(&mut self, value: Range<usize>) -> Range<usize> {
        let text = &mut self.bytes[value.clone()];
        if memchr::memchr2(b'\n', b'\r', text).is_none() {
            return value;
        }
        value.start..value.start + compact(text)
    }

    /// Reads once. Returns false at the end of the input.
    pub(super) fn read(&mut self) -> io::Result<bool> {
        if self.has_ended {
            return Ok(false);
        }
        if self.unread.start > 0 {
            self.bytes.copy_within(self.unread.clone(), 0);
            self.unread = 0..self.unread.len();
        }
        let end = self.unread.end;
        if self.bytes.len() < end + READ_BYTES {
            self.bytes.reserve_exact(end + READ_BYTES - self.bytes.len());
            self.bytes.resize(end + READ_BYTES, 0);
        }

        self.is_stalled = true;
        if let Some(error) = self.failure.take() {
            return Err(error);
        }
        let read = self.input.read(&mut self.bytes[end..end + READ_BYTES])?;
        self.unread.end = end + read;
        self.has_ended = read == 0;
        self.is_stalled = false;
        Ok(read > 0)
    }

    /// Reads until the text is twice as long or longer than `max`, unless the input pauses. So a caller that
    /// searches the whole text again after each call needs only linear time.
    pub(super) fn double(&mut self, max: usize) -> io::Result<()> {
        let wanted = max.min(2 * self.unread.len());
        let mut has_more = self.read()?;
        while has_more && self.unread.len() <= wanted {
            match self.read() {
                Ok(has_read) => has_more = has_read,
                Err(error) => {
                    // The caller first gets the new text. The next read returns the error.
                    self.failure = if is_pause(&error) { None } else { Some(error) };
                    self.is_stalled = false;
                    break;
                }
            }
        }
        Ok(())
    }

    /// Returns the end of the line that contains the offset `from`, without the line feed. `None` if that is after
    /// the offset `max`.
    pub(super) fn line_end(&mut self, mut from: usize, max: usize) -> io::Result<Option<usize>> {
        loop {
            let text = self.text();
            let allowed = text.get(from..text.len().min(max + 1)).unwrap_or_default();
            if let Some(feed) = memchr::memchr(b'\n', allowed) {
                return Ok(Some(from + feed));
            }
            from = text.len();
            if from > max {
                return Ok(None);
            }
            if !self.read()? {
                return Ok(Some(from));
            }
        }
    }
}
