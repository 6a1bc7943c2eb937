//! Reads the values of one input, numbers them, and salvages damaged text.

use std::collections::VecDeque;
use std::io;
use std::ops::Range;

use super::decode::{Bytes, decode};
use super::excerpt::excerpt;
use super::explain::Bad;
use super::form::Form;
use super::options::Options;
use super::place::Position;
use super::splitter::{Splitter, TextPart};
use crate::input::damaged_lines::{After, Salvager, Span, Surroundings};

/// A part of an input. [`Reader::text`] returns the text of a range.
#[derive(Debug)]
pub(crate) enum Item {
    /// A line or a value that should be an event.
    Value(Range<usize>),
    Bad(Bad),
    /// The text of the last [`Item::Bad`] has ended with this line.
    SkippedThrough {
        line: u64,
        may_have_values: bool,
    },
    /// Text without a record, from a salvage. If it is cut, the next such item continues it.
    Unreadable {
        text: Range<usize>,
        is_cut: bool,
    },
}

pub(crate) struct Reader {
    splitter: Splitter,
    layers: Vec<&'static str>,
    salvager: Option<Salvager>,
    returns_rest: bool,
    /// Whether the last item was an [`Item::Bad`] or cut text. The next item of its line has the same position, so
    /// that values have the same numbers with all flags, and after a correction.
    is_unfinished: bool,
    /// Whether the text of the last [`Item::Bad`] comes next.
    is_reported: bool,
    /// A fault and its line. It is held back until its text is searched, because its message must not call a
    /// value lost that the search finds.
    held: Option<(u64, Bad)>,
    follows_open_line: bool,
    /// The items that a search has found, with their lines.
    found: VecDeque<(u64, Item)>,
    /// The position of the last item.
    last: Position,
    /// The text before the next damaged text.
    after: After,
    /// The error that follows the found items.
    failure: Option<io::Error>,
    /// The position of the text that this error has cut. A complete copy of the input has a value there.
    cut_at: Option<Position>,
}

impl Reader {
    /// Recognises the compression and the encoding.
    pub(crate) fn new(input: Bytes, options: Options) -> io::Result<Self> {
        let (text, layers) = decode(input)?;
        Ok(Self {
            splitter: Splitter::new(text, options),
            layers,
            salvager: (options.salvages || options.skips).then(Salvager::default),
            returns_rest: options.salvages,
            is_unfinished: false,
            is_reported: false,
            held: None,
            follows_open_line: false,
            found: VecDeque::new(),
            last: Position { line: 1, value: 0 },
            after: After::Boundary,
            failure: None,
            cut_at: None,
        })
    }

    pub(super) fn has_lines(&self) -> bool {
        self.splitter.form != Form::Indented
    }

    /// Describes the form of the input.
    pub(super) fn form(&self) -> String {
        let form = if self.has_lines() { "JSON Lines" } else { "JSON in any layout" };
        [&self.layers[..], &[form]].concat().join(", ")
    }

    pub(crate) fn text(&self, range: Range<usize>) -> &[u8] {
        self.splitter.window.taken(range)
    }

    /// Returns a position after all returned items, and not after any other.
    pub(super) fn position(&self) -> Position {
        let line = self.found.front().map_or(self.splitter.window.line, |(line, _)| *line);
        self.cut_at.unwrap_or(self.next_in(line))
    }

    /// Whether another item of the last line follows in JSON Lines.
    pub(super) fn has_found_more(&self) -> bool {
        !self.found.is_empty()
    }

    fn next_in(&self, line: u64) -> Position {
        let value = if line != self.last.line {
            1
        } else if self.is_unfinished {
            self.last.value
        } else {
            self.last.value + 1
        };
        Position { line, value }
    }

    /// Returns the next item, or `None` at the end. After an error that is a pause, the next call continues.
    pub(crate) fn next(&mut self) -> io::Result<Option<(Position, Item)>> {
        let Some((line, item)) = self.next_item()? else { return Ok(None) };
        if !matches!(item, Item::SkippedThrough { .. }) {
            self.last = self.next_in(line);
        }
        self.is_unfinished = matches!(item, Item::Bad(_) | Item::Unreadable { is_cut: true, .. });
        self.is_reported = matches!(item, Item::Bad(Bad { has_text: true, .. }));
        if self.failure.is_some() && self.found.is_empty() && matches!(item, Item::Unreadable { .. }) {
            self.cut_at = Some(self.last);
        }
        Ok(Some((self.last, item)))
    }

    fn next_item(&mut self) -> io::Result<Option<(u64, Item)>> {
        loop {
            if let Some(found) = self.found.pop_front() {
                return Ok(Some(found));
            }
            if let Some(error) = self.failure.take() {
                return Err(error);
            }

            let is_in_array = self.splitter.is_in_array();
            let part = match self.splitter.next() {
                Ok(part) => part,
                // Invalid data ends the input for good, so the text before it cannot be read again.
                Err(error) if error.kind() == io::ErrorKind::InvalidData && self.returns_rest => {
                    self.failure = Some(error);
                    TextPart::Damaged { len: self.splitter.window.text().len(), is_cut: false }
                }
                Err(error) => return Err(error),
            };
            let line = self.splitter.line;
            let held = self.held.take();
            if matches!(part, TextPart::End) {
                return Ok(None);
            }

            if let Some(item) = self.handle_part(part, line, is_in_array) {
                return Ok(Some((line, item)));
            }
            if let Some((line, mut bad)) = held {
                bad.has_text = !matches!(self.found.front(), Some((_, Item::Value(_))));
                return Ok(Some((line, Item::Bad(bad))));
            }
        }
    }

