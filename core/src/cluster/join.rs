//! Decides whether the journal of a bus belongs to a log, and where its node continues.

use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;
use core::ops::Range;

use bytes::Bytes;

use super::bus_record::{EventBlock, continues};
use super::lineage::Lineage;
use super::log::{LogUnavailable, SharedLog};
use super::position::{LogEnd, PositionError, begin_log, confirm_end, end_of, find_bus_position};
use super::record::{Block, LogRecord, checksum};
use super::register::{Beginning, register_in_start};
use super::tail::BLOCK_BYTES;
use crate::base::sbe::SbeError;
use crate::bus::record::LogPlace;
use crate::session::Setup;
use crate::{ReadError, Seq};

/// The name in the first record of the log, in place of the engine of a session.
const ID: &str = "event bus/1";

/// The maximum length of an encoded event in the log, in bytes. A bus on one machine accepts longer events.
const EVENT_BYTES_MAX: usize = BLOCK_BYTES + (8 << 10);

/// The bus of a node.
pub trait OwnBus {
    /// Returns the numbers of the retained events.
    fn retained(&self) -> Range<Seq>;

    /// Returns the retained events of a range with their numbers, [encoded](super::encode_in_batch) with
    /// the boundaries of their batches.
    fn read(&self, range: Range<Seq>) -> impl Iterator<Item = Result<(Seq, Bytes), ReadError>>;

    /// Returns the place in the log that the subscriptions have reached. Without a place, they need the log from
    /// the returned event number on.
    fn place(&self) -> (Option<LogPlace>, Seq);

    /// Returns the first number that the bus may have given out without the cluster.
    fn left_at(&self) -> Option<Seq> {
        None
    }

    /// Returns the lineage of a log that this bus begins.
    fn lineage_of_new_log(&self) -> Lineage {
        Lineage::default()
    }

    /// Returns the first placeholders that a salvage has left for lost events in a range.
    fn first_lost(&self, _: Range<Seq>) -> Option<Range<Seq>> {
        None
    }

    /// Returns the id of the newest erasure, or 0 if the bus has only imported erased events.
    fn erasure(&self) -> Option<u64> {
        None
    }

    /// Returns the first event of a retained range that is erased, or is the notice of an erasure.
    ///
    /// # Errors
    /// Returns a [`ReadError`] if an event cannot be read.
    fn first_of_erasure(&self, _: Range<Seq>) -> Result<Option<Seq>, ReadError> {
        Ok(None)
    }
}

/// The reason why a bus cannot follow a log.
#[derive(Debug)]
pub enum JoinError {
    /// The log does not answer, or lacks events.
    Position(PositionError),
    /// The log belongs to a session.
    NoBus,
    /// The first record is invalid.
    Start(SbeError),
    /// The event with this number differs.
    Differs(Seq),
    /// The journal has only a placeholder for this event of the log.
    Salvaged(Seq),
    /// The log lacks the event with this number, and cannot get it for this reason.
    CannotAppend(Seq, Box<str>),
    /// The log no longer has changes of subscriptions that the bus lacks.
    ChangesTrimmed,
    /// The journal cannot be read.
    Read(ReadError),
    /// The log is closed, or older than the directory's last one.
    Refused(String),
}

impl<E: Into<PositionError>> From<E> for JoinError {
    fn from(error: E) -> Self {
        Self::Position(error.into())
    }
}

/// Where a node continues.
#[derive(Clone, Copy, Debug)]
pub struct Joining {
    /// The record after which it reads.
    pub(super) after: LogEnd,
    /// If the log lacks the place of the bus: the event number from which its changes count.
    pub(super) resumes_at: Option<Seq>,
    pub(super) has_begun: bool,
    /// The number after the last event in the log.
    pub(super) log_end: Seq,
    /// The number with which the log began, or 0 if it was trimmed.
    pub(super) log_start: Seq,
    /// The lineage in the first record, unless it was trimmed.
    pub(super) lineage: Lineage,
    /// Whether that record says that a directory without events has begun the log.
    pub(super) began_empty: bool,
    /// Whether the bus has events, and the log has nothing left to show that they are the same as its own.
    pub(super) is_unproven: bool,
}

impl Joining {
    /// Returns the record after which the node reads.
    #[must_use]
    pub const fn position(&self) -> Seq {
        self.after.position
    }
}

