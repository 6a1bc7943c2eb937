//! Named followers, one decision at a time. The simulator runs them together with random faults.

mod aside;
mod delays;
mod erasures;
mod formats;
mod instances;
mod listing;
mod outages;
mod parallel;
mod retries;
mod splitting;
mod steering;
mod trims;
mod watching;
mod work;
mod world;

use std::pin::pin;
use std::task::{Context, Poll, Waker};

use strandline_core::Seq;
use strandline_core::storage::Query;
use strandline_core::store::named::{Checkpoint, Name, Settings, State};
use strandline_core::store::{After, Cause, Failure};

use crate::store::source;
use world::World;

const PATIENCE_MS: u64 = 1_000;

/// Returns the result of a task whose calls never wait.
fn finish<T>(task: impl Future<Output = T>) -> T {
    match pin!(task).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(result) => result,
        Poll::Pending => panic!("the task waits"),
    }
}

fn name(text: &str) -> Name {
    Name::new(text).unwrap()
}

/// Returns the settings of the follower `mailer`.
fn mailer(query: Query, after: After) -> Settings {
    Settings::new("mailer", query, after, PATIENCE_MS).unwrap()
}

/// Returns a checkpoint of another instance, which follows the source `a`.
fn checkpoint(state: State, through: u64) -> Checkpoint {
    Checkpoint {
        state,
        through: Seq::new(through),
        is_inside_batch: false,
        holder: Some("other".into()),
        lock: None,
        patience_ms: PATIENCE_MS,
        checkpoint_every: None,
        failed: None,
        attempts: 0,
        delay: None,
        landmarks: Vec::new(),
        query: Some(source("a")),
    }
}

fn failure(cause: Cause) -> Failure {
    Failure::new(cause, "injected")
}

#[track_caller]
fn assert_fails<T: std::fmt::Debug>(result: Result<T, Failure>, cause: Cause, text: &str) {
    let failure = result.unwrap_err();
    assert_eq!(failure.cause, cause, "{}", failure.message);
    assert!(failure.message.contains(text), "{}", failure.message);
}
