//! Decides when an instance claims its name, works, waits, and releases the name.
//!
//! A standby takes over when work has been pending, without a new checkpoint, for the patience of the newest checkpoint.
//! So an idle holder needs no heartbeat. A holder that has failed, and keeps results, tries again after half of that
//! patience, because any other instance would repeat their calls.

use alloc::format;
use alloc::string::String;
use alloc::vec;
use alloc::vec::Vec;

use super::checkpoint::{Checkpoint, Place, State};
use super::deadline::Deadline;
use super::lock::LockId;
use super::look::{LatestCheckpoint, Stored, check_after, first_pending, may_be_outdated, stranded};
use super::names::NameList;
use super::results::Results;
use super::retrying_host::{RetryingHost, may_pass};
use super::settings::Settings;
use super::store::{Handler, Notice};
use super::work;
use crate::Seq;
use crate::base::Monotonic;
use crate::store::Failure;

/// The most failures in a row after which an instance looks again. The text of a lasting one can change with each event.
const DOUBTS_MAX: usize = 16;

/// Runs one instance of a follower until the host closes it. `holder` must differ from that of every other run.
///
/// # Errors
/// Fails if the instance cannot continue without an operator, or if it was closed and could not release the name.
pub async fn run(host: &mut impl Handler, settings: &Settings, holder: String) -> Result<(), Failure> {
    let store = RetryingHost::new(host, settings);
    let results = Results::default();
    let mut instance = Instance { store, settings, holder, may_hold: false, standby: None, results };
    let mut latest = None;
    let mut doubted: Vec<Failure> = Vec::new();
    while !instance.is_over() {
        match instance.round(latest.take()).await {
            Ok(next) => {
                latest = Some(next);
                doubted.clear();
            }
            Err(_) if instance.is_over() => {}
            Err(failure) if deserves_another_look(&failure, &doubted) => doubted.push(failure),
            Err(failure) if instance.store.host.is_closing() && may_pass(failure.cause) => {
                let context = "it is closed, but could not release its name, so another instance waits for the patience";
                return Err(settings.name.blame(failure.at(&context)));
            }
            Err(failure) => return Err(settings.name.blame(failure)),
        }
    }
    instance.store.fatal.map_or(Ok(()), |failure| Err(settings.name.blame(failure)))
}

/// Whether a failure may be gone after a new look. A round can be long enough to meet another restore or trim, but that
/// gives another failure.
fn deserves_another_look(failure: &Failure, doubted: &[Failure]) -> bool {
    may_be_outdated(failure) && doubted.last() != Some(failure) && doubted.len() < DOUBTS_MAX
}

struct Instance<'a, H> {
    store: RetryingHost<'a, H>,
    settings: &'a Settings,
    holder: String,
    /// Whether the newest checkpoint may name this instance.
    may_hold: bool,
    standby: Option<Standby>,
    results: Results,
}

/// The wait of an instance for a holder that has pending work.
struct Standby {
    checkpoint: Seq,
    pending: Seq,
    /// The sum of its pauses. Unlike a clock, this does not count a frozen store against the holder.
    waited_ms: u64,
    since: Monotonic,
}

