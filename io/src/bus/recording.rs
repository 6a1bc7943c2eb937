//! Performs the requests of the bus's state machine and reports the results to it.

use super::{BusRequest, EventBusError, Inner, RecordId, State, SubscriptionId};
use crate::journal::error::{AppendError, FlushError};
use crate::journal::ticket::Ticket;
use crate::sync::MutexGuard;
use strandline_core::{RecordFraming, Seq, TrimReason};

/// The progress of the records that are appended to the journal `subscriptions`.
#[derive(Debug, Default)]
pub(super) struct Records {
    /// The number that the next record must get. If earlier records were lost, the append fails, so that the
    /// new record cannot get the number of a lost one. `None` before the first record and after a rollback.
    /// After a rollback, the bus requests all lost records again, in order.
    next: Option<Seq>,
    /// The newest record that was appended.
    asked: RecordId,
    /// The newest record that was appended before the last rollback. This record and all earlier ones are
    /// durable, or were lost and requested again.
    lost: RecordId,
}

/// A record that was appended but is perhaps not durable yet.
pub(super) struct Recording {
    id: RecordId,
    ticket: Ticket<RecordFraming>,
}

impl Inner {
    /// Performs the requests of the state machine. Returns the newest record that it appended. When this
    /// record is durable, the state machine may have further requests, such as a trim.
    fn perform(&self, state: &mut State) -> Result<Option<Recording>, EventBusError> {
        let mut newest = None;
        let now = self.events.monotonic();
        while let Some(request) = state.core.poll_request(now) {
            match request {
                BusRequest::Record { id, payload } => match self.append(state, id, &payload) {
                    Ok(ticket) => newest = Some(Recording { id, ticket }),
                    // Earlier records were rolled back, but the thread that waits for them has not reported
                    // this yet. Try again, because there may be space now.
                    Err(AppendError::NotNext { .. }) => {
                        self.handle_lost(state);
                        state.core.record_now();
                    }
                    Err(error) => {
                        self.handle_lost(state);
                        return Err(EventBusError::from_append(error));
                    }
                },
                BusRequest::TrimEvents { to, reason } => self.trim(state, to, reason)?,
                BusRequest::TrimRecords { to } => self.records.trim_to(to)?,
            }
        }
        Ok(newest)
    }

    /// Drops the events before `to`. Logs and counts the dropped events.
    fn trim(&self, state: &mut State, to: Seq, reason: TrimReason) -> Result<(), EventBusError> {
        let first = self.events.first();
        self.events.trim_prepared(to)?;
        // Count from the new start of the journal instead of `to`, because `trim_to` has no effect while the
        // journal is being closed.
        let new_first = self.events.first();
        let events = first.until(new_first);
        if events > 0 {
            let (last, reason) = (new_first.previous(), reason.label());
            tracing::info!("dropped {events} events, {first} to {last}; reason: {reason}");
        }
        *state.dropped.entry(reason).or_default() += events;
        Ok(())
    }

    fn append(
        &self,
        state: &mut State,
        id: RecordId,
        payload: &[u8],
    ) -> Result<Ticket<RecordFraming>, AppendError> {
        let next = state.records.next.unwrap_or_else(|| self.records.next_seq());
        let ticket = self.records.append_nowait_if_next(next, payload)?;
        state.core.handle_accepted(id, ticket.seq());
        (state.records.next, state.records.asked) = (Some(next.next()), id);
        Ok(ticket)
    }

    /// Reports to the state machine that all records are lost that are not known to be durable.
    fn handle_lost(&self, state: &mut State) {
        (state.records.next, state.records.lost) = (None, state.records.asked);
        state.core.handle_refused(self.events.monotonic());
        self.events.wake_retention();
    }

    /// Records all changes of subscriptions and blocks until they are durable. With a `subscription`, it
    /// records nothing if all changes of that subscription are durable already.
    pub(super) fn record<'a>(
        &'a self,
        mut state: MutexGuard<'a, State>,
        subscription: Option<SubscriptionId>,
    ) -> Result<(), EventBusError> {
        if subscription.is_some_and(|id| state.core.is_recorded(id)) {
            drop(state);
            self.events.notify_readers();
            return Ok(());
        }
        let mut nothing_appended = true;
        loop {
            let performed = self.perform(&mut state);
            drop(state);
            // An acknowledgement may allow a waiting subscriber to continue.
            self.events.notify_readers();
            let Some(recording) = performed? else { break };
            nothing_appended = false;
            let ended = recording.ticket.wait();
            state = self.lock();
            match ended {
                Ok(_) => self.handle_recorded(&mut state, recording.id),
                Err(error) => {
                    if recording.id > state.records.lost {
                        self.handle_lost(&mut state);
                    }
                    drop(state);
                    // Subscribers may be waiting for records that are now lost.
                    self.events.notify_readers();
                    return Err(EventBusError::from_append(error));
                }
            }
        }
        // If this call recorded anything, all earlier records are durable as well.
        let Some(id) = subscription.filter(|_| nothing_appended) else { return Ok(()) };
        if self.await_records()? || self.lock().core.is_recorded(id) {
            return Ok(());
        }
        Err(EventBusError::NoSpace)
    }

    /// Waits for all appended records, whichever thread appended them. Returns whether all of them are
    /// durable. The result is false if some were lost before this call.
    pub(super) fn await_records(&self) -> Result<bool, EventBusError> {
        loop {
            let (asked, lost, end) = {
                let State { records, .. } = &*self.lock();
                let Some(end) = records.next else { return Ok(records.asked == RecordId::default()) };
                (records.asked, records.lost, end)
            };
            match self.records.flush_records() {
                Ok(()) => {}
                #[allow(deprecated)]
                Err(FlushError::Closed) => return Err(EventBusError::Closed),
                Err(FlushError::NoSpace | FlushError::TooManyFiles) => return Err(EventBusError::NoSpace),
                Err(FlushError::Poisoned(poisoned)) => return Err(poisoned.into()),
            }
            let mut state = self.lock();
            if state.records.lost == lost {
                // Because `lost` is unchanged, no other records have reused the numbers before `end`. So the
                // durable end shows whether the records with these numbers are durable.
                let are_durable = self.records.durable_end() >= end;
                if are_durable {
                    self.handle_recorded(&mut state, asked);
                }
                return Ok(are_durable);
            }
        }
    }

    fn handle_recorded(&self, state: &mut State, id: RecordId) {
        state.core.handle_recorded(id);
        self.records.with_view(|records| state.core.snapshot_if_outdated(records));
    }
}
