//! An engine whose state is the first byte of its last command. Neither events nor descriptions show it.

use std::convert::Infallible;

use strandline::{Engine, Events, Part, Seq};

pub(crate) struct Fees(u8);

pub(crate) fn has_mistake(name: &str) -> bool {
    std::env::var("MISTAKE").is_ok_and(|mistake| mistake == name)
}

impl Engine for Fees {
    const ID: &'static str = "fees/1";
    type Error = Infallible;

    fn start(_: &[u8]) -> Result<Self, Infallible> {
        Ok(Self(0))
    }

    fn apply(&mut self, _: Seq, command: &[u8], _: &mut Events) {
        self.0 = command[0] * if has_mistake("doubles") { 2 } else { 1 };
    }

    fn save(&self, emit: &mut dyn FnMut(&[u8])) {
        emit(&[self.0]);
    }

    fn restore(&mut self, piece: &[u8]) -> Result<(), Infallible> {
        self.0 = if has_mistake("forgets") { 0 } else { piece[0] };
        Ok(())
    }

    fn describe(_: Part, _: &[u8]) -> Option<String> {
        Some("a fee".into())
    }
}
