//! Performs the steps of a request that [`Serving`] chooses, on a bus or on a node of a cluster.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use strandline::AppendError;
use strandline::tools::{Boxed, SharedTurn, SharedTurns, Timer, append_failure};
use strandline_core::Seq;
use strandline_core::base::Monotonic;
use strandline_core::cluster::Health;
use strandline_core::remote::{
    Expectation, KeptTurns, Proofs, Reply, ServedStore, Serving, Stamp, Statement, Step, Wake,
};
use strandline_core::storage::{Condition, DraftError};
use strandline_core::store::{Cause, Failure, Place, Request, StoreAnswer};
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout};

use super::reads::StoreReads;
use crate::backend::Backend;
use crate::connections::Shutdown;
use crate::publish::BatchError;

/// The longest time for which a feed waits for the barrier of another one.
const OTHER_BARRIER_WAIT: Duration = Duration::from_millis(200);

/// The clock of the current runtime.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RuntimeClock(Instant);

impl RuntimeClock {
    pub(crate) fn new() -> Self {
        Self(Instant::now())
    }
}

impl Timer for RuntimeClock {
    fn now(&self) -> Monotonic {
        Monotonic::from_millis(u64::try_from(self.0.elapsed().as_millis()).unwrap_or(u64::MAX))
    }

    fn sleep(&self, ms: u64) -> Boxed<'static, ()> {
        Box::pin(sleep(Duration::from_millis(ms)))
    }
}

/// The store of one server or node.
pub(crate) struct StoreService<S> {
    backend: S,
    /// `None` if the backend has no store.
    reads: Option<Arc<dyn StoreReads>>,
    place: Place,
    turns: SharedTurns,
    clock: RuntimeClock,
    proofs: Mutex<Proofs>,
    /// Held by the feed whose barrier is outstanding.
    follower_barrier: Semaphore,
}

/// The result of a request.
pub(crate) struct Outcome {
    pub(crate) reply: Reply,
    /// The result of its append, unless it has made none or has lost to another event.
    pub(crate) appended: Option<Result<(), AppendError>>,
    /// How long its append has waited for its turn.
    pub(crate) turn_wait: Option<Duration>,
}

impl From<Reply> for Outcome {
    fn from(reply: Reply) -> Self {
        Self { reply, appended: None, turn_wait: None }
    }
}

/// A request in progress.
struct Call<'a, S> {
    service: &'a StoreService<S>,
    reads: &'a dyn StoreReads,
    request: &'a Arc<Request>,
    serving: Serving,
    arrived: Stamp,
    turn: Option<SharedTurn<'a>>,
    appended: Option<Result<(), AppendError>>,
}

impl<S: Backend> StoreService<S> {
    pub(crate) fn new(backend: S) -> Self {
        let place = if backend.health().is_some() { Place::Node } else { Place::Server };
        let reads = backend.store_reads().map(|store| store.0);
        Self {
            backend,
            reads,
            place,
            turns: SharedTurns::default(),
            clock: RuntimeClock::new(),
            proofs: Mutex::default(),
            follower_barrier: Semaphore::new(1),
        }
    }

    pub(crate) async fn serve(
        &self,
        request: &Arc<Request>,
        expectation: Option<&Expectation>,
        shutdown: &Shutdown,
    ) -> Outcome {
        let Some(reads) = self.reads.as_deref() else {
            let message = "the backend of this server has no store; pass an `EventBus` or a `ReplicatedBus` itself to the server";
            return Reply::from(Failure::new(Cause::Refused, message)).into();
        };
        let served = match self.admit(reads, request, expectation).await {
            Ok(served) => served,
            Err(reply) => return reply.into(),
        };

        let arrived = self.stamp();
        let queued = Instant::now();
        let turn = self.take_turn(request).await;
        let turn_wait = turn.is_some().then(|| queued.elapsed());
        let serving = Serving::new(self.place, self.clock.now());
        let mut call = Call { service: self, reads, request, serving, arrived, turn, appended: None };
        let store = served.id(self.place);
        let mut answer = call.run(shutdown).await.map(|answer| StoreAnswer { store, ..answer });

        if let Ok(answer) = &mut answer
            && answer.conflict.is_some()
            && let Some((turn, id)) = call.turn.zip(request.turn)
        {
            turn.keep(id);
            answer.has_turn = true;
        }
        let statement = served.identity.map(Statement::from);
        Outcome { reply: Reply { answer, statement }, appended: call.appended, turn_wait }
    }

    /// Returns the reason why the server refuses every append, if its directory is a backup or belongs to a cluster.
    pub(crate) fn refusal(&self) -> Option<String> {
        let served = self.reads.as_ref()?.served_store();
        if served.is_backup { Some(DraftError::Backup.to_string()) } else { served.refusal }
    }

    fn proofs(&self) -> MutexGuard<'_, Proofs> {
        self.proofs.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn stamp(&self) -> Stamp {
        let now = self.clock.now();
        self.proofs().stamp(now)
    }

    /// Fails while the node is cut off from the log, so that the client can try another node at once.
    fn check_contact(&self) -> Result<(), Failure> {
        match self.backend.health().filter(Health::is_cut_off) {
            Some(health) => Err(Failure::new(Cause::Temporary, health.reason)),
            None => Ok(()),
        }
    }

    async fn confirm(&self, sequence: Seq) -> Result<(), Failure> {
        Box::pin(self.backend.confirm(sequence)).await.map_err(|error| Failure::new(Cause::Temporary, error))
    }

