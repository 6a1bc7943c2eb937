//! Decides which failures of its store a named follower or a read model outlasts.
//!
//! | failure | the run |
//! |---|---|
//! | an outage, an unknown outcome, or unusable files, as on a full disk | waits |
//! | a wrong store, or a failed check of a certificate, after it has reached its store | waits for 15 minutes |
//! | any other one | ends |

use alloc::format;
use alloc::string::String;

use super::Cause;
use crate::base::Monotonic;

/// The time between two warnings of the same outage.
const WARNING_MS: u64 = 60_000;
/// The time in which an operator can correct a wrong volume, or renew a certificate.
const WRONG_SERVER_MINUTES: u64 = 15;

/// Whether a run that has reached its store waits for a failure to pass.
pub(super) const fn may_pass(cause: Cause) -> bool {
    is_wrong_server(cause) || cause.is_transient()
}

const fn is_wrong_server(cause: Cause) -> bool {
    matches!(cause, Cause::Foreign | Cause::Untrusted)
}

/// The failures of one run.
#[derive(Debug, Default)]
pub(super) struct Outages {
    has_reached_store: bool,
    /// The time since which all calls have met a wrong server.
    wrong_since: Option<Monotonic>,
    next_warning: Monotonic,
}

impl Outages {
    pub(super) const fn note_answer(&mut self) {
        self.has_reached_store = true;
        self.wrong_since = None;
    }

    /// Returns whether the run tries again after a failure.
    pub(super) fn outlasts(&mut self, cause: Cause, now: Monotonic) -> bool {
        if !is_wrong_server(cause) {
            self.wrong_since = None;
            return cause.is_transient();
        }
        let since = *self.wrong_since.get_or_insert(now);
        if since == now {
            self.next_warning = now;
        }
        self.has_reached_store && now.since(since) < WRONG_SERVER_MINUTES * 60_000
    }

    /// Returns the line for the log about a failure that the run outlasts, if one is due.
    pub(super) fn warning(&mut self, error: &str, now: Monotonic) -> Option<String> {
        if now < self.next_warning {
            return None;
        }
        self.next_warning = now.after(WARNING_MS);
        let how_long = self.wrong_since.map(|_| format!(" for up to {WRONG_SERVER_MINUTES} minutes"));
        Some(format!("it waits for the store, and tries again{}: {error}", how_long.unwrap_or_default()))
    }
}
