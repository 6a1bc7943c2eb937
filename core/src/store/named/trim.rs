//! Finds the names that a trim would strand, and saves the others.
//!
//! An idle follower appends nothing, so its checkpoint gets old. A renewed one passes only events that do not match.

use alloc::vec::Vec;

use super::checkpoint::{Checkpoint, Name, Place, State};
use super::look::LatestCheckpoint;
use super::names::{NameList, Names};
use super::status::{Listed, inspect};
use super::store::Store;
use crate::Seq;
use crate::storage::Position;
use crate::store::Failure;

/// A name that cannot continue after a trim without an operator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stranded {
    /// The name.
    pub name: Name,
    /// The first match that it loses. `None` if that is unknown, because the name has a problem or no query.
    pub event: Option<Seq>,
}

/// The effect of a trim on the names of a store.
#[derive(Debug)]
pub struct TrimPlan {
    /// The oldest event that the store has.
    oldest: Seq,
    /// The oldest event that the trim keeps.
    first: Seq,
    stranded: Vec<Stranded>,
    renewed: Vec<Name>,
    /// The renewals that are not stored yet.
    due: Vec<Renewal>,
    /// The list of all names, until it is stored, and the end of the store when it was read.
    list: Option<(NameList, Position)>,
}

#[derive(Debug)]
struct Renewal {
    name: Name,
    latest: LatestCheckpoint,
    successor: Checkpoint,
}

impl TrimPlan {
    /// Plans a trim of the events from `oldest` to `first`, which stays and begins an atomic batch. This only reads.
    ///
    /// # Errors
    /// Fails if the store does, or if a name could be missing.
    pub async fn new(store: &mut impl Store, oldest: Seq, first: Seq) -> Result<Self, Failure> {
        let mut plan =
            Self { oldest, first, stranded: Vec::new(), renewed: Vec::new(), due: Vec::new(), list: None };
        if first > oldest {
            plan.add_new_names(store).await?;
        }
        Ok(plan)
    }

    /// The names that the trim strands.
    #[must_use]
    pub fn stranded(&self) -> &[Stranded] {
        &self.stranded
    }

    /// The names that have got a new checkpoint.
    #[must_use]
    pub fn renewed(&self) -> &[Name] {
        &self.renewed
    }

    /// The names that still need a new checkpoint. The trim strands them too unless they get it.
    pub fn due(&self) -> impl Iterator<Item = &Name> {
        self.due.iter().map(|renewal| &renewal.name)
    }

    /// Appends the new checkpoints, and a list of all names. A store without names stays unchanged.
    ///
    /// # Errors
    /// Fails if the store does. The caller can repeat the call, also after the trim if a full disk needs that first.
    pub async fn renew(&mut self, store: &mut impl Store) -> Result<(), Failure> {
        loop {
            while let Some(Renewal { name, latest, successor }) = self.due.last() {
                let is_stored = latest.append(store, name, Vec::new(), successor).await?;
                let name = name.clone();
                let index = self.due.len() - 1;
                if is_stored {
                    self.renewed.push(name);
                } else {
                    self.add(store, &name).await?;
                }
                // After a failure, the name must still be due when the caller repeats the call.
                self.due.remove(index);
            }

            let Some((list, end)) = &self.list else { return Ok(()) };
            if store.append_if(&NameList::query(), *end, None, &[list.draft()]).await? {
                self.list = None;
            } else {
                self.add_new_names(store).await?;
            }
        }
    }

    async fn add_new_names(&mut self, store: &mut impl Store) -> Result<(), Failure> {
        let mut names = Names::default();
        names.update(store, self.oldest).await?;
        let mut listed = self.list.as_ref().map(|(list, _)| list.names.clone()).unwrap_or_default();
        for name in &names.all {
            if !listed.contains(name) && self.add(store, name).await? {
                listed.push(name.clone());
            }
        }
        if !names.all.is_empty() {
            let list = NameList { names: listed, is_complete: true };
            self.list = names.end.map(|end| (list, end));
        }
        Ok(())
    }

    /// Decides what the trim means for one name. Returns false if it is retired.
    async fn add(&mut self, store: &mut impl Store, name: &Name) -> Result<bool, Failure> {
        let Some(Listed { status, latest }) = inspect(store, name, 1, None).await? else {
            return Ok(false);
        };
        let stored = latest.as_ref().and_then(|latest| latest.newest.clone());
        let (Some(latest), Some(stored), None) = (latest, stored, &status.problem) else {
            self.stranded.push(Stranded { name: name.clone(), event: None });
            return Ok(true);
        };

        let last_dropped = self.first.previous();
        let checkpoint = &stored.checkpoint;
        let keeps_its_events = checkpoint.through >= last_dropped;
        let oldest_pending = status.pending.map(|pending| pending.oldest);
        // A moved name may get another query, which may match other events.
        let has_final_query = checkpoint.query.is_some() && checkpoint.state != State::Moved;
        let through = match oldest_pending {
            None if has_final_query => latest.end.seq(),
            // A checkpoint comes after its place, so the trim keeps it too.
            _ if keeps_its_events => return Ok(true),
            Some(event) if event > last_dropped && has_final_query => last_dropped,
            _ => {
                let event = oldest_pending.filter(|event| *event <= last_dropped);
                self.stranded.push(Stranded { name: name.clone(), event });
                return Ok(true);
            }
        };
        assert!(oldest_pending.is_none_or(|event| through < event), "a renewal passes no match");
        let mut successor = stored.successor();
        successor.move_to(Place::after_batch(through));
        self.due.push(Renewal { name: name.clone(), latest, successor });
        Ok(true)
    }
}
