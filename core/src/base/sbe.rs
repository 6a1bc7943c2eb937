//! The common parts of all codecs for Simple Binary Encoding (SBE), a standard of the FIX Trading Community.
//! Fields have fixed offsets and a fixed order, so equal messages have equal bytes.
//!
//! Each codec is written by hand. A test compares its offsets, ids, lengths and enum values with the XML
//! schema.

use bytes::BufMut;

/// The id of a schema, and the version that this program writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Schema {
    /// Distinguishes the schema from others.
    pub id: u16,
    /// Increases when fields are added.
    pub version: u16,
}

/// The id of a message in its schema, and the length of its fixed fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Template {
    /// The attribute `id` of the message.
    pub id: u16,
    /// The attribute `blockLength` of the message, in bytes.
    pub block_len: u16,
}

/// Why bytes are not a valid message of a schema.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SbeError {
    /// The message ends before its last field.
    #[error("the message ends inside its {0}")]
    Short(&'static str),
    /// The message belongs to another schema.
    #[error("the message has schema {found} instead of {expected}, so another program wrote it")]
    Schema {
        /// The schema id in the message.
        found: u16,
        /// The expected schema id.
        expected: u16,
    },
    /// The schema has no message with this id.
    #[error(
        "message type {template} of schema version {version} is unknown, because this program supports version {known}; use a newer program"
    )]
    Template {
        /// The id of the message.
        template: u16,
        /// The schema version in the message.
        version: u16,
        /// The schema version that this program supports.
        known: u16,
    },
    /// The schema does not define this enum value.
    #[error("the {field} has the unknown value {value}")]
    Value {
        /// The name of the field.
        field: &'static str,
        /// The unknown value.
        value: u8,
    },
    /// A text is not valid UTF-8.
    #[error("the {0} is not valid UTF-8")]
    Text(&'static str),
    /// A number is higher than any that a writer can reach.
    #[error("the {0} is too high")]
    TooHigh(&'static str),
}

impl Schema {
    /// Appends the header of a message.
    pub fn put_header(self, template: Template, out: &mut impl BufMut) {
        out.put_u16_le(template.block_len);
        out.put_u16_le(template.id);
        out.put_u16_le(self.id);
        out.put_u16_le(self.version);
    }

    /// Reads the header of a message. Returns the type of the message, its fixed fields, and the groups and
    /// texts after them.
    ///
    /// A message of a newer version may have additional fixed fields, which are skipped. A message of an
    /// older version may lack fields, groups and texts at the end. They read as null or empty.
    ///
    /// # Errors
    /// Returns an [`SbeError`] if the message is too short, belongs to another schema, or has an unknown
    /// type.
    pub fn open<'a>(
        self,
        bytes: &'a [u8],
        known: &[Template],
    ) -> Result<(Template, Fields<'a>, Fields<'a>), SbeError> {
        let mut rest = Fields { rest: bytes, is_older: false };
        let block_len = usize::from(rest.u16("header")?);
        let template = rest.u16("header")?;
        let schema = rest.u16("header")?;
        let version = rest.u16("header")?;

        if schema != self.id {
            return Err(SbeError::Schema { found: schema, expected: self.id });
        }
        let Some(known) = known.iter().find(|known| known.id == template) else {
            return Err(SbeError::Template { template, version, known: self.version });
        };
        let is_older = version < self.version;
        if block_len < usize::from(known.block_len) && !is_older {
            return Err(SbeError::Short("block"));
        }
        let block = Fields { rest: rest.take(block_len, "block")?, is_older };
        Ok((*known, block, Fields { is_older, ..rest }))
    }
}

/// The maximum length of variable-length data in bytes, and the maximum number of entries in a group. 65,535
/// is reserved for null.
pub const LEN_MAX: u16 = u16::MAX - 1;

/// Appends variable-length data after its length, a 16-bit number. Data longer than [`LEN_MAX`] is truncated.
pub fn put_data(data: &[u8], out: &mut impl BufMut) {
    let data = data.get(..usize::from(LEN_MAX)).unwrap_or(data);
    out.put_u16_le(u16::try_from(data.len()).unwrap_or(LEN_MAX));
    out.put_slice(data);
}

