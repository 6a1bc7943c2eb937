//! Finds the whole records in damaged text of a log file. A crash can leave NUL bytes, or half a record with the
//! next record directly after it. Other programs can write their messages between the records.
//!
//! Valid JSON in such text need not be a record: it can be nested in a torn one, or quoted in a message. An object
//! counts as a record only if it cannot be either, or if whole records have had the same member names, and none of
//! their nested objects has.

use std::collections::HashSet;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::ops::Range;

use crate::input::json_text::{MARK, Scan, has_content, is_one_value, scan, string_end};

/// The maximum number of lists of member names to remember, of records and of nested objects.
const SHAPES_MAX: usize = 1 << 16;

/// If a new record begins inside a torn one, the parser fails within this number of bytes, not counting white
/// space. It reads furthest if the torn record ends with `\u`.
const NOTICED_WITHIN: usize = 5;

/// A part of a damaged line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Piece<'a> {
    /// One JSON value.
    Record(&'a str),
    /// Bytes that are not a JSON value, or that may be a part of a larger one.
    Unreadable(&'a [u8]),
}

/// Splits a line into records and unreadable pieces. Drops NUL bytes and white space around them.
#[must_use]
pub fn split(line: &[u8]) -> Vec<Piece<'_>> {
    let piece = |Span { range, is_record }| match std::str::from_utf8(&line[Range::clone(&range)]) {
        Ok(text) if is_record => Piece::Record(text),
        _ => Piece::Unreadable(&line[range]),
    };
    Salvager::default().split_line(line).into_iter().map(piece).collect()
}

/// The place of a piece in its text.
#[derive(Debug)]
pub(crate) struct Span {
    pub(crate) range: Range<usize>,
    pub(crate) is_record: bool,
}

/// The surroundings of damaged text.
#[derive(Clone, Copy)]
pub(crate) struct Surroundings {
    pub(crate) after: After,
    /// Whether commas separate the records.
    pub(crate) is_in_array: bool,
}

/// The text before an object.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum After {
    /// The beginning of a line, or a record.
    Boundary,
    /// NUL bytes, or half a record that cannot continue with an object.
    Tear,
    /// Text in which the object may be nested.
    Anything,
}

/// The type of the value in a line.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum ValueType {
    /// An empty object or array. Those are common in messages.
    Empty,
    Object,
    Array,
    String,
    Other,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct LineKind {
    value_type: ValueType,
    is_indented: bool,
}

/// Finds records, and remembers what the records of an input look like.
#[derive(Default)]
pub(crate) struct Salvager {
    /// The hashes of the member names of records, and of the objects in them.
    records: HashSet<u64>,
    nested: HashSet<u64>,
    /// The kinds of the whole lines so far.
    kinds: HashSet<LineKind>,
    follows_damage: bool,
}

impl Salvager {
    /// Remembers a whole record.
    pub(crate) fn learn(&mut self, value: &[u8]) {
        self.kinds.insert(kind(value));
        let Self { records, nested, .. } = self;
        let own = shape(value, |inner| {
            if nested.len() < SHAPES_MAX || records.contains(&inner) {
                nested.insert(inner);
            }
        });
        // Once `nested` is full, a new shape may also be that of a nested object, so it cannot identify
        // records.
        if nested.len() < SHAPES_MAX && records.len() < SHAPES_MAX {
            records.extend(own);
        }
    }

    /// Splits a line of JSON Lines.
    pub(crate) fn split_line(&mut self, line: &[u8]) -> Vec<Span> {
        let range = trimmed(line, 0..line.len());
        let value = &line[range.clone()];
        // Any value can be a record if it has a line of its own, perhaps after the zeros of a truncated file.
        let is_padded = line.contains(&0);
        let is_whole = is_one_value(value) && std::str::from_utf8(value).is_ok();
        if !is_whole || is_padded && value.starts_with(b"{") {
            // If the records so far were not indented, an indented line is a part of a message.
            let indented_object = LineKind { value_type: ValueType::Object, is_indented: true };
            let begins_line =
                !kind(line).is_indented || self.records.is_empty() || self.kinds.contains(&indented_object);
            let after = if begins_line { After::Boundary } else { After::Anything };
            let spans = self.search(line, Surroundings { after, is_in_array: false });
            self.follows_damage = spans.last().is_none_or(|last| !last.is_record);
            return spans;
        }

        let LineKind { value_type, is_indented } = kind(line);
        let is_record = if is_padded {
            matches!(value_type, ValueType::Array | ValueType::String)
                && self.kinds.contains(&LineKind { value_type, is_indented: false })
        } else {
            // The lines of a message can be valid JSON too.
            let is_usual = self.kinds.contains(&LineKind { value_type, is_indented });
            let is_new = !is_indented && (value_type == ValueType::Object || self.kinds.is_empty());
            let is_plausible = value_type != ValueType::Empty && (is_usual || is_new);
            !self.follows_damage || is_plausible || self.is_known(value)
        };
        if is_record {
            self.learn(if is_padded { value } else { line });
        }
        self.follows_damage = !is_record;
        vec![Span { range, is_record }]
    }

