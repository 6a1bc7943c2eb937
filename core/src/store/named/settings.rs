//! The settings of a follower, and the times that follow from them.

use alloc::format;
use alloc::string::String;
use core::num::{NonZeroU32, NonZeroU64};

use super::checkpoint::{Checkpoint, Name, State};
use super::query_text;
use crate::storage::Query;
use crate::store::{After, Cause, Failure};

/// The default patience.
pub const PATIENCE_MS: u64 = 30_000;
const PATIENCE_MS_MIN: u64 = 500;
pub(super) const PATIENCE_MS_MAX: u64 = 24 * 60 * 60 * 1000;
/// The patience of a checkpoint is at most this multiple of the setting.
pub(super) const GROWTH_MAX: u64 = 16;
/// Each checkpoint repeats the query.
pub(super) const QUERY_BYTES_MAX: usize = 16 * 1024;
/// The longest time between two looks of a standby, while work is pending.
const TICK_MS_MAX: u64 = 250;
/// The most calls of the handler at once.
const LIMIT_MAX: usize = 1_000;
/// By default, the window of a parallel follower is this multiple of its limit.
const WINDOW_FACTOR: u64 = 10;

/// A follower as its program describes it.
#[derive(Clone, Debug)]
pub struct Settings {
    pub(super) name: Name,
    pub(super) query: Query,
    /// The start of a new name.
    pub(super) after: After,
    pub(super) patience_ms: u64,
    /// The choice of the program, without the defaults that other settings imply.
    checkpoint_every: Option<NonZeroU64>,
    pub(super) delay_ms: Option<NonZeroU64>,
    /// `None` if no event is ever set aside.
    attempts_max: Option<NonZeroU32>,
}

impl Settings {
    /// Checks the settings.
    ///
    /// # Errors
    /// Fails if one of them exceeds its limit.
    pub fn new(name: &str, query: Query, after: After, patience_ms: u64) -> Result<Self, Failure> {
        let name = Name::new(name)?;
        let invalid = |message| Err(name.blame(Failure::new(Cause::Invalid, message)));
        if !(PATIENCE_MS_MIN..=PATIENCE_MS_MAX).contains(&patience_ms) {
            return invalid(
                "the patience must be between half a second and a day; choose more than the longest run of the handler",
            );
        }
        if query_text::encode(&query).len() > QUERY_BYTES_MAX {
            return invalid(
                "the query is longer than 16 KiB, and each checkpoint repeats it; follow a wider query, and let the handler ignore some events",
            );
        }
        Ok(Self {
            name,
            query,
            after,
            patience_ms,
            checkpoint_every: None,
            delay_ms: None,
            attempts_max: None,
        })
    }

    /// Lets a checkpoint cover at most this many matches, whatever their atomic batches are.
    ///
    /// # Errors
    /// Fails if the number is 0.
    pub fn checkpoint_every(self, matches: u64) -> Result<Self, Failure> {
        if matches == 0 {
            return Err(self.invalid("checkpoint_every is 0; choose at least 1, or leave it out"));
        }
        Ok(Self { checkpoint_every: NonZeroU64::new(matches), ..self })
    }

    /// Lets the handler get each event no earlier than this long after the event's time.
    #[must_use]
    pub fn delay(self, ms: u64) -> Self {
        Self { delay_ms: NonZeroU64::new(ms), ..self }
    }

    /// Lets [the program](super::Program::set_aside) set an event aside after this number of failed attempts.
    ///
    /// # Errors
    /// Fails if the number is 0.
    pub fn set_aside_after(self, attempts: u32) -> Result<Self, Failure> {
        if attempts == 0 {
            return Err(self.invalid("an event cannot be set aside after 0 attempts; choose at least 1"));
        }
        Ok(Self { attempts_max: NonZeroU32::new(attempts), ..self })
    }

