//! The stores behind one interface. Each keeps all its records, compresses nothing on purpose, and has synced
//! them when a durable append returns.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, LazyLock, Mutex, MutexGuard};
use std::time::Duration;

use anyhow::{Result, ensure};
use protobuf::well_known_types::BytesValue;
use strandline::{Config, Directory, RecordJournal, SyncPolicy};

pub const RECORD_BYTES: usize = 256;
/// The zeros that okaywal and the minimal log write in advance.
const ZEROS_BYTES: u32 = 64 << 20;
/// The length of the one file of seglog.
const SEGLOG_BYTES: usize = 1 << 30;

/// Returns random bytes, which cannot be compressed.
pub fn record() -> &'static [u8] {
    static RECORD: LazyLock<[u8; RECORD_BYTES]> = LazyLock::new(|| std::array::from_fn(|_| fastrand::u8(..)));
    &*RECORD
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    /// Each append is durable.
    Durable,
    /// Only [`Store::finish`] must sync.
    Bulk,
}

pub trait Store: Sync {
    /// Appends records. Each writer numbers its own ones from 1.
    fn append(&self, writer: u64, numbers: Range<u64>) -> Result<()>;
    /// Makes all records durable.
    fn finish(&self) -> Result<()>;
    /// Returns the number of records of writer 0 that were found when the store was opened.
    fn found(&self) -> Result<u64>;
}

pub type Open = fn(&Path, Mode) -> Result<Box<dyn Store>>;

pub const STORES: [(&str, Open); 6] = [
    ("Strandline", strandline),
    ("okaywal", okaywal),
    ("raft-engine", raft_engine),
    ("seglog", seglog),
    ("fjall", fjall),
    ("SQLite", |path, mode| Ok(Box::new(Sqlite::open(path, mode)?))),
];

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("no writer panics")
}

fn strandline(path: &Path, mode: Mode) -> Result<Box<dyn Store>> {
    let config = match mode {
        Mode::Durable => Config::default(),
        Mode::Bulk => Config { sync: SyncPolicy::Never, preallocate_bytes: 0, ..Config::default() },
    };
    Ok(Box::new(RecordJournal::open_with(&Directory::open(path)?, "bench", config)?.0))
}

impl Store for RecordJournal {
    fn append(&self, _: u64, numbers: Range<u64>) -> Result<()> {
        match numbers.end - numbers.start {
            1 => drop(Self::append(self, record())?),
            _ => drop(self.append_all(numbers.map(|_| record()))?),
        }
        Ok(())
    }

    fn finish(&self) -> Result<()> {
        Ok(self.flush().map(drop)?)
    }

    fn found(&self) -> Result<u64> {
        Ok(self.durable_end().get())
    }
}

/// It can only append durably, so a bulk load is one entry.
struct Okaywal {
    log: okaywal::WriteAheadLog,
    mode: Mode,
    deferred: AtomicU64,
    found: Arc<AtomicU64>,
}

/// Reads each entry, because okaywal overwrites those that its recovery does not read.
#[derive(Debug)]
struct Counting(Arc<AtomicU64>);

impl okaywal::LogManager for Counting {
    fn recover(&mut self, entry: &mut okaywal::Entry<'_>) -> io::Result<()> {
        self.0.fetch_add(entry.read_all_chunks()?.map_or(0, |chunks| chunks.len() as u64), Ordering::Relaxed);
        Ok(())
    }

    fn checkpoint_to(
        &mut self,
        _: okaywal::EntryId,
        _: &mut okaywal::SegmentReader,
        _: &okaywal::WriteAheadLog,
    ) -> io::Result<()> {
        Err(io::Error::other("a checkpoint would drop records"))
    }
}

fn okaywal(path: &Path, mode: Mode) -> Result<Box<dyn Store>> {
    let config = okaywal::Configuration::default_for(path).checkpoint_after_bytes(u64::MAX);
    let config = if mode == Mode::Durable { config.preallocate_bytes(ZEROS_BYTES) } else { config };
    let found = Arc::<AtomicU64>::default();
    let log = config.buffer_bytes(1 << 20).open(Counting(Arc::clone(&found)))?;
    // Otherwise, the first commit would sync the zeros.
    if found.load(Ordering::Relaxed) == 0 {
        std::fs::read_dir(path)?.try_for_each(|file| File::open(file?.path())?.sync_data())?;
    }
    Ok(Box::new(Okaywal { log, mode, deferred: AtomicU64::new(0), found }))
}

