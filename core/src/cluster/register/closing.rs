//! The record with which a directory closes a log.
//!
//! Each append names the last record, so no node can append without reading that one.

use alloc::format;
use alloc::string::String;
use alloc::vec;
use alloc::vec::Vec;

use bytes::{BufMut as _, Bytes, BytesMut};

use super::messages::{CLOSED, Register};
use crate::Seq;
use crate::cluster::bus_record::EventBlock;
use crate::cluster::log::{AppendFailure, SharedLog};
use crate::cluster::position::LogEnd;
use crate::cluster::record::{Block, Checked, LogRecord, SCHEMA, checksum};

/// A directory that closes a log.
#[derive(Clone, Copy)]
pub(super) struct Closer {
    pub(super) seat: u64,
    pub(super) is_session: bool,
}

impl Closer {
    /// Appends these events or commands, if there are any, and a closing record, all or nothing. Returns the new end.
    pub(super) async fn append<L: SharedLog>(
        self,
        log: &L,
        after: LogEnd,
        events: Vec<Bytes>,
    ) -> Result<LogEnd, AppendFailure> {
        let mut records = Vec::new();
        let mut end = after;
        if !events.is_empty() {
            let next_command = Seq::new(end.next_command.get() + events.len() as u64);
            let record = self.block(end, events);
            end = LogEnd { next_command, ..end_after(end, &record) };
            records.push(record);
        }

        let mut closing = BytesMut::new();
        SCHEMA.put_header(CLOSED, &mut closing);
        closing.put_u64_le(self.seat);
        closing.put(self.block(end, vec![]));
        end = end_after(end, &closing);
        records.push(closing.freeze());

        log.append(after.id(), records).await?;
        Ok(end)
    }

    fn block(self, after: LogEnd, events: Vec<Bytes>) -> Bytes {
        let LogEnd { checksum: previous, epoch, next_command: first, .. } = after;
        let record = match self.is_session {
            true => LogRecord::Block(Block {
                previous,
                epoch,
                first,
                checked: Checked::default(),
                commands: events,
            }),
            false => LogRecord::Events(EventBlock { previous, instance: 0, first, events, changes: vec![] }),
        };
        record.encode()
    }
}

fn end_after(before: LogEnd, record: &[u8]) -> LogEnd {
    LogEnd { position: before.position.next(), checksum: checksum(record), ..before }
}

/// Returns the seat and the empty record in a record that closes a log.
pub(in crate::cluster) fn split_closing(record: &[u8]) -> Option<(u64, &[u8])> {
    let (_, mut block, rest) = SCHEMA.open(record, &[CLOSED]).ok()?;
    Some((block.u64("seat").ok()?, rest.rest))
}

/// Describes the directory that has closed a log, if the last record is a closing record.
#[must_use]
pub fn closer_of(last_record: &[u8], register: &Register) -> Option<String> {
    let (seat, _) = split_closing(last_record)?;
    Some(match register.roster.find(seat) {
        Some(seat) => format!("node `{}`", seat.name.escape_debug()),
        None => "another directory".into(),
    })
}
