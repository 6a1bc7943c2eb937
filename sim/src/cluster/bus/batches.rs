//! The atomic batches and conditions of the simulated publishers, and their oracle.
//!
//! Each event states in its type where it stands in its batch, and under which condition it was published. So
//! the oracle needs only a journal, and does not rely on the boundaries that the nodes store.

use bytes::Bytes;
use rand::{Rng as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use strandline_core::cluster::{BatchRefused, BusMember, Token, decode_event, encode_batch};
use strandline_core::{Condition, EventDraft, Filter, Seq, Timestamp, Unmet};

use super::clients::Waiting;
use super::node::WALL;
use super::{BusWorld, Event};

const ACCOUNTS: [&str; 2] = ["/accounts/1", "/accounts/2"];
/// A number that no run reaches.
const PAST_END: u64 = 1 << 40;

/// The events that a publisher sends in one request.
#[derive(Clone, Copy)]
pub(super) struct Order {
    pub(super) source: &'static str,
    /// The number of events. `None` for one event outside of a batch.
    pub(super) len: Option<usize>,
    /// The number of the condition, which covers `source`.
    pub(super) after: Option<u64>,
}

/// How often each outcome occurred.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Outcomes {
    conflicts: u64,
    past_end: u64,
    duplicates: u64,
}

impl Order {
    /// Returns the encoded events. The first one has the payload `name`.
    pub(super) fn encode(self, name: &str, time: Timestamp) -> Vec<Bytes> {
        let payload = |index| if index == 0 { name.into() } else { format!("{name}+{index}") };
        self.encode_payloads(&(0..self.len.unwrap_or(1)).map(payload).collect::<Vec<_>>(), time)
    }

    fn encode_payloads(self, payloads: &[String], time: Timestamp) -> Vec<Bytes> {
        let after = self.after.map_or_else(String::new, |after| format!(" {after}"));
        let types: Vec<_> =
            (1..=payloads.len()).map(|at| format!("{at} {}{after}", payloads.len())).collect();
        let draft = |(event_type, payload)| EventDraft::new(event_type, self.source, str::as_bytes(payload));
        let drafts: Vec<_> =
            types.iter().map(String::as_str).zip(payloads.iter().map(String::as_str)).map(draft).collect();
        encode_batch(&drafts, time).expect("the batch is short")
    }

    pub(super) fn publish(self, member: &mut BusMember, mut events: Vec<Bytes>) -> Token {
        let condition = |after| Condition::unchanged(Filter::all().source(self.source), Seq::new(after));
        match self.len {
            None => member.publish(events.remove(0)),
            Some(_) => member.publish_batch(events, self.after.map(condition)),
        }
    }
}

/// Returns the place of an event in its batch, counted from 1, the length of the batch, and its condition.
fn terms(event: &EventDraft<'_>) -> (u64, u64, Option<u64>) {
    let mut numbers =
        event.event_type.split(' ').map(|number| number.parse().expect("an order wrote the type"));
    (numbers.next().unwrap_or(1), numbers.next().unwrap_or(1), numbers.next())
}

fn decoded(event: &Bytes) -> EventDraft<'_> {
    decode_event(event).expect("the event is valid")
}

fn name<'a>(event: &EventDraft<'a>) -> Option<&'a [u8]> {
    event.payload.split(|byte| *byte == b'+').next()
}

/// Checks the events that a journal has after its first `old` ones, and that it ends with a whole batch.
pub(super) fn check_batches(journal: &[Bytes], old: usize) -> Result<(), String> {
    let mut before = old.checked_sub(1).map(|index| decoded(&journal[index]));
    for (event, index) in journal[old..].iter().map(decoded).zip(old..) {
        let ((at, _, after), number) = (terms(&event), index + 1);
        let due =
            before.map(|before| terms(&before)).filter(|(at, len, _)| at < len).map_or(1, |it| it.0 + 1);
        if at != due || at > 1 && before.as_ref().and_then(name) != name(&event) {
            return Err(format!("C9: event {number} is not next to the others of its batch"));
        }
        if let Some(after) = after.filter(|_| at == 1) {
            let unseen = usize::try_from(after).ok().and_then(|after| journal.get(after..index));
            if unseen.is_none_or(|unseen| unseen.iter().any(|other| decoded(other).source == event.source)) {
                return Err(format!(
                    "C10: event {number} was stored although its condition after {after} is false"
                ));
            }
        }
        before = Some(event);
    }
    match before.map(|last| terms(&last)) {
        Some((at, len, _)) if at < len => {
            Err(format!("C9: a journal ends with {at} of {len} events of a batch"))
        }
        _ => Ok(()),
    }
}

