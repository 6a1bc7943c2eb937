//! Repeats the calls of an instance while its store is unavailable.

use alloc::format;

use super::settings::Settings;
use super::store::{Host, Matches, Notice, Search, Store};
use crate::store::{Cause, Failure};
use crate::{Monotonic, OwnedDraft, Position, Query, Seq};

/// The time between two warnings of the same outage.
const WARNING_MS: u64 = 60_000;

/// A host whose calls have no temporary failure until the follower is closed.
pub(super) struct Patient<'a, H> {
    pub(super) host: &'a mut H,
    pub(super) settings: &'a Settings,
    /// Whether a call has failed since this was last cleared.
    pub(super) was_disturbed: bool,
    next_warning: Monotonic,
}

impl<'a, H: Host> Patient<'a, H> {
    pub(super) fn new(host: &'a mut H, settings: &'a Settings) -> Self {
        Self { host, settings, was_disturbed: false, next_warning: Monotonic::default() }
    }

    pub(super) fn log(&mut self, notice: Notice, message: &str) {
        self.host.log(notice, &format!("follower {}: {message}", self.settings.name));
    }

    pub(super) async fn wait(&mut self, query: &Query, after: Position) -> Result<(), Failure> {
        match self.host.wait(query, after, None).await {
            Ok(()) => Ok(()),
            Err(failure) => self.outlast(failure).await,
        }
    }

    /// Pauses after a failure that may pass, and returns any other.
    async fn outlast(&mut self, failure: Failure) -> Result<(), Failure> {
        self.outlast_unless(self.host.is_closing(), failure).await
    }

    async fn outlast_unless(&mut self, gives_up: bool, failure: Failure) -> Result<(), Failure> {
        if failure.cause != Cause::Temporary || gives_up {
            return Err(failure);
        }
        let now = self.host.now();
        if now >= self.next_warning {
            self.next_warning = now.after(WARNING_MS);
            self.log(
                Notice::Warning,
                &format!("it waits for the store, and tries again: {}", failure.message),
            );
        }
        self.was_disturbed = true;
        self.host.sleep(self.settings.tick_ms()).await;
        Ok(())
    }
}

impl<H: Host> Store for Patient<'_, H> {
    async fn search(&mut self, search: &Search) -> Result<Matches, Failure> {
        loop {
            match self.host.search(search).await {
                Ok(page) => return Ok(page),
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
                Ok(is_stored) => return Ok(is_stored),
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
                Ok(is_stored) => return Ok(is_stored),
                Err(failure) => self.outlast_unless(is_last_attempt, failure).await?,
            }
        }
    }
}