/// Finds out where a node continues. If the log is empty, `first` is its beginning, or the reason to wait.
///
/// # Errors
/// Returns a [`JoinError`] if the bus does not belong to the log, or the log does not answer.
pub async fn join_bus<L: SharedLog>(
    log: &L,
    own: &impl OwnBus,
    first: Result<Beginning, LogUnavailable>,
) -> Result<Joining, JoinError> {
    let journal_end = own.retained().end;
    let (place, recorded_end) = own.place();
    let (has_begun, oldest) = begin_log(log, || first.map(|first| start_record(own, &first))).await?;
    let OldestRecord { first: log_first, is_trimmed, lineage } = check_oldest(&oldest, own)?;
    let find =
        async |end| Ok::<_, JoinError>(find_bus_position(log, end).await?.ok_or_else(LogUnavailable::empty)?);

    let found = find(Seq::new(u64::MAX)).await?;
    let LogEnd { next_command: log_end, position: last, .. } = confirm_end(log, found).await?;

    // The last event that both have tells whether they have the same history.
    let common_end = log_end.min(journal_end);
    let by_events = find(common_end).await?;
    check_salvaged(log, own, log_first..common_end).await?;
    if by_events.next_command < common_end {
        let (_, record) = log.fetch(by_events.position.next()).await?;
        let compare = |record: &LogRecord<'_>| compare_record(own, record);
        if let Ok(record) = LogRecord::decode(&record)
            && let Err(found) = compare(&record)
        {
            return Err(earliest_difference(log, found, unproven_from(own), compare).await);
        }
    }
    check_appendable(own, log_end)?;

    let log_start = if is_trimmed { Seq::ZERO } else { log_first };
    let began_empty = register_in_start(&oldest).is_some_and(|register| register.began_empty());
    let joining = |after, resumes_at, is_unproven| Joining {
        after,
        resumes_at,
        has_begun,
        log_end,
        log_start,
        lineage,
        began_empty,
        is_unproven,
    };
    if let Some(end) = find_place(log, last, place.unwrap_or_default()).await? {
        let after = if end.next_command <= journal_end { end } else { by_events };
        let is_unproven = false;
        return Ok(joining(after, None, is_unproven));
    }

    // In a copy of a running bus, the subscriptions are older than the events.
    let resumes_at = place.map_or(recorded_end, |place| place.first).min(journal_end);
    let was_passed = match place {
        Some(place) => place.position < last,
        // A bus of an earlier release may know much more than its recorded end.
        None => journal_end <= Seq::new(1),
    };
    if is_trimmed && log_first >= resumes_at && was_passed {
        return Err(JoinError::ChangesTrimmed);
    }
    let resumes_at = resumes_at.max(log_first);
    let after = find(resumes_at).await?;
    let has_common_event = log_first.max(own.retained().start) < common_end;
    let is_unproven = is_trimmed && !has_common_event && journal_end > Seq::new(1);
    Ok(joining(after, Some(resumes_at), is_unproven))
}

pub(super) fn compare_record(own: &impl OwnBus, record: &LogRecord<'_>) -> Result<(), JoinError> {
    match record {
        LogRecord::Events(block) => compare(own, block).map(drop),
        _ => Ok(()),
    }
}

/// Returns the record that has the event or command with this number.
async fn record_with<L: SharedLog>(log: &L, number: Seq) -> Result<Bytes, PositionError> {
    let before = find_bus_position(log, number.next()).await?.ok_or_else(LogUnavailable::empty)?;
    let (_, record) = log.fetch(before.position.next()).await?;
    Ok(record)
}

