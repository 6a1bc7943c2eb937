//! Repeats the calls of an instance during the [outages](crate::store::outage) that it outlasts.

use alloc::format;

use super::settings::Settings;
use super::store::{Host, Matches, Notice, Search, Store};
use crate::Seq;
use crate::storage::{OwnedDraft, Position, Query};
use crate::store::Failure;
use crate::store::outage::Outages;

/// A host whose calls outlast the failures that may pass, until the follower is closed.
pub(super) struct RetryingHost<'a, H> {
    pub(super) host: &'a mut H,
    pub(super) settings: &'a Settings,
    /// Whether a call has failed since this was last cleared.
    pub(super) was_disturbed: bool,
    /// The error with which the run ends, once it has released the name.
    pub(super) fatal: Option<Failure>,
    outages: Outages,
}

impl<'a, H: Host> RetryingHost<'a, H> {
    pub(super) fn new(host: &'a mut H, settings: &'a Settings) -> Self {
        Self { host, settings, was_disturbed: false, fatal: None, outages: Outages::default() }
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
        self.outages.note_answer();
        answer
    }

    /// Pauses after a failure that may pass, and returns any other.
    async fn outlast(&mut self, failure: Failure) -> Result<(), Failure> {
        self.outlast_unless(self.host.is_closing(), failure).await
    }

    async fn outlast_unless(&mut self, gives_up: bool, failure: Failure) -> Result<(), Failure> {
        let now = self.host.now();
        if gives_up || !self.outages.outlasts(failure.cause, now) {
            return Err(failure);
        }
        if let Some(warning) = self.outages.warning(&failure.message, now) {
            self.log(Notice::Warning, &warning);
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
        previous: Option<Seq>,
        events: &[OwnedDraft],
    ) -> Result<bool, Failure> {
        loop {
            let is_last_attempt = self.host.is_closing();
            match self.host.append_if(unmatched, after, previous, events).await {
                Ok(is_stored) => return Ok(self.answered(is_stored)),
                Err(failure) => self.outlast_unless(is_last_attempt, failure).await?,
            }
        }
    }
}
