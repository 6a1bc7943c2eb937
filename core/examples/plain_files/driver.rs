//! The three loops of a driver, and the effects that they perform. The core decides everything else.

use std::collections::btree_map::{BTreeMap, Entry};
use std::io::{Read as _, Seek as _, SeekFrom, Write as _};
use std::path::PathBuf;

use strandline_core::{
    Answer, Completion, Config, Cursor, CursorStep, Effect, FileKind, JournalName, Listing, Output,
    ReadRequest, ReadUpTo, RecordFraming, Recovery, RecoveryStep, SegmentFile, SegmentId, Seq, Timestamp,
};

// This is `std::fs`. The crash test puts a simulated disk in its place.
use super::fs;

pub(crate) type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;
pub(crate) type Journal = strandline_core::Journal<RecordFraming>;

pub(crate) struct Driver {
    directory: PathBuf,
    name: JournalName,
    /// A file stays open between a write and its sync. Otherwise, the kernel could forget that the write has failed.
    files: BTreeMap<PathBuf, fs::File>,
}

impl Driver {
    /// Recovers the journal, or creates it. A torn write is moved to a file of its own, and corruption is an error.
    pub(crate) fn open(directory: PathBuf, config: Config) -> Result<(Self, Journal)> {
        let mut driver = Self { directory, name: JournalName::parse("notes")?, files: BTreeMap::new() };
        let mut step = Recovery::start(config, driver.list()?);
        loop {
            step = match step {
                RecoveryStep::Perform(Effect::Read(request), recovery) => {
                    recovery.resume(Answer::Bytes(&driver.read_bytes(request)?))?
                }
                RecoveryStep::Perform(effect, recovery) => {
                    driver.perform(effect)?;
                    recovery.resume(Answer::Done)?
                }
                RecoveryStep::Done(journal, _report) => return Ok((driver, *journal)),
            };
        }
    }

    /// Returns the number of the record once it is durable.
    pub(crate) fn append(&mut self, journal: &mut Journal, now: Timestamp, payload: &[u8]) -> Result<Seq> {
        let accepted = journal.append(now, payload)?;
        self.drive(
            journal,
            |output| matches!(output, Output::Durable { commit, .. } if commit == accepted.commit),
        )?;
        Ok(accepted.seq)
    }

    /// Writes a mark that proves the last record. Until then, its corruption would look like a torn write.
    pub(crate) fn close(mut self, mut journal: Journal) -> Result<()> {
        journal.close();
        self.drive(&mut journal, |output| output == Output::Closed)
    }

    /// Returns all durable records.
    pub(crate) fn read(&mut self, journal: &Journal) -> Result<Vec<(Seq, Vec<u8>)>> {
        let mut records = Vec::new();
        let mut cursor = Cursor::new(journal.view().first(), ReadUpTo::Durable);
        loop {
            match cursor.poll(journal.view()) {
                CursorStep::Read(request) => cursor.handle_read(Ok(self.read_bytes(request)?.into()))?,
                CursorStep::Records(batch) => {
                    records.extend(batch.records().map(|record| (record.seq, record.payload.to_vec())));
                }
                CursorStep::CaughtUp => return Ok(records),
                step => return Err(format!("records are missing: {step:?}").into()),
            }
        }
    }

    /// A failed effect never completes here, so the journal acknowledges nothing that depends on it.
    fn drive(&mut self, journal: &mut Journal, is_awaited: impl Fn(Output) -> bool) -> Result<()> {
        while let Some(output) = journal.poll_output() {
            if let Output::Effect { id, effect } = output {
                self.perform(effect)?;
                journal.handle_completion(Completion { id, result: Ok(()) });
            } else if is_awaited(output) {
                return Ok(());
            }
        }
        Err("an earlier effect has failed; open the journal again".into())
    }

    fn perform(&mut self, effect: Effect) -> Result<()> {
        match effect {
            // The duty of a driver: after a failed sync, ext4 can ignore writes to the old blocks. A copy has new ones.
            Effect::Open { segment } => self.replace(self.path(segment), &fs::read(self.path(segment))?)?,
            Effect::Create { segment, head, .. } => self.replace(self.path(segment), &head)?,
            Effect::Write { segment, offset, data } => self.file(segment, offset)?.write_all(&data)?,
            Effect::Sync { segment } => self.file(segment, 0)?.sync_all()?,
            Effect::Truncate { segment, len } => self.file(segment, 0)?.set_len(len)?,
            Effect::SetAside { segment, offset, len } => {
                let torn = self.read_bytes(ReadRequest { segment, offset, len: len.try_into()? })?;
                self.replace(self.path(segment).with_extension(format!("seg.torn-{offset}")), &torn)?;
            }
            Effect::SyncDirectory => fs::File::open(&self.directory)?.sync_all()?,
            // `replace` reuses the only temporary file.
            Effect::RemoveTemporaries => {}
            other => return Err(format!("this driver neither preallocates nor removes: {other:?}").into()),
        }
        Ok(())
    }

    /// Gives a file its name only after its bytes are durable.
    fn replace(&mut self, path: PathBuf, bytes: &[u8]) -> Result<()> {
        let temporary = self.directory.join("notes.tmp");
        let mut file = fs::File::create(&temporary)?;
        file.write_all(bytes)?;
        file.sync_all()?;
        fs::rename(temporary, &path)?;
        self.files.remove(&path);
        self.perform(Effect::SyncDirectory)
    }

    fn list(&self) -> Result<Listing> {
        let mut segments = Vec::new();
        for entry in fs::read_dir(&self.directory)? {
            let entry = entry?;
            let kind = FileKind::of(&entry.file_name().to_string_lossy());
            if let FileKind::Segment { journal, segment } = kind
                && journal == self.name
            {
                segments.push(SegmentFile { id: segment, len: entry.metadata()?.len() });
            }
        }
        Ok(Listing::Segments(segments))
    }

    fn read_bytes(&mut self, request: ReadRequest) -> Result<Vec<u8>> {
        let mut bytes = Vec::new();
        self.file(request.segment, request.offset)?.take(request.len as u64).read_to_end(&mut bytes)?;
        Ok(bytes)
    }

    fn file(&mut self, segment: SegmentId, offset: u64) -> Result<&mut fs::File> {
        let path = self.path(segment);
        let file = match self.files.entry(path.clone()) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => entry.insert(fs::File::options().read(true).write(true).open(path)?),
        };
        file.seek(SeekFrom::Start(offset))?;
        Ok(file)
    }

    fn path(&self, segment: SegmentId) -> PathBuf {
        self.directory.join(self.name.segment_file(segment))
    }
}
