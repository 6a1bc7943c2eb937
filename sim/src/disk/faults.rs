//! Planned faults of the disk, each at a chosen call.

use std::io;

use strandline::tools::codes;

use super::Survivors;

/// The kinds of disk calls that can fail separately.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Call {
    /// `list`.
    List,
    /// `create`.
    Create,
    /// `open`.
    Open,
    /// `len`.
    Len,
    /// `read_at`.
    Read,
    /// `write_at`.
    Write,
    /// `sync`.
    Sync,
    /// `set_len`.
    SetLen,
    /// `rename`.
    Rename,
    /// `remove`.
    Remove,
    /// `sync_directory`.
    SyncDirectory,
}

/// The fault of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// The call fails with EIO. A read, write or entry operation has no effect. A failed file sync writes
    /// only the sectors that the [`Survivors`] choose. It marks all pages of the file clean, so that no later
    /// sync writes the others. A failed directory sync makes only the first operations durable, up to the
    /// first one that the [`Survivors`] lose.
    Error(Survivors),
    /// The call fails with ENOSPC and has no effect, even if there is space. A failed sync makes nothing
    /// durable, but marks all pages clean, as with [`Fault::Error`].
    NoSpace,
    /// The call fails with EMFILE, because too many files are open. It has no effect.
    NoFile,
    /// The call is interrupted (EINTR) before it has any effect.
    Interrupted,
    /// A read or write stops after this many bytes, at least 1. Other calls succeed.
    Short(usize),
    /// A write reports success and can be read back, but a power loss erases it, even after a sync.
    LostWrite,
    /// A write reports success and can be read back, but after a power loss it is this many sectors after its
    /// place.
    MisdirectedWrite(u64),
}

/// The planned faults.
#[derive(Clone, Debug, Default)]
pub(crate) struct Faults {
    plan: Vec<Planned>,
}

#[derive(Clone, Copy, Debug)]
struct Planned {
    call: Call,
    /// The number of calls of this kind that succeed before the fault.
    after: u64,
    repeats: bool,
    fault: Fault,
}

impl Faults {
    /// Plans a fault. See [`SimDisk::plan_fault`](super::SimDisk::plan_fault).
    pub(crate) fn plan(&mut self, call: Call, after: u64, repeats: bool, fault: Fault) {
        self.plan.push(Planned { call, after, repeats, fault });
    }

    /// Removes all planned faults.
    pub(crate) fn clear(&mut self) {
        self.plan.clear();
    }

    /// Returns the planned fault of the current call, if there is one. `call` is its kind.
    pub(crate) fn next(&mut self, call: Call) -> Option<Fault> {
        let mut due = None;
        self.plan.retain_mut(|planned| {
            if planned.call != call {
                return true;
            }
            if planned.after > 0 {
                planned.after -= 1;
                return true;
            }
            if due.is_some() {
                return true;
            }
            due = Some(planned.fault);
            planned.repeats
        });
        due
    }
}

impl Fault {
    /// Returns the error of a call that fails without any effect, if this fault causes one.
    pub(crate) fn refusal(self) -> Option<io::Error> {
        match self {
            Self::Error(_) => Some(io::Error::from_raw_os_error(codes::BROKEN_DISK)),
            Self::NoSpace => Some(io::Error::from_raw_os_error(codes::NO_SPACE)),
            Self::NoFile => Some(io::Error::from_raw_os_error(codes::TOO_MANY_FILES)),
            Self::Interrupted => Some(codes::interrupted()),
            Self::Short(_) | Self::LostWrite | Self::MisdirectedWrite(_) => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_planned_fault_waits_for_its_call_and_occurs_once_or_always() {
        let mut faults = Faults::default();
        faults.plan(Call::Write, 1, false, Fault::Interrupted);
        faults.plan(Call::Sync, 0, true, Fault::NoSpace);
        assert_eq!(faults.next(Call::Write), None, "the first call succeeds");
        assert_eq!(faults.next(Call::Read), None, "a different kind of call");
        assert_eq!(faults.next(Call::Write), Some(Fault::Interrupted));
        assert_eq!(faults.next(Call::Write), None, "only once");
        assert_eq!(faults.next(Call::Sync), Some(Fault::NoSpace));
        assert_eq!(faults.next(Call::Sync), Some(Fault::NoSpace), "every time");
        faults.clear();
        assert_eq!(faults.next(Call::Sync), None);
    }
}
