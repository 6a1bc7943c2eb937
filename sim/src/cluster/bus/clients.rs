//! The publishers, subscribers and readers of a simulated bus. They change between the nodes.

use rand::RngExt as _;
use strandline_core::base::Monotonic;
use strandline_core::bus::{AckRequest, ConnectionId, Delivery, GapReason, SubscribeRequest};
use strandline_core::cluster::{SubscriptionChange, Token};
use strandline_core::storage::Filter;
use strandline_core::{Seq, Timestamp};

use super::batches::{Order, decoded, index};
use super::node::{BusNode, WALL};
use super::{BusWorld, Event};

/// A durable subscriber that sometimes connects to another node.
#[derive(Default)]
pub(super) struct Subscriber {
    /// The node, its process and the connection, once the node has accepted the request.
    link: Option<(usize, u64, ConnectionId)>,
    request: SubscribeRequest,
    /// Increases with each connection.
    connection: u64,
    /// The last event that it has received from this node, or that a gap covers.
    received: u64,
    pub(super) processed: u64,
    /// The last event whose acknowledgement was confirmed.
    acknowledged: u64,
    /// The value of `acknowledged` when it connected. Earlier acknowledgements can still be in flight.
    resumes_after: u64,
    /// The last event of its gaps. A node repeats a gap until that one is acknowledged.
    gaps_to: u64,
}

impl Subscriber {
    /// Checks that a delivery continues the received events, and processes it.
    fn take(&mut self, delivery: &Delivery, node: &BusNode) -> Result<(), String> {
        match delivery {
            Delivery::Events(batch) => {
                for event in batch.events() {
                    let due = node.journal.get(index(self.received)).map(|due| decoded(due).payload);
                    if (event.seq.get(), Some(event.payload)) != (self.received + 1, due) {
                        return Err(format!("event {} after event {}", event.seq, self.received));
                    }
                    self.received += 1;
                }
            }
            Delivery::Gap(gap) => {
                let next = Seq::new(self.received + 1);
                let is_repeated = gap.from < node.first() && self.received < self.gaps_to;
                let is_due = gap.reason == GapReason::Expired && (next < node.first() || is_repeated);
                if !is_due || gap.from > next || gap.to != gap.resume_after {
                    return Err(format!(
                        "{gap:?} after event {}, and retains {}",
                        self.received,
                        node.first()
                    ));
                }
                (self.received, self.gaps_to) = (gap.to.get(), self.gaps_to.max(gap.to.get()));
            }
            _ => {}
        }
        self.processed = self.processed.max(self.received);
        Ok(())
    }
}

#[derive(Clone, Copy)]
pub(super) enum Waiting {
    Publisher { publisher: usize, number: u64, order: Order },
    Misuse { after: Option<u64> },
    Connection { subscriber: usize, connection: u64 },
    Acknowledgement { subscriber: usize, sequence: u64 },
    Reader { event: u64 },
}