    /// Returns the store if it is the one that the client expects, and otherwise the refusal.
    #[expect(clippy::result_large_err, reason = "the refusal is the reply to the request")]
    async fn admit(
        &self,
        reads: &dyn StoreReads,
        request: &Request,
        expectation: Option<&Expectation>,
    ) -> Result<ServedStore, Reply> {
        let served = reads.served_store();
        served.check(self.place, request.store)?;
        let Some(unmet) = expectation.filter(|expectation| !served.meets(expectation)) else {
            return Ok(served);
        };
        served.check_move(unmet)?;

        // A node may still lack the client's last event, or the start of a new log.
        if self.place == Place::Node {
            self.check_contact()?;
            self.confirm(Seq::LAST).await?;
        }
        let served = reads.served_store();
        let identity = match served.identity {
            Some(identity) if !served.meets(unmet) => identity,
            _ => return Ok(served),
        };

        let mut statement = Statement::from(identity);
        for &cursor in unmet.cursors() {
            let found = reads.look_up(self.place, &Arc::new(Statement::search(cursor)), None).await;
            statement.note_search(cursor, found)?;
        }
        Err(Reply { answer: Err(statement.refusal()), statement: Some(statement) })
    }

    /// Waits for the turn of an append. Any other request ends the turn that it names.
    async fn take_turn(&self, request: &Request) -> Option<SharedTurn<'_>> {
        if request.append.is_none() {
            if let Some(id) = request.turn {
                self.turns.end(&self.clock, id);
            }
            return None;
        }
        let deadline = self.clock.now().after(KeptTurns::WAIT_MS);
        let mut turn = self.turns.of_request(&self.clock, request);
        turn.take(|| self.clock.now() >= deadline || self.check_contact().is_err()).await;
        Some(turn)
    }
}

impl<S: Backend> Call<'_, S> {
    async fn run(&mut self, shutdown: &Shutdown) -> Result<StoreAnswer, Failure> {
        let mut first_step = self.serving.first_step(self.request);
        loop {
            let step = match first_step.take() {
                Some(step) => step,
                None => self.look_up().await,
            };
            let needs_log = match step {
                Step::Answer(_) | Step::Refuse(_) => false,
                Step::Confirm | Step::Append(_) => true,
                Step::Wait { .. } => self.request.is_fresh,
            };
            if needs_log {
                self.service.check_contact()?;
            }

            match step {
                Step::Answer(answer) => return Ok(answer),
                Step::Refuse(failure) => return Err(failure),
                Step::Confirm => Box::pin(self.prove()).await?,
                Step::Append(condition) => self.append(&condition).await?,
                Step::Wait { wake, until } => Box::pin(self.wait(wake, until, shutdown)).await,
            }
        }
    }

    async fn look_up(&mut self) -> Step {
        let found = self.reads.look_up(self.service.place, self.request, self.serving.stored()).await;
        self.serving.next_step(self.request, found, self.service.clock.now())
    }

    /// Waits until the node has all events that any node had acknowledged when the request arrived.
    async fn prove(&self) -> Result<(), Failure> {
        let service = self.service;
        let is_proven = || service.proofs().covers(self.arrived, service.clock.now());
        // A feed has arrived long ago, so an outstanding barrier probably covers it.
        let _permit = match self.request.wait_ms > 0 && !is_proven() {
            true => timeout(OTHER_BARRIER_WAIT, service.follower_barrier.acquire()).await.ok(),
            false => None,
        };
        if !is_proven() {
            let began = service.stamp();
            service.confirm(Seq::LAST).await?;
            service.proofs().note_proven(began);
        }
        Ok(())
    }

    /// Offers the events. After a conflict, the next lookup finds the other event, which may be an earlier attempt.
    async fn append(&mut self, condition: &Condition) -> Result<(), Failure> {
        let events = self.request.append.as_ref().map_or(&[][..], |append| append.events());
        let offered = self.service.stamp();
        let stored = self.service.backend.publish_atomic(events, Some(condition));
        if self.request.turn.is_none() {
            // Appends without a decision share their syncs.
            self.turn = None;
        }

        match stored.await {
            Ok(numbers) => {
                // The next decision on these entities can read the events now.
                self.turn = None;
                self.appended = Some(Ok(()));
                self.service.proofs().note_proven(offered);
                self.serving.note_stored(numbers.start);
                Ok(())
            }
            // On a node, the other event may be from this very attempt.
            Err(BatchError::Append(AppendError::Conflict { seq })) => {
                self.service.confirm(seq).await.map_err(|failure| Failure::uncertain(failure.message))
            }
            // The node has trimmed events meanwhile, and its own attempt may be among them.
            Err(BatchError::Append(error @ AppendError::Undecidable(_)))
                if self.service.place == Place::Node =>
            {
                Err(Failure::uncertain(error))
            }
            Err(BatchError::Append(error)) => {
                self.appended = Some(Err(error));
                Err(append_failure(error))
            }
            Err(error) => Err(Failure::new(Cause::Refused, error)),
        }
    }

    async fn wait(&mut self, wake: Wake, until: Monotonic, shutdown: &Shutdown) {
        let clock = &self.service.clock;
        let left_ms = until.as_millis().saturating_sub(clock.now().as_millis());
        tokio::select! {
            biased; // the simulator needs a fixed order
            () = shutdown.wait() => self.serving.stop_waiting(),
            () = self.reads.wait(wake) => {}
            () = clock.sleep(left_ms) => {}
        }
    }
}