    /// Splits damaged text, which can have several lines.
    pub(crate) fn search(&mut self, text: &[u8], around: Surroundings) -> Vec<Span> {
        let mut records = Vec::new();
        let mut start = 0;
        while let Some(first) = text.get(start..).and_then(|rest| rest.iter().position(|byte| *byte != 0)) {
            start += first;
            let end = memchr::memchr(0, &text[start..]).map_or(text.len(), |len| start + len);
            let after = if start == 0 { around.after } else { After::Tear };
            self.search_between_zeros(&text[..end], start, Surroundings { after, ..around }, &mut records);
            start = end;
        }

        let unreadable = |between| {
            let range = trimmed(text, between);
            let is_separator = around.is_in_array && matches!(text[range.clone()], [b',' | b']']);
            if range.is_empty() || is_separator { None } else { Some(Span { range, is_record: false }) }
        };
        let mut spans = Vec::new();
        let mut unread = 0;
        for record in records {
            spans.extend(unreadable(unread..record.start));
            unread = record.end;
            spans.push(Span { range: record, is_record: true });
        }
        spans.extend(unreadable(unread..text.len()));
        spans
    }

    fn search_between_zeros(
        &mut self,
        text: &[u8],
        mut at: usize,
        around: Surroundings,
        records: &mut Vec<Range<usize>>,
    ) {
        let Surroundings { mut after, is_in_array } = around;
        while let Some(skipped) = memchr::memchr(b'{', &text[at..]) {
            let start = at + skipped;
            let between = &text[trimmed(text, at..start)];
            if !(between.is_empty() || is_in_array && between == b",") {
                after = After::Anything;
            }

            let scanned = scan(&text[start..]);
            if let Scan::Whole(len) = scanned {
                at = start + len;
                let is_quoted = after == After::Anything && is_after_words(&text[..start]);
                let is_record = !is_quoted && self.take(&text[start..at], after, &text[at..], is_in_array);
                if is_record {
                    records.push(start..at);
                    after = After::Boundary;
                } else {
                    after = After::Anything;
                }
                continue;
            }

            let stop = if let Scan::Invalid(stop, _) = scanned { Some(start + stop) } else { None };
            let next = stop.and_then(|stop| stopping_brace(text, start + 1..stop + 1));
            let end = next.or(stop).unwrap_or(text.len()).max(start + 1);
            // A record after `"name":` looks like the value of that member.
            if let Some(last) = last_object(text, start + 1..end)
                && self.take(&text[last.clone()], After::Anything, &text[last.end..], is_in_array)
            {
                records.push(last);
            }
            at = end;
            after = if next.is_some() { After::Tear } else { After::Anything };
        }
    }

    /// Decides whether a valid object is a record. `rest` is the text after it.
    fn take(&mut self, object: &[u8], after: After, rest: &[u8], is_in_array: bool) -> bool {
        let next = rest.trim_ascii_start();
        let next = match next {
            [b',' | b']', next @ ..] if is_in_array => next.trim_ascii_start(),
            [b',', next @ ..] if after == After::Boundary && next.trim_ascii().is_empty() => b"",
            next => next,
        };
        // A nested object is followed by more of its record, and a quoted one by more of its sentence.
        let ends_line = rest.iter().take_while(|byte| byte.is_ascii_whitespace()).any(|byte| *byte == b'\n');
        let ends_well = match next {
            [] | [b'{', ..] => true,
            [b',' | b']' | b'}' | b'"', ..] => false,
            _ => ends_line || !rest.starts_with(b" "),
        };
        let is_member =
            matches!(next.strip_prefix(b",").unwrap_or(next).trim_ascii_start(), [b'"' | b'}', ..]);

        let is_record = has_content(object)
            && std::str::from_utf8(object).is_ok()
            && match after {
                After::Anything => ends_well && self.is_known(object),
                _ if !ends_well => !is_member && self.is_known(object),
                // The elements of a nested array have the same separators as the records.
                After::Tear if is_in_array && !self.records.is_empty() => self.is_known(object),
                After::Tear => !self.is_only_nested(object),
                After::Boundary => true,
            };
        if is_record {
            self.learn(object);
        }
        is_record
    }