impl BusWorld<'_> {
    /// Returns the order with this number. Its condition stays the same until it is refused.
    pub(super) fn order(&mut self, publisher: usize, number: u64) -> Order {
        let mut choice = ChaCha8Rng::seed_from_u64(self.scenario.seed ^ (number << 8) ^ publisher as u64);
        let (source, len) = (ACCOUNTS[choice.random_range(0..ACCOUNTS.len())], choice.random_range(1..5));
        match choice.random_range(0..4) {
            0 => Order { source, len: None, after: None },
            1 => Order { source, len: Some(len), after: None },
            _ => {
                // The publisher reads at any node, so the one that gets the order may be behind.
                let read = self.nodes[self.random.random_range(0..self.nodes.len())].journal.len() as u64;
                Order {
                    source,
                    len: Some(len),
                    after: Some(*self.reads.entry((publisher, number)).or_insert(read)),
                }
            }
        }
    }

    /// Sends a batch that must be refused: it has an event of an answered order, or names a future event.
    pub(super) fn misuse(&mut self, publisher: usize, number: u64) {
        let new = format!("x{publisher},{number}");
        let (payloads, after) = match self.random.random() {
            true => (vec![new, format!("p{publisher},{number}")], None),
            false => (vec![new], Some(PAST_END)),
        };
        let order = Order { source: ACCOUNTS[0], len: Some(payloads.len()), after };
        let node = &mut self.nodes[self.random.random_range(0..self.scenario.nodes)];
        if let Some(member) = &mut node.member {
            let token = order.publish(member, order.encode_payloads(&payloads, WALL));
            self.waiting.insert((node.instance, token), Waiting::Misuse);
        }
    }

    /// Checks the refusal of a batch. After a conflict, the publisher reads again.
    pub(super) fn refuse(&mut self, node: usize, token: Token, refused: &BatchRefused) -> Result<(), String> {
        let node = &self.nodes[node];
        match (self.waiting.remove(&(node.instance, token)), refused) {
            (Some(Waiting::Misuse), BatchRefused::Duplicate(1)) => self.outcomes.duplicates += 1,
            (Some(Waiting::Misuse), BatchRefused::Unmet(Unmet::PastEnd { .. })) => {
                self.outcomes.past_end += 1;
            }
            (
                Some(Waiting::Publisher {
                    publisher,
                    number,
                    order: Order { source, after: Some(after), .. },
                }),
                BatchRefused::Unmet(Unmet::Conflict { seq }),
            ) => {
                let index = |number| usize::try_from(number).unwrap_or(usize::MAX);
                let unseen = node.journal.get(index(after)..index(seq.get())).unwrap_or_default();
                let own = format!("p{publisher},{number}");
                if unseen.last().is_none_or(|event| decoded(event).source != source) {
                    return Err(format!("C10: {} cannot show its conflict with event {seq}", node.name));
                }
                if unseen.iter().any(|event| decoded(event).payload == own.as_bytes()) {
                    return Err(format!("C10: {own} conflicts with event {seq}, although it is stored"));
                }
                self.outcomes.conflicts += 1;
                if self.reads.get(&(publisher, number)) == Some(&after) {
                    self.reads.remove(&(publisher, number));
                    self.schedule.add(self.random.random_range(1..50), Event::Publish { publisher, number });
                }
            }
            _ => return Err(format!("C10: {} refuses a batch without a reason: {refused:?}", node.name)),
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::ClusterScenario;
    use crate::trace::Trace;

    #[test]
    fn a_run_has_every_outcome_of_a_batch() {
        let is_busy = |scenario: &ClusterScenario| scenario.nodes > 2 && scenario.clients > 2;
        let scenario = (0..).map(|seed| ClusterScenario::from_seed(seed, true)).find(is_busy).unwrap();
        let mut trace = Trace::silent();
        let mut world = BusWorld::new(&scenario, &mut trace);
        world.run(scenario.healed_at).unwrap();
        let Outcomes { conflicts, past_end, duplicates } = world.outcomes;
        assert!(conflicts > 0 && past_end > 0 && duplicates > 0, "{:?}", world.outcomes);
        let is_conditional_batch = |event| matches!(terms(&decoded(event)), (2, _, Some(_)));
        assert!(world.nodes.iter().all(|node| node.journal.iter().any(is_conditional_batch)));
    }

    #[test]
    fn the_oracle_finds_broken_batches_and_stale_conditions() {
        let order =
            |name, len, after| Order { source: ACCOUNTS[0], len: Some(len), after }.encode(name, WALL);
        let (a, b) = (order("a", 2, None), order("b", 2, None));
        let verdict =
            |parts: &[&[Bytes]]| check_batches(&parts.concat(), 0).map_err(|why| why[..3].to_string());
        assert_eq!(verdict(&[&a, &b, &order("c", 1, Some(4))]), Ok(()));
        for broken in [&[&a[..1]][..], &[&a[1..]], &[&a[..1], &b], &[&a[..1], &b[1..]]] {
            assert_eq!(verdict(broken), Err("C9:".into()));
        }
        for after in [1, 3] {
            assert_eq!(verdict(&[&a, &order("c", 1, Some(after))]), Err("C10".into()));
        }
    }
}
