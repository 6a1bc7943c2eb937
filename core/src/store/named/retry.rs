//! Decides when the handler gets a failed event again, and when that event is set aside.

use alloc::format;
use alloc::string::{String, ToString as _};
use core::error::Error;

use bytes::Bytes;

use super::deadline::Deadline;
use super::progress::Outcome;
use super::retrying_host::RetryingHost;
use super::store::{HandlerError, Notice, Program, decoded};
use crate::Seq;
use crate::store::{Cause, Failure};

const PAUSE_MS_MIN: u64 = 100;
/// This exceeds the default patience, so that another instance gets its turn if only the holder is broken.
const PAUSE_MS_MAX: u64 = 60_000;

/// How an operator can skip a failed event.
#[derive(Clone, Copy)]
pub(super) enum Skip {
    Alone,
    /// Only with its atomic batch, which ends with this number.
    WithBatch(Seq),
    /// That would also skip earlier events, whose results are not stored.
    NotYet,
}

/// Returns the pause after this number of failed attempts at one event.
pub(super) fn pause_ms(attempts: u32) -> u64 {
    let factor = 2_u64.saturating_pow(attempts.saturating_sub(1));
    PAUSE_MS_MIN.saturating_mul(factor).min(PAUSE_MS_MAX)
}

/// Returns the failure of a handler whose returned events the store has refused.
pub(super) fn unstorable(refusal: &Failure) -> HandlerError {
    format!("the store has refused the events that it has returned: {}", refusal.message).into()
}

/// Whether an append has failed because of the events that a handler has returned.
pub(super) const fn is_refusal_of_events(failure: &Failure) -> bool {
    matches!(failure.cause, Cause::Invalid | Cause::TooLong)
}

/// Returns the message of an error, and those of its sources.
pub(super) fn describe(error: &dyn Error) -> String {
    let mut text = error.to_string();
    for source in core::iter::successors(error.source(), |source| (*source).source()) {
        text = format!("{text}: {source}");
    }
    text
}

impl<H: Program> RetryingHost<'_, H> {
    /// Returns the outcome of a failed attempt: the failure itself, or the events that set its event aside.
    pub(super) async fn after_failure(
        &mut self,
        frame: &Bytes,
        attempts: u32,
        error: HandlerError,
    ) -> Outcome {
        if !self.settings.sets_aside_after(attempts) {
            return Outcome::Failed(error);
        }
        let message = describe(&*error);
        let last = self.host.set_aside(frame, error).await;
        self.host.set_deadline(Deadline::OF_HOLDER);

        let outcome = Outcome::of(last, &self.settings.query);
        if let Outcome::Failed(second) = &outcome {
            let second = describe(&**second);
            return Outcome::Failed(
                format!("{message}, and setting it aside has failed too: {second}").into(),
            );
        }
        if matches!(outcome, Outcome::Succeeded { .. }) {
            let seq = decoded(frame).seq;
            let message = format!(
                "the handler has failed on event {seq}: {message}; that was attempt {attempts}, so the event is being set aside"
            );
            self.log(Notice::Error, &message);
        }
        outcome
    }

    /// Logs a failure after which the event is tried again.
    pub(super) fn log_failure(&mut self, seq: Seq, attempts: u32, error: &dyn Error, skip: Skip) {
        let command = self.settings.name.move_command();
        let way_out = match skip {
            Skip::Alone => format!(". `{command} --through {seq}` would skip it too"),
            Skip::WithBatch(batch_end) => format!(
                ". `{command} --through {batch_end}` would skip it too, but with every other match of its atomic batch, unless you set the option `checkpoint_every`"
            ),
            Skip::NotYet => String::new(),
        };
        let message = format!(
            "the handler has failed on event {seq}: {}; nothing is skipped, and an instance tries again in {} ms. If the event cannot be handled, set it aside, or let the handler ignore it{way_out}",
            describe(error),
            pause_ms(attempts),
        );
        self.log(Notice::Error, &message);
    }

    /// Lets the run end, because its handler would feed itself endlessly.
    pub(super) fn end_for_own_match(&mut self, seq: Seq, event_type: &str) {
        let message = format!(
            "for event {seq}, the handler has returned an event of the type {event_type:?}, which matches the follower's own query; that event is not stored, and event {seq} is not passed. Return an event that does not match, or name the types to handle in the query, and run `{}`",
            self.settings.name.move_command()
        );
        self.fatal = Some(Failure::new(Cause::Refused, message));
    }
}