    fn is_known(&self, value: &[u8]) -> bool {
        shape(value, |_| {}).is_some_and(|own| self.records.contains(&own) && !self.nested.contains(&own))
    }

    pub(crate) fn is_only_nested(&self, value: &[u8]) -> bool {
        shape(value, |_| {}).is_some_and(|own| !self.records.contains(&own) && self.nested.contains(&own))
    }
}

fn kind(line: &[u8]) -> LineKind {
    let value = &line[trimmed(line, 0..line.len())];
    let value_type = match value.first() {
        Some(b'{' | b'[') if !has_content(value) => ValueType::Empty,
        Some(b'{') => ValueType::Object,
        Some(b'[') => ValueType::Array,
        Some(b'"') => ValueType::String,
        _ => ValueType::Other,
    };
    LineKind { value_type, is_indented: line.first().is_some_and(u8::is_ascii_whitespace) }
}

/// Returns the hash of the member names if a valid value is an object. Passes those of its objects to `nested`.
fn shape(value: &[u8], mut nested: impl FnMut(u64)) -> Option<u64> {
    let mut open = Vec::<u64>::new();
    let mut name = 0..0;
    let mut at = 0;
    let is_object = value.trim_ascii_start().starts_with(b"{");
    while let Some(byte) = value.get(at) {
        at += 1;
        match byte {
            b'"' => {
                name = at..string_end(value, at - 1);
                at = name.end;
            }
            b':' => {
                let names = open.last_mut()?;
                let mut hasher = DefaultHasher::new();
                (*names, &value[name.clone()]).hash(&mut hasher);
                *names = hasher.finish();
            }
            b'{' => open.push(0),
            b'}' if is_object && open.len() == 1 => return open.pop(),
            b'}' => nested(open.pop()?),
            _ => {}
        }
    }
    None
}

/// Removes NUL bytes, white space and byte order marks from both ends of a range.
fn trimmed(text: &[u8], Range { mut start, mut end }: Range<usize>) -> Range<usize> {
    let is_padding = |byte: &u8| *byte == 0 || byte.is_ascii_whitespace();
    loop {
        start += text[start..end].iter().take_while(|byte| is_padding(byte)).count();
        if !text[start..end].starts_with(MARK) {
            break;
        }
        start += MARK.len();
    }
    end -= text[start..end].iter().rev().take_while(|byte| is_padding(byte)).count();
    start..end
}

/// Whether an object after this text is a part of a sentence, or the value of a member.
fn is_after_words(text: &[u8]) -> bool {
    let spaces = text.iter().rev().take_while(|byte| matches!(byte, b' ' | b'\t')).count();
    match text[..text.len() - spaces].last() {
        None | Some(b'\n' | b',') => false,
        Some(last) => spaces > 0 || b":=('\"`".contains(last),
    }
}

/// Returns the brace of the object that has stopped the parser at the end of the range, if there is one.
fn stopping_brace(text: &[u8], range: Range<usize>) -> Option<usize> {
    let is_token = |at: &usize| !text[*at].is_ascii_whitespace();
    let indented = (range.end - 1..text.len()).find(is_token).filter(|at| *at >= range.start);
    let mut near = indented.into_iter().chain(range.rev().filter(is_token).take(NOTICED_WITHIN));
    near.find(|at| text[*at] == b'{' && !text[at + 1..].trim_ascii_start().starts_with(b"}"))
}

