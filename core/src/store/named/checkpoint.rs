//! The events in which a follower stores its place. `FORMAT.md` describes their bytes.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;
use core::num::NonZeroU64;
use core::str::FromStr;

use super::delay::{Delay, Sighting};
use super::lock::LockId;
use super::names::is_name_list;
use super::query_text::{self, list, members_of, quoted};
use super::settings::{GROWTH_MAX, PATIENCE_MS_MAX, QUERY_BYTES_MAX};
use crate::base::content::json::Value;
use crate::storage::bookkeeping::{CHECKPOINT_TYPE, NAMES_TYPE};
use crate::storage::{Event, Filter, OwnedDraft, Query};
use crate::store::{Cause, Failure};
use crate::{Seq, Timestamp};

/// The source of a checkpoint is this text and the name.
const SOURCE_PREFIX: &str = "/strandline/follower/";
const VERSION: u64 = 1;
/// A reader of version 1 relies on whole atomic batches, so only a place inside one has this version.
const VERSION_INSIDE_BATCH: u64 = 2;
/// A reader of the earlier versions would ignore the delay, and handle events early.
const VERSION_DELAYED: u64 = 3;
const NAME_BYTES_MAX: usize = 128;
const LANDMARKS_MAX: usize = 8;
/// A longer payload is not parsed.
const PAYLOAD_BYTES_MAX: usize = 2 * QUERY_BYTES_MAX;

/// Each message that lets an operator choose a place has this warning.
pub(super) const REPEATS: &str = "a place before its last handled event repeats the handler's effects";

/// The name of a follower. It needs no quotes in a shell, and no escapes in JSON or in a metric.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Name(String);

impl Name {
    /// Checks a name.
    ///
    /// # Errors
    /// Fails if the name is too long, or has other characters than letters, digits and `._-`.
    pub fn new(text: &str) -> Result<Self, Failure> {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
        let starts_well = text.starts_with(|first: char| first.is_ascii_alphanumeric());
        if starts_well && text.len() <= NAME_BYTES_MAX && text.bytes().all(is_allowed) {
            return Ok(Self(text.into()));
        }
        let message = format_args!(
            "the name of a follower has 1 to {NAME_BYTES_MAX} ASCII letters, digits, dots, hyphens and underscores, and begins with a letter or a digit; choose another name"
        );
        Err(Failure::new(Cause::Invalid, message))
    }

    /// Returns the name that a checkpoint belongs to.
    #[must_use]
    pub fn of_checkpoint(event: &Event<'_>) -> Option<Self> {
        let text = event.source.strip_prefix(SOURCE_PREFIX)?;
        if event.event_type == CHECKPOINT_TYPE { Self::new(text).ok() } else { None }
    }

    /// Returns the query for the checkpoints of this name.
    #[must_use]
    pub fn checkpoints(&self) -> Query {
        Filter::all().event_type(CHECKPOINT_TYPE).source(&self.source()).into()
    }

    fn source(&self) -> String {
        format!("{SOURCE_PREFIX}{self}")
    }

    /// Puts the name before the message of a failure.
    pub(super) fn blame(&self, failure: Failure) -> Failure {
        failure.at(&format_args!("follower {self}"))
    }

    /// Returns the beginning of the command that moves this name.
    pub(super) fn move_command(&self) -> String {
        format!("strandline followers STORE --move {self}")
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Whether a match is for the handler. If the events of followers were, two followers of all events would never rest.
pub(crate) fn is_work(event: &Event<'_>) -> bool {
    !is_bookkeeping(event.event_type, event.source)
}

/// Whether an event with these fields is a checkpoint or a list of names.
#[must_use]
pub fn is_bookkeeping(event_type: &str, source: &str) -> bool {
    let is_checkpoint = event_type == CHECKPOINT_TYPE && source.starts_with(SOURCE_PREFIX);
    is_checkpoint || is_name_list(event_type, source)
}

/// Whether a query can match an event that is not [work](is_work). A server of 0.7.0 hides none of them.
pub(super) fn may_match_own_events(query: &Query) -> bool {
    query.items().any(|(filter, _)| filter.selects_type(CHECKPOINT_TYPE) || filter.selects_type(NAMES_TYPE))
}

/// The state of a name, which determines the instance that may work.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    /// The holder works.
    Held,
    /// The holder's handler has failed. The holder pauses, and the others wait for the patience, as after a crash.
    Failed,
    /// Any instance may claim the name at once.
    Released,
    /// An operator has set the place. Any instance may claim the name at once, even with another query.
    Moved,
    /// No instance may run until an operator moves the name.
    Retired,
}

impl State {
    const ALL: [Self; 5] = [Self::Held, Self::Failed, Self::Released, Self::Moved, Self::Retired];

