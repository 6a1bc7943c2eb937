//! The values of the flag `--verify`.

use clap::ValueEnum;
use strandline_core::base::Verify;

/// The events that a command verifies besides those that it uses.
#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Verified {
    /// All events
    All,
    /// The newest segment, and only both ends of each older one if the command needs no more
    Tail,
    /// As few as the index files or the earlier backup allow
    Quick,
}

impl From<Verified> for Verify {
    fn from(verified: Verified) -> Self {
        match verified {
            Verified::All => Self::All,
            Verified::Tail => Self::Tail,
            Verified::Quick => Self::Quick,
        }
    }
}
