//! Measures the speed of the disk without a journal.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;
use std::time::{Duration, Instant};

use strandline::disk::StdDisk;
use strandline::{Access, Disk as _};

const READ_BUFFER: usize = 256 * 1024;

/// Reads all files of a directory. Also returns their size in bytes.
pub(crate) fn read_files(directory: &Path) -> io::Result<(u64, Duration)> {
    let mut buffer = vec![0; READ_BUFFER];
    let mut bytes = 0;
    let start = Instant::now();
    for entry in std::fs::read_dir(directory)? {
        let mut file = File::open(entry?.path())?;
        loop {
            let n = file.read(&mut buffer)?;
            if n == 0 {
                break;
            }
            bytes += n as u64;
        }
    }
    Ok((bytes, start.elapsed()))
}

/// Reads `count` blocks of `len` bytes, at offsets that are spread over the whole file.
pub(crate) fn small_reads(path: &Path, count: usize, len: usize) -> io::Result<Duration> {
    // The standard library has no portable read at an offset.
    let (directory, name) = path.parent().zip(path.file_name()).ok_or(io::ErrorKind::InvalidInput)?;
    let disk = StdDisk::open(directory)?;
    let file = disk.open(&name.to_string_lossy(), Access::Read)?;
    let places = (disk.len(&file)? / len as u64).max(1);
    let mut piece = vec![0; len];
    let start = Instant::now();
    for n in 0..count as u64 {
        disk.read_at(&file, (n * 7_919 % places) * len as u64, &mut piece)?;
    }
    Ok(start.elapsed())
}