    /// Returns the word in a checkpoint.
    #[must_use]
    pub const fn word(self) -> &'static str {
        match self {
            Self::Held => "held",
            Self::Failed => "failed",
            Self::Released => "released",
            Self::Moved => "moved",
            Self::Retired => "retired",
        }
    }
}

/// An event that must still have its number. Otherwise, the events were renumbered, and `through` means nothing.
///
/// A position could not show that, because it also refuses an import that has kept all numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Landmark {
    /// The number of the event.
    pub seq: Seq,
    /// The checksum of its time, its type and its source. It covers only the payload of a checkpoint, because it could
    /// help to guess any other.
    pub checksum: u32,
}

impl Landmark {
    pub(super) fn of(event: &Event<'_>) -> Self {
        let time = event.timestamp.as_millis().to_le_bytes();
        // Two checkpoints in one millisecond differ only in their payloads.
        let payload = if is_work(event) { &[] } else { event.payload };
        let parts = [&time, event.event_type.as_bytes(), &[0], event.source.as_bytes(), payload];
        Self { seq: event.seq, checksum: parts.into_iter().fold(0, crc32c::crc32c_append) }
    }

    fn parse(json: Value<'_>) -> Option<Self> {
        let [seq, checksum] = json.items()?[..] else { return None };
        Some(Self { seq: seq_of(seq)?, checksum: scalar_of(checksum)? })
    }
}

/// The payload of a checkpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Checkpoint {
    /// The state of the name.
    pub state: State,
    /// All matches up to this number are handled.
    pub through: Seq,
    /// Whether the atomic batch of the event `through` has later events.
    pub is_inside_batch: bool,
    /// The instance that works, or whose handler has failed.
    pub holder: Option<String>,
    /// The lock that the holder's process has on the directory. `None` if the holder could outlive that lock.
    pub lock: Option<LockId>,
    /// How long work must be pending without a new checkpoint before another instance takes over.
    pub patience_ms: u64,
    /// The setting of the instance that has claimed the name last. With it, an operator may split a batch too.
    pub checkpoint_every: Option<NonZeroU64>,
    /// The event on which the handler has failed.
    pub failed: Option<Seq>,
    /// How often the handler has failed on that event. It means nothing without one.
    pub attempts: u32,
    /// `None` if each event is due at once.
    pub delay: Option<Delay>,
    /// The previous checkpoint, and the last event that was handled since.
    pub landmarks: Vec<Landmark>,
    /// `None` if an operator has started the name, and no instance has run yet.
    pub query: Option<Query>,
}

/// The number up to which all matches are handled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Place {
    pub(super) through: Seq,
    pub(super) is_inside_batch: bool,
}

impl Place {
    pub(super) const fn after_batch(through: Seq) -> Self {
        Self { through, is_inside_batch: false }
    }
}

/// Why a payload is not a checkpoint that this release can use.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Malformed {
    /// The payload has another form.
    #[error("it is not a JSON object of at most {PAYLOAD_BYTES_MAX} bytes")]
    NoObject,
    /// A member has no value of its kind.
    #[error("its member `{0}` is missing or invalid")]
    Member(&'static str),
    /// A later release has written it.
    #[error("it has the version {0}, so a later release has written it")]
    Version(u64),
}

impl Checkpoint {
    /// Returns the payload.
    #[must_use]
    pub fn encode(&self) -> String {
        let Self {
            state,
            through,
            is_inside_batch,
            holder,
            lock,
            patience_ms,
            checkpoint_every,
            failed,
            attempts,
            delay,
            landmarks,
            query,
        } = self;
        let version = match delay {
            Some(_) => VERSION_DELAYED,
            None if *is_inside_batch => VERSION_INSIDE_BATCH,
            None => VERSION,
        };
        let mut members = Vec::new();
        members.push(format!("\"version\":{version}"));
        members.push(format!("\"state\":\"{}\"", state.word()));
        members.push(format!("\"through\":{through}"));
        members.extend(holder.iter().map(|holder| format!("\"holder\":{}", quoted(holder))));
        members.extend(lock.map(|lock| format!("\"lock\":\"{lock}\"")));
        members.push(format!("\"patience_ms\":{patience_ms}"));
        members.extend(checkpoint_every.map(|count| format!("\"checkpoint_every\":{count}")));
        members.extend(failed.iter().map(|failed| format!("\"failed\":{failed}")));
        if failed.is_some() && *attempts > 0 {
            members.push(format!("\"attempts\":{attempts}"));
        }
        if let Some(Delay { ms, seen }) = delay {
            members.push(format!("\"inside_batch\":{is_inside_batch}"));
            members.push(format!("\"delay_ms\":{ms}"));
            members.extend(seen.map(|seen| format!("\"seen\":[{},{}]", seen.through, seen.time.as_millis())));
        }
        let landmarks = landmarks.iter().map(|Landmark { seq, checksum }| format!("[{seq},{checksum}]"));
        members.push(format!("\"landmarks\":{}", list(landmarks)));
        members.extend(query.iter().map(|query| format!("\"query\":{}", query_text::encode(query))));
        format!("{{{}}}", members.join(","))
    }

