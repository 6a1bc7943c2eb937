//! The state and the lag of each name, for operators.

use alloc::vec::Vec;

use super::checkpoint::{Checkpoint, Name, State};
use super::delay::Schedule;
use super::look::{LatestCheckpoint, may_be_outdated, pending, stranded};
use super::names::Names;
use super::store::{Search, Store};
use crate::store::{Cause, Failure};
use crate::{Seq, Timestamp};

/// The pending events of a name are counted up to this number.
pub const PENDING_MAX: usize = 1000;

/// The matches that a name has not passed. In a [`Status`], they end before the first one that is not due.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pending {
    /// The first of them.
    pub oldest: Seq,
    /// Its time, plus the delay of the name in a [`Status`].
    pub since: Timestamp,
    /// Their number, up to [`PENDING_MAX`]. Of large events, fewer are counted.
    pub count: usize,
    /// Whether the count has ended early.
    pub may_be_more: bool,
}

/// One name of a store.
#[derive(Clone, Debug)]
pub struct Status {
    /// The name.
    pub name: Name,
    /// Its newest checkpoint. `None` if that is missing or unusable.
    pub checkpoint: Option<Checkpoint>,
    /// `None` if the name has caught up, has no query yet, or has a problem.
    pub pending: Option<Pending>,
    /// The error that an instance gets. Only an operator can remove it.
    pub problem: Option<Failure>,
}

/// Returns all names that are not retired, in order. `first` is the oldest event that the store has, and
/// `now` decides which events are due.
///
/// # Errors
/// Fails if the store does, or if the list could be incomplete.
pub async fn list(
    store: &mut impl Store,
    names: &mut Names,
    first: Seq,
    now: Timestamp,
) -> Result<Vec<Status>, Failure> {
    names.update(store, first).await?;
    let mut listed = Vec::new();
    for name in &names.all {
        listed.extend(inspect(store, name, PENDING_MAX, Some(now)).await?.map(|listed| listed.status));
    }
    Ok(listed)
}

/// A name, and the checkpoint from which its status comes.
pub(super) struct Listed {
    pub(super) status: Status,
    /// `None` if the checkpoint is missing or unusable.
    pub(super) latest: Option<LatestCheckpoint>,
}

/// Returns `None` if the name is retired, or has never had a checkpoint. Without `now`, the events that
/// are not due count as pending too.
pub(super) async fn inspect(
    store: &mut impl Store,
    name: &Name,
    count_max: usize,
    now: Option<Timestamp>,
) -> Result<Option<Listed>, Failure> {
    let found = inspect_once(store, name, count_max, now).await?;
    let problem = found.as_ref().and_then(|listed| listed.status.problem.as_ref());
    if problem.is_some_and(may_be_outdated) {
        inspect_once(store, name, count_max, now).await
    } else {
        Ok(found)
    }
}

async fn inspect_once(
    store: &mut impl Store,
    name: &Name,
    count_max: usize,
    now: Option<Timestamp>,
) -> Result<Option<Listed>, Failure> {
    let mut status = Status { name: name.clone(), checkpoint: None, pending: None, problem: None };
    let latest = match LatestCheckpoint::take(store, name).await {
        Ok(latest) => latest,
        Err(failure) => {
            status.problem = Some(problem_of_name(failure)?);
            return Ok(Some(Listed { status, latest: None }));
        }
    };
    let checkpoint = latest.newest.as_ref().map(|stored| &stored.checkpoint);
    let Some(checkpoint) = checkpoint.filter(|checkpoint| checkpoint.state != State::Retired) else {
        return Ok(None);
    };

    if let Some(query) = &checkpoint.query {
        let search = Search::between(query.clone(), checkpoint.through, latest.end);
        let schedule = checkpoint.delay.zip(now).map(|(delay, now)| Schedule { delay, now });
        match pending(store, search, count_max, schedule).await {
            Ok(found) => status.pending = found,
            Err(failure) => {
                status.problem = Some(stranded(name, checkpoint.through, problem_of_name(failure)?));
            }
        }
    }
    status.checkpoint = Some(checkpoint.clone());
    Ok(Some(Listed { status, latest: Some(latest) }))
}

/// Returns a failure that concerns one name as a value, and one that concerns the store as an error. A store that refuses
/// a caller has already refused its first read, which concerns no name.
pub(super) fn problem_of_name(failure: Failure) -> Result<Failure, Failure> {
    if may_be_outdated(&failure) || failure.cause == Cause::Refused { Ok(failure) } else { Err(failure) }
}
