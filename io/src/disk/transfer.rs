//! Reads and writes that continue after short transfers and interrupts.

use std::io::{self, ErrorKind};

use strandline_core::ReadRequest;
use strandline_core::base::{IoCause, IoFailure, IoOperation};

use crate::disk::failure::failed;
use crate::disk::{Disk, DiskFile};

/// Zeros for preallocated space. This is zero-initialised memory, which costs nothing until it is used.
static ZEROS: [u8; 256 * 1024] = [0; 256 * 1024];

/// Writes all of `data`, also after short writes and interrupts.
pub(crate) fn write_all(
    disk: &dyn Disk,
    file: &DiskFile,
    mut offset: u64,
    mut data: &[u8],
) -> Result<(), IoFailure> {
    let failed = failed(IoOperation::Write);
    while !data.is_empty() {
        match disk.write_at(file, offset, data) {
            Ok(0) => return Err(failed(ErrorKind::WriteZero.into())),
            Ok(n) => {
                data = data.get(n..).ok_or_else(|| failed(ErrorKind::InvalidInput.into()))?;
                offset += n as u64;
            }
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) => return Err(failed(error)),
        }
    }
    Ok(())
}

/// Writes zeros to `from..to`. Space that is allocated without writing zeros would make later writes slower,
/// not faster.
pub(crate) fn write_zeros(disk: &dyn Disk, file: &DiskFile, from: u64, to: u64) -> Result<(), IoFailure> {
    let mut offset = from;
    while offset < to {
        let len = usize::try_from(to - offset).unwrap_or(usize::MAX).min(ZEROS.len());
        write_all(disk, file, offset, ZEROS.get(..len).unwrap_or(&ZEROS))?;
        offset += len as u64;
    }
    Ok(())
}

/// Reads until the buffer is full. Returns the number of bytes, which is smaller only at the end of the file.
pub(crate) fn read_full(
    disk: &dyn Disk,
    file: &DiskFile,
    offset: u64,
    buffer: &mut [u8],
) -> io::Result<usize> {
    let mut filled = 0;
    while let Some(rest) = buffer.get_mut(filled..).filter(|rest| !rest.is_empty()) {
        match disk.read_at(file, offset + filled as u64, rest) {
            Ok(0) => break,
            Ok(n) => filled += n,
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(filled)
}

/// Reads `len` bytes. Returns fewer only at the end of the file.
pub(crate) fn read_up_to(disk: &dyn Disk, file: &DiskFile, offset: u64, len: usize) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; len];
    let read = read_full(disk, file, offset, &mut bytes)?;
    bytes.truncate(read);
    Ok(bytes)
}

/// A range of a file, which is copied or compared in chunks.
pub(crate) struct FileRange<'a> {
    pub(crate) disk: &'a dyn Disk,
    pub(crate) file: &'a DiskFile,
    pub(crate) offset: u64,
    pub(crate) len: u64,
}

impl FileRange<'_> {
    /// Writes the range to the start of `copy`.
    pub(crate) fn copy_to(&self, to: &dyn Disk, copy: &DiskFile) -> Result<(), IoFailure> {
        let mut bytes = Vec::new();
        for at in (0..self.len).step_by(ReadRequest::LEN_MAX) {
            self.read(at, &mut bytes)?;
            write_all(to, copy, at, &bytes)?;
        }
        Ok(())
    }

    /// Whether `copy` begins with the bytes of the range. The inner error is a failed read of `copy`.
    pub(crate) fn is_in(&self, to: &dyn Disk, copy: &DiskFile) -> Result<io::Result<bool>, IoFailure> {
        let mut ours = Vec::new();
        let mut theirs = Vec::new();
        for at in (0..self.len).step_by(ReadRequest::LEN_MAX) {
            self.read(at, &mut ours)?;
            theirs.resize(ours.len(), 0);
            match read_full(to, copy, at, &mut theirs) {
                Ok(read) if theirs[..read] == ours => {}
                Ok(_) => return Ok(Ok(false)),
                Err(error) => return Ok(Err(error)),
            }
        }
        Ok(Ok(true))
    }

    fn read(&self, at: u64, chunk: &mut Vec<u8>) -> Result<(), IoFailure> {
        let remaining = usize::try_from(self.len - at).unwrap_or(usize::MAX);
        chunk.resize(remaining.min(ReadRequest::LEN_MAX), 0);
        let read =
            read_full(self.disk, self.file, self.offset + at, chunk).map_err(failed(IoOperation::Read))?;
        if read < chunk.len() { Err(IoFailure::new(IoOperation::Read, IoCause::EndOfFile)) } else { Ok(()) }
    }
}
