//! Decides which failures of its store an instance outlasts, and repeats its calls.
//!
//! | failure | the instance |
//! |---|---|
//! | an outage, an unknown outcome, or unusable files, as on a full disk | waits |
//! | a wrong store, or a failed check of a certificate, after it has reached its store | waits for 15 minutes |
//! | any other one | ends |

use alloc::format;
use alloc::string::String;

use super::settings::Settings;
use super::store::{Host, Matches, Notice, Search, Store};
use crate::Seq;
use crate::base::Monotonic;
use crate::storage::{OwnedDraft, Position, Query};
use crate::store::{Cause, Failure};

/// The time between two warnings of the same outage.
const WARNING_MS: u64 = 60_000;
/// The time in which an operator can correct a wrong volume, or renew a certificate.
const WRONG_SERVER_MINUTES: u64 = 15;

/// Whether an instance that has reached its store waits for a failure to pass.
pub(super) const fn may_pass(cause: Cause) -> bool {
    is_wrong_server(cause) || matches!(cause, Cause::Temporary | Cause::Storage)
}

const fn is_wrong_server(cause: Cause) -> bool {
    matches!(cause, Cause::Foreign | Cause::Untrusted)
}

/// A host whose calls outlast the failures that may pass, until the follower is closed.
pub(super) struct RetryingHost<'a, H> {
    pub(super) host: &'a mut H,
    pub(super) settings: &'a Settings,
    /// Whether a call has failed since this was last cleared.
    pub(super) was_disturbed: bool,
    /// The error with which the run ends, once it has released the name.
    pub(super) fatal: Option<Failure>,
    next_warning: Monotonic,
    has_reached_store: bool,
    /// The time since which all calls have met a wrong server.
    wrong_since: Option<Monotonic>,
}

impl<'a, H: Host> RetryingHost<'a, H> {
    pub(super) fn new(host: &'a mut H, settings: &'a Settings) -> Self {
        Self {
            host,
            settings,
            was_disturbed: false,
            fatal: None,
            next_warning: Monotonic::default(),
            has_reached_store: false,
            wrong_since: None,
        }
    }

    pub(super) fn log(&mut self, notice: Notice, message: &str) {
        self.host.log(notice, &format!("follower {}: {message}", self.settings.name));
    }

    /// Whether the run takes no new work.
    pub(super) fn is_ending(&self) -> bool {
        self.host.is_closing() || self.fatal.is_some()
    }

    pub(super) async fn wait(
        &mut self,
        query: &Query,
        after: Position,
        timeout_ms: Option<u64>,
    ) -> Result<(), Failure> {
        match self.host.wait(query, after, timeout_ms).await {
            Ok(()) => Ok(()),
            Err(failure) => self.outlast(failure).await,
        }
    }

    const fn answered<T>(&mut self, answer: T) -> T {
        self.has_reached_store = true;
        self.wrong_since = None;
        answer
    }

    /// Pauses after a failure that may pass, and returns any other.
    async fn outlast(&mut self, failure: Failure) -> Result<(), Failure> {
        self.outlast_unless(self.host.is_closing(), failure).await
    }

    async fn outlast_unless(&mut self, gives_up: bool, failure: Failure) -> Result<(), Failure> {
        if !may_pass(failure.cause) || gives_up {
            return Err(failure);
        }
        let now = self.host.now();
        let mut how_long = String::new();
        if is_wrong_server(failure.cause) {
            let since = *self.wrong_since.get_or_insert(now);
            if !self.has_reached_store || now.since(since) >= WRONG_SERVER_MINUTES * 60_000 {
                return Err(failure);
            }
            if since == now {
                self.next_warning = now;
            }
            how_long = format!(" for up to {WRONG_SERVER_MINUTES} minutes");
        } else {
            self.wrong_since = None;
        }

        if now >= self.next_warning {
            self.next_warning = now.after(WARNING_MS);
            let message = format!("it waits for the store, and tries again{how_long}: {}", failure.message);
            self.log(Notice::Warning, &message);
        }
        self.was_disturbed = true;
        self.host.sleep(self.settings.tick_ms()).await;
        Ok(())
    }
}

impl<H: Host> Store for RetryingHost<'_, H> {
    async fn search(&mut self, search: &Search) -> Result<Matches, Failure> {
        loop {
            match self.host.search(search).await {
                Ok(page) => return Ok(self.answered(page)),
                Err(failure) => self.outlast(failure).await?,
            }
        }
    }

    /// Each append has a checkpoint, which breaks its own condition. So an attempt with an unknown outcome can be
    /// repeated, without calling the handler again. A close during an attempt allows one more, because another instance
    /// would otherwise wait for the patience and repeat the work.
    async fn append_if(
        &mut self,
        unmatched: &Query,
        after: Position,
        events: &[OwnedDraft],
    ) -> Result<bool, Failure> {
        loop {
            let is_last_attempt = self.host.is_closing();
            match self.host.append_if(unmatched, after, events).await {
                Ok(is_stored) => return Ok(self.answered(is_stored)),
                Err(failure) => self.outlast_unless(is_last_attempt, failure).await?,
            }
        }
    }

    async fn append_successor(
        &mut self,
        unmatched: &Query,
        after: Position,
        previous: Seq,
        events: &[OwnedDraft],
    ) -> Result<bool, Failure> {
        loop {
            let is_last_attempt = self.host.is_closing();
            match self.host.append_successor(unmatched, after, previous, events).await {
                Ok(is_stored) => return Ok(self.answered(is_stored)),
                Err(failure) => self.outlast_unless(is_last_attempt, failure).await?,
            }
        }
    }
}
