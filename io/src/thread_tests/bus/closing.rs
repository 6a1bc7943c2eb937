//! Closing a bus while other threads use it.

use std::sync::Arc;
use std::task::{Context, Wake, Waker};

use strandline_core::Seq;
use strandline_core::bus::Retention;

use super::{
    Follower, KEEPS_ALL, MemoryDisk, TestBus, draft, either, explore, open, open_with, payload, settings,
    spawn,
};
use crate::AppendError;
use crate::Directory;
use crate::bus::{EventBus, EventBusError, Received, SubscribeRequest};

#[test]
fn a_close_ends_all_waiting_subscribers() {
    explore("closing a bus", 1_500, || {
        let disk = MemoryDisk::default();
        let directory = Directory::on(disk.clone());
        let (bus, _) = EventBus::open_with(&directory, settings(KEEPS_ALL)).unwrap();
        let waiters = [SubscribeRequest::durable("a"), SubscribeRequest::default()].map(|request| {
            let mut follower = Follower::new(bus.subscribe(request).unwrap(), 1, Some(&disk));
            spawn(move || {
                let received = follower.follow(u64::MAX);
                assert!(matches!(received, Some(Received::Closed)), "{received:?}");
                let again = super::receive(&mut follower.subscription, either());
                assert!(matches!(again, Received::Closed | Received::Events(_)), "{again:?}");
            })
        });
        let handle = bus.clone();
        let publisher = spawn(move || {
            for n in 0..3u64 {
                match handle.publish(draft(&payload(1, 0))) {
                    Ok(seq) => assert_eq!(seq, Seq::new(n + 1)),
                    Err(AppendError::Closed) => return n,
                    Err(other) => panic!("{other}"),
                }
            }
            3
        });
        let handle = bus.clone();
        let closer = spawn(move || handle.close().unwrap());
        shuttle::thread::yield_now();
        bus.close().unwrap();
        for one in waiters {
            one.join().unwrap();
        }
        closer.join().unwrap();
        let published = publisher.join().unwrap().unwrap();
        // Both journals are released, and no thread of the old bus is left.
        let (again, report) = EventBus::open_with(&directory, settings(KEEPS_ALL)).unwrap();
        assert_eq!(report.events.end, Seq::new(published + 1));
        again.close().unwrap();
    });
}

/// Accepted acknowledgements are on disk when the close returns, even if they arrive during the close.
#[test]
fn a_close_records_all_accepted_acknowledgements() {
    explore("acknowledgements and a close", 2_000, || {
        let disk = MemoryDisk::default();
        let bus = open(&disk);
        for n in 0..3 {
            bus.publish(draft(&payload(1, n))).unwrap();
        }
        let subscription = bus.subscribe(SubscribeRequest::durable("a").after(0)).unwrap();
        let mut follower = Follower::new(subscription, 1, Some(&disk));
        while follower.next < 4 {
            follower.follow(4);
        }
        let acknowledger = spawn(move || {
            let mut accepted = 0;
            for sequence in 1..=3 {
                match follower.subscription.acknowledge_nowait(Seq::new(sequence)) {
                    Ok(()) => accepted = sequence,
                    Err(EventBusError::Closed) => break,
                    Err(other) => panic!("{other}"),
                }
            }
            accepted
        });
        shuttle::thread::yield_now();
        bus.close().unwrap();
        let accepted = acknowledger.join().unwrap().unwrap();
        assert_eq!(super::after_power_loss(&disk).acknowledged, Seq::new(accepted));
    });
}

