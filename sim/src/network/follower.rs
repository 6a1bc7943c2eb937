//! The subscriber that uses the client of the bus, and subscribers that misbehave.

use std::cell::Cell;
use std::future::pending;
use std::io;
use std::rc::Rc;
use std::time::Duration;

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use strandline_core::storage::Filter;
use strandline_http::client::{Client, Connect as _, Received, Stream, SubscribeRequest, Subscriber};
use tokio::io::AsyncWriteExt as _;
use tokio::time::{Instant, sleep, timeout_at};

use super::backend::now_ms;
use super::ledger::{Place, SharedLedger};
use super::process::{Connections, ToServer};
use super::scenario::FollowerPlan;

/// A subscriber that processes events, and acknowledges them immediately or later. It continues from this
/// data after a restart.
#[derive(Clone)]
pub(super) struct Follower {
    who: usize,
    plan: FollowerPlan,
    ledger: SharedLedger,
    /// The last event that it has processed, or the end of the last gap.
    processed: Rc<Cell<u64>>,
    /// The last event that it has tried to acknowledge.
    attempted: Rc<Cell<u64>>,
    /// The last event whose acknowledgement was confirmed.
    acknowledged: Rc<Cell<u64>>,
    starts: Rc<Cell<u64>>,
}

impl Follower {
    pub(super) fn new(who: usize, plan: FollowerPlan, ledger: SharedLedger) -> Self {
        let (processed, attempted) = (Rc::default(), Rc::default());
        Self { who, plan, ledger, processed, attempted, acknowledged: Rc::default(), starts: Rc::default() }
    }

    /// Runs the subscriber after each of its starts.
    pub(super) async fn run(self, connections: Connections) -> turmoil::Result {
        self.starts.set(self.starts.get() + 1);
        let seed = self.plan.seed ^ (self.starts.get() << 32);
        let mut choice = ChaCha8Rng::seed_from_u64(seed);
        let client = Client::on(ToServer { connections }, "localhost").with_seed(seed);
        let mut events = client.subscribe(self.next_request(&mut choice));
        if self.fetches_missed() {
            events = events.fetch_missed();
        }
        // When the bus awaits an acknowledgement, the subscriber sends it a little later. Until then, it
        // continues to receive.
        let mut due = None;
        loop {
            let next = match due {
                Some(at) => timeout_at(at, events.recv()).await,
                None => Ok(events.recv().await),
            };
            let Ok(next) = next else {
                due = None;
                self.acknowledge(&client, &mut events, &mut choice).await;
                continue;
            };
            match next {
                Ok(delivered) => {
                    if self.take(&client, &mut events, delivered, &mut choice).await {
                        due = Some(Instant::now() + Duration::from_millis(choice.random_range(0..5_000)));
                    }
                }
                Err(error) => {
                    self.ledger.lock().note(format_args!("{} is refused: {error}", self.plan.name));
                    sleep(Duration::from_millis(1_000)).await;
                }
            }
        }
    }

    /// Whether the subscriber fetches the events of a gap. This draws no random number, so that each seed
    /// keeps its older scenario.
    const fn fetches_missed(&self) -> bool {
        self.plan.seed.is_multiple_of(3)
    }

    /// Creates the request for the next connection.
    fn next_request(&self, choice: &mut ChaCha8Rng) -> SubscribeRequest {
        let mut request = match &self.plan.subscription {
            Some(name) => SubscribeRequest::durable(name),
            None => SubscribeRequest::default(),
        };
        if let Some(source) = self.plan.source {
            request.filter = Filter::all().source(source);
        }
        let processed = self.processed.get();
        // Without a subscription, only the subscriber knows its position. Before its first event, it requests
        // all retained events.
        let states_position = self.plan.subscription.is_none() || processed == 0 || choice.random_bool(0.3);
        let (attempted, acknowledged) = (self.attempted.get(), self.acknowledged.get());
        self.ledger.lock().expect(self.who, |place| {
            *place = match states_position {
                true => Place::at(processed),
                false => Place { least: acknowledged, most: attempted, owes_gap: place.owes_gap },
            };
        });
        if !states_position {
            return request;
        }
        // A request with a position also acknowledges all events up to this position.
        self.attempted.set(self.attempted.get().max(processed));
        request.after(processed)
    }

