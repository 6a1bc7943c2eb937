//! An engine for tests that need a session.

use std::convert::Infallible;

use strandline::{Engine, Events, Seq};

/// Emits each command as an event.
pub(crate) struct Echo;

impl Engine for Echo {
    const ID: &'static str = "echo/1";
    type Error = Infallible;

    fn start(_: &[u8]) -> Result<Self, Infallible> {
        Ok(Self)
    }

    fn apply(&mut self, _: Seq, command: &[u8], events: &mut Events) {
        events.push(command);
    }
}