/// Events expire at once, even if a subscriber still needs them. The close must end the retention thread,
/// whatever that thread is doing.
#[test]
fn a_close_ends_the_retention_thread() {
    explore("a close and retention", 1_000, || {
        let disk = MemoryDisk::default();
        let directory = Directory::on(disk.clone());
        let ages = Retention { age_ms_max: Some(1), ..KEEPS_ALL };
        let (bus, _) = EventBus::open_with(&directory, settings(ages)).unwrap();
        let subscription = bus.subscribe(SubscribeRequest::durable("a")).unwrap();
        let mut follower = Follower::new(subscription, 1, None);
        let reader_thread = spawn(move || {
            assert!(matches!(follower.follow(u64::MAX), Some(Received::Closed)));
        });
        for n in 0..3 {
            bus.publish(draft(&payload(1, n))).unwrap();
        }
        bus.close().unwrap();
        reader_thread.join().unwrap();
        let (first, names) = (bus.events().first(), disk.names());
        assert!(names.iter().all(|name| name.ends_with(".seg") || name.ends_with(".manifest")), "{names:?}");
        let bus = open_with(&disk.after_power_loss(), settings(KEEPS_ALL));
        assert_eq!((bus.events().first(), bus.events().next_seq()), (first, Seq::new(4)));
        // Every event still exists or is in a recorded gap.
        let again = bus.subscribe(SubscribeRequest::durable("a").after(0)).unwrap();
        assert!(Follower::new(again, 1, None).follow(4).is_none());
        bus.close().unwrap();
    });
}

/// Publishers may wait for room when the bus is closed. They must get room or an error, and the close must
/// end.
#[test]
fn a_close_does_not_wait_for_room() {
    explore("a close and no room", 500, || {
        let disk = MemoryDisk::default();
        let bus = open(&disk);
        let publishers = [1, 2].map(|_| {
            let handle = bus.clone();
            spawn(move || {
                for _ in 0..12 {
                    match handle.publish(draft(&[b'x'; 60_000])) {
                        Ok(_) => {}
                        Err(AppendError::Closed | AppendError::NoSpace) => return,
                        Err(other) => panic!("{other}"),
                    }
                }
            })
        });
        while bus.events().durable_end() < Seq::new(12) {
            shuttle::thread::yield_now();
        }
        bus.close().unwrap();
        for publisher in publishers {
            publisher.join().unwrap();
        }
    });
}

/// A waker that owns a handle on the bus, and drops it when it is woken.
struct LastHandle(shuttle::sync::Mutex<Option<TestBus>>);

impl Wake for LastHandle {
    fn wake(self: Arc<Self>) {
        let handle = self.0.lock().unwrap().take();
        drop(handle);
    }
}

/// The waker may run on a thread that the close has to wait for: the retention thread, or a thread that
/// writes a commit.
#[test]
fn a_waker_can_drop_the_last_bus_handle() {
    explore("the last handle on a bus", 1_500, || {
        let disk = MemoryDisk::default();
        let directory = Directory::on(disk.clone());
        let (bus, _) = EventBus::open_with(&directory, settings(KEEPS_ALL)).unwrap();
        let events = bus.events().clone();
        let durable = bus.subscribe(SubscribeRequest::durable("a")).unwrap();
        let mut subscription = bus.subscribe(SubscribeRequest::default()).unwrap();
        let mut follower = Follower::new(durable, 1, Some(&disk));
        bus.publish(draft(&payload(1, 0))).unwrap();
        assert!(follower.follow(2).is_none());
        assert!(matches!(super::receive(&mut subscription, either()), Received::Events(_)));
        if either() {
            // The retention thread records this acknowledgement, and then wakes subscribers.
            follower.subscription.acknowledge_nowait(Seq::new(1)).unwrap();
        }
        let waker = Waker::from(Arc::new(LastHandle(shuttle::sync::Mutex::new(Some(bus)))));
        assert!(subscription.poll_recv(&mut Context::from_waker(&waker)).is_pending());
        drop(waker);
        let appender = spawn(move || {
            let appended = events.append_nowait(draft(&payload(1, 1))).and_then(crate::raw::Ticket::wait);
            assert!(matches!(appended, Ok(_) | Err(AppendError::Closed)), "{appended:?}");
        });
        while !matches!(super::receive(&mut subscription, either()), Received::Closed) {}
        appender.join().unwrap();
        drop(follower);
        drop(subscription);
        // Another thread may complete the close and release both journals.
        loop {
            match EventBus::open_with(&directory, settings(KEEPS_ALL)) {
                Ok((again, _)) => return again.close().unwrap(),
                Err(_) => shuttle::thread::yield_now(),
            }
        }
    });
}
