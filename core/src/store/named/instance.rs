//! Decides when an instance claims its name, works, waits, and releases the name.
//!
//! A standby takes over when work has been pending, without a new checkpoint, for the patience of the newest checkpoint.
//! So an idle holder needs no heartbeat. After a failure, the holder waits only for [its pause](super::retry). An event
//! that is [not due](super::delay) is not pending.

use alloc::format;
use alloc::string::String;
use alloc::vec;
use alloc::vec::Vec;

use super::checkpoint::{Checkpoint, Place, State};
use super::deadline::Deadline;
use super::delay::{Delay, Schedule, Sighting};
use super::lock::LockId;
use super::look::{LatestCheckpoint, Stored, check_after, first_pending, may_be_outdated, stranded};
use super::names::NameList;
use super::results::Results;
use super::retry::pause_ms;
use super::retrying_host::RetryingHost;
use super::settings::Settings;
use super::status::Pending;
use super::store::{Handler, Host, Notice, ParallelHandler};
use super::{parallel, work};
use crate::Seq;
use crate::base::Monotonic;
use crate::store::Failure;
use crate::store::outage::may_pass;

/// The most failures in a row after which an instance looks again. The text of a lasting one can change with each event.
const DOUBTS_MAX: usize = 16;

/// Runs one instance of a follower until the host closes it. `holder` must differ from that of every other run.
///
/// # Errors
/// Fails if the instance cannot continue without an operator, or if it was closed and could not release the name.
pub async fn run(host: &mut impl Handler, settings: &Settings, holder: String) -> Result<(), Failure> {
    run_instance(host, settings, holder, InTurn).await
}

/// Works like [`run`], but with up to `limit` calls of the handler at once. An event starts only when the returned
/// events of all earlier ones with its key are stored.
///
/// # Errors
/// Returns the errors of that call, and fails if the limit does not suit the settings.
pub async fn run_parallel(
    host: &mut impl ParallelHandler,
    settings: &Settings,
    holder: String,
    limit: usize,
) -> Result<(), Failure> {
    run_instance(host, &settings.for_parallel(limit)?, holder, AtOnce { limit }).await
}

/// The way in which a holder calls its handler. With an async closure instead, the compiler cannot prove that a run is
/// `Send`.
trait Way<H> {
    /// Returns whether there was anything to do.
    async fn work(
        &self,
        store: &mut RetryingHost<'_, H>,
        latest: &mut LatestCheckpoint,
        stored: &Stored,
        results: &mut Results,
    ) -> Result<bool, Failure>;
}

struct InTurn;

struct AtOnce {
    limit: usize,
}

impl<H: Handler> Way<H> for InTurn {
    async fn work(
        &self,
        store: &mut RetryingHost<'_, H>,
        latest: &mut LatestCheckpoint,
        stored: &Stored,
        results: &mut Results,
    ) -> Result<bool, Failure> {
        work::work(store, latest, stored, results).await
    }
}

impl<H: ParallelHandler> Way<H> for AtOnce {
    async fn work(
        &self,
        store: &mut RetryingHost<'_, H>,
        latest: &mut LatestCheckpoint,
        stored: &Stored,
        results: &mut Results,
    ) -> Result<bool, Failure> {
        parallel::work(store, latest, stored, results, self.limit).await
    }
}

async fn run_instance<H: Host>(
    host: &mut H,
    settings: &Settings,
    holder: String,
    way: impl Way<H>,
) -> Result<(), Failure> {
    let store = RetryingHost::new(host, settings);
    let results = Results::default();
    let mut instance = Instance { store, way, settings, holder, may_hold: false, standby: None, results };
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

struct Instance<'a, H, W> {
    store: RetryingHost<'a, H>,
    way: W,
    settings: &'a Settings,
    holder: String,
    /// Whether the newest checkpoint may name this instance.
    may_hold: bool,
    standby: Option<Standby>,
    results: Results,
}

/// The wait of an instance for a holder that has pending work, or for its own next attempt.
struct Standby {
    checkpoint: Seq,
    pending: Seq,
    /// The sum of its pauses. Unlike a clock, this does not count a frozen store against the holder.
    waited_ms: u64,
    since: Monotonic,
}