    /// Returns the settings for this number of calls at once. `checkpoint_every` is the size of their window.
    pub(super) fn for_parallel(&self, limit: usize) -> Result<Self, Failure> {
        if !(1..=LIMIT_MAX).contains(&limit) {
            return Err(
                self.invalid(&format!("the limit is {limit}; choose from 1 to {LIMIT_MAX} events at once"))
            );
        }
        let limit = limit as u64;
        let window = self.checkpoint_every.map_or(WINDOW_FACTOR * limit, NonZeroU64::get);
        if window < limit {
            return Err(self.invalid(&format!(
                "checkpoint_every is {window}, but a crash can repeat all {limit} events that are handled at once; leave checkpoint_every out, or choose at least {limit}"
            )));
        }
        self.clone().checkpoint_every(window)
    }

    fn invalid(&self, message: &str) -> Failure {
        self.name.blame(Failure::new(Cause::Invalid, message))
    }

    /// Returns the most matches that one checkpoint passes. `None` if it passes only whole atomic batches. A delay can
    /// end inside a batch, because its events can have different times.
    pub(super) fn covered_matches(&self) -> Option<NonZeroU64> {
        self.checkpoint_every.or(self.delay_ms.map(|_| NonZeroU64::MIN))
    }

    pub(super) fn matches_max(&self) -> usize {
        let count = self.covered_matches().and_then(|count| usize::try_from(count.get()).ok());
        count.unwrap_or(usize::MAX)
    }

    pub(super) fn splits_batches(&self) -> bool {
        self.covered_matches().is_some()
    }

    pub(super) fn sets_aside_after(&self, attempts: u32) -> bool {
        self.attempts_max.is_some_and(|attempts_max| attempts >= attempts_max.get())
    }

    /// Returns the pause of an instance that waits for the holder, or for the store.
    pub(super) fn tick_ms(&self) -> u64 {
        (self.patience_ms / 10).min(TICK_MS_MAX)
    }

    /// Returns the patience that is nearest to a wish.
    pub(super) fn patience_near(&self, wanted_ms: u64) -> u64 {
        wanted_ms.clamp(self.patience_ms, GROWTH_MAX * self.patience_ms)
    }

    pub(super) fn has_query_of(&self, checkpoint: &Checkpoint) -> bool {
        checkpoint
            .query
            .as_ref()
            .is_some_and(|query| query_text::encode(query) == query_text::encode(&self.query))
    }

    /// Fails unless a program with these settings may continue from a checkpoint.
    ///
    /// Two programs with the same name and different queries would each pass the matches of the other. With different
    /// delays, one would handle events too early.
    pub(super) fn admit(&self, checkpoint: &Checkpoint) -> Result<(), Failure> {
        let command = self.name.move_command();
        let through = checkpoint.through;
        let stored_ms = checkpoint.delay.map(|delay| delay.ms);
        let message = match (checkpoint.state, &checkpoint.query) {
            (State::Retired, _) => format!(
                "an operator has retired the name after event {through}; remove it from the program, or continue there with `{command}`"
            ),
            (State::Moved, _) | (_, None) => return Ok(()),
            _ if self.has_query_of(checkpoint) && stored_ms == self.delay_ms => return Ok(()),
            _ if self.has_query_of(checkpoint) => format!(
                "the name has {}, but this program has {}; stop all instances with the old delay and run `{command}`, so that the new delay applies to all events after {through}. For a second deadline, use a second name",
                delay_text(stored_ms),
                delay_text(self.delay_ms),
            ),
            (_, Some(stored)) => format!(
                "the name follows the query {}, but this program has {}; stop all instances with the old query and run `{command}`, so that the new query continues after event {through}. A new name would instead handle all old events again, and repeat their effects",
                query_text::encode(stored),
                query_text::encode(&self.query),
            ),
        };
        Err(Failure::new(Cause::Refused, message))
    }
}

fn delay_text(ms: Option<NonZeroU64>) -> String {
    ms.map_or_else(|| "no delay".into(), |ms| format!("a delay of {ms} ms"))
}
