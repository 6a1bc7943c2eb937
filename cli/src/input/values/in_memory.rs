//! Reads an input from memory, for tests and the fuzzer.

use std::io::{self, Cursor, ErrorKind, Read};

use super::decode::is_pause;
use super::options::Options;
use super::reader::{Item, Reader};

/// A part of an input.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Parsed {
    /// A line or a value, with the number of its first line.
    Value(u64, Vec<u8>),
    /// The first line of invalid text.
    Bad(u64),
    /// Text for the salvage file.
    Unreadable(Vec<u8>),
    /// The reason why the input cannot be read further.
    Failure(String),
}

/// Returns short pieces, and pauses before each one.
struct Slow {
    input: Cursor<Vec<u8>>,
    piece_bytes: usize,
    has_paused: bool,
}

impl Read for Slow {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.has_paused = !self.has_paused;
        if self.has_paused {
            return Err(ErrorKind::WouldBlock.into());
        }
        let len = buffer.len().min(self.piece_bytes);
        self.input.read(&mut buffer[..len])
    }
}

/// Reads an input that arrives in pieces of `piece_bytes`, with a limit of `bytes_max` for each value.
#[must_use]
pub fn read(
    input: &[u8],
    piece_bytes: usize,
    bytes_max: usize,
    [splits_arrays, salvages]: [bool; 2],
) -> Vec<Parsed> {
    let input = Box::new(Slow { input: Cursor::new(input.into()), piece_bytes, has_paused: false });
    let mut reader = match Reader::new(input, Options { bytes_max, splits_arrays, salvages, skips: true }) {
        Ok(reader) => reader,
        Err(error) => return vec![Parsed::Failure(error.to_string())],
    };
    let mut found = Vec::new();
    loop {
        match reader.next() {
            Ok(Some((at, Item::Value(text)))) => found.push(Parsed::Value(at.line, reader.text(text).into())),
            Ok(Some((at, Item::Bad(_)))) => found.push(Parsed::Bad(at.line)),
            Ok(Some((_, Item::Unreadable { text, .. }))) => {
                found.push(Parsed::Unreadable(reader.text(text).into()));
            }
            Ok(Some((_, Item::SkippedThrough { .. }))) => {}
            Ok(None) => return found,
            Err(error) if is_pause(&error) => {}
            Err(error) => return [found, vec![Parsed::Failure(error.to_string())]].concat(),
        }
    }
}