impl<H: Handler> Instance<'_, H> {
    fn is_over(&self) -> bool {
        self.is_ending() && !self.may_hold
    }

    fn is_ending(&self) -> bool {
        self.store.host.is_closing() || self.store.fatal.is_some()
    }

    fn set_may_hold(&mut self, may_hold: bool) {
        if core::mem::replace(&mut self.may_hold, may_hold) != may_hold {
            self.store.host.set_deadline(if may_hold { Deadline::OF_HOLDER } else { Deadline::default() });
        }
    }

    /// Takes one step that suits the newest checkpoint, and returns the name as it is afterwards.
    async fn round(&mut self, known: Option<LatestCheckpoint>) -> Result<LatestCheckpoint, Failure> {
        let name = &self.settings.name;
        let mut latest = match known {
            Some(latest) => latest,
            None => {
                self.standby = None;
                let latest = LatestCheckpoint::take(&mut self.store, name).await?;
                self.results.check_store(&mut self.store).await?;
                latest
            }
        };
        let holder = latest.newest.as_ref().and_then(|stored| stored.checkpoint.holder.as_ref());
        self.set_may_hold(holder == Some(&self.holder));
        match &latest.newest {
            Some(stored) if self.may_hold => {
                self.results.note_checkpoint(stored.checkpoint.through, latest.end);
            }
            _ => self.results = Results::default(),
        }

        let end = latest.end;
        match latest.newest.clone() {
            _ if self.is_over() => {}
            None => self.register(&latest).await?,
            Some(stored) if self.is_ending() => self.release(&latest, &stored).await?,
            Some(stored) => self.follow(&mut latest, &stored).await?,
        }
        let is_renewed = latest.end != end;
        if !is_renewed && !self.is_over() {
            latest.renew(&mut self.store, name).await?;
        }
        Ok(latest)
    }

    async fn follow(&mut self, latest: &mut LatestCheckpoint, stored: &Stored) -> Result<(), Failure> {
        let Settings { name, query, patience_ms, .. } = self.settings;
        let checkpoint = &stored.checkpoint;
        self.settings.admit(checkpoint)?;
        let any_news = || name.checkpoints().or(query).hiding_bookkeeping();
        if checkpoint.state == State::Moved || !self.settings.has_query_of(checkpoint) {
            // The claim settles the query. Without it, no command could compute the lag, or renew the name.
            return self.claim(latest, stored, *patience_ms).await;
        }
        if checkpoint.state == State::Held && self.may_hold {
            let had_work = work::work(&mut self.store, latest, stored, &mut self.results).await?;
            return if had_work { Ok(()) } else { self.store.wait(&any_news(), latest.end).await };
        }

        let waited_for = self.standby.take().filter(|standby| standby.checkpoint == stored.landmark.seq);
        let standby = match waited_for {
            Some(standby) => standby,
            None => {
                let found = first_pending(&mut self.store, query, checkpoint.through, latest.end).await;
                let Some(pending) = found.map_err(|failure| stranded(name, checkpoint.through, failure))?
                else {
                    return self.store.wait(&any_news(), latest.end).await;
                };
                let since = self.store.host.now();
                Standby { checkpoint: stored.landmark.seq, pending, waited_ms: 0, since }
            }
        };
        if checkpoint.state == State::Released {
            return self.claim(latest, stored, *patience_ms).await;
        }
        if !self.may_hold && LockId::has_ended(checkpoint.lock, self.store.host.lock()) {
            let holder = checkpoint.holder.as_deref().unwrap_or_default();
            let message =
                format!("it takes over from {holder:?}, whose process has lost the lock of the directory");
            self.store.log(Notice::Warning, &message);
            return self.claim(latest, stored, *patience_ms).await;
        }
        self.stand_by(latest, stored, standby).await
    }

    async fn stand_by(
        &mut self,
        latest: &LatestCheckpoint,
        stored: &Stored,
        mut standby: Standby,
    ) -> Result<(), Failure> {
        if core::mem::take(&mut self.store.was_disturbed) {
            // The holder has probably waited for the store too.
            standby.waited_ms = 0;
        }
        let Checkpoint { state, ref holder, through, mut patience_ms, .. } = stored.checkpoint;
        if self.results.has_any_after(through) {
            // Neither a slow connection nor an outage may let another instance come first.
            standby.waited_ms = self.store.host.now().since(standby.since);
            patience_ms /= 2;
        }
        if standby.waited_ms < patience_ms {
            let tick_ms = self.settings.tick_ms();
            self.store.host.sleep(tick_ms).await;
            self.standby = Some(Standby { waited_ms: standby.waited_ms + tick_ms, ..standby });
            return Ok(());
        }

        if state == State::Held {
            let message = format!(
                "it takes over from {:?}, because event {} has been pending for {patience_ms} ms",
                holder.as_deref().unwrap_or_default(),
                standby.pending
            );
            self.store.log(Notice::Warning, &message);
        }
        // If the handler is only slow, all instances would otherwise take over from each other without progress.
        let longer_ms = self.settings.patience_near(2 * patience_ms);
        self.claim(latest, stored, longer_ms).await
    }

    async fn register(&mut self, latest: &LatestCheckpoint) -> Result<(), Failure> {
        let Settings { name, patience_ms, .. } = self.settings;
        let start = check_after(&mut self.store, self.settings, latest.end).await?;
        let mut first = self.held(start.place, *patience_ms);
        first.landmarks.extend(start.landmark);
        self.set_may_hold(true);
        if latest.append(&mut self.store, name, vec![NameList::one(name)], &first).await? {
            latest.confirm(&mut self.store, name, &first).await?;
        }
        Ok(())
    }

    async fn claim(
        &mut self,
        latest: &LatestCheckpoint,
        stored: &Stored,
        patience_ms: u64,
    ) -> Result<(), Failure> {
        let mut claim = self.held(stored.place(), patience_ms);
        claim.failed = stored.checkpoint.failed;
        claim.landmarks.push(stored.landmark);
        self.set_may_hold(true);
        latest.append(&mut self.store, &self.settings.name, Vec::new(), &claim).await?;
        Ok(())
    }

    async fn release(&mut self, latest: &LatestCheckpoint, stored: &Stored) -> Result<(), Failure> {
        let mut release = stored.successor();
        release.state = State::Released;
        release.holder = None;
        release.lock = None;
        let is_released = latest.append(&mut self.store, &self.settings.name, Vec::new(), &release).await?;
        self.set_may_hold(!is_released);
        Ok(())
    }

    fn held(&self, Place { through, is_inside_batch }: Place, patience_ms: u64) -> Checkpoint {
        Checkpoint {
            state: State::Held,
            through,
            is_inside_batch,
            holder: Some(self.holder.clone()),
            lock: self.store.host.lock(),
            patience_ms,
            checkpoint_every: self.settings.checkpoint_every,
            failed: None,
            landmarks: Vec::new(),
            query: Some(self.settings.query.clone()),
        }
    }
}
