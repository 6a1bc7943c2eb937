//! The first record of a session, in Simple Binary Encoding. Tests compare all offsets, ids and lengths with
//! the schema `core/schema/session.xml`.

use bytes::{Bytes, BytesMut};

use crate::base::sbe::{SbeError, Schema, Template, put_data, put_long_data};

pub(crate) const SCHEMA: Schema = Schema { id: 7302, version: 0 };
pub(crate) const SETUP: Template = Template { id: 1, block_len: 0 };

/// The engine of a session and its configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Setup<'a> {
    /// The name of the engine, [`Engine::ID`](crate::Engine::ID).
    pub engine: &'a str,
    /// The configuration for [`Engine::start`](crate::Engine::start).
    pub setup: &'a [u8],
}

impl<'a> Setup<'a> {
    /// Returns the payload of the record.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let mut out = BytesMut::with_capacity(self.engine.len() + self.setup.len() + 16);
        SCHEMA.put_header(SETUP, &mut out);
        put_data(self.engine.as_bytes(), &mut out);
        put_long_data(self.setup, &mut out);
        out.freeze()
    }

    /// Decodes the payload of the record.
    ///
    /// # Errors
    /// Returns an [`SbeError`] if the payload is not a setup.
    pub fn decode(bytes: &'a [u8]) -> Result<Self, SbeError> {
        let (_, _, mut rest) = SCHEMA.open(bytes, &[SETUP])?;
        let engine = rest.text("engine")?;
        let setup = rest.long_data("setup")?;
        Ok(Self { engine, setup })
    }
}

#[cfg(test)]
#[path = "setup_tests.rs"]
mod tests;