    /// Processes a message. Returns whether the bus still awaits an acknowledgement.
    async fn take(
        &self,
        client: &Client,
        events: &mut Subscriber,
        delivered: Received,
        choice: &mut ChaCha8Rng,
    ) -> bool {
        let ack_is_due = match delivered {
            Received::Event { sequence, data, .. } => {
                self.ledger.lock().event(self.who, sequence, &data);
                self.processed.set(sequence);
                false
            }
            Received::Gap(gap) => {
                self.ledger.lock().gap(self.who, &gap);
                // A subscriber without a subscription does not have to acknowledge a gap. A subscriber that
                // fetches the missed events in pages does not have to either, because a page can continue
                // after a gap. Delivery also continues after the gap that precedes the oldest event.
                let precedes_all = gap.from == 1 && gap.count.is_none() && gap.events.is_none();
                let owes_gap = self.plan.subscription.is_some() && !self.fetches_missed() && !precedes_all;
                self.ledger.lock().expect(self.who, |place| place.owes_gap &= owes_gap);
                self.processed.set(gap.resume_after);
                false
            }
            Received::AwaitingAck { sequence } => {
                self.ledger.lock().awaits(self.who, sequence);
                true
            }
        };
        if self.plan.pause_ms > 0 {
            sleep(Duration::from_millis(choice.random_range(0..2 * self.plan.pause_ms))).await;
        }
        if choice.random_ratio(self.plan.acknowledges.0, 100) {
            self.acknowledge(client, events, choice).await;
            return false;
        }
        ack_is_due
    }

    async fn acknowledge(&self, client: &Client, events: &mut Subscriber, choice: &mut ChaCha8Rng) {
        let sequence = self.processed.get();
        self.attempted.set(sequence.max(self.attempted.get()));
        self.ledger.lock().expect(self.who, |place| place.owes_gap = false);
        // Only `client.acknowledge` confirms that the acknowledgement is durable. `events.acknowledge` below
        // does not.
        if let Some(name) = self.plan.subscription.as_deref().filter(|_| choice.random_bool(0.5))
            && let Some(connection) = events.connection()
            && client.acknowledge(name, connection, sequence).await.is_ok()
        {
            return self.acknowledged.set(sequence.max(self.acknowledged.get()));
        }
        if let Err(error) = events.acknowledge(sequence).await {
            self.ledger.lock().note(format_args!("{} cannot acknowledge: {error}", self.plan.name));
        }
    }
}

/// Connects and requests events, but never reads any.
pub(super) async fn stall(connections: Connections) -> turmoil::Result {
    let stream = ask(&ToServer { connections }, "last_sequence=0").await;
    pending::<()>().await;
    drop(stream);
    Ok(())
}

/// Sometimes takes over a subscription, reads none of its events, and disconnects.
pub(super) async fn usurp(plan: FollowerPlan, connections: Connections) -> turmoil::Result {
    let mut choice = ChaCha8Rng::seed_from_u64(plan.seed);
    let server = ToServer { connections };
    let name = plan.subscription.unwrap_or_default();
    let source = plan.source.map(|source| format!("&source={source}")).unwrap_or_default();
    loop {
        sleep(Duration::from_millis(choice.random_range(1_000..20_000))).await;
        // The real subscriber must be able to catch up at the end of the run.
        if now_ms() > plan.until_ms {
            return Ok(());
        }
        let stream = ask(&server, &format!("subscription={name}{source}")).await;
        sleep(Duration::from_millis(choice.random_range(0..3_000))).await;
        drop(stream);
    }
}

async fn ask(server: &ToServer, query: &str) -> io::Result<Box<dyn Stream>> {
    let mut stream = server.connect().await?;
    let request = format!("GET /v1/events?{query} HTTP/1.1\r\nHost: localhost\r\n\r\n");
    stream.write_all(request.as_bytes()).await?;
    Ok(stream)
}