    /// Parses a payload, and ignores unknown members.
    ///
    /// # Errors
    /// Returns the first fault of the payload.
    pub fn parse(payload: &[u8]) -> Result<Self, Malformed> {
        let text = str::from_utf8(payload).ok().filter(|text| text.len() <= PAYLOAD_BYTES_MAX);
        let object = Object(text.and_then(members_of).ok_or(Malformed::NoObject)?);
        let version = object.required("version", scalar_of)?;
        let (is_inside_batch, delay) = match version {
            VERSION => (false, None),
            VERSION_INSIDE_BATCH => (true, None),
            VERSION_DELAYED => (object.required("inside_batch", scalar_of)?, Some(object.delay()?)),
            _ => return Err(Malformed::Version(version)),
        };
        let failed = object.optional("failed", seq_of)?;
        let attempts = object.optional("attempts", scalar_of).unwrap_or_default();
        Ok(Self {
            state: object.required("state", state_of)?,
            through: object.required("through", seq_of)?,
            is_inside_batch,
            holder: object.optional("holder", |holder| Some(holder.text()?.into_owned()))?,
            lock: object.optional("lock", |lock| LockId::parse(&lock.text()?)).unwrap_or_default(),
            patience_ms: object.required("patience_ms", patience_of)?,
            // Version 1 has always allowed any value in a member that it did not know.
            checkpoint_every: object.optional("checkpoint_every", scalar_of).unwrap_or_default(),
            failed,
            attempts: failed.and(attempts).unwrap_or(0),
            delay,
            landmarks: object.required("landmarks", landmarks_of)?,
            query: object.optional("query", query_text::parse)?,
        })
    }

    /// Returns how often the handler is known to have failed on an event.
    pub(super) fn attempts_at(&self, seq: Seq) -> u32 {
        if self.failed == Some(seq) { self.attempts } else { 0 }
    }

    pub(super) const fn note_failure(&mut self, seq: Seq, attempts: u32) {
        self.state = State::Failed;
        self.failed = Some(seq);
        self.attempts = attempts;
    }

    pub(super) const fn move_to(&mut self, place: Place) {
        self.through = place.through;
        self.is_inside_batch = place.is_inside_batch;
    }

    pub(super) fn draft(&self, name: &Name) -> OwnedDraft {
        OwnedDraft::new(CHECKPOINT_TYPE, name.source(), self.encode())
    }
}

struct Object<'a>(Vec<(String, Value<'a>)>);

impl<'a> Object<'a> {
    fn optional<T>(
        &self,
        name: &'static str,
        parse: impl FnOnce(Value<'a>) -> Option<T>,
    ) -> Result<Option<T>, Malformed> {
        let member = self.0.iter().rfind(|(known, _)| known == name);
        member.map(|(_, value)| parse(*value).ok_or(Malformed::Member(name))).transpose()
    }

    fn required<T>(
        &self,
        name: &'static str,
        parse: impl FnOnce(Value<'a>) -> Option<T>,
    ) -> Result<T, Malformed> {
        self.optional(name, parse)?.ok_or(Malformed::Member(name))
    }

    fn delay(&self) -> Result<Delay, Malformed> {
        Ok(Delay { ms: self.required("delay_ms", scalar_of)?, seen: self.optional("seen", sighting_of)? })
    }
}

fn scalar_of<T: FromStr>(json: Value<'_>) -> Option<T> {
    json.json().parse().ok()
}

fn seq_of(json: Value<'_>) -> Option<Seq> {
    scalar_of(json).map(Seq::new).filter(|seq| *seq <= Seq::LAST)
}

fn sighting_of(json: Value<'_>) -> Option<Sighting> {
    let [through, time] = json.items()?[..] else { return None };
    Some(Sighting { through: seq_of(through)?, time: Timestamp::from_millis(scalar_of(time)?) })
}

fn state_of(json: Value<'_>) -> Option<State> {
    let word = json.text()?;
    State::ALL.into_iter().find(|state| state.word() == word)
}

fn patience_of(json: Value<'_>) -> Option<u64> {
    scalar_of(json).filter(|ms| *ms <= GROWTH_MAX * PATIENCE_MS_MAX)
}

fn landmarks_of(json: Value<'_>) -> Option<Vec<Landmark>> {
    let items = json.items().filter(|items| items.len() <= LANDMARKS_MAX)?;
    items.into_iter().map(Landmark::parse).collect()
}
