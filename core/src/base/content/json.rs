//! Splits JSON into the texts of its parts. `serde_json` checks a raw value without recursion and without
//! converting it, so any nesting, any number and half a surrogate pair are all valid.

mod digest;

use alloc::borrow::Cow;
use alloc::string::String;
use alloc::vec::Vec;
use core::char::REPLACEMENT_CHARACTER;
use core::fmt;

use serde::de::{Deserializer as _, MapAccess, Visitor};
use serde_json::Deserializer;
use serde_json::value::RawValue;

pub(crate) use digest::is_same_value;

/// The first of the three bytes that half a surrogate pair has in WTF-8.
const SURROGATE_START: u8 = 0xed;

/// The text of one valid JSON value, without whitespace around it.
#[derive(Clone, Copy)]
pub(crate) struct Value<'a>(&'a str);

impl<'a> Value<'a> {
    fn of(raw: &'a RawValue) -> Self {
        Self(raw.get())
    }

    pub(crate) const fn json(self) -> &'a str {
        self.0
    }

    pub(super) fn is_null(self) -> bool {
        self.0 == "null"
    }

    /// Returns the text of a string. `None` for another value, or if the string has half a surrogate pair.
    pub(crate) fn text(self) -> Option<Cow<'a, str>> {
        let quoted = self.0.strip_prefix('"')?.strip_suffix('"')?;
        if !quoted.contains('\\') {
            return Some(Cow::Borrowed(quoted));
        }
        serde_json::from_str::<String>(self.0).ok().map(Cow::Owned)
    }

    /// Works like [`text`](Self::text), but replaces half a surrogate pair with U+FFFD.
    pub(super) fn text_lossy(self) -> Option<Cow<'a, str>> {
        if let Some(text) = self.text() {
            return Some(text);
        }
        let bytes = self.wtf8()?;
        let mut text = String::with_capacity(bytes.len());
        for chunk in bytes.utf8_chunks() {
            text.push_str(chunk.valid());
            if chunk.invalid().first() == Some(&SURROGATE_START) {
                text.push(REPLACEMENT_CHARACTER);
            }
        }
        Some(Cow::Owned(text))
    }

    /// Returns the items of an array. `None` for another value.
    pub(crate) fn items(self) -> Option<Vec<Self>> {
        let items: Vec<&'a RawValue> = serde_json::from_str(self.0).ok()?;
        Some(items.into_iter().map(Self::of).collect())
    }

    /// Returns a string as WTF-8, which is UTF-8 that can also have half a surrogate pair. `None` for another value.
    fn wtf8(self) -> Option<Vec<u8>> {
        Deserializer::from_str(self.0).deserialize_bytes(Wtf8).ok()
    }
}

/// Calls `each` with the name and the value of every member, in order. Returns `None` unless the text is one object.
pub(crate) fn for_each_member<'a>(json: &'a str, each: impl FnMut(Value<'a>, Value<'a>)) -> Option<()> {
    let mut deserializer = Deserializer::from_str(json);
    deserializer.deserialize_map(EachMember(each)).ok()?;
    deserializer.end().ok()
}

struct EachMember<F>(F);

impl<'a, F: FnMut(Value<'a>, Value<'a>)> Visitor<'a> for EachMember<F> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'a>>(mut self, mut members: A) -> Result<(), A::Error> {
        while let Some((name, value)) = members.next_entry::<&'a RawValue, &'a RawValue>()? {
            (self.0)(Value::of(name), Value::of(value));
        }
        Ok(())
    }
}

struct Wtf8;

impl Visitor<'_> for Wtf8 {
    type Value = Vec<u8>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a string")
    }

    fn visit_bytes<E: serde::de::Error>(self, bytes: &[u8]) -> Result<Vec<u8>, E> {
        Ok(bytes.to_vec())
    }
}
