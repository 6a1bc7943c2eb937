//! The settings of a follower, and the times that follow from them.

use alloc::format;
use core::num::NonZeroU64;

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

/// A follower as its program describes it.
#[derive(Clone, Debug)]
pub struct Settings {
    pub(super) name: Name,
    pub(super) query: Query,
    /// The start of a new name.
    pub(super) after: After,
    pub(super) patience_ms: u64,
    /// `None` if the handler gets whole atomic batches.
    pub(super) checkpoint_every: Option<NonZeroU64>,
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
        Ok(Self { name, query, after, patience_ms, checkpoint_every: None })
    }

    /// Lets a checkpoint cover at most this many matches, whatever their atomic batches are.
    ///
    /// # Errors
    /// Fails if the number is 0.
    pub fn checkpoint_every(self, matches: u64) -> Result<Self, Failure> {
        if matches == 0 {
            let message = "checkpoint_every is 0; choose at least 1, or leave it out";
            return Err(self.name.blame(Failure::new(Cause::Invalid, message)));
        }
        Ok(Self { checkpoint_every: NonZeroU64::new(matches), ..self })
    }

    pub(super) const fn splits_batches(&self) -> bool {
        self.checkpoint_every.is_some()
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
    /// Two programs with the same name and different queries would each pass the matches of the other.
    pub(super) fn admit(&self, checkpoint: &Checkpoint) -> Result<(), Failure> {
        let command = self.name.move_command();
        let through = checkpoint.through;
        let message = match (checkpoint.state, &checkpoint.query) {
            (State::Retired, _) => format!(
                "an operator has retired the name after event {through}; remove it from the program, or continue there with `{command}`"
            ),
            (State::Moved, _) | (_, None) => return Ok(()),
            _ if self.has_query_of(checkpoint) => return Ok(()),
            (_, Some(stored)) => format!(
                "the name follows the query {}, but this program has {}; stop all instances with the old query and run `{command}`, so that the new query continues after event {through}. A new name would instead handle all old events again, and repeat their effects",
                query_text::encode(stored),
                query_text::encode(&self.query),
            ),
        };
        Err(Failure::new(Cause::Refused, message))
    }
}
