//! Splits the text of an input into JSON values.

use std::io;
use std::ops::Range;

use super::decode::Bytes;
use super::explain::{Bad, excerpt};
use super::form::{Form, recognise};
use super::window::Window;
use crate::input::json_text::{MARK, Scan, scan};

/// The next part of an input. Ranges refer to [`Window::taken`].
#[derive(Debug)]
pub(super) enum Part {
    /// A line of JSON Lines. It is not checked yet.
    Line(Range<usize>),
    /// Valid JSON, on one line.
    Value(Range<usize>),
    /// Invalid or too long text begins here. It follows as [`Part::Damaged`], unless only a separator is wrong.
    Bad(Bad),
    /// The window begins with this number of bytes of damaged text. The caller takes them. If the text is cut, more
    /// follows, and the caller may take fewer.
    Damaged {
        len: usize,
        is_cut: bool,
    },
    End,
}

/// The token that an open array needs next.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Needed {
    ElementOrEnd,
    CommaOrEnd,
    Element,
}

pub(super) struct Splitter {
    pub(super) window: Window,
    pub(super) form: Form,
    bytes_max: usize,
    splits_arrays: bool,
    array: Option<Needed>,
    /// The line in which the last part begins.
    pub(super) line: u64,
    /// The number of spaces before the window, and whether the line has nothing else before it.
    spaces: (usize, bool),
    /// The indentation of the values, if they begin their lines. The next one is found by it after damaged text.
    indent: Option<usize>,
    /// Whether members are not indented, so that a nested object can look like the next value.
    is_flat: bool,
    is_in_damage: bool,
}

impl Splitter {
    pub(super) fn new(input: Bytes, bytes_max: usize, splits_arrays: bool) -> Self {
        Self {
            window: Window::new(input),
            form: if splits_arrays { Form::Indented } else { Form::Unknown },
            bytes_max,
            splits_arrays,
            array: None,
            line: 1,
            spaces: (0, true),
            indent: None,
            is_flat: false,
            is_in_damage: false,
        }
    }

    pub(super) fn is_in_array(&self) -> bool {
        self.array.is_some()
    }

    /// Returns the next part. After an error that is a pause, the next call continues.
    pub(super) fn next(&mut self) -> io::Result<Part> {
        if self.window.is_stalled {
            self.window.read()?;
        }
        loop {
            self.line = self.window.line;
            let part = match self.form {
                _ if self.is_in_damage => Some(self.damaged()?),
                Form::Indented => self.token()?,
                Form::Unknown | Form::Lines => self.next_line()?,
            };
            if let Some(part) = part {
                return Ok(part);
            }
        }
    }

    /// Returns `None` for a blank line, or if the form turns out to be another one.
    fn next_line(&mut self) -> io::Result<Option<Part>> {
        // A valid line can also have a mark and a carriage return.
        let max = self.bytes_max + MARK.len() + 1;
        let Some(end) = self.window.line_end(0, max)? else { return Ok(Some(self.too_long())) };
        // Joined files have a mark in the middle.
        if self.window.text().starts_with(MARK) {
            self.window.take_in_line(MARK.len());
            return Ok(None);
        }
        if self.form == Form::Unknown {
            self.form = recognise(&mut self.window, end, max)?;
        }
        let text = self.window.text();
        let line = text[..end].strip_suffix(b"\r").unwrap_or(&text[..end]);
        let (len, is_blank, has_feed) = (line.len(), line.trim_ascii_start().is_empty(), end < text.len());
        match self.form {
            Form::Indented => return Ok(None),
            _ if text.is_empty() => return Ok(Some(Part::End)),
            _ if len > self.bytes_max => return Ok(Some(self.too_long())),
            _ => {}
        }
        let start = self.window.take_in_line(end + usize::from(has_feed)).start;
        self.window.line += 1;
        Ok((!is_blank).then_some(Part::Line(start..start + len)))
    }

    /// Handles the next token of indented JSON. Returns `None` for white space and for the tokens of an array.
    fn token(&mut self) -> io::Result<Option<Part>> {
        while matches!(self.window.text(), [] | [0xef] | [0xef, 0xbb]) && self.window.read()? {}
        let text = self.window.text();
        let Some(&byte) = text.first() else {
            let open =
                self.array.take().map(|_| Bad::new("the input ends inside an array; it may be incomplete"));
            return Ok(Some(open.map_or(Part::End, Part::Bad)));
        };
        if text.starts_with(MARK) || b" \t\r\n".contains(&byte) {
            return Ok(self.skip_space());
        }
        self.array = match (self.array, byte) {
            (Some(Needed::ElementOrEnd | Needed::CommaOrEnd), b']') => None,
            (Some(Needed::CommaOrEnd), b',') => Some(Needed::Element),
            (Some(Needed::Element), b']') => {
                return Ok(Some(self.wrong_separator("a comma precedes the end of the array")));
            }
            (Some(Needed::CommaOrEnd), b'{') if self.spaces.1 && Some(self.spaces.0) == self.indent => {
                return Ok(Some(self.wrong_separator("a comma is missing before this line")));
            }
            (Some(Needed::CommaOrEnd), _) => return Ok(Some(self.invalid(0, "expected `,` or `]`"))),
            (None, b'[') => {
                if !self.splits_arrays {
                    let Some(end) = self.window.line_end(0, self.bytes_max)? else {
                        return Ok(Some(self.too_long()));
                    };
                    if scan(&self.window.text()[..end]) != Scan::Unfinished {
                        return self.value().map(Some);
                    }
                }
                Some(Needed::ElementOrEnd)
            }
            _ => return self.value().map(Some),
        };
        self.indent = self.indent.filter(|_| byte == b',');
        self.window.take_in_line(1);
        self.spaces = (0, false);
        Ok(None)
    }

