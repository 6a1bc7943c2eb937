//! Splits a JSON object into its members, and checks all of its syntax (RFC 8259). Nothing here is recursive, so
//! no nesting overflows the stack.

mod digest;

use alloc::borrow::Cow;
use alloc::string::String;
use alloc::vec::Vec;
use core::char::{DecodeUtf16, REPLACEMENT_CHARACTER, decode_utf16};
use core::iter::from_fn;

pub(crate) use digest::is_same_value;

/// The text of one valid JSON value, without whitespace around it.
#[derive(Clone, Copy)]
pub(crate) struct Value<'a>(&'a str);

impl<'a> Value<'a> {
    pub(crate) const fn json(self) -> &'a str {
        self.0
    }

    pub(super) fn is_null(self) -> bool {
        self.0 == "null"
    }

    /// Returns the text of a string. `None` for another value, or if the string has half a surrogate pair.
    pub(crate) fn text(self) -> Option<Cow<'a, str>> {
        self.unescaped(None)
    }

    /// Works like [`text`](Self::text), but replaces half a surrogate pair with U+FFFD.
    pub(super) fn text_lossy(self) -> Option<Cow<'a, str>> {
        self.unescaped(Some(REPLACEMENT_CHARACTER))
    }

    /// Returns the items of an array. `None` for another value.
    pub(crate) fn items(self) -> Option<Vec<Self>> {
        let mut reader = Members::new(self.0);
        reader.expect(b'[')?;
        let mut items = Vec::new();
        while !reader.take_token(b']') {
            items.push(reader.value()?);
            reader.take_token(b',');
        }
        Some(items)
    }

    fn unescaped(self, replacement: Option<char>) -> Option<Cow<'a, str>> {
        let quoted = self.0.strip_prefix('"')?.strip_suffix('"')?;
        if !quoted.contains('\\') {
            return Some(Cow::Borrowed(quoted));
        }
        let mut text = String::with_capacity(quoted.len());
        let mut rest = quoted;
        while let Some(start) = rest.find('\\') {
            let (plain, escaped) = rest.split_at_checked(start)?;
            text.push_str(plain);
            rest = escaped;
            for decoded in take_escapes(&mut rest) {
                text.push(decoded.ok().or(replacement)?);
            }
        }
        text.push_str(rest);
        Some(Cow::Owned(text))
    }
}

/// Removes the escapes at the start of `rest`. They are decoded together, because two can form one character.
fn take_escapes(rest: &mut &str) -> DecodeUtf16<impl Iterator<Item = u16>> {
    decode_utf16(from_fn(move || {
        let (unit, len) = escape(rest.as_bytes())?;
        *rest = rest.get(len..)?;
        Some(unit)
    }))
}

/// Returns the UTF-16 code unit and the length of the escape at the start of `bytes`.
fn escape(bytes: &[u8]) -> Option<(u16, usize)> {
    let byte = match bytes.strip_prefix(b"\\")?.first()? {
        byte @ (b'"' | b'\\' | b'/') => *byte,
        b'b' => 0x08,
        b'f' => 0x0c,
        b'n' => b'\n',
        b'r' => b'\r',
        b't' => b'\t',
        b'u' => {
            let digits = bytes.get(2..6).filter(|digits| digits.iter().all(u8::is_ascii_hexdigit))?;
            let unit = u16::from_str_radix(str::from_utf8(digits).ok()?, 16).ok()?;
            return Some((unit, 6));
        }
        _ => return None,
    };
    Some((byte.into(), 2))
}

/// A reader of one object. Its methods return `None` if the text is not valid JSON.
pub(crate) struct Members<'a> {
    text: &'a str,
    offset: usize,
}

impl<'a> Members<'a> {
    pub(crate) const fn new(text: &'a str) -> Self {
        Self { text, offset: 0 }
    }

    /// Calls `each` with the name and the value of every member. Only whitespace may follow the object.
    pub(crate) fn read(mut self, mut each: impl FnMut(Value<'a>, Value<'a>)) -> Option<()> {
        self.expect(b'{')?;
        if !self.take_token(b'}') {
            loop {
                let name = self.name()?;
                each(name, self.value()?);
                if !self.take_token(b',') {
                    break;
                }
            }
            self.expect(b'}')?;
        }
        self.skip_whitespace();
        self.rest().is_empty().then_some(())
    }