/// Searches the first number at which the journal differs from the log. The operator must save the node's own
/// events or commands from there on. If `found` is not a difference, it is returned as it is.
///
/// Two histories share everything up to one number, and then nothing, so a binary search finds it. If the log
/// lacks the number before the difference, everything from `unproven` on may differ.
pub(super) async fn earliest_difference<L: SharedLog>(
    log: &L,
    found: JoinError,
    unproven: Seq,
    compare: impl Fn(&LogRecord<'_>) -> Result<(), JoinError>,
) -> JoinError {
    let JoinError::Differs(mut differs) = found else { return found };
    let mut low = Seq::new(1);
    let mut is_proven = true;
    while low < differs {
        let middle = Seq::new(low.get().midpoint(differs.get()));
        let record = match record_with(log, middle).await {
            Err(PositionError::Trimmed { .. }) => None,
            Err(error) => return error.into(),
            Ok(record) => Some(record),
        };
        let has_middle = |record: &LogRecord<'_>| match record {
            LogRecord::Events(EventBlock { first, .. }) | LogRecord::Block(Block { first, .. }) => {
                *first <= middle
            }
            _ => false,
        };
        let record = record.as_ref().and_then(|record| LogRecord::decode(record).ok()).filter(has_middle);
        match record.as_ref().map(&compare) {
            Some(Err(JoinError::Differs(number))) if number <= middle => differs = number,
            None | Some(Ok(()) | Err(JoinError::Differs(_))) => {
                low = middle.next();
                is_proven = record.is_some();
            }
            Some(Err(error)) => return error,
        }
    }
    JoinError::Differs(if is_proven { differs } else { differs.min(unproven) })
}

/// Returns the first event that may differ from the log, as far as the bus knows.
fn unproven_from(own: &impl OwnBus) -> Seq {
    // A directory that has stored nothing alone differs for another reason.
    let first_own = own.left_at().filter(|left_at| *left_at < own.retained().end);
    first_own.unwrap_or(own.retained().start)
}

