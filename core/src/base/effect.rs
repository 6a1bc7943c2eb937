//! Disk operations that the core requests, and their results.
//!
//! The core emits an effect only when everything that the effect depends on is complete. Outstanding effects
//! may therefore run in any order. The program that performs an effect, called the performer, guarantees the
//! result that each variant of [`Effect`] describes.

use bytes::Bytes;

use crate::SegmentId;
use crate::base::IoFailure;

/// A disk operation. Each variant describes the state after its success.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Opens a segment for writing. If its file has other hard links, the performer first replaces it with a
    /// copy, so that later writes do not change the linked files. Only recovery emits this effect, before it
    /// makes any other change.
    ///
    /// Afterwards, the cache has no block of the segment that ignores writes. On ext4, a new block whose sync
    /// failed does that, although the writes and their syncs succeed. So the performer does one of these:
    ///
    /// - It syncs the file, and writes the blocks that contain
    ///   [`Recovery::unproven_bytes`](crate::Recovery::unproven_bytes) again with `O_DIRECT`.
    /// - It durably replaces the file with a copy, which it makes by reading and writing the bytes.
    Open {
        /// The segment to open.
        segment: SegmentId,
    },
    /// Creates a segment. Afterwards, the file has its final name and begins with `head`, followed by zeros
    /// up to a length of `file_len`. The contents and the directory entry are durable. The file gets its
    /// final name only after its contents are durable.
    ///
    /// The performer may write the zeros in advance. If there is not enough space for the zeros, the file may
    /// contain fewer or none. An existing file with the same name is replaced if it is empty or recovery
    /// found no records in it.
    Create {
        /// The segment to create.
        segment: SegmentId,
        /// The first bytes of the file: header and first mark.
        head: Bytes,
        /// The length of the file including preallocated zeros. At least the length of `head`.
        file_len: u64,
    },
    /// Appends zeros to the end of a segment. Afterwards, the bytes `from..to` read as zeros. The next sync
    /// makes them durable. This effect may run in parallel with any other, because no other effect uses
    /// `from..to` in the meantime.
    Preallocate {
        /// The segment to extend.
        segment: SegmentId,
        /// The offset where the preallocated zeros end now.
        from: u64,
        /// The offset where the preallocated zeros end afterwards.
        to: u64,
    },
    /// Writes bytes. Afterwards, the operating system has accepted all of them. The performer continues after
    /// short writes and interrupts.
    Write {
        /// The segment to write to.
        segment: SegmentId,
        /// The offset of the first byte in the file.
        offset: u64,
        /// The bytes to write.
        data: Bytes,
    },
    /// Makes all earlier writes and truncations of a segment durable.
    Sync {
        /// The segment to sync.
        segment: SegmentId,
    },
    /// Truncates a segment. The next sync makes the new length durable.
    Truncate {
        /// The segment to truncate.
        segment: SegmentId,
        /// The new length of the file.
        len: u64,
    },
    /// Copies invalid bytes to a separate file in the same directory, before recovery truncates them.
    /// Afterwards, a durable copy exists. It may be an older, identical copy.
    SetAside {
        /// The segment that holds the bytes.
        segment: SegmentId,
        /// The offset of the first byte to copy.
        offset: u64,
        /// The number of bytes to copy.
        len: u64,
    },
    /// Removes the file of a segment. Afterwards, its directory entry is durably gone. A missing file counts
    /// as removed.
    Remove {
        /// The segment to remove.
        segment: SegmentId,
        /// Whether to keep the file under the name `{segment}.old`. See [`Config::keeps_old`](crate::Config).
        keep: bool,
    },
    /// Makes all earlier creations, renames and removals in the directory durable.
    SyncDirectory,
    /// Removes temporary files of interrupted creations. Failures are ignored.
    RemoveTemporaries,
    /// Reads bytes. Only recovery emits this effect. Its result is [`Answer::Bytes`].
    Read(ReadRequest),
}

impl Effect {
    /// Whether this effect may run on another thread, in parallel with the others. Most commits do not wait
    /// for a background effect.
    #[must_use]
    pub const fn is_background(&self) -> bool {
        matches!(self, Self::Preallocate { .. } | Self::Remove { .. })
    }
}

/// A request to read bytes. The result may be shorter than `len` only at the end of the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReadRequest {
    /// The segment to read.
    pub segment: SegmentId,
    /// The offset of the first byte in the file.
    pub offset: u64,
    /// The number of bytes. At most [`ReadRequest::LEN_MAX`], unless a record or an atomic batch needs more.
    pub len: usize,
}

impl ReadRequest {
    /// The maximum length of a read, unless a single record is larger: 256 KiB.
    pub const LEN_MAX: usize = 256 * 1024;
}

/// Identifies an emitted effect. Its completion has the same id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct EffectId(pub(crate) u64);

/// The result of one effect of a running journal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Completion {
    /// The effect that ended.
    pub id: EffectId,
    /// Whether the effect succeeded.
    pub result: Result<(), IoFailure>,
}

/// The result of one effect of a recovery. The bytes of a read are borrowed from the caller.
#[derive(Clone, Copy, Debug)]
pub enum Answer<'a> {
    /// The effect succeeded.
    Done,
    /// The bytes that an [`Effect::Read`] returned.
    Bytes(&'a [u8]),
    /// The effect failed.
    Failed(IoFailure),
}
