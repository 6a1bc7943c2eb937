//! The part of `std::fs` that the example uses, on the simulated disk of this thread.

use std::cell::RefCell;
use std::ffi::OsString;
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::path::Path;

use strandline::disk::DiskFile;
use strandline::{Access, Disk as _};
use strandline_sim::disk::SimDisk;

thread_local! {
    static DISK: RefCell<Option<SimDisk>> = const { RefCell::new(None) };
}

pub(super) fn mount(disk: &SimDisk) {
    DISK.set(Some(disk.clone()));
}

fn disk() -> SimDisk {
    DISK.with_borrow(|disk| disk.clone().unwrap())
}

fn name(path: &impl AsRef<Path>) -> &str {
    path.as_ref().file_name().unwrap().to_str().unwrap()
}

pub(super) fn read(path: impl AsRef<Path>) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    File::options().open(path)?.read_to_end(&mut bytes)?;
    Ok(bytes)
}

pub(super) fn rename(from: impl AsRef<Path>, to: impl AsRef<Path>) -> io::Result<()> {
    disk().rename(name(&from), name(&to))
}

pub(super) fn read_dir(_: &Path) -> io::Result<impl Iterator<Item = io::Result<DirEntry>>> {
    Ok(disk().list()?.into_iter().map(|entry| Ok(DirEntry(entry))))
}

pub(super) struct DirEntry(strandline::disk::Entry);

impl DirEntry {
    pub(super) fn file_name(&self) -> OsString {
        self.0.name.clone().into()
    }

    pub(super) fn metadata(&self) -> io::Result<&Self> {
        Ok(self)
    }

    pub(super) fn len(&self) -> u64 {
        self.0.len
    }
}

pub(super) struct OpenOptions(Access);

impl OpenOptions {
    pub(super) fn read(self, _: bool) -> Self {
        self
    }

    pub(super) fn write(self, may_write: bool) -> Self {
        Self(if may_write { Access::ReadWrite } else { Access::Read })
    }

    pub(super) fn open(self, path: impl AsRef<Path>) -> io::Result<File> {
        Ok(File { file: Some(disk().open(name(&path), self.0)?), offset: 0 })
    }
}

pub(super) struct File {
    /// `None` for the directory.
    file: Option<DiskFile>,
    offset: u64,
}

impl File {
    pub(super) fn open(directory: &Path) -> io::Result<Self> {
        assert_eq!(directory, Path::new(super::DIRECTORY));
        Ok(Self { file: None, offset: 0 })
    }

    pub(super) fn create(path: &Path) -> io::Result<Self> {
        if disk().state().file(name(&path)).is_none() {
            return Ok(Self { file: Some(disk().create(name(&path))?), offset: 0 });
        }
        let file = Self::options().write(true).open(path)?;
        file.set_len(0)?;
        Ok(file)
    }

    pub(super) fn options() -> OpenOptions {
        OpenOptions(Access::Read)
    }

    pub(super) fn set_len(&self, len: u64) -> io::Result<()> {
        disk().set_len(self.file.as_ref().unwrap(), len)
    }

    pub(super) fn sync_all(&self) -> io::Result<()> {
        match &self.file {
            Some(file) => disk().sync(file),
            None => disk().sync_directory(),
        }
    }
}

impl Read for File {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let len = disk().read_at(self.file.as_ref().unwrap(), self.offset, buffer)?;
        self.offset += len as u64;
        Ok(len)
    }
}

impl Write for File {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let len = disk().write_at(self.file.as_ref().unwrap(), self.offset, bytes)?;
        self.offset += len as u64;
        Ok(len)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Seek for File {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        let SeekFrom::Start(offset) = to else { panic!("the example seeks only from the start") };
        self.offset = offset;
        Ok(offset)
    }
}