    fn skip_space(&mut self) -> Option<Part> {
        let text = self.window.text();
        let mut len = if text.starts_with(MARK) { MARK.len() } else { 0 };
        for byte in text[len..].iter().take_while(|byte| b" \t\r\n".contains(byte)) {
            self.spaces = if *byte == b'\n' { (0, true) } else { (self.spaces.0 + 1, self.spaces.1) };
            len += 1;
        }
        self.window.take(len);
        (self.spaces.0 > self.bytes_max).then(|| self.too_long())
    }

    fn value(&mut self) -> io::Result<Part> {
        if self.spaces.1 {
            self.indent.get_or_insert(self.spaces.0);
        }
        let len = loop {
            let (text, has_ended) = (self.window.text(), self.window.has_ended);
            match scan(text) {
                Scan::Whole(len) if len > self.bytes_max => return Ok(self.too_long()),
                Scan::Whole(len) if matches!(text[0], b'{' | b'[') => break len,
                // A number may continue, or be the first word of a text.
                Scan::Whole(len) => match text[len..].iter().position(|byte| !b" \t\r".contains(byte)) {
                    Some(next) if self.array.is_some() || text[len + next] == b'\n' => break len,
                    Some(next) => return Ok(self.invalid(len + next, "trailing characters")),
                    None if has_ended && (self.array.is_none() || text[0] == b'"') => break len,
                    None => {}
                },
                Scan::Invalid(at, cause) => return Ok(self.invalid(at, &cause)),
                Scan::Unfinished => {}
            }
            if text.len() > self.bytes_max {
                return Ok(self.too_long());
            }
            if has_ended {
                return Ok(self.invalid(text.trim_ascii_end().len(), "the input ends inside the value"));
            }
            self.window.double(self.bytes_max)?;
        };
        self.notice_flat(len);
        (self.array, self.spaces) = (self.array.and(Some(Needed::CommaOrEnd)), (0, false));
        let value = self.window.take(len);
        Ok(Part::Value(self.window.on_one_line(value)))
    }

    /// Checks whether the second line of the value in the first `len` bytes is a member without indentation.
    fn notice_flat(&mut self, len: usize) {
        let value = &self.window.text()[..len];
        let Some(feed) = memchr::memchr(b'\n', value) else { return };
        let (indent, byte) = first_token(&value[feed + 1..]);
        self.is_flat |= byte == Some(b'"') && indent <= self.indent.unwrap_or(0);
    }

    fn wrong_separator(&mut self, cause: &str) -> Part {
        self.array = Some(Needed::ElementOrEnd);
        Part::Bad(Bad::new(cause))
    }

    fn invalid(&mut self, at: usize, cause: &str) -> Part {
        let text = self.window.text();
        let line = self.line + memchr::memchr_iter(b'\n', &text[..at]).count() as u64;
        let start = memchr::memrchr(b'\n', &text[..at]).map_or(0, |feed| feed + 1);
        let end = memchr::memchr(b'\n', &text[at..]).map_or(text.len(), |feed| at + feed);
        let shown = excerpt(&text[start..end], at - start);
        self.is_in_damage = true;
        Part::Bad(Bad::new(format!("not valid JSON: {cause} in line {line}, at {shown}")))
    }

    fn too_long(&mut self) -> Part {
        let is_array = self.array.is_none() && self.window.text().trim_ascii_start().starts_with(b"[");
        self.is_in_damage = true;
        Part::Bad(Bad::too_long(self.bytes_max, is_array))
    }

    /// Finds the end of damaged text: the end of its line, or the next line that begins an indented value.
    fn damaged(&mut self) -> io::Result<Part> {
        let mut from = 0;
        let len = loop {
            let Some(end) = self.window.line_end(from, self.bytes_max)? else {
                return Ok(Part::Damaged { len: self.bytes_max, is_cut: true });
            };
            if end == self.window.text().len() {
                self.array = None;
                break end;
            }
            let is_first_line = from == 0;
            from = end + 1;
            if self.form != Form::Indented {
                break from;
            }
            let Some(next) = self.window.line_end(from, self.bytes_max)? else {
                // The next line may be valid, so the damaged text before it goes first.
                match end {
                    0 => break from,
                    len => return Ok(Part::Damaged { len, is_cut: true }),
                }
            };
            if is_first_line {
                self.notice_flat(next);
            }
            match first_token(&self.window.text()[from..next]) {
                _ if self.is_flat => {}
                (indent, Some(b'{')) if Some(indent) == self.indent => break from,
                (0, Some(b']')) if self.array.is_some() => break from,
                // A message can begin with a bracket too.
                (0, Some(b'['))
                    if self.indent.is_none() || self.window.text()[from..next].trim_ascii() == b"[" =>
                {
                    self.array = None;
                    break from;
                }
                _ => {}
            }
        };
        (self.is_in_damage, self.spaces) = (false, (0, true));
        self.array = self.array.and(Some(Needed::ElementOrEnd));
        Ok(Part::Damaged { len, is_cut: false })
    }
}

/// Returns the indentation of a line, and its first other byte.
fn first_token(line: &[u8]) -> (usize, Option<u8>) {
    let indent = line.iter().take_while(|byte| matches!(byte, b' ' | b'\t')).count();
    (indent, line.get(indent).copied())
}
