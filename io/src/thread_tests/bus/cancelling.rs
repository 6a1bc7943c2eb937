//! Async calls of a bus that are cancelled, or that meet a close.

use std::future::Future;
use std::pin::pin;
use std::task::{Context, Poll, Waker};

use shuttle::rand::{Rng, thread_rng};
use strandline_core::Seq;

use super::{MemoryDisk, after_power_loss, block_on, draft, either, explore, open, payload, spawn};
use crate::bus::lifecycle::SubscriptionState;
use crate::bus::{EventBusError, Received, SubscribeRequest};
use crate::disk::test_disk::ENOSPC;
use crate::thread_tests::memory_disk::Fault;
use crate::{AppendError, ReadStep, ReadUpTo};

fn finish<T>(future: impl Future<Output = T>) -> T {
    let mut future = pin!(future);
    block_on(|context| future.as_mut().poll(context))
}

/// Polls a future once, and drops it.
fn poll_once<T>(future: impl Future<Output = T>) -> Option<T> {
    match pin!(future).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(result) => Some(result),
        Poll::Pending => None,
    }
}

/// Finishes or cancels a future, at random.
fn finish_or_cancel<T>(future: impl Future<Output = T>) -> Option<T> {
    if either() { Some(finish(future)) } else { poll_once(future) }
}

/// Only the newest event is in memory, so most receives wait for a worker.
#[test]
fn cancelled_receives_lose_no_event() {
    explore("cancelled receives", 500, || {
        let disk = MemoryDisk::default();
        let bus = open(&disk);
        let mut subscriber = bus.subscribe(SubscribeRequest::default()).unwrap();
        let mut reader = bus.events().reader(Seq::new(1), ReadUpTo::Durable);
        let subscriber = spawn(move || {
            let mut seen = Vec::new();
            loop {
                let received = match thread_rng().gen_ratio(1, 8) {
                    true => Some(subscriber.recv(None)),
                    false => finish_or_cancel(subscriber.recv_async()),
                };
                match received.transpose().unwrap() {
                    Some(Received::Events(batch)) => seen.extend(batch.events().map(|event| event.seq.get())),
                    Some(Received::Closed) => return seen,
                    None => shuttle::thread::yield_now(),
                    Some(other) => panic!("{other:?}"),
                }
            }
        });
        let reader = spawn(move || {
            let mut seen = Vec::new();
            loop {
                match finish_or_cancel(reader.next_batch_async()).transpose().unwrap() {
                    Some(ReadStep::Records(batch)) => {
                        seen.extend(batch.records().map(|event| event.seq.get()))
                    }
                    Some(ReadStep::Closed) => return seen,
                    Some(other) => panic!("{other:?}"),
                    None => {}
                }
            }
        });
        for n in 0..5 {
            finish(bus.publish_async(draft(&payload(1, n)))).unwrap();
        }
        finish(bus.close_async()).unwrap();
        assert_eq!(subscriber.join().unwrap(), Some(vec![1, 2, 3, 4, 5]));
        assert_eq!(reader.join().unwrap(), Some(vec![1, 2, 3, 4, 5]));
    });
}

#[test]
fn a_cancelled_subscribe_leaves_no_connection() {
    explore("a cancelled subscribe", 300, || {
        let disk = MemoryDisk::default();
        let bus = open(&disk);
        for request in [SubscribeRequest::durable("a"), SubscribeRequest::default()] {
            drop(poll_once(bus.subscribe_async(request)));
        }
        let states: Vec<_> = bus.subscriptions().iter().map(|status| status.state).collect();
        assert_eq!(states, [SubscriptionState::Suspended]);
        finish(bus.close_async()).unwrap();
        assert_eq!(after_power_loss(&disk).name.as_deref(), Some("a"));
    });
}

/// Each call that reports success is durable at that moment, even if a write of subscriptions hits a full disk.
#[test]
fn async_calls_that_meet_a_close_are_durable_or_refused() {
    explore("async calls during a close", 500, || {
        let disk = MemoryDisk::default();
        let bus = open(&disk);
        let mut subscriber = bus.subscribe(SubscribeRequest::durable("a")).unwrap();
        bus.publish_all([draft(b"x"); 2]).unwrap();
        assert!(matches!(subscriber.recv(None), Ok(Received::Events(batch)) if batch.end() == Seq::new(3)));
        let is_full = either();
        if is_full {
            disk.inject_in("subscriptions-", "write", 0, Fault::Error(ENOSPC));
        }
        let disk_handle = disk.clone();
        let acknowledger = spawn(move || {
            drop(poll_once(subscriber.acknowledge_async(Seq::new(1))));
            match finish(subscriber.acknowledge_async(Seq::new(2))) {
                Ok(()) => assert_eq!(after_power_loss(&disk_handle).acknowledged, Seq::new(2)),
                Err(EventBusError::NoSpace) => assert!(is_full),
                Err(error) => assert!(matches!(error, EventBusError::Closed), "{error}"),
            }
        });
        let (handle, disk_handle) = (bus.clone(), disk.clone());
        let publisher = spawn(move || match finish(handle.publish_async(draft(&payload(1, 0)))) {
            Ok(_) => assert!(disk_handle.is_durable(&payload(1, 0))),
            Err(error) => assert_eq!(error, AppendError::Closed),
        });
        // Without this, the close would nearly always come first.
        let acknowledger =
            if either() { Some(acknowledger) } else { acknowledger.join().map(|_| None).unwrap() };
        drop(poll_once(bus.close_async()));
        let closed = finish(bus.close_async());
        assert!(closed.is_ok() || is_full, "{closed:?}");
        assert!(acknowledger.is_none_or(|thread| thread.join().unwrap().is_some()));
        publisher.join().unwrap();
    });
}