    /// Returns the item of a part that begins in `line`. Returns `None` if the part has no item, or if its
    /// items wait in `found` or `held`.
    fn handle_part(&mut self, part: TextPart, line: u64, is_in_array: bool) -> Option<Item> {
        let continues = self.salvager.is_some();
        let searches = self.returns_rest || !self.has_lines();
        let salvager = if searches { self.salvager.as_mut() } else { None };
        match (part, salvager) {
            (TextPart::End, _) => {}
            (TextPart::Line(text), None) if continues => return Some(self.unless_nested(text)),
            (TextPart::Line(text) | TextPart::Value(text), None) => return Some(Item::Value(text)),
            (TextPart::Value(text), Some(salvager)) => {
                let value = self.splitter.window.taken(text.clone());
                if line > self.splitter.doubted_through || !salvager.is_only_nested(value) {
                    salvager.learn(value);
                    return Some(Item::Value(text));
                }
                let nested = Span { range: 0..text.len(), is_record: false };
                self.queue_uncut(text, &[nested]);
            }
            (TextPart::Line(text), Some(salvager)) => {
                let spans = salvager.split_line(self.splitter.window.taken(text.clone()));
                self.queue_uncut(text, &spans);
            }
            // The search shows whether such text has anything but records and NUL bytes.
            (TextPart::Bad(bad), _) if self.returns_rest && bad.is_too_long && !bad.has_remedy => {}
            (TextPart::Bad(bad), Some(_)) if bad.has_text && !self.returns_rest => {
                self.held = Some((line, bad));
                self.is_reported = true;
            }
            (TextPart::Bad(bad), _) => return Some(Item::Bad(bad)),
            (TextPart::Invalid(text), _) if self.returns_rest => {
                return Some(Item::Unreadable { text, is_cut: false });
            }
            (TextPart::Invalid(_), _) => {
                let end = Item::SkippedThrough { line: self.splitter.window.line, may_have_values: false };
                self.found.push_back((line, end));
            }
            (TextPart::Damaged { len, is_cut }, Some(_)) => self.salvage(len, is_cut, is_in_array),
            (TextPart::Damaged { len, is_cut }, None) => {
                let text = self.splitter.window.take(len);
                let last = self.splitter.window.line - u64::from(self.text(text).ends_with(b"\n"));
                if !is_cut {
                    return Some(Item::SkippedThrough { line: last, may_have_values: !self.has_lines() });
                }
            }
        }
        None
    }

    /// Refuses a line that is indented below an unfinished one. Damage at the beginning of indented JSON can make
    /// it look like JSON Lines.
    fn unless_nested(&mut self, text: Range<usize>) -> Item {
        let line = self.splitter.window.taken(text.clone());
        let is_open = matches!(line.trim_ascii_end().last(), Some(b'[' | b'{' | b',' | b':'));
        let follows_open_line = std::mem::replace(&mut self.follows_open_line, is_open);
        if follows_open_line && matches!(line, [b' ' | b'\t', ..]) {
            return Item::Bad(Bad::new(format!("{} is a part of the value before it", excerpt(line, 0))));
        }
        Item::Value(text)
    }

    fn salvage(&mut self, mut len: usize, is_cut: bool, is_in_array: bool) {
        let Some(salvager) = &mut self.salvager else { return };
        let after = if std::mem::take(&mut self.splitter.is_nested) { After::Anything } else { self.after };
        let around = Surroundings { after, is_in_array };
        let mut spans = salvager.search(&self.splitter.window.text()[..len], around);
        // A record may begin before the cut, so the second half of the last piece is searched again.
        if is_cut
            && let Some(last) = spans.last_mut()
            && !last.is_record
        {
            len = last.range.start.max(len / 2).max(1);
            last.range.end = last.range.end.min(len);
        }
        spans.retain(|span| !span.range.is_empty());

        self.after = match spans.last() {
            _ if !is_cut => After::Boundary,
            Some(last) if !last.is_record && last.range.end == len => After::Anything,
            _ => After::Tear,
        };
        self.splitter.line = self.splitter.window.line;
        let text = self.splitter.window.take(len);
        self.queue(text, &spans, is_cut);
    }

    fn queue_uncut(&mut self, text: Range<usize>, spans: &[Span]) {
        let is_cut = false;
        self.queue(text, spans, is_cut);
    }

    fn queue(&mut self, text: Range<usize>, spans: &[Span], is_cut: bool) {
        let mut line = self.splitter.line;
        let mut counted = text.start;
        let mut is_reported = self.is_reported;
        for Span { range, is_record } in spans {
            let range = text.start + range.start..text.start + range.end;
            let first_line =
                line + memchr::memchr_iter(b'\n', self.text(counted..range.start)).count() as u64;
            line = first_line + memchr::memchr_iter(b'\n', self.text(range.clone())).count() as u64;
            counted = range.end;

            let is_cut = is_cut && range.end == text.end;
            if *is_record {
                self.found.push_back((first_line, Item::Value(self.splitter.window.on_one_line(range))));
            } else if self.returns_rest {
                self.found.push_back((first_line, Item::Unreadable { text: range, is_cut }));
            } else {
                if !is_reported {
                    let bad = Bad::new(format!("not a whole value: {}", excerpt(self.text(range), 0)));
                    self.found.push_back((first_line, Item::Bad(bad)));
                }
                if !is_cut {
                    self.found.push_back((line, Item::SkippedThrough { line, may_have_values: true }));
                }
            }
            is_reported = false;
        }
    }
}