/// Returns the object with which a range ends. The range is a part of unfinished, but valid JSON.
fn last_object(text: &[u8], range: Range<usize>) -> Option<Range<usize>> {
    let part = text[range.clone()].trim_ascii_end();
    let part = part.strip_suffix(b",").unwrap_or(part).trim_ascii_end();
    if !part.ends_with(b"}") {
        return None;
    }

    let mut depth = 0_usize;
    let mut is_in_string = false;
    for (at, byte) in part.iter().enumerate().rev() {
        let is_escaped = || part[..at].iter().rev().take_while(|byte| **byte == b'\\').count() % 2 == 1;
        match byte {
            b'"' if !is_escaped() => is_in_string = !is_in_string,
            b'}' if !is_in_string => depth += 1,
            b'{' if !is_in_string && depth > 1 => depth -= 1,
            b'{' if !is_in_string => {
                return is_one_value(&part[at..]).then(|| range.start + at..range.start + part.len());
            }
            _ => {}
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_record_of_a_damaged_line_is_found() {
        use Piece::{Record, Unreadable};
        let cases: [(&[u8], &[Piece<'_>]); 11] = [
            (br#"{"a":1}"#, &[Record(r#"{"a":1}"#)]),
            (br#"{"a":1}{"a":2} "#, &[Record(r#"{"a":1}"#), Record(r#"{"a":2}"#)]),
            (b"\0\0\0{\"a\":1}\0", &[Record(r#"{"a":1}"#)]),
            (b"\0\0 \0", &[]),
            // Half a record with a complete object in it.
            (
                br#"{"a":1,"b":{"c":2},"d{"a":3}"#,
                &[Unreadable(br#"{"a":1,"b":{"c":2},"d"#), Record(r#"{"a":3}"#)],
            ),
            (br#"{"a":1}{"b":2}"#, &[Record(r#"{"a":1}"#), Record(r#"{"b":2}"#)]),
            (b"{\"a\":\"\xc3{\"b\":1}", &[Unreadable(b"{\"a\":\"\xc3"), Record(r#"{"b":1}"#)]),
            (br#"{"a":1}Killed"#, &[Record(r#"{"a":1}"#), Unreadable(b"Killed")]),
            (b"\"half", &[Unreadable(b"\"half")]),
            (b"{\"a\":\xff}", &[Unreadable(b"{\"a\":\xff}")]),
            ("\u{feff}{}".as_bytes(), &[Record("{}")]),
        ];
        for (line, pieces) in cases {
            assert_eq!(split(line), pieces, "{}", String::from_utf8_lossy(line));
        }
    }

    /// Returns the records of lines that follow a whole record.
    fn records_after(first: &str, lines: &str) -> Vec<String> {
        let mut salvager = Salvager::default();
        salvager.split_line(first.as_bytes());
        let mut records = |line: &str| -> Vec<String> {
            let spans = salvager.split_line(line.as_bytes()).into_iter();
            spans.filter(|span| span.is_record).map(|span| line[span.range].into()).collect()
        };
        lines.lines().flat_map(&mut records).collect()
    }

    #[test]
    fn valid_json_in_a_torn_record_or_a_message_is_not_a_record() {
        for lines in [
            r#"{"id":2,"user":{"id":77}"#,
            r#"{"id":2,"user":{"id":77},"tot"#,
            r#"{"id":2,"items":[{"id":5},{"id":6}"#,
            "\0\0{\"id\":77},\"total\":3}",
            "{\"id\":2,\"total\":\0\x003\0",
            "\0\x0077",
            r#"could not send {"id":1,"user":{"id":7}}"#,
            r#"{"retry":3} is not a function"#,
            "Error: body:\n{\n  \"items\": [\n    {\"sku\":1},\n    {\"sku\":2}\n  ]\n}",
            "TypeError: bad options {} at start\n{}\n404\n\"text\"\n    {\"x\":1}\n[1]",
        ] {
            assert_eq!(records_after(r#"{"id":1,"user":{"id":7}}"#, lines), [""; 0], "{lines}");
        }
    }

    #[test]
    fn an_object_in_the_place_of_a_value_is_a_record_only_with_the_names_of_one() {
        let line = r#"{"id":2,"parent":{"id":3,"parent":null}"#;
        assert_eq!(records_after(r#"{"id":1,"parent":0}"#, line), [r#"{"id":3,"parent":null}"#]);
        for first in ["", r#"{"id":1}"#, r#"{"id":1,"parent":{"id":0,"parent":null}}"#] {
            assert_eq!(records_after(first, line), [""; 0], "{first}");
        }
        assert_eq!(records_after("1", "bad\n2\n[3]"), ["2", "[3]"]);
    }

    #[test]
    fn the_search_in_a_long_line_without_records_ends_soon() {
        for part in [r#"{"a":["#, r#"{"a"#, "{ ", r#"{"\\"#] {
            let line = part.repeat(50_000);
            assert_eq!(split(line.as_bytes()), [Piece::Unreadable(line.trim_end().as_bytes())]);
        }
    }
}
