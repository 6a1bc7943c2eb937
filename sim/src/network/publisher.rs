//! A publisher that sends its events and batches in order. It repeats each one until it has an answer, even
//! after a restart.

use std::cell::Cell;
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use strandline_core::storage::Query;
use strandline_http::client::{Client, ClientError, Unchanged};
use tokio::time::{sleep, timeout};

use super::backend::now_ms;
use super::ledger::{Sent, SharedLedger};
use super::process::{Connections, ToServer};
use super::scenario::{PublisherPlan, SOURCES};

/// The publisher's own data, which survives its restarts.
#[derive(Clone)]
pub(super) struct Publisher {
    number: usize,
    plan: PublisherPlan,
    ledger: SharedLedger,
    /// The number of the request that it is sending, or sends next.
    next: Rc<Cell<u64>>,
    /// Whether it has sent the request `next` without receiving an answer.
    retries: Rc<Cell<bool>>,
    /// The last event that was durable when it first sent `next`.
    read: Rc<Cell<u64>>,
    starts: Rc<Cell<u64>>,
}

impl Publisher {
    pub(super) fn new(number: usize, plan: PublisherPlan, ledger: SharedLedger) -> Self {
        Self {
            number,
            plan,
            ledger,
            next: Rc::default(),
            retries: Rc::default(),
            read: Rc::default(),
            starts: Rc::default(),
        }
    }

    /// Runs the publisher after each of its starts.
    pub(super) async fn run(self, connections: Connections) -> turmoil::Result {
        self.starts.set(self.starts.get() + 1);
        let seed = self.plan.seed ^ (self.starts.get() << 32);
        let mut choice = ChaCha8Rng::seed_from_u64(seed);
        let client = Client::on(ToServer { connections }, "localhost").with_seed(seed);
        while self.retries.get() || now_ms() < self.plan.until_ms {
            if !self.retries.replace(true) {
                self.read.set(self.ledger.lock().end() - 1);
            }
            let events = self.events(self.next.get());
            events.iter().for_each(|event| self.ledger.lock().sends(event));
            // An impatient publisher repeats the events while the first request may still be in progress.
            let patience_ms = if choice.random_bool(0.2) { choice.random_range(1..40) } else { 1_000_000 };
            let published = timeout(Duration::from_millis(patience_ms), publish(&client, &events));
            let Ok(published) = published.await else { continue };
            let is_stored = published.is_ok();
            match published {
                Ok(numbers) => {
                    assert_eq!(numbers.clone().count(), events.len(), "each event gets a number");
                    events
                        .iter()
                        .zip(numbers)
                        .for_each(|(event, number)| self.ledger.lock().answered(&event.id, number));
                }
                Err(ClientError::Conflict { sequence }) => {
                    self.ledger.lock().conflicted(&events[0], sequence);
                }
                // Retention has dropped events that the condition covers.
                Err(ClientError::Refused { status, .. }) if status == 410 => {}
                Err(ClientError::Refused { status, detail })
                    if status == 409 && detail.contains("but another") =>
                {
                    self.ledger.lock().refused_retry(&events[0].id);
                }
                Err(error) => {
                    self.refused(&events[0].id, &error);
                    sleep(Duration::from_millis(500)).await;
                    continue;
                }
            }
            // A publisher that forgets the answer sends the event twice.
            if !choice.random_bool(0.05) {
                self.next.set(self.next.get() + 1);
                self.retries.set(false);
                if is_stored && choice.random_bool(0.05) {
                    self.reuse_id(&client, &events[0]).await;
                }
            }
            sleep(Duration::from_millis(choice.random_range(0..2 * self.plan.pause_ms))).await;
        }
        self.ledger.lock().has_published(self.number);
        Ok(())
    }

    /// Returns the events of the request with this number, which are always the same.
    fn events(&self, number: u64) -> Vec<Sent> {
        let mut choice = ChaCha8Rng::seed_from_u64(self.plan.seed ^ number);
        let len = if choice.random_bool(0.2) { choice.random_range(2..4) } else { 1 };
        let unchanged_after = choice.random_bool(0.2).then(|| self.read.get());
        let mut events = Vec::<Sent>::new();
        for index in 0..len {
            let source = SOURCES[choice.random_range(0..SOURCES.len())];
            let id = format!("p{}-{number}-{index}", self.number);
            let data = "x".repeat(choice.random_range(0..100 / len));
            let tag = [None, Some("a"), None, Some("b")][choice.random_range(0..4)];
            let attribute = tag.map(|tag| format!(r#""strandlinetags":"{tag}","#)).unwrap_or_default();
            let text = format!(
                r#"{{"specversion":"1.0","id":"{id}","source":"{source}","type":"t",{attribute}"data":"{data}"}}"#
            );
            events.last_mut().into_iter().for_each(|before| before.next = Some(text.clone()));
            let unchanged_after = unchanged_after.filter(|_| index == 0);
            events.push(Sent { id, source, tag, text, next: None, is_later: index > 0, unchanged_after });
        }
        events
    }

    /// Sends another event with the id of a stored one. It is new only if that one is trimmed.
    async fn reuse_id(&self, client: &Client, stored: &Sent) {
        let text = stored.text.replace(r#""data":""#, r#""data":"other"#);
        let other = Sent { text, next: None, is_later: false, unchanged_after: None, ..stored.clone() };
        self.ledger.lock().sends(&other);
        match client.publish(&other.text).await {
            Ok(number) => self.ledger.lock().answered_other(&other, number),
            Err(error) => self.refused(&other.id, &error),
        }
    }

    fn refused(&self, id: &str, error: &ClientError) {
        self.ledger.lock().note(format_args!("{id} has no answer: {error}"));
    }
}

/// Publishes the events of a request. A condition covers the tag of the first one, or else its source.
async fn publish(client: &Client, events: &[Sent]) -> Result<Range<u64>, ClientError> {
    let texts: Vec<_> = events.iter().map(|event| &*event.text).collect();
    match (events[0].unchanged_after, &*texts) {
        (Some(after), _) => {
            let unchanged = match events[0].tag {
                Some(tag) => Unchanged::matching(Query::tagged(tag), after, None),
                None => Unchanged::new(&[events[0].source], after, None),
            };
            client.publish_if(&unchanged, &texts).await
        }
        (None, [text]) => client.publish(text).await.map(|number| number..number + 1),
        (None, _) => client.publish_atomic(&texts).await,
    }
}
