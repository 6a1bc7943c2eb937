//! The publishers, subscribers and readers of a simulated bus. They change between the nodes.

use rand::Rng as _;
use strandline_core::cluster::{SubscriptionChange, Token};
use strandline_core::{Filter, Seq, Timestamp};

use super::batches::Order;
use super::{BusWorld, Event};

/// A durable subscriber that sometimes connects to another node.
#[derive(Default)]
pub(super) struct Subscriber {
    /// The node, once it has the subscription.
    node: Option<usize>,
    /// Increases with each connection.
    connection: u64,
    /// The last event that it has received from this node.
    received: u64,
    pub(super) processed: u64,
    /// The last event whose acknowledgement was confirmed.
    acknowledged: u64,
    /// The value of `acknowledged` when it connected. Earlier acknowledgements can still be in flight.
    resumes_after: u64,
}

#[derive(Clone, Copy)]
pub(super) enum Waiting {
    Publisher { publisher: usize, number: u64, order: Order },
    Misuse,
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
            (Some(Waiting::Misuse), _) => return Err("C10: a batch that must be refused got a number".into()),
            (Some(Waiting::Publisher { publisher, number, .. }), Some(event)) => {
                self.send(Event::Published { publisher, number, event });
            }
            (Some(Waiting::Connection { subscriber, connection }), Some(_)) => {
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
        let (order, time) =
            (self.order(publisher, number), Timestamp::from_millis(self.schedule.now.cast_signed()));
        let node = &mut self.nodes[self.random.random_range(0..self.scenario.nodes)];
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

    /// Connects a subscriber to one of the nodes, and later to another one.
    pub(super) fn connect(&mut self, subscriber: usize) {
        let node = self.random.random_range(0..self.nodes.len());
        self.schedule.add(self.random.random_range(1_000..6_000), Event::Connect(subscriber));
        self.statistics.moves += 1;
        let state = &mut self.subscribers[subscriber];
        (state.node, state.connection, state.received) = (Some(node), state.connection + 1, u64::MAX);
        state.resumes_after = state.acknowledged;
        let (name, waiting) = (
            format!("s{subscriber}").into(),
            Waiting::Connection { subscriber, connection: state.connection },
        );
        self.change(
            node,
            &SubscriptionChange::Subscribed {
                name,
                filter: Filter::all(),
                after: Some(Seq::ZERO),
                connects: true,
            },
            Some(waiting),
        );
    }

    /// Lets a subscriber receive the next event, and sometimes acknowledge it.
    pub(super) fn receive(&mut self, subscriber: usize, connection: u64) -> Result<(), String> {
        let state = &mut self.subscribers[subscriber];
        let Some(at) =
            state.node.filter(|at| state.connection == connection && self.nodes[*at].member.is_some())
        else {
            return Ok(());
        };
        let (name, node) = (format!("s{subscriber}").into(), &self.nodes[at]);
        if state.received == u64::MAX {
            let position = node.positions().get::<Box<str>>(&name).copied().unwrap_or_default();
            let (acknowledged, processed) = (state.resumes_after, state.processed);
            if position < acknowledged || position > processed {
                return Err(format!(
                    "C5: {} lets {name} continue after event {position}, but it has processed {processed} and acknowledged {acknowledged}",
                    node.name
                ));
            }
            state.received = position;
        }
        if node.end().get() > state.received + 1 {
            state.received += 1;
            state.processed = state.processed.max(state.received);
            let sequence = state.received;
            if self.random.random_bool(0.1) {
                self.change(
                    at,
                    &SubscriptionChange::Acknowledged { name, sequence: Seq::new(sequence) },
                    Some(Waiting::Acknowledgement { subscriber, sequence }),
                );
            }
        }
        self.schedule.add(self.random.random_range(1..20), Event::Receive { subscriber, connection });
        Ok(())
    }

    pub(super) fn forget_acknowledgements(&mut self) {
        self.subscribers.iter_mut().for_each(|it| (it.acknowledged, it.resumes_after) = (0, 0));
        self.forgets_until = self.schedule.now + 8_000;
    }
}