    /// Reads the name of a member, and its colon.
    fn name(&mut self) -> Option<Value<'a>> {
        self.skip_whitespace();
        let start = self.offset;
        self.string()?;
        let name = self.since(start)?;
        self.expect(b':')?;
        Some(name)
    }

    fn value(&mut self) -> Option<Value<'a>> {
        self.skip_whitespace();
        let start = self.offset;
        // The closing bracket of each array and object that has begun.
        let mut open = Vec::new();
        loop {
            match self.opening_bracket() {
                Some(closing) if self.take_token(closing) => self.end_item(&mut open)?,
                Some(closing) => open.push(closing),
                None => {
                    self.scalar()?;
                    self.end_item(&mut open)?;
                }
            }
            match open.last() {
                None => return self.since(start),
                Some(b'}') => _ = self.name()?,
                Some(_) => {}
            }
        }
    }

    /// Takes an opening bracket, and returns the one that closes it.
    fn opening_bracket(&mut self) -> Option<u8> {
        if self.take_token(b'[') {
            return Some(b']');
        }
        self.take_token(b'{').then_some(b'}')
    }

    /// Takes the closing brackets after an item, and the comma before the next one.
    fn end_item(&mut self, open: &mut Vec<u8>) -> Option<()> {
        while let Some(closing) = open.last() {
            if self.take_token(b',') {
                break;
            }
            self.expect(*closing)?;
            open.pop();
        }
        Some(())
    }

    fn scalar(&mut self) -> Option<()> {
        match self.rest().first()? {
            b'"' => self.string(),
            b't' => self.word("true"),
            b'f' => self.word("false"),
            b'n' => self.word("null"),
            _ => self.number(),
        }
    }

    fn word(&mut self, word: &str) -> Option<()> {
        word.bytes().all(|byte| self.take(byte)).then_some(())
    }

    fn string(&mut self) -> Option<()> {
        self.expect(b'"')?;
        loop {
            self.skip(|byte| !matches!(byte, b'"' | b'\\' | ..b' '));
            if self.take(b'"') {
                return Some(());
            }
            let (_, len) = escape(self.rest())?;
            self.offset += len;
        }
    }

    fn number(&mut self) -> Option<()> {
        self.take(b'-');
        if !self.take(b'0') {
            self.digits()?;
        }
        if self.take(b'.') {
            self.digits()?;
        }
        if self.take(b'e') || self.take(b'E') {
            if !self.take(b'+') {
                self.take(b'-');
            }
            self.digits()?;
        }
        Some(())
    }

    fn digits(&mut self) -> Option<()> {
        let start = self.offset;
        self.skip(|byte| byte.is_ascii_digit());
        (self.offset > start).then_some(())
    }

    fn expect(&mut self, token: u8) -> Option<()> {
        self.take_token(token).then_some(())
    }

    /// Skips whitespace, and then works like [`take`](Self::take).
    fn take_token(&mut self, token: u8) -> bool {
        self.skip_whitespace();
        self.take(token)
    }

    /// Takes the next byte if it is this one. Returns whether it was.
    fn take(&mut self, byte: u8) -> bool {
        let is_next = self.rest().first() == Some(&byte);
        self.offset += usize::from(is_next);
        is_next
    }

    fn skip_whitespace(&mut self) {
        self.skip(|byte| matches!(byte, b' ' | b'\t' | b'\n' | b'\r'));
    }

    fn skip(&mut self, is_skipped: impl Fn(u8) -> bool) {
        self.offset += self.rest().iter().take_while(|byte| is_skipped(**byte)).count();
    }

    fn rest(&self) -> &'a [u8] {
        self.text.as_bytes().get(self.offset..).unwrap_or_default()
    }

    fn since(&self, start: usize) -> Option<Value<'a>> {
        self.text.get(start..self.offset).map(Value)
    }
}
