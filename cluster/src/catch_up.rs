//! Records the commands that a session lacks when it takes over. Its engine executes them when it is next opened.

use std::iter::once;

use bytes::Bytes;
use strandline::{Config, Directory, ReadError, ReadUpTo, RecordJournal, Seq};
use strandline_core::base::Verify;
use strandline_core::cluster::{
    LogRecord, OwnCommands, PositionError, PreparedTakeover, SharedLog, compare_commands, join_session,
};
use strandline_core::directory::{Accepts, INPUT};

use crate::error::{ClusterOpenError, unusable};
use crate::local::{about_commands, read_records};
use crate::takeover::{read_log, store};

/// The journal `input` of a stopped session.
struct Input(RecordJournal);

impl OwnCommands for Input {
    fn end(&self) -> Seq {
        self.0.durable_end()
    }

    fn read(&self, from: Seq, count: usize) -> Result<Vec<Bytes>, ReadError> {
        read_records(self.0.reader(from, ReadUpTo::Durable), count)
    }
}

impl Input {
    /// Records the commands that the journal does not have yet, and compares the others.
    fn record(&self, position: Seq, record: &Bytes) -> Result<(), ClusterOpenError> {
        let record = LogRecord::decode(record).map_err(|error| PositionError::Foreign { position, error })?;
        let LogRecord::Block(block) = record else { return Ok(()) };
        compare_commands(self, block.first, &block.commands).map_err(about_commands)?;

        // The journal refuses a first number that would leave a gap.
        let first = block.first.max(self.end());
        let known = usize::try_from(block.first.until(first)).unwrap_or(usize::MAX);
        let new = block.commands.iter().skip(known).map(|command| once(&command[..]));
        self.0.store_replicated(first, new).map_err(unusable)
    }
}

pub(crate) async fn catch_up_session(
    log: &impl SharedLog,
    directory: &Directory,
    prepared: &mut PreparedTakeover,
) -> Result<(), ClusterOpenError> {
    let config = Config { verify: Verify::Tail, ..Config::default() };
    let (journal, _) =
        RecordJournal::open_as_stored(directory, INPUT, config, Accepts::Nothing).map_err(unusable)?;
    let input = Input(journal);
    let after = join_session(log, &input).await.map_err(about_commands)?;
    prepared.admit_session(log, &input).await.map_err(about_commands)?;
    store(directory, prepared.membership())?;

    read_log(log, after.position, prepared, |position, record| input.record(position, &record)).await?;
    input.0.close().map_err(unusable)
}
