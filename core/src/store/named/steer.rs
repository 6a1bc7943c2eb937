//! Moves or retires a name for an operator. An instance notices the new checkpoint like that of any other writer.

use alloc::format;
use alloc::vec::Vec;
use core::num::NonZeroU64;

use super::checkpoint::{Checkpoint, Name, REPEATS, State};
use super::look::{LatestCheckpoint, Stored, check_start};
use super::names::NameList;
use super::status::problem_of_name;
use super::store::{Search, Store};
use crate::Seq;
use crate::store::{Cause, Failure};

/// A repair looks at this many checkpoints for the settings of a name.
const CHECKPOINTS_MAX: usize = 16;

/// The effect of a command.
#[derive(Clone, Debug)]
pub struct Steered {
    /// The checkpoint before the command. `None` if it was missing or unusable.
    pub before: Option<Checkpoint>,
    /// The new checkpoint.
    pub after: Checkpoint,
}

/// Lets a name continue after an event, or else at its place. The next instance may have another query or delay. With
/// a number, this also starts a new name, and repairs one whose checkpoint is missing or unusable.
///
/// # Errors
/// Fails if no follower could start there.
pub async fn move_name(
    store: &mut impl Store,
    name: &Name,
    through: Option<Seq>,
) -> Result<Steered, Failure> {
    steer(store, name, State::Moved, through).await.map_err(|failure| name.blame(failure))
}

/// Ends all instances of a name, and removes it from the list.
///
/// # Errors
/// Fails if the store has never had the name.
pub async fn retire(store: &mut impl Store, name: &Name) -> Result<Steered, Failure> {
    steer(store, name, State::Retired, None).await.map_err(|failure| name.blame(failure))
}

async fn steer(
    store: &mut impl Store,
    name: &Name,
    state: State,
    through: Option<Seq>,
) -> Result<Steered, Failure> {
    loop {
        // The end comes first, so that the condition notices any checkpoint that the failed read has not seen.
        let end = store.search(&Search::end()).await?.end;
        let (latest, problem) = match LatestCheckpoint::take(store, name).await {
            Ok(latest) => (latest, None),
            Err(failure) => (LatestCheckpoint { newest: None, end }, Some(problem_of_name(failure)?)),
        };

        let mut checkpoint = latest.newest.as_ref().map_or_else(without_place, Stored::successor);
        checkpoint.state = state;
        checkpoint.holder = None;
        checkpoint.lock = None;
        checkpoint.failed = None;
        match (through, &latest.newest, &problem) {
            (Some(through), ..) => {
                if problem.is_some() {
                    checkpoint.checkpoint_every = last_known_setting(store, name).await?;
                }
                let splits_batches = checkpoint.checkpoint_every.is_some();
                let start = check_start(store, through, latest.end, splits_batches).await?;
                checkpoint.move_to(start.place);
                checkpoint.landmarks.extend(start.landmark);
            }
            (None, None, None) => return Err(unknown()),
            (None, None, Some(problem)) if state == State::Moved => return Err(problem.clone()),
            (None, Some(_), _) if state == State::Moved && checkpoint.query.is_none() => {
                return Err(no_place(name));
            }
            (None, ..) => {}
        }

        let registration = Vec::from_iter((state == State::Moved).then(|| NameList::one(name)));
        if latest.append(store, name, registration, &checkpoint).await? {
            // The change has taken effect, even if this fails.
            _ = latest.confirm(store, name, &checkpoint).await;
            return Ok(Steered { before: latest.newest.map(|stored| stored.checkpoint), after: checkpoint });
        }
    }
}

/// Returns `checkpoint_every` for a name whose newest checkpoint is unusable. Its repair may need to split a batch.
async fn last_known_setting(store: &mut impl Store, name: &Name) -> Result<Option<NonZeroU64>, Failure> {
    let search = Search { limit: Some(CHECKPOINTS_MAX), ..Search::newest(name.checkpoints(), Seq::ZERO) };
    let page = match store.search(&search).await {
        Ok(page) => page,
        Err(failure) => return problem_of_name(failure).map(|_| None),
    };
    let newest_valid = page.events().find_map(|event| Checkpoint::parse(event.payload).ok());
    Ok(newest_valid.and_then(|checkpoint| checkpoint.checkpoint_every))
}

/// Returns the checkpoint of a name that has no usable one.
fn without_place() -> Checkpoint {
    Checkpoint {
        state: State::Retired,
        through: Seq::ZERO,
        is_inside_batch: false,
        holder: None,
        lock: None,
        patience_ms: 0,
        checkpoint_every: None,
        failed: None,
        attempts: 0,
        delay: None,
        landmarks: Vec::new(),
        query: None,
    }
}

fn unknown() -> Failure {
    Failure::new(
        Cause::Invalid,
        "the store has no such follower; `strandline followers STORE` lists the names",
    )
}

fn no_place(name: &Name) -> Failure {
    let message = format!(
        "no instance has stored a place for it; choose the event after which it starts ({REPEATS}), and run `{} --through NUMBER`",
        name.move_command()
    );
    Failure::new(Cause::Invalid, message)
}
