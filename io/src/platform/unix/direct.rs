//! Writes cached bytes to the disk with `O_DIRECT`, for [`Disk::write_through`](crate::Disk::write_through).
//!
//! If the first write to a block fails, ext4 leaves the block marked as unwritten, while its cached page counts as
//! stored. Later writes and syncs of that page succeed, but the block reads as zeros once the page is gone. A direct
//! write corrects the mark, and evicts the page. `fadvise` alone would skip a page that another process has mapped or
//! is reading, and would discard events that readers have already seen.

use std::fs::File;
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};

use rustix::fs::{
    Advice, AtFlags, OFlags, StatxAttributes, StatxFlags, fadvise, fcntl_getfl, fcntl_setfl, statx,
};
use strandline_core::base::IoOperation;

use crate::disk::failure::io_failure;

const BLOCK_BYTES_MIN: u64 = 512;
/// Some file systems state a much larger size, which is only the one that they prefer.
const BLOCK_BYTES_MAX: usize = 4_096;
/// Each write ends at a multiple of this. The kernel evicts up to 2 MiB as a unit, so at another end it could drop
/// bytes that the next write needs.
const STEP_BYTES: u64 = 2 << 20;

/// `file` is `None` if only a layer above knows the file, which then has to be copied.
pub(crate) fn write_through(file: Option<&File>, range: Range<u64>) -> io::Result<()> {
    let Some(file) = file else {
        let needs_copy = has_block_start(&range, BLOCK_BYTES_MIN);
        return if needs_copy { Err(ErrorKind::Unsupported.into()) } else { Ok(()) };
    };
    let metadata = file.metadata()?;
    let len = metadata.len();
    let block_bytes = metadata.blksize().clamp(BLOCK_BYTES_MIN, BLOCK_BYTES_MAX as u64);
    let range = range.start..range.end.min(len);
    if !has_block_start(&range, block_bytes) {
        return Ok(());
    }
    if is_encrypted(file) {
        return Err(ErrorKind::Unsupported.into());
    }

    // The first block is not new. But the kernel may evict it with the next one, although the disk lacks its end.
    let start = range.start - range.start % block_bytes;
    let end = range.end.next_multiple_of(block_bytes);
    file.sync_data()?;
    let written = write_blocks(file, start..end, len);
    if end > len {
        // Zeros have filled the last block. If a crash leaves them, they count as preallocated.
        file.set_len(len)?;
    }
    match written {
        Err(error) if is_refusal(&error) => Ok(fadvise(file, 0, None, Advice::DontNeed)?),
        written => written,
    }
}

fn has_block_start(range: &Range<u64>, block_bytes: u64) -> bool {
    range.start.div_ceil(block_bytes) < range.end.div_ceil(block_bytes)
}

/// For such a file, ext4 accepts `O_DIRECT`, but writes to the cache nevertheless.
fn is_encrypted(file: &File) -> bool {
    let status = statx(file, "", AtFlags::EMPTY_PATH, StatxFlags::empty());
    status.is_ok_and(|status| status.stx_attributes.contains(StatxAttributes::ENCRYPTED))
}

/// Whether the file system has no direct writes, or needs space for them because it never overwrites a block. Neither
/// may end a recovery, which has not freed the preallocated space yet.
fn is_refusal(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::InvalidInput | ErrorKind::Unsupported)
        || io_failure(IoOperation::Write, error).is_no_space()
}

/// Copies whole blocks from the cache to the disk. The file has `len` bytes.
fn write_blocks(file: &File, blocks: Range<u64>, len: u64) -> io::Result<()> {
    let flags = fcntl_getfl(file)?;
    let mut memory = Vec::new();
    let mut offset = blocks.start;
    while offset < blocks.end {
        let end = (offset + 1).next_multiple_of(STEP_BYTES).min(blocks.end);
        let bytes_until = |end: u64| usize::try_from(end - offset).expect("a step fits into memory");
        let buffer = aligned_zeros(&mut memory, bytes_until(end));
        file.read_exact_at(&mut buffer[..bytes_until(end.min(len))], offset)?;

        fcntl_setfl(file, flags | OFlags::DIRECT)?;
        let written = file.write_all_at(buffer, offset);
        fcntl_setfl(file, flags)?;
        written?;
        offset = end;
    }
    Ok(())
}

/// Returns `len` zeros at an address that a direct write accepts.
fn aligned_zeros(memory: &mut Vec<u8>, len: usize) -> &mut [u8] {
    memory.clear();
    memory.resize(len + BLOCK_BYTES_MAX, 0);
    let start = memory.as_ptr().align_offset(BLOCK_BYTES_MAX);
    &mut memory[start..start + len]
}
