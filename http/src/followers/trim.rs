//! Reports what a trim does to the followers of a store, whether its bus runs or is stopped.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use strandline_core::Seq;
use strandline_core::store::named::{self, Name, Names, Status, Store, TrimPlan};
use strandline_core::store::{Cause, Failure};

/// The member `followers` of the report of a trim.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct FollowerEffect {
    /// The names that get a new checkpoint, and continue.
    pub renewed: Vec<String>,
    /// The names that need an operator after the trim.
    pub stranded: Vec<StrandedFollower>,
    /// The reason why more names may be stranded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
}

/// A name that needs an operator after a trim.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct StrandedFollower {
    /// The name.
    pub name: String,
    /// The first match that it loses, if that is known.
    pub event: Option<u64>,
    /// The next step for the operator.
    pub next_step: String,
}

/// The followers of a store during one trim.
#[derive(Debug)]
pub struct FollowerTrim {
    /// The oldest event that the trim keeps.
    first: Seq,
    /// `None` if lost events may hide some names.
    plan: Option<TrimPlan>,
    before: Vec<Status>,
}

const EARLIER_PROBLEM: &str =
    "it needs an operator even without this trim, and `strandline followers STORE` shows why";
const HIDDEN_BY_LOSS: &str = "lost events may hide some names, so none is renewed, and any may be stranded; check them with `strandline followers STORE` after the trim";

impl FollowerTrim {
    /// Plans a trim of the events from `oldest` to `first`, which stays. This only reads.
    ///
    /// # Errors
    /// Fails if the store does.
    pub async fn plan(store: &mut impl Store, oldest: Seq, first: Seq) -> Result<Self, Failure> {
        let planned = async {
            let before = named::list(store, &mut Names::default(), oldest, strandline::timestamp()).await?;
            let plan = TrimPlan::new(store, oldest, first).await?;
            Ok(Self { first, plan: Some(plan), before })
        };
        match planned.await {
            // Only a trim removes such a loss, so it must not prevent one.
            Err(Failure { cause: Cause::MissingEvents, .. }) => {
                Ok(Self { first, plan: None, before: Vec::new() })
            }
            planned => planned,
        }
    }

    /// Stores the checkpoints that are still due.
    ///
    /// # Errors
    /// Fails if the store does.
    pub async fn renew(&mut self, store: &mut impl Store) -> Result<(), Failure> {
        match &mut self.plan {
            Some(plan) => plan.renew(store).await,
            None => Ok(()),
        }
    }

    /// Returns the names that survive the trim only with a checkpoint that is not stored yet.
    pub fn endangered(&self) -> impl Iterator<Item = &Name> {
        self.plan.iter().flat_map(TrimPlan::due).filter(|name| !self.keeps_place_of(name))
    }

    fn keeps_place_of(&self, name: &Name) -> bool {
        let checkpoint = self.before_of(name).and_then(|status| status.checkpoint.as_ref());
        checkpoint.is_some_and(|checkpoint| checkpoint.through.next() >= self.first)
    }

    /// Returns the effect that the trim would have.
    #[must_use]
    pub fn preview(&self) -> FollowerEffect {
        let advice = |_: &Name| "let it catch up first, drop fewer events, or retire it".into();
        let stranded = self.describe(self.planned_losses(), advice);
        FollowerEffect {
            renewed: self.plan.iter().flat_map(TrimPlan::due).map(Name::to_string).collect(),
            stranded,
            warning: self.plan.is_none().then(|| HIDDEN_BY_LOSS.into()),
        }
    }

    /// Returns the effect of a trim that has kept the events from `first` on. It reads the names again, because a
    /// renewal can have failed, a name can have moved, and a backend can have dropped more than planned.
    pub async fn effect(&self, store: &mut impl Store, first: Seq) -> FollowerEffect {
        let mut losses = self.planned_losses();
        let mut warning = self.plan.is_none().then(|| HIDDEN_BY_LOSS.into());
        let others: Vec<Name> =
            match named::list(store, &mut Names::default(), first, strandline::timestamp()).await {
                Ok(after) => self.unusable_in(&after),
                Err(Failure { message, .. }) => {
                    warning.get_or_insert(format!(
                        "more names may be stranded, because they cannot be read after the trim: {message}"
                    ));
                    self.endangered().cloned().collect()
                }
            };
        for name in others {
            losses.entry(name).or_default();
        }

        let renewed = self.plan.iter().flat_map(TrimPlan::renewed).filter(|name| !losses.contains_key(name));
        let mut renewed: Vec<String> = renewed.map(Name::to_string).collect();
        renewed.sort();
        let through = first.previous();
        let advice = |name: &Name| {
            format!(
                "restore a backup, which repeats the handler's effects since then, or give up the dropped events with `strandline followers STORE --move {name} --through {through}`"
            )
        };
        let stranded = self.describe(losses, advice);
        FollowerEffect { renewed, stranded, warning }
    }

    fn describe(
        &self,
        losses: BTreeMap<Name, Option<Seq>>,
        advice: impl Fn(&Name) -> String,
    ) -> Vec<StrandedFollower> {
        let describe = |(name, event): (Name, Option<Seq>)| {
            // The right place of such a name can be any event.
            let had_problem = self.before_of(&name).is_some_and(|status| status.problem.is_some());
            let next_step = if had_problem { EARLIER_PROBLEM.into() } else { advice(&name) };
            StrandedFollower { name: name.to_string(), event: event.map(Seq::get), next_step }
        };
        losses.into_iter().map(describe).collect()
    }

    fn before_of(&self, name: &Name) -> Option<&Status> {
        self.before.iter().find(|status| status.name == *name)
    }

    fn planned_losses(&self) -> BTreeMap<Name, Option<Seq>> {
        let stranded = self.plan.iter().flat_map(TrimPlan::stranded);
        stranded.map(|stranded| (stranded.name.clone(), stranded.event)).collect()
    }

    /// Returns the names that have a problem in a later list, or have lost all their events.
    fn unusable_in(&self, after: &[Status]) -> Vec<Name> {
        let is_listed =
            |status: &&Status| after.binary_search_by(|later| later.name.cmp(&status.name)).is_ok();
        let vanished = self.before.iter().filter(|status| !is_listed(status));
        let troubled = after.iter().filter(|status| status.problem.is_some());
        vanished.chain(troubled).map(|status| status.name.clone()).collect()
    }
}