impl Store for Okaywal {
    fn append(&self, _: u64, numbers: Range<u64>) -> Result<()> {
        if self.mode == Mode::Bulk {
            self.deferred.fetch_add(numbers.end - numbers.start, Ordering::Relaxed);
            return Ok(());
        }
        self.commit(numbers.end - numbers.start)
    }

    fn finish(&self) -> Result<()> {
        self.commit(self.deferred.swap(0, Ordering::Relaxed))
    }

    fn found(&self) -> Result<u64> {
        Ok(self.found.load(Ordering::Relaxed))
    }
}

impl Okaywal {
    fn commit(&self, count: u64) -> Result<()> {
        let mut entry = self.log.begin_entry()?;
        (0..count).try_for_each(|_| entry.write_chunk(record()).map(drop))?;
        Ok(entry.commit().map(drop)?)
    }
}

struct RaftEngine(raft_engine::Engine, Mode);

fn raft_engine(path: &Path, mode: Mode) -> Result<Box<dyn Store>> {
    let config = raft_engine::Config {
        dir: path.display().to_string(),
        batch_compression_threshold: raft_engine::ReadableSize(0),
        ..raft_engine::Config::default()
    };
    Ok(Box::new(RaftEngine(raft_engine::Engine::open(config)?, mode)))
}

/// An entry begins with its number.
impl raft_engine::MessageExt for RaftEngine {
    type Entry = BytesValue;

    fn index(entry: &BytesValue) -> u64 {
        u64::from_le_bytes(*entry.value.first_chunk().expect("an entry has a number"))
    }
}

impl Store for RaftEngine {
    fn append(&self, writer: u64, numbers: Range<u64>) -> Result<()> {
        let entry = |number: u64| BytesValue {
            value: [&number.to_le_bytes(), &record()[8..]].concat(),
            ..BytesValue::default()
        };
        let mut batch = raft_engine::LogBatch::default();
        batch.add_entries::<Self>(writer, &numbers.map(entry).collect::<Vec<_>>())?;
        Ok(self.0.write(&mut batch, self.1 == Mode::Durable).map(drop)?)
    }

    fn finish(&self) -> Result<()> {
        // `Engine::sync` writes an empty batch, which the engine skips.
        let mut batch = raft_engine::LogBatch::default();
        batch.put(0, b"end".into(), Vec::new())?;
        Ok(self.0.write(&mut batch, true).map(drop)?)
    }

    fn found(&self) -> Result<u64> {
        Ok(self.0.last_index(0).unwrap_or(0))
    }
}

/// The writer, and the number of its records.
struct Seglog(Mutex<(seglog::write::Writer<0>, u64)>, Mode);

fn seglog(path: &Path, mode: Mode) -> Result<Box<dyn Store>> {
    use seglog::write::Writer;
    let file = path.join("log");
    let writer = match file.exists() {
        true => Writer::open(file, SEGLOG_BYTES, 0)?,
        false => Writer::create(file, SEGLOG_BYTES, 0)?,
    };
    let count = writer.last_committed_position().unwrap_or(0);
    Ok(Box::new(Seglog(Mutex::new((writer, count)), mode)))
}

impl Store for Seglog {
    fn append(&self, _: u64, numbers: Range<u64>) -> Result<()> {
        let (writer, count) = &mut *lock(&self.0);
        for _ in numbers {
            writer.append_data(record())?;
            *count += 1;
        }
        if self.1 == Mode::Durable {
            writer.commit(*count)?;
        }
        Ok(())
    }

    fn finish(&self) -> Result<()> {
        let (writer, count) = &mut *lock(&self.0);
        Ok(writer.commit(*count).map(drop)?)
    }

    fn found(&self) -> Result<u64> {
        Ok(lock(&self.0).1)
    }
}

struct Fjall(fjall::Database, fjall::Keyspace, Mode);

fn fjall(path: &Path, mode: Mode) -> Result<Box<dyn Store>> {
    let database = fjall::Database::builder(path).open()?;
    let records = database.keyspace("records", fjall::KeyspaceCreateOptions::default)?;
    Ok(Box::new(Fjall(database, records, mode)))
}

