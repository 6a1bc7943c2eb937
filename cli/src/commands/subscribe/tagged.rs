//! `sub --tag`: follows a query in the store of a server, because a subscription cannot have tags.

use std::time::Duration;

use strandline::{EventStore, OwnedEvent, StoreError};
use strandline_core::Seq;
use strandline_core::storage::{Filter, Position};
use strandline_core::store::EventIds;
use strandline_http::client::Client;
use strandline_http::tools::to_json;
use strandline_http::{Gap, connect_with};

use super::lines::Lines;
use super::{Flags, print_gap};
use crate::input::server_flags::{log_connection_failures, runtime};
use crate::outcome::{Failure, Outcome, cannot_run, warn};
use crate::platform::ReaderWatch;

pub(super) fn run(flags: &Flags) -> Result<Outcome, Failure> {
    if flags.durable.is_some() {
        return Err(cannot_run!(
            "a durable subscription cannot select by --tag; remove --durable, store the number of your last event, and pass it to --after"
        ));
    }
    log_connection_failures();
    let client = flags.server.client()?;
    // Like a subscriber, the store never stops reconnecting.
    let store = connect_with(client.clone(), Duration::MAX).map_err(Failure::cannot_run)?;
    let mut follower = TagFollower {
        flags,
        client,
        store,
        after: flags.after.map(Seq::new),
        left: flags.limit.unwrap_or(u64::MAX),
        outcome: Outcome::Sound,
    };

    runtime()?.block_on(async {
        let watched = ReaderWatch::of_stdout();
        tokio::select! {
            biased;
            () = watched.gone() => Ok(()),
            printed = follower.print() => printed,
        }
    })?;
    Ok(follower.outcome)
}

struct TagFollower<'a> {
    flags: &'a Flags,
    client: Client,
    store: EventStore,
    /// The last event that was printed, left out by the query, or reported in a gap. `None` before the end of the
    /// store is known.
    after: Option<Seq>,
    /// The number of events that are still to print.
    left: u64,
    outcome: Outcome,
}

/// The reason why a feed has ended early.
enum Interruption {
    Store(StoreError),
    Other(Failure),
}

impl From<StoreError> for Interruption {
    fn from(error: StoreError) -> Self {
        Self::Store(error)
    }
}

impl TagFollower<'_> {
    /// Prints events and gaps up to the limit.
    async fn print(&mut self) -> Result<(), Failure> {
        loop {
            let gap = match self.print_events().await {
                Ok(()) => return Ok(()),
                Err(Interruption::Other(failure)) => return Err(failure),
                Err(Interruption::Store(StoreError::StalePosition { .. })) => self.past_end_gap().await?,
                Err(Interruption::Store(error @ StoreError::MissingEvents { .. })) => {
                    self.expired_gap().await?.ok_or_else(|| self.failure(error))?
                }
                Err(Interruption::Store(error)) => return Err(self.failure(error)),
            };
            self.outcome = Outcome::Problem;
            print_gap(&gap)?;
            self.after = Some(Seq::new(gap.resume_after));
        }
    }

    async fn print_events(&mut self) -> Result<(), Interruption> {
        if self.left == 0 {
            return Ok(());
        }
        let start = match self.after {
            Some(after) => self.store.position_async(after).await?,
            None => self.end().await?,
        };
        self.after = Some(start.seq());

        let ids = self.client.event_ids().await;
        let ids = ids.map_err(|error| Interruption::Other(self.flags.server.failure(error)))?;
        let mut feed = self.store.follow(self.flags.query.query().after(start));
        while let Some(batch) = feed.next_batch_async().await? {
            self.print_batch(&batch, ids).map_err(Interruption::Other)?;
            if self.left == 0 {
                return Ok(());
            }
            self.after = Some(batch.position().seq());
        }
        Ok(())
    }

    /// Prints events up to the limit.
    fn print_batch(&mut self, events: &[OwnedEvent], ids: EventIds) -> Result<(), Failure> {
        let mut lines = Lines::default();
        let wanted = usize::try_from(self.left).unwrap_or(usize::MAX);
        for event in events.iter().take(wanted).map(OwnedEvent::as_event) {
            lines.push(event.seq.get(), &to_json(&event, ids))?;
            self.left -= 1;
        }
        lines.print()
    }

    /// Returns the position of the newest event.
    async fn end(&self) -> Result<Position, StoreError> {
        let nothing = self.store.select(Filter::all()).backwards().limit(0).load_async().await?;
        Ok(nothing.position())
    }

    /// Returns the gap up to the oldest retained event. `None` if the missing events were not trimmed, but lost.
    async fn expired_gap(&self) -> Result<Option<Gap>, Failure> {
        let Some(after) = self.after else { return Ok(None) };
        let from = after.next().get();
        let to = self.first_retained().await?.saturating_sub(1);
        if to < from {
            return Ok(None);
        }
        warn(format_args!(
            "{}: events {from} to {to} were dropped, and any of them may have matched; continuing with the retained events, as `--after {to}` does",
            self.client.address()
        ));
        Ok(Some(gap(from, to, "expired")))
    }

    /// Returns the gap of a position that does not fit. Any retained event may differ from the printed ones.
    async fn past_end_gap(&self) -> Result<Gap, Failure> {
        let from = self.first_retained().await?;
        let to = self.end().await.map_err(|error| self.failure(error))?.seq().get();
        warn(format_args!(
            "{}: the position {} is from another bus, or from before a restore; continuing after event {to}; to get the earlier events again, run with `--after 0`",
            self.client.address(),
            self.after.unwrap_or_default()
        ));
        Ok(gap(from, to, "past_end"))
    }

    async fn first_retained(&self) -> Result<u64, Failure> {
        self.client.first_retained().await.map_err(|error| self.flags.server.failure(error))
    }

    /// The messages of a store already name the server.
    fn failure(&self, error: StoreError) -> Failure {
        if !matches!(error, StoreError::MissingEvents { .. } | StoreError::Corrupt { .. }) {
            return Failure::cannot_run(error);
        }
        let failure = Failure::problem(error);
        match self.after {
            Some(after) => failure.followed_by(&format!("then continue with `--after {after}`")),
            None => failure,
        }
    }
}

fn gap(from: u64, to: u64, reason: &'static str) -> Gap {
    Gap { from, to, count: None, reason: reason.into(), resume_after: to, events: None, missed_after: None }
}
