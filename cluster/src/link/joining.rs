//! Finds the position of a node in the log, and waits until it may serve there.

use std::time::Duration;

use strandline_core::cluster::{
    Activity, Admitted, Beginning, LogUnavailable, PositionError, SharedLog, Status, StoredSeat,
};
use tokio::time::sleep;

use super::Link;
use crate::error::{ClusterOpenError, refused};
use crate::network::Network;
use crate::patient::RETRY;

/// The time between two checks whether a node that has joined may serve.
const JOINED_TICK: Duration = Duration::from_millis(10);

/// The starting point of one search for the position in the log.
pub(crate) struct Attempt {
    /// The beginning of an empty log, or the reason to wait.
    pub(crate) first: Result<Beginning, LogUnavailable>,
    pub(crate) stored_seat: StoredSeat,
}

/// The result of a search in which the directory had the past of the log.
pub(crate) struct Entry<T> {
    /// Where the node continues.
    pub(crate) found: T,
    pub(crate) admitted: Admitted,
}

impl<L: SharedLog, N: Network> Link<L, N> {
    /// Searches until the node may serve the log. It must have recorded all that it has read.
    pub(crate) async fn join<T, F: Future<Output = Result<Entry<T>, ClusterOpenError>>>(
        &mut self,
        attempt: impl Fn(Attempt) -> F,
        mut status: impl FnMut() -> Option<Status>,
    ) -> Result<T, ClusterOpenError> {
        loop {
            let Entry { found, admitted } = self.search(&attempt, &mut status).await?;
            let entered = if self.is_alone { Ok(()) } else { self.enter(admitted, &mut status).await };
            let Err(ClusterOpenError::Position(PositionError::Unavailable(reason))) = entered else {
                self.note_waiting(None);
                return entered.map(|()| found);
            };
            self.pause(&reason, &mut status).await;
        }
    }

    /// Repeats a search for the position until the log answers. The node must have recorded all that it has read.
    pub(crate) async fn search<T, F: Future<Output = Result<T, ClusterOpenError>>>(
        &mut self,
        attempt: impl Fn(Attempt) -> F,
        mut status: impl FnMut() -> Option<Status>,
    ) -> Result<T, ClusterOpenError> {
        self.records = None;
        self.append = None;
        self.reread = None;
        self.seat.registrar.leave_log();

        loop {
            let own = status().ok_or(ClusterOpenError::Closed)?;
            // Without optimisation, the copies of this large future would overflow the stack.
            let searched = Box::pin(attempt(self.prepare_attempt(&own)?));
            let found = self.meanwhile(searched, &mut status).await.ok_or(ClusterOpenError::Closed)?;
            let Err(ClusterOpenError::Position(PositionError::Unavailable(reason))) = found else {
                return found;
            };
            self.pause(&reason, &mut status).await;
        }
    }

    fn prepare_attempt(&mut self, own: &Status) -> Result<Attempt, ClusterOpenError> {
        let now = self.now();
        let first =
            if self.is_alone { Ok(own.journal_end.into()) } else { self.seat.registrar.beginning(now, own) };
        if first.is_ok() && !self.is_alone {
            self.seat.store().map_err(refused)?;
        }
        Ok(Attempt { first, stored_seat: self.seat.registrar.stored_seat().clone() })
    }

    async fn pause(&mut self, reason: &LogUnavailable, status: &mut impl FnMut() -> Option<Status>) {
        let is_usual = reason.0 == LogUnavailable::empty().0;
        if !is_usual && self.seat.registrar.is_waiting() {
            // The reason may advise a takeover, which needs the address of the log in the directory.
            self.seat.store_news();
        }
        if !is_usual && self.logged_reason.as_ref() != Some(&reason.0) {
            tracing::warn!("waiting for the log: {}", reason.0);
            self.logged_reason = Some(reason.0.clone());
        }
        self.note_waiting(Some(reason));
        self.meanwhile(sleep(RETRY), status).await;
    }

    fn note_waiting(&mut self, reason: Option<&LogUnavailable>) {
        self.monitor.handle_read(reason);
        self.logged_reason.take_if(|_| reason.is_none());
        if let Ok(mut waiting) = self.waiting.lock() {
            *waiting = reason.map(|reason| reason.0.clone());
        }
    }

    /// Makes this directory a node of the log, and waits until the running nodes know that.
    async fn enter(
        &mut self,
        admitted: Admitted,
        status: &mut impl FnMut() -> Option<Status>,
    ) -> Result<(), ClusterOpenError> {
        let now = self.now();
        let own = status().ok_or(ClusterOpenError::Closed)?;
        let identity = admitted.identity;
        self.seat.registrar.join(now, &own, admitted).map_err(PositionError::from)?;
        self.seat.adopt(identity)?;
        self.announce(own, Activity::default()).await;

        loop {
            let now = self.now();
            if self.seat.registrar.may_serve(now).map_err(PositionError::from)? {
                self.seat.store_news();
                return Ok(());
            }
            self.meanwhile(sleep(JOINED_TICK), status).await.ok_or(ClusterOpenError::Closed)?;
        }
    }
}