/// Appends variable-length data after its length, a 32-bit number.
pub fn put_long_data(data: &[u8], out: &mut impl BufMut) {
    out.put_u32_le(u32::try_from(data.len()).unwrap_or(u32::MAX));
    out.put_slice(data);
}

/// Reads fields in order. Each call gets the name of its field, which the error contains if the message ends
/// too early.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "each method reads the type that its name states")]
pub struct Fields<'a> {
    pub(crate) rest: &'a [u8],
    /// Whether fields at the end may be missing, because an older version of the schema did not have them.
    pub(crate) is_older: bool,
}

#[allow(
    missing_docs,
    clippy::missing_errors_doc,
    reason = "each method reads the type that its name states, and fails only if the message is too short"
)]
impl<'a> Fields<'a> {
    /// Whether the next field did not exist in the schema version of the message.
    #[must_use]
    pub const fn is_missing(&self) -> bool {
        self.is_older && self.rest.is_empty()
    }

    /// Reads the header of a group: the length of each entry's fixed fields, and the number of entries.
    pub fn group(&mut self, field: &'static str) -> Result<(u16, u16), SbeError> {
        if self.is_missing() { Ok((0, 0)) } else { Ok((self.u16(field)?, self.u16(field)?)) }
    }

    /// Reads the fixed fields of one entry of a group.
    pub fn entry(&mut self, block_len: u16, field: &'static str) -> Result<Self, SbeError> {
        Ok(Self { rest: self.take(block_len.into(), field)?, is_older: self.is_older })
    }

    pub fn take(&mut self, len: usize, field: &'static str) -> Result<&'a [u8], SbeError> {
        let (taken, rest) = self.rest.split_at_checked(len).ok_or(SbeError::Short(field))?;
        self.rest = rest;
        Ok(taken)
    }

    pub(crate) fn array<const N: usize>(&mut self, field: &'static str) -> Result<[u8; N], SbeError> {
        self.take(N, field)?.first_chunk().copied().ok_or(SbeError::Short(field))
    }

    pub fn u8(&mut self, field: &'static str) -> Result<u8, SbeError> {
        if self.is_missing() { Ok(u8::MAX) } else { self.array(field).map(u8::from_le_bytes) }
    }

    pub fn u16(&mut self, field: &'static str) -> Result<u16, SbeError> {
        if self.is_missing() { Ok(u16::MAX) } else { self.array(field).map(u16::from_le_bytes) }
    }

    pub fn u32(&mut self, field: &'static str) -> Result<u32, SbeError> {
        if self.is_missing() { Ok(u32::MAX) } else { self.array(field).map(u32::from_le_bytes) }
    }

    pub fn u64(&mut self, field: &'static str) -> Result<u64, SbeError> {
        if self.is_missing() { Ok(u64::MAX) } else { self.array(field).map(u64::from_le_bytes) }
    }

    pub fn i64(&mut self, field: &'static str) -> Result<i64, SbeError> {
        if self.is_missing() { Ok(i64::MIN) } else { self.array(field).map(i64::from_le_bytes) }
    }

    /// Reads variable-length data after its length, a 16-bit number.
    pub fn data(&mut self, field: &'static str) -> Result<&'a [u8], SbeError> {
        if self.is_missing() {
            return Ok(&[]);
        }
        let len = self.u16(field)?;
        if len > LEN_MAX {
            return Err(SbeError::Short(field));
        }
        self.take(usize::from(len), field)
    }

    /// Reads variable-length data after its length, a 32-bit number.
    pub fn long_data(&mut self, field: &'static str) -> Result<&'a [u8], SbeError> {
        let len = self.u32(field)?;
        self.take(usize::try_from(len).unwrap_or(usize::MAX), field)
    }

    /// Reads variable-length text after its length, a 16-bit number.
    ///
    /// # Errors
    /// Returns [`SbeError::Text`] if the text is not UTF-8, and [`SbeError::Short`] if the message ends too
    /// early.
    pub fn text(&mut self, field: &'static str) -> Result<&'a str, SbeError> {
        core::str::from_utf8(self.data(field)?).map_err(|_| SbeError::Text(field))
    }
}
