//! The state of a node that its threads and handles share, and the log messages about it.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use strandline_core::cluster::{Condition, Health, Status};
use tokio::sync::SetOnce;

/// The longest time for which a request waits. It is longer than an election of the log's servers.
pub(crate) const DEADLINE: Duration = Duration::from_secs(20);

/// A shorter wait for records or a leader is part of each start, and is not logged.
const USUAL_WAIT: Duration = Duration::from_secs(3);

/// The shortest time between two messages about the same condition.
const REPEAT_AFTER: Duration = Duration::from_secs(10);

/// The time after which a full disk is tried again.
const FULL_RETRY: Duration = Duration::from_secs(1);

/// The newest reports of a node, and whether it has stopped.
pub(crate) struct Vitals {
    reports: Mutex<Reports>,
    /// The reason why the node stopped.
    stopped: SetOnce<Arc<str>>,
}

/// The reason why a node has not recorded a part of the log.
pub(crate) enum RecordFailure {
    /// There was no space. The part can be recorded later.
    Full(String),
    /// The node cannot continue.
    Stopped(String),
}

struct Reports {
    status: Option<Status>,
    health: Health,
    was_ready: Instant,
    full: Option<String>,
    logged: LoggedCondition,
}

/// The last message about the condition of the node.
struct LoggedCondition {
    condition: Condition,
    reason: Box<str>,
    at: Instant,
}

impl Vitals {
    pub(crate) fn new() -> Arc<Self> {
        let health = Health::new(Condition::CatchingUp, "the node is starting; wait");
        let now = Instant::now();
        let logged = LoggedCondition { condition: Condition::Ready, reason: "".into(), at: now };
        let reports = Reports { status: None, health, was_ready: now, full: None, logged };
        Arc::new(Self { reports: Mutex::new(reports), stopped: SetOnce::new() })
    }

    fn lock(&self) -> MutexGuard<'_, Reports> {
        self.reports.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Stops the node. The first reason stays.
    pub(crate) fn stop(&self, why: &str) {
        _ = self.stopped.set(why.into());
    }

    /// Stops the node, and logs the reason if it is the first.
    pub(crate) fn fail(&self, why: &dyn std::fmt::Display) {
        if self.stopped().is_none() {
            tracing::error!("the node stopped: {why}");
        }
        self.stop(&why.to_string());
    }

    pub(crate) fn stopped(&self) -> Option<Arc<str>> {
        self.stopped.get().cloned()
    }

    #[cfg(feature = "http")]
    pub(crate) async fn wait_for_stop(&self) {
        self.stopped.wait().await;
    }

    /// Returns `None` before the first report, and after the node stopped.
    pub(crate) fn status(&self) -> Option<Status> {
        if self.stopped().is_some() {
            return None;
        }
        self.lock().status.clone()
    }

    pub(crate) fn health(&self) -> Health {
        match self.stopped() {
            Some(why) => Health::new(Condition::Stopped, &why),
            None => self.lock().health.clone(),
        }
    }

    /// Returns the reason for a request that has waited too long.
    pub(crate) fn cause(&self) -> Box<str> {
        self.lock().health.trouble().unwrap_or("the node is overloaded").into()
    }

    /// Returns the condition if a new request should not wait at all.
    pub(crate) fn refusal(&self) -> Option<Condition> {
        let state = self.lock();
        match state.health.condition {
            Condition::DiskFull => Some(Condition::DiskFull),
            Condition::Ready | Condition::CatchingUp | Condition::NoLeader => None,
            condition => (state.was_ready.elapsed() > DEADLINE).then_some(condition),
        }
    }

    /// Returns the error while the node waits for space.
    pub(crate) fn full(&self) -> Option<String> {
        self.lock().full.clone()
    }

    /// Repeats a write until the disk has space for it. An error is the reason why the node stops.
    pub(crate) fn with_space(&self, write: impl Fn() -> Result<(), RecordFailure>) -> Result<(), String> {
        while let Err(failure) = write() {
            match failure {
                RecordFailure::Stopped(why) => return Err(why),
                RecordFailure::Full(why) => self.lock().full = Some(why),
            }
            if let Some(why) = self.stopped() {
                return Err(why.to_string());
            }
            std::thread::sleep(FULL_RETRY);
        }
        self.lock().full = None;
        Ok(())
    }

    /// Takes the newest reports, and logs the changes.
    pub(crate) fn update(&self, status: Status, health: &Health) {
        let mut state = self.lock();
        let now = Instant::now();
        let Health { condition, reason, warning, missing, .. } = health;
        let before = std::mem::replace(&mut state.health, health.clone());
        state.status = Some(status);
        if *condition == Condition::Ready {
            state.was_ready = now;
        }

        let is_usual = matches!(condition, Condition::CatchingUp | Condition::NoLeader)
            && now < state.was_ready + USUAL_WAIT;
        let logged = &state.logged;
        let is_reason_due = logged.reason != *reason && now >= logged.at + REPEAT_AFTER;
        let is_news = !is_usual && (logged.condition != *condition || is_reason_due);
        if is_news {
            state.logged = LoggedCondition { condition: *condition, reason: reason.clone(), at: now };
        }
        drop(state);

        match health.trouble() {
            Some(why) if is_news => tracing::warn!("the node is not ready ({}): {why}", condition.label()),
            None if is_news => tracing::info!("the node is ready"),
            _ => {}
        }
        if *warning != before.warning
            && let Some(warning) = warning
        {
            tracing::warn!("{warning}");
        }
        for node in missing.iter().filter(|node| !before.missing.contains(node)) {
            tracing::warn!(
                "node `{}` is silent; check that it runs and reaches the log",
                node.escape_debug()
            );
        }
    }
}