/// Refuses a journal with a placeholder for an event that the log has. The node would give a gap for that event,
/// and not recognise its repetition.
async fn check_salvaged<L: SharedLog>(
    log: &L,
    own: &impl OwnBus,
    mut common: Range<Seq>,
) -> Result<(), JoinError> {
    while let Some(lost) = own.first_lost(common.clone()) {
        let record = record_with(log, lost.start).await?;
        let compared = match LogRecord::decode(&record) {
            Ok(record) => compare_record(own, &record),
            Err(_) => Ok(()),
        };
        match compared {
            Err(JoinError::Differs(number)) if lost.contains(&number) => {
                return Err(JoinError::Salvaged(number));
            }
            // The caller searches any other difference.
            Ok(()) | Err(JoinError::Differs(_)) => common.start = lost.end,
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// Returns the state of the log after a place, if the log has that record or the next one.
async fn find_place<L: SharedLog>(
    log: &L,
    last: Seq,
    place: LogPlace,
) -> Result<Option<LogEnd>, PositionError> {
    let LogPlace { position, checksum, .. } = place;
    if position == Seq::ZERO || last < position {
        return Ok(None);
    }

    let (found, record) = log.fetch(position).await?;
    if let Ok(LogRecord::Events(next)) = LogRecord::decode(&record)
        && found == position.next()
        && next.previous == checksum
    {
        return Ok(Some(LogEnd { position, checksum, epoch: 0, next_command: next.first }));
    }
    let end = end_of(found, &record)?;
    let is_same = end.position == position && end.checksum == checksum;
    Ok(is_same.then_some(end))
}

/// Returns the first record of a log. If the journal cannot repeat its events, the log begins after them.
fn start_record(own: &impl OwnBus, beginning: &Beginning) -> Bytes {
    let first = beginning.first;
    let next_command = if check_appendable(own, first).is_ok() { first } else { own.retained().end };
    let mut past = checksum_before(own, next_command);
    if let Some(erasure) = own.erasure() {
        past.extend(erasure.to_le_bytes());
    }
    let setup = Setup { engine: ID, setup: &past }.encode();
    beginning.record(&LogRecord::Start { next_command, setup: &setup }, own.lineage_of_new_log())
}

/// Returns the checksum of the event before `end`, or nothing if there is none. The first record of the log
/// has it, so that a bus with other events cannot join.
fn checksum_before(own: &impl OwnBus, end: Seq) -> Vec<u8> {
    match own.read(end.previous()..end).next() {
        Some(Ok((_, event))) => checksum(&event).to_le_bytes().to_vec(),
        _ => Vec::new(),
    }
}

/// What the oldest record tells about the log.
struct OldestRecord {
    /// The number of the first event in the log.
    first: Seq,
    is_trimmed: bool,
    lineage: Lineage,
}

/// Checks that the log belongs to a bus with the same earlier events.
fn check_oldest(oldest: &Bytes, own: &impl OwnBus) -> Result<OldestRecord, JoinError> {
    let (next, setup) = match LogRecord::decode(oldest).map_err(JoinError::Start)? {
        LogRecord::Start { next_command, setup } => (next_command, setup),
        LogRecord::Events(block) => {
            return Ok(OldestRecord { first: block.first, is_trimmed: true, lineage: Lineage::default() });
        }
        _ => return Err(JoinError::NoBus),
    };
    let Setup { engine, setup: past } = Setup::decode(setup).map_err(JoinError::Start)?;
    if engine != ID {
        return Err(JoinError::NoBus);
    }
    let (last, erasure) = match past.split_last_chunk() {
        Some((last, erasure)) => (last, Some(u64::from_le_bytes(*erasure))),
        None => (past, None),
    };
    // The last event cannot show this, because a restore or an import can leave out the notice.
    if erasure != own.erasure() {
        return Err(PositionError::OtherErasure { last: own.retained().end.previous() }.into());
    }
    let ours = checksum_before(own, next);
    if !last.is_empty() && !ours.is_empty() && last != ours {
        return Err(JoinError::Differs(next.previous().min(unproven_from(own))));
    }

    let start_len = LogRecord::Start { next_command: next, setup }.encode().len();
    let (lineage, _) =
        Lineage::decode(oldest.get(start_len..).unwrap_or_default()).map_err(JoinError::Start)?;
    Ok(OldestRecord { first: next, is_trimmed: false, lineage })
}

fn check_appendable(own: &impl OwnBus, mut from: Seq) -> Result<(), JoinError> {
    while from < own.retained().end {
        let count = recall(own, from..own.retained().end)?.len();
        let end = Seq::new(from.get() + count as u64);
        check_no_erasure(own, from..end)?;
        from = end;
    }
    Ok(())
}

/// Keeps an erasure out of the log. A record cannot show that an event is erased, and a node that got only the
/// notice would keep the payloads.
fn check_no_erasure(own: &impl OwnBus, range: Range<Seq>) -> Result<(), JoinError> {
    if own.erasure().is_none() {
        return Ok(());
    }
    let Some(number) = own.first_of_erasure(range).map_err(JoinError::Read)? else { return Ok(()) };
    let why = "it is an erased event or the notice of an erasure, so the erased node must start first";
    Err(JoinError::CannotAppend(number, why.into()))
}

/// Reads events that the log lacks: at least one, and as many as fit into a record. Never splits a batch.
///
/// # Errors
/// Returns a [`JoinError`] if the log cannot get the first one.
pub fn recall(own: &impl OwnBus, range: Range<Seq>) -> Result<Vec<Bytes>, JoinError> {
    let mut events = Vec::new();
    let mut bytes = 0;
    // The number of events in complete batches.
    let mut whole = 0;
    for (event, expected) in own.read(range.clone()).zip(range.start.get()..) {
        let (number, event) = event.map_err(JoinError::Read)?;
        bytes += event.len() + 4;
        if number.get() != expected || bytes > BLOCK_BYTES && whole > 0 {
            break;
        }
        if event.len() > EVENT_BYTES_MAX {
            let why = alloc::format!("it has {} bytes, and the log accepts {EVENT_BYTES_MAX}", event.len());
            return Err(JoinError::CannotAppend(number, why.into()));
        }
        if bytes > BLOCK_BYTES && !events.is_empty() {
            let why =
                alloc::format!("its atomic batch has more than the {BLOCK_BYTES} bytes that the log accepts");
            return Err(JoinError::CannotAppend(range.start, why.into()));
        }
        if !continues(&event) {
            whole = events.len() + 1;
        }
        events.push(event);
    }

    events.truncate(whole);
    if events.is_empty() {
        return Err(JoinError::CannotAppend(range.start, "it was dropped from the journal".into()));
    }
    Ok(events)
}

/// Compares the events of a record with the retained ones. Returns the events after the end of the journal.
///
/// # Errors
/// Returns a [`JoinError`] if an event differs or cannot be read.
pub fn compare<'a>(own: &impl OwnBus, block: &'a EventBlock) -> Result<&'a [Bytes], JoinError> {
    let index = |number| usize::try_from(block.first.until(number)).unwrap_or(usize::MAX);
    let end = block.end().min(own.retained().end);
    if block.first < end {
        for event in own.read(block.first..end) {
            let (number, event) = event.map_err(JoinError::Read)?;
            if block.events.get(index(number)) != Some(&event) {
                return Err(JoinError::Differs(number));
            }
        }
    }
    Ok(block.events.get(index(end)..).unwrap_or_default())
}