impl<H: Host, W: Way<H>> Instance<'_, H, W> {
    fn is_over(&self) -> bool {
        self.store.is_ending() && !self.may_hold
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
            Some(stored) if self.store.is_ending() => self.release(&latest, &stored).await?,
            Some(stored) => self.follow(&mut latest, &stored).await?,
        }
        let is_renewed = latest.end != end;
        if !is_renewed && !self.is_over() {
            latest.renew(&mut self.store, name).await?;
        }
        Ok(latest)
    }

    async fn follow(&mut self, latest: &mut LatestCheckpoint, stored: &Stored) -> Result<(), Failure> {
        let patience_ms = self.settings.patience_ms;
        let checkpoint = &stored.checkpoint;
        self.settings.admit(checkpoint)?;
        if checkpoint.state == State::Moved || !self.settings.has_query_of(checkpoint) {
            // The claim settles the query. Without it, no command could compute the lag, or renew the name.
            return self.claim(latest, stored, patience_ms).await;
        }
        if let Some(delay) = checkpoint.delay
            && self.wait_until_due(latest, stored, delay).await?
        {
            return Ok(());
        }
        if checkpoint.state == State::Held && self.may_hold {
            let had_work = self.way.work(&mut self.store, latest, stored, &mut self.results).await?;
            // With a delay, the clock can have been set back since the event was due.
            let is_idle = !had_work && checkpoint.delay.is_none();
            return if is_idle { self.wait_for_news(latest).await } else { Ok(()) };
        }

        let waited_for = self.standby.take().filter(|standby| standby.checkpoint == stored.landmark.seq);
        let standby = match waited_for {
            Some(standby) => standby,
            None => {
                let Some(pending) = self.first_pending(latest, stored).await? else {
                    return self.wait_for_news(latest).await;
                };
                let since = self.store.host.now();
                Standby { checkpoint: stored.landmark.seq, pending: pending.oldest, waited_ms: 0, since }
            }
        };
        if checkpoint.state == State::Released {
            return self.claim(latest, stored, patience_ms).await;
        }
        if self.may_hold {
            return self.pause(latest, stored, standby).await;
        }
        if LockId::has_ended(checkpoint.lock, self.store.host.lock()) {
            let holder = checkpoint.holder.as_deref().unwrap_or_default();
            let message =
                format!("it takes over from {holder:?}, whose process has lost the lock of the directory");
            self.store.log(Notice::Warning, &message);
            return self.claim(latest, stored, patience_ms).await;
        }
        self.stand_by(latest, stored, standby).await
    }

    async fn first_pending(
        &mut self,
        latest: &LatestCheckpoint,
        stored: &Stored,
    ) -> Result<Option<Pending>, Failure> {
        let Settings { name, query, .. } = self.settings;
        let through = stored.checkpoint.through;
        let found = first_pending(&mut self.store, query, through, latest.end).await;
        found.map_err(|failure| stranded(name, through, failure))
    }

    async fn wait_for_news(&mut self, latest: &LatestCheckpoint) -> Result<(), Failure> {
        let news = self.settings.name.checkpoints().or(&self.settings.query).hiding_bookkeeping();
        self.store.wait(&news, latest.end, None).await
    }

    /// Waits for the next event of a name that has a delay. Returns false, without waiting, if that event is due.
    async fn wait_until_due(
        &mut self,
        latest: &LatestCheckpoint,
        stored: &Stored,
        delay: Delay,
    ) -> Result<bool, Failure> {
        let name = &self.settings.name;
        let Some(pending) = self.first_pending(latest, stored).await? else {
            self.wait_for_news(latest).await?;
            return Ok(true);
        };
        let now = self.store.host.time();
        let wait_ms = Schedule { delay, now }.wait_ms(pending.oldest, pending.since);
        if wait_ms == Some(0) {
            return Ok(false);
        }

        self.standby = None;
        if wait_ms.is_some() {
            self.store.wait(&name.checkpoints(), latest.end, wait_ms).await?;
            return Ok(true);
        }
        // Any instance stores this, because none takes over for an event that is not due.
        let seen = Some(Sighting { through: latest.end.seq(), time: now });
        let sighting = Checkpoint { delay: Some(Delay { seen, ..delay }), ..stored.successor() };
        latest.append(&mut self.store, name, Vec::new(), &sighting).await?;
        Ok(true)
    }

    /// Lets a holder whose handler has failed try again after its pause.
    async fn pause(
        &mut self,
        latest: &LatestCheckpoint,
        stored: &Stored,
        standby: Standby,
    ) -> Result<(), Failure> {
        // Unlike a standby, the holder counts a slow connection and an outage, so that it comes first.
        let paused_ms = self.store.host.now().since(standby.since);
        let left_ms = pause_ms(stored.checkpoint.attempts).saturating_sub(paused_ms);
        if left_ms == 0 {
            return self
                .claim(latest, stored, self.settings.patience_near(stored.checkpoint.patience_ms))
                .await;
        }
        self.store.host.sleep(left_ms.min(self.settings.tick_ms())).await;
        self.standby = Some(standby);
        Ok(())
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
        let Checkpoint { ref holder, patience_ms, .. } = stored.checkpoint;
        if standby.waited_ms < patience_ms {
            let tick_ms = self.settings.tick_ms();
            self.store.host.sleep(tick_ms).await;
            self.standby = Some(Standby { waited_ms: standby.waited_ms + tick_ms, ..standby });
            return Ok(());
        }

        let message = format!(
            "it takes over from {:?}, because event {} has been pending for {patience_ms} ms",
            holder.as_deref().unwrap_or_default(),
            standby.pending
        );
        self.store.log(Notice::Warning, &message);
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
        claim.attempts = stored.checkpoint.attempts;
        if let Some((delay, earlier)) = claim.delay.as_mut().zip(stored.checkpoint.delay) {
            delay.seen = earlier.seen;
        }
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
            checkpoint_every: self.settings.covered_matches(),
            failed: None,
            attempts: 0,
            delay: self.settings.delay_ms.map(|ms| Delay { ms, seen: None }),
            landmarks: Vec::new(),
            query: Some(self.settings.query.clone()),
        }
    }
}
