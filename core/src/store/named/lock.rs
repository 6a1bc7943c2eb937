//! Proves that a holder is dead, so that no instance waits for it.
//!
//! A holder whose process has locked the directory states that in its checkpoints. If the directory has another lock now,
//! that process has ended, or has closed its store. The client of a server and the guest of a Python process state no
//! lock, because they outlive it.

use core::fmt;

/// A random number for one period in which a process has locked a directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LockId(u64);

impl LockId {
    /// Returns the id of a lock that its process keeps as long as its followers can work.
    #[must_use]
    pub const fn exclusive(random: u64) -> Self {
        Self(random << 1)
    }

    /// Returns the id of a lock that its process may give up while it lives, as Python does before a fork. Only a process
    /// that has made sure that no such former owner is alive may use this.
    #[must_use]
    pub const fn shareable(random: u64) -> Self {
        Self(random << 1 | 1)
    }

    const fn is_shareable(self) -> bool {
        self.0 & 1 == 1
    }

    pub(super) fn parse(text: &str) -> Option<Self> {
        u64::from_str_radix(text, 16).ok().map(Self)
    }

    /// Whether the holder of a checkpoint is dead, for an instance that has the lock `current`.
    pub(super) fn has_ended(stated: Option<Self>, current: Option<Self>) -> bool {
        let Some((stated, current)) = stated.zip(current) else { return false };
        let may_be_alive = stated.is_shareable() && !current.is_shareable();
        stated != current && !may_be_alive
    }
}

impl fmt::Display for LockId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}
