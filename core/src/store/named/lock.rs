//! Proves that a holder is dead, so that no instance waits for it.
//!
//! A holder whose process has locked the directory states that in its checkpoints. If the directory has another lock now,
//! that process has ended, or has closed its store. The client of a server and the guest of a Python process state no
//! lock, because they outlive it.

use core::fmt;

/// A random number for one period in which a process has locked a directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LockId(pub u64);

impl LockId {
    pub(super) fn parse(text: &str) -> Option<Self> {
        u64::from_str_radix(text, 16).ok().map(Self)
    }

    /// Whether the holder of a checkpoint is dead, for an instance that has the lock `current`.
    pub(super) fn has_ended(stated: Option<Self>, current: Option<Self>) -> bool {
        stated.zip(current).is_some_and(|(stated, current)| stated != current)
    }
}

impl fmt::Display for LockId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}