impl BusWorld<'_> {
    /// Answers the client that waits for this token. `outcome` is the number of an event, or `None` for a
    /// change without an effect.
    pub(super) fn answer(&mut self, node: usize, token: Token, outcome: Option<u64>) -> Result<(), String> {
        match (self.waiting.remove(&(self.nodes[node].instance, token)), outcome) {
            (Some(Waiting::Reader { event }), _) => return self.check_known(node, event),
            (Some(Waiting::Misuse { .. }), _) => {
                return Err("C10: a batch that must be refused got a number".into());
            }
            (Some(Waiting::Publisher { publisher, number, .. }), Some(event)) => {
                self.send(Event::Published { publisher, number, event });
            }
            (Some(Waiting::Connection { subscriber, connection }), Some(_))
                if self.subscribers[subscriber].connection == connection =>
            {
                self.subscribe(subscriber, node)?;
                return self.receive(subscriber, connection);
            }
            (Some(Waiting::Acknowledgement { subscriber, sequence }), Some(_))
                if self.schedule.now >= self.forgets_until =>
            {
                let confirmed = &mut self.subscribers[subscriber].acknowledged;
                *confirmed = sequence.max(*confirmed);
            }
            _ => {}
        }
        Ok(())
    }

    fn change(&mut self, node: usize, change: &SubscriptionChange, waiting: Option<Waiting>) {
        if let Some((token, waiting)) =
            self.nodes[node].joined().map(|member| member.change(change)).zip(waiting)
        {
            self.waiting.insert((self.nodes[node].instance, token), waiting);
        }
    }

    /// Publishes an order through one of the nodes, and again after some time.
    pub(super) fn publish(&mut self, publisher: usize, number: u64) {
        if !self.publishers[publisher].is_waiting_for(number) {
            return;
        }
        self.statistics.repeats += u64::from(self.publishers[publisher].sends(number));
        self.schedule.add(1_500, Event::Publish { publisher, number });
        self.submit(publisher, number);
    }

    /// Gives an order to one of the nodes.
    pub(super) fn submit(&mut self, publisher: usize, number: u64) {
        let node = self.random.random_range(0..self.scenario.nodes);
        let (order, time) =
            (self.order(publisher, number, node), Timestamp::from_millis(self.schedule.now.cast_signed()));
        let node = &mut self.nodes[node];
        if let Some(member) = &mut node.member {
            let token = order.publish(member, order.encode(&format!("p{publisher},{number}"), time));
            self.waiting.insert((node.instance, token), Waiting::Publisher { publisher, number, order });
        }
    }

    /// Sometimes brings the number of an answered event to any node, or acknowledges a later one there.
    pub(super) fn ask_elsewhere(&mut self, event: u64) -> Result<(), String> {
        let (node, name) = (self.random.random_range(0..self.nodes.len()), "idle".into());
        match self.random.random_range(0..100) {
            0 => self.change(
                node,
                &SubscriptionChange::Subscribed { name, filter: Filter::all(), after: None, connects: true },
                None,
            ),
            1 => self.change(
                node,
                &SubscriptionChange::Acknowledged { name, sequence: Seq::new(event + 8) },
                None,
            ),
            2..6 => match self.nodes[node].joined().map(|member| member.confirm(Seq::new(event))) {
                Some(Some(token)) => {
                    _ = self.waiting.insert((self.nodes[node].instance, token), Waiting::Reader { event });
                }
                Some(None) => self.check_known(node, event)?,
                None => {}
            },
            _ => {}
        }
        Ok(())
    }

    fn check_known(&self, node: usize, event: u64) -> Result<(), String> {
        let node = &self.nodes[node];
        if node.end().get() <= event {
            return Err(format!("C7: {} reports that event {event} is past the end", node.name));
        }
        Ok(())
    }

    /// Connects a subscriber to one of the nodes, and later to another one. The first subscriber relies on its stored
    /// position, and the second states its own.
    pub(super) fn connect(&mut self, subscriber: usize) {
        let node = self.random.random_range(0..self.nodes.len());
        self.schedule.add(self.random.random_range(1_000..6_000), Event::Connect(subscriber));
        self.statistics.moves += 1;
        let state = &mut self.subscribers[subscriber];
        if let Some((old, _, id)) =
            state.link.take().filter(|(old, instance, _)| self.nodes[*old].instance == *instance)
        {
            self.nodes[old].bus.disconnect(Monotonic::default(), WALL, id);
        }
        let name = format!("s{subscriber}");
        (state.connection, state.resumes_after) = (state.connection + 1, state.acknowledged);
        state.request = SubscribeRequest::durable(&name);
        state.request.last_sequence =
            (subscriber > 0 && state.processed > 0).then_some(Seq::new(state.processed));
        let after = Some(state.request.last_sequence.unwrap_or(Seq::ZERO));
        let change = SubscriptionChange::Subscribed {
            name: name.into(),
            filter: Filter::all(),
            after,
            connects: true,
        };
        let waiting = Waiting::Connection { subscriber, connection: state.connection };
        self.change(node, &change, Some(waiting));
    }

    /// Begins the connection that a node has read in the log, and checks the stored position.
    fn subscribe(&mut self, subscriber: usize, at: usize) -> Result<(), String> {
        let (state, node, name) =
            (&mut self.subscribers[subscriber], &mut self.nodes[at], format!("s{subscriber}"));
        let position = node.positions().get(&*name).copied().unwrap_or_default();
        let (acknowledged, processed) = (state.resumes_after, state.processed);
        // A node ignores the acknowledgement of a gap that has grown, and reports the whole gap again.
        let has_grown_gap = acknowledged + 1 < node.first().get();
        if position < acknowledged && !has_grown_gap || position > processed {
            return Err(format!(
                "C5: {} lets {name} continue after event {position}, but it has processed {processed} and acknowledged {acknowledged}",
                node.name
            ));
        }
        let id =
            node.bus.subscribe(WALL, state.request.clone(), node.index.view()).expect("the request is valid");
        node.flush();
        state.link = Some((at, node.instance, id));
        state.received = state.request.last_sequence.map_or(position, Seq::get);
        Ok(())
    }

    /// Lets a subscriber receive the next events or gap, and sometimes acknowledge them or stall.
    pub(super) fn receive(&mut self, subscriber: usize, connection: u64) -> Result<(), String> {
        let state = &mut self.subscribers[subscriber];
        let Some((at, _, id)) = state.link.filter(|(at, instance, _)| {
            state.connection == connection && self.nodes[*at].instance == *instance
        }) else {
            return Ok(());
        };
        let node = &mut self.nodes[at];
        let delivery = node.deliver(id);
        state
            .take(&delivery, node)
            .map_err(|what| format!("C5: {} gives s{subscriber} {what}", node.name))?;
        self.outcomes.gaps += u64::from(matches!(delivery, Delivery::Gap(_)));
        if !matches!(delivery, Delivery::CaughtUp | Delivery::Ended) && self.random.random_bool(0.2) {
            let ack = AckRequest { connection: id, sequence: Seq::new(state.received) };
            let name = node.bus.check_acknowledgement(ack).map_err(|error| format!("C5: {error}"))?;
            let change = SubscriptionChange::Acknowledged {
                name: name.unwrap_or_default().into(),
                sequence: ack.sequence,
            };
            self.change(
                at,
                &change,
                Some(Waiting::Acknowledgement { subscriber, sequence: ack.sequence.get() }),
            );
        }
        let stalls = self.schedule.now < self.scenario.healed_at && self.random.random_bool(0.003);
        let pause = self.random.random_range(1..if stalls { 5_000 } else { 40 });
        self.schedule.add(pause, Event::Receive { subscriber, connection });
        Ok(())
    }

    pub(super) fn forget_acknowledgements(&mut self) {
        self.subscribers.iter_mut().for_each(|it| (it.acknowledged, it.resumes_after) = (0, 0));
        self.forgets_until = self.schedule.now + 8_000;
    }
}
