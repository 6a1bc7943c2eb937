//! The event bus: waiting subscribers, the retention thread and both journals, in thousands of interleavings.

mod cancelling;
mod closing;
mod failing;
mod retention;
mod retiring;
mod takeover;
mod waiting;

use shuttle::rand::{Rng, thread_rng};
use strandline_core::bus::{AcknowledgeError, Retention};
use strandline_core::storage::EventDraft;
use strandline_core::{Config, Seq};

use super::memory_disk::MemoryDisk;
use super::tasks::block_on;
use super::{explore, payload, small, spawn};
use crate::Directory;
use crate::bus::{BusConfig, BusSettings, EventBus, EventBusError, Received, Subscriber, SubscriptionStatus};

type TestBus = EventBus;
type TestSubscription = Subscriber;

const KEEPS_ALL: Retention = Retention { age_ms_max: None, compact_above: 1 << 20, bytes_max: 1 << 20 };

/// Returns settings with a short deadline for recording acknowledgements. Nothing else depends on time,
/// except for the retention policy.
fn settings(retention: Retention) -> BusSettings {
    let bus = BusConfig { retention, acknowledge_ms: 5, ..BusConfig::default() };
    BusSettings { bus, events: Config { tail_bytes_max: 64, ..small() }, may_drop_at_open: false }
}

fn open(disk: &MemoryDisk) -> TestBus {
    open_with(disk, settings(KEEPS_ALL))
}

fn open_with(disk: &MemoryDisk, settings: BusSettings) -> TestBus {
    EventBus::open_with(&Directory::on(disk.clone()), settings).unwrap().0
}

fn draft(payload: &[u8]) -> EventDraft<'_> {
    EventDraft::new("type", "source", payload)
}

/// Returns the state of the only durable subscription after a power loss.
fn after_power_loss(disk: &MemoryDisk) -> SubscriptionStatus {
    let bus = open(&disk.after_power_loss());
    let status = bus.subscriptions().remove(0);
    bus.close().unwrap();
    status
}

/// Chooses one of two variants at random.
fn either() -> bool {
    thread_rng().gen_ratio(1, 2)
}

/// Receives as a thread or as a task.
fn receive(subscription: &mut TestSubscription, as_task: bool) -> Received {
    match as_task {
        false => subscription.recv(None).unwrap(),
        true => block_on(|context| subscription.poll_recv(context)).unwrap(),
    }
}

/// A subscriber that checks what it receives. Each event must arrive once and in order, or be in a gap.
struct Follower {
    subscription: TestSubscription,
    as_task: bool,
    /// The disk on which received events must be durable. `None` if events may be dropped.
    disk: Option<MemoryDisk>,
    /// The first event that was neither delivered nor in a gap.
    next: u64,
    /// The start of the last gap. Until the gap is acknowledged, it may be delivered again with a later end.
    gap_from: Option<u64>,
    delivered: Vec<u64>,
}

impl Follower {
    /// Creates a subscriber that needs the event `next` and all later ones.
    fn new(subscription: TestSubscription, next: u64, disk: Option<&MemoryDisk>) -> Self {
        let (as_task, disk) = (either(), disk.cloned());
        Self { subscription, as_task, disk, next, gap_from: None, delivered: Vec::new() }
    }

    /// Receives and acknowledges until all events before `end` were delivered or in a gap. If another result
    /// arrives first, returns that result.
    fn follow(&mut self, end: u64) -> Option<Received> {
        while self.next < end {
            match receive(&mut self.subscription, self.as_task) {
                Received::Events(batch) => {
                    for event in batch.events() {
                        assert_eq!(event.seq, Seq::new(self.next), "each event arrives once and in order");
                        assert!(self.disk.as_ref().is_none_or(|disk| disk.is_durable(event.payload)));
                        self.delivered.push(self.next);
                        self.next += 1;
                    }
                    self.gap_from = None;
                }
                Received::Gap(gap) => {
                    let begins = [Some(self.next), self.gap_from];
                    assert!(
                        begins.contains(&Some(gap.from.get())),
                        "{gap} does not begin at any of {begins:?}"
                    );
                    assert!(gap.to.next() > Seq::new(self.next), "{gap} contains nothing new");
                    self.gap_from = Some(gap.from.get());
                    self.next = gap.to.next().get();
                }
                Received::AwaitingAck { sequence } => {
                    let acknowledged = match either() {
                        true => self.subscription.acknowledge(sequence),
                        false => self.subscription.acknowledge_nowait(sequence),
                    };
                    use EventBusError::{Acknowledge, Closed};
                    // After these errors, the next call of `receive` reports that the connection has ended.
                    let ended =
                        matches!(acknowledged, Err(Closed | Acknowledge(AcknowledgeError::TakenOver { .. })));
                    assert!(ended || acknowledged.is_ok(), "{acknowledged:?}");
                }
                other => return Some(other),
            }
        }
        None
    }
}
