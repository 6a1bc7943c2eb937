//! The retention thread retires while other threads acknowledge or close.

use std::path::PathBuf;
use std::sync::Arc;

use shuttle::rand::{Rng, thread_rng};
use shuttle::thread::yield_now;
use strandline_core::Seq;

use super::{Follower, KEEPS_ALL, MemoryDisk, TestBus, draft, either, explore, payload, settings};
use crate::bus::{EventBus, SubscribeRequest};
use crate::disk::DiskLayer;
use crate::sync::THREADLESS;
use crate::{Directory, Disk};

struct Located(MemoryDisk, &'static str);

impl DiskLayer for Located {
    fn below(&self) -> &dyn Disk {
        &self.0
    }

    fn location(&self) -> Option<PathBuf> {
        Some(self.1.into())
    }
}

fn is_retired(bus: &TestBus) -> bool {
    bus.events().shared().lock().retention.resume.is_some()
}

/// Lets the other threads run for a while, at most until the retention thread has retired.
fn pause(bus: &TestBus) {
    for _ in (0..thread_rng().gen_range(0..100)).take_while(|_| !is_retired(bus)) {
        yield_now();
    }
}

#[test]
fn no_acknowledgement_stays_unrecorded_and_a_close_waits_for_every_thread() {
    explore("a retiring bus", 1_000, || {
        let disk = MemoryDisk::default();
        let directory = Directory::on(Located(disk.clone(), if either() { "bus" } else { THREADLESS }));
        let (bus, _) = EventBus::open_with(&directory, settings(KEEPS_ALL)).unwrap();
        let subscription = bus.subscribe(SubscribeRequest::durable("a")).unwrap();
        let mut follower = Follower::new(subscription, 1, None);
        bus.publish(draft(&payload(1, 0))).unwrap();
        assert!(follower.follow(2).is_none());
        pause(&bus);
        follower.subscription.acknowledge_nowait(Seq::new(1)).unwrap();
        while !is_retired(&bus) {
            yield_now();
        }
        assert_eq!(super::after_power_loss(&disk).acknowledged, Seq::new(1));
        drop(follower);
        pause(&bus);
        let events = Arc::clone(bus.events().shared());
        drop(bus);
        assert_eq!(Arc::strong_count(&events), 1, "a thread still keeps the directory locked");
    });
}