impl Store for Fjall {
    fn append(&self, writer: u64, numbers: Range<u64>) -> Result<()> {
        let mut batch =
            self.0.batch().durability((self.2 == Mode::Durable).then_some(fjall::PersistMode::SyncData));
        numbers.for_each(|number| batch.insert(&self.1, (writer << 48 | number).to_be_bytes(), record()));
        Ok(batch.commit()?)
    }

    fn finish(&self) -> Result<()> {
        Ok(self.0.persist(fjall::PersistMode::SyncData)?)
    }

    fn found(&self) -> Result<u64> {
        Ok(self.1.len()? as u64)
    }
}

/// Opens a database whose transactions are durable.
pub fn sqlite(path: &Path) -> Result<rusqlite::Connection> {
    ensure!(option_env!("LIBSQLITE3_FLAGS").is_some(), "run this in bench/, so that SQLite uses fdatasync");
    let connection = rusqlite::Connection::open(path.join("events.db"))?;
    connection.busy_timeout(Duration::from_secs(60))?;
    let mode: String = connection.query_row("PRAGMA journal_mode = WAL", [], |row| row.get(0))?;
    ensure!(mode == "wal", "SQLite uses the mode {mode} in {}; choose another directory", path.display());
    connection.execute_batch("PRAGMA synchronous = FULL")?;
    Ok(connection)
}

/// A bulk load is one transaction.
struct Sqlite(Mutex<rusqlite::Connection>, Mode);

impl Sqlite {
    fn open(path: &Path, mode: Mode) -> Result<Self> {
        let connection = sqlite(path)?;
        connection
            .execute_batch("CREATE TABLE IF NOT EXISTS records (seq INTEGER PRIMARY KEY, payload BLOB)")?;
        Ok(Self(Mutex::new(connection), mode))
    }
}

impl Store for Sqlite {
    fn append(&self, _: u64, mut numbers: Range<u64>) -> Result<()> {
        let connection = lock(&self.0);
        if connection.is_autocommit() {
            connection.prepare_cached("BEGIN")?.execute([])?;
        }
        let mut insert = connection.prepare_cached("INSERT INTO records (payload) VALUES (?)")?;
        numbers.try_for_each(|_| insert.execute([record()]).map(drop))?;
        if self.1 == Mode::Durable {
            connection.prepare_cached("COMMIT")?.execute([])?;
        }
        Ok(())
    }

    fn finish(&self) -> Result<()> {
        Ok(lock(&self.0).execute_batch("COMMIT")?)
    }

    fn found(&self) -> Result<u64> {
        Ok(lock(&self.0).query_row("SELECT count(*) FROM records", [], |row| row.get::<_, u32>(0))?.into())
    }
}

/// A lower bound for the work of a log: a length and a checksum for each record, one write over zeros, one sync.
struct Minimal {
    file: File,
    /// The buffer, and the end of the records.
    state: Mutex<(Vec<u8>, u64)>,
}

pub fn minimal(path: &Path, _: Mode) -> Result<Box<dyn Store>> {
    let (file, zeros) = (File::create_new(path.join("log"))?, vec![0; 1 << 18]);
    (0..ZEROS_BYTES).step_by(zeros.len()).try_for_each(|at| file.write_all_at(&zeros, at.into()))?;
    file.sync_data()?;
    Ok(Box::new(Minimal { file, state: Mutex::default() }))
}

impl Store for Minimal {
    fn append(&self, _: u64, numbers: Range<u64>) -> Result<()> {
        let (frames, end) = &mut *lock(&self.state);
        frames.clear();
        for record in numbers.map(|_| std::hint::black_box(record())) {
            frames.extend(u32::try_from(record.len())?.to_le_bytes());
            frames.extend(crc32c::crc32c(record).to_le_bytes());
            frames.extend(record);
        }
        self.file.write_all_at(frames, *end)?;
        *end += frames.len() as u64;
        self.finish()
    }

    fn finish(&self) -> Result<()> {
        Ok(self.file.sync_data()?)
    }

    fn found(&self) -> Result<u64> {
        Ok(0)
    }
}
