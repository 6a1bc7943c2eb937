//! A forked process gets errors from the journals of its parent, and can open its own.
//!
//! This file has one test, so that no other test holds a lock of the standard library during a fork.

// Windows has no forks.
#![cfg(unix)]
#![allow(clippy::unwrap_used, reason = "a failed step is a failed test")]

use std::fmt::Debug;
use std::future::Future;
use std::mem::ManuallyDrop;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::pin;
use std::sync::mpsc::channel;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};
use std::{io, thread};

use fork::Fork;
use strandline::bus::{BusSettings, EventBus, Filter, Received, SubscribeRequest, Subscriber, TrimLimits};
use strandline::core::base::Monotonic;
use strandline::disk::{DiskFile, DiskLayer, StdDisk};
use strandline::raw::{DecideError, Ticket};
use strandline::session::{Session, SessionJournal, SessionSettings};
use strandline::tools::{Attempt, Attempted, Boxed, Link, Timer, store_on};
use strandline::{
    AppendError, Condition, Config, Directory, Disk, Engine, EventDraft, Events, OwnedDraft, OwnedEvent,
    Poisoned, ReadUpTo, Seq, StoreError,
};
use strandline_testkit::{PATIENCE, signal, wait_until};

#[test]
fn a_forked_process_gets_errors_whether_or_not_locks_were_held() {
    for holds_locks in [false, true] {
        use_a_bus(holds_locks);
    }
    use_a_session();
    use_a_store_on_a_server();
}

fn event() -> EventDraft<'static> {
    EventDraft::new("type", "source", b"payload")
}

/// Forks, and fails unless `child` returns. The child has its own copy of `inherited`.
fn in_child<T>(inherited: T, child: impl FnOnce(T)) -> T {
    // After a failure, a destructor would wait for the locks that the test holds.
    let (inherited, start) = (ManuallyDrop::new(inherited), Instant::now());
    loop {
        let Fork::Parent(id) = fork::fork().unwrap() else {
            start_watchdog();
            let inherited = ManuallyDrop::into_inner(inherited);
            std::process::exit(catch_unwind(AssertUnwindSafe(|| child(inherited))).is_err().into());
        };
        let status = fork::waitpid(id).unwrap();
        if status != KILLED || start.elapsed() > PATIENCE {
            assert_eq!(status, 0, "256 is a failed assertion, which `--nocapture` shows; 512 is a hang");
            return ManuallyDrop::into_inner(inherited);
        }
    }
}

/// The status of a process after SIGKILL.
const KILLED: i32 = 9;

/// Starts a thread that ends a hanging child. If the thread does not start soon, kills the child before it has
/// checked anything, so that the parent forks again.
///
/// The standard library holds a lock while a thread starts or ends. A child that has inherited the held lock
/// can neither start a thread nor exit.
fn start_watchdog() {
    let (start, started) = channel();
    thread::spawn(move || {
        start.send(()).unwrap();
        thread::sleep(PATIENCE);
        std::process::exit(2);
    });
    if started.recv_timeout(Duration::from_secs(1)).is_err() {
        signal("-KILL", std::process::id());
    }
}

/// Runs `during` while another thread is inside the function that it passes to `hold`.
fn while_held<R>(hold: impl FnOnce(&dyn Fn()) + Send, during: impl FnOnce() -> R) -> R {
    let ((enter, entered), (release, released)) = (channel(), channel::<()>());
    thread::scope(|scope| {
        scope.spawn(move || hold(&|| enter.send(()).map_or((), |()| released.recv().unwrap_or(()))));
        entered.recv().unwrap();
        let _release = release;
        during()
    })
}

fn block_on<T>(future: impl Future<Output = T>) -> T {
    let mut future = pin!(future);
    loop {
        match future.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(result) => return result,
            Poll::Pending => thread::sleep(Duration::from_millis(1)),
        }
    }
}

#[track_caller]
fn refused<T: Debug, E: Debug>(result: Result<T, E>) {
    assert!(format!("{:?}", result.unwrap_err()).contains("Forked"));
}

/// A disk whose syncs wait for a lock.
struct Gated(StdDisk, Arc<Mutex<()>>);

impl DiskLayer for Gated {
    fn below(&self) -> &dyn Disk {
        &self.0
    }

    fn sync(&self, file: &DiskFile) -> io::Result<()> {
        drop(self.1.lock());
        self.0.sync(file)
    }
}

fn use_a_bus(holds_locks: bool) {
    let (root, gate) = (tempfile::tempdir().unwrap(), Arc::new(Mutex::new(())));
    let directory =
        Directory::open_through(root.path().join("bus"), |disk| Gated(disk, gate.clone())).unwrap();
    let events = Config { pending_bytes_max: 1_000, ..Config::default() };
    let (bus, _) = EventBus::open_with(&directory, BusSettings { events, ..BusSettings::default() }).unwrap();
    let subscriber = bus.subscribe(SubscribeRequest::durable("a")).unwrap();
    bus.publish(event()).unwrap();
    let held_syncs = gate.lock().unwrap();
    let ticket = bus.publish_nowait(event()).unwrap();
    let child = |mut subscriber: Subscriber| {
        check_appends(&bus, &ticket);
        check_journal(&bus, root.path());
        check_bus(&bus, &subscriber);
        refused(subscriber.recv(None));
        refused(block_on(subscriber.recv_async()));
        drop(subscriber);
        check_own_bus(&root.path().join("own"));
    };
    let mut subscriber = match holds_locks {
        true => while_held(|wait| bus.with_core(|_, _| wait()), || in_child(subscriber, child)),
        false => in_child(subscriber, child),
    };
    let bus = in_child(bus, drop);
    drop(held_syncs);
    assert_eq!(ticket.wait(), Ok(Seq::new(2)));
    assert!(matches!(subscriber.recv(None), Ok(Received::Events(_))));
    bus.close().unwrap();
    drop(directory);
    assert_eq!(EventBus::open(root.path().join("bus")).unwrap().events().events(..).count(), 2);
}

fn check_appends(bus: &EventBus, ticket: &Ticket<strandline::EventFraming>) {
    let (journal, batch) = (bus.events(), [event(); 2]);
    let owned = batch.map(OwnedDraft::from);
    let drafts = || owned.iter().map(OwnedDraft::as_draft);
    let unchanged = Condition::unchanged(Filter::all().source("other"), Seq::ZERO);
    // The later rounds find no room, because the pending records of a child are never committed.
    for _ in 0..30 {
        refused(journal.append(event()));
        refused(journal.append_all(batch));
        refused(journal.append_atomic(&batch));
        refused(journal.append_tagged(Some(&unchanged), &owned));
        refused(journal.append_nowait(event()).and_then(Ticket::wait));
        refused(journal.append_nowait_after(ticket, event()).and_then(Ticket::wait));
        refused(journal.append_if_nowait(None, drafts()).and_then(Ticket::wait));
        refused(journal.append_if_nowait(Some(&unchanged), drafts()).and_then(Ticket::wait));
        refused(block_on(journal.append_async(event())));
        refused(block_on(journal.append_atomic_async(&batch)));
        refused(block_on(journal.append_tagged_async(Some(&unchanged), &owned)));
    }
    refused(journal.append_tagged(Some(&Condition::unchanged(Filter::all(), Seq::ZERO)), &owned));
    assert_eq!(ticket.try_wait(), Some(Err(AppendError::Poisoned(Poisoned::Forked))));
    refused(ticket.clone().wait());
    refused(block_on(ticket.clone()));
}

fn check_journal(bus: &EventBus, root: &std::path::Path) {
    let journal = bus.events();
    refused(journal.flush());
    refused(journal.trim_to(Seq::new(2)));
    refused(journal.backup(root.join("copy")));
    refused(journal.close());
    refused(block_on(journal.close_async()));
    refused(block_on(journal.collect_async(journal.events(..))));
    refused(journal.check(std::iter::once(OwnedDraft::from(event()).as_draft())));
    let rule = |_: &[OwnedEvent]| -> Result<_, DecideError> { panic!("no rule runs after a fork") };
    let decided = [journal.decide(Filter::all(), rule), block_on(journal.decide_async(Filter::all(), rule))];
    for result in decided {
        assert!(matches!(result, Err(DecideError::Append(AppendError::Poisoned(Poisoned::Forked)))));
    }
    for results in [journal.events(..).collect::<Vec<_>>(), journal.select(Filter::all()).rev().collect()] {
        let [result] = results.try_into().unwrap();
        refused(result);
    }
    refused(bus.query(Default::default(), |_| std::ops::ControlFlow::Continue(())));
    let mut reader = journal.reader(Seq::new(2), ReadUpTo::Durable);
    refused(reader.next_batch(None));
    refused(block_on(reader.next_batch_async()));
    assert_eq!(journal.poisoned(), Some(Poisoned::Forked));
    assert_eq!((journal.first(), journal.durable_end()), (Seq::new(1), Seq::new(2)));
    assert!(journal.next_seq() >= Seq::new(2) && journal.view().durable_end() <= Seq::new(2));
    assert!(journal.commit_counts().records <= 1);
    assert!(format!("{bus:?}").contains("event-journal"));
}

fn check_bus(bus: &EventBus, subscriber: &Subscriber) {
    refused(bus.subscribe(SubscribeRequest::default()));
    refused(block_on(bus.subscribe_async(SubscribeRequest::default())));
    refused(subscriber.acknowledge(Seq::ZERO));
    refused(subscriber.acknowledge_nowait(Seq::ZERO));
    refused(block_on(subscriber.acknowledge_async(Seq::ZERO)));
    refused(bus.force_acknowledge("a", Seq::new(1)));
    refused(bus.remove("a"));
    refused(bus.compact());
    refused(bus.trim_to(Seq::new(2)));
    refused(bus.close());
    refused(block_on(bus.close_async()));
    assert_eq!(bus.stopped(), Some(Poisoned::Forked));
    assert!(bus.find("a").is_none() && bus.subscription(subscriber.id()).is_none());
    assert!(bus.subscriptions().is_empty() && bus.history().is_none());
    let plan = bus.plan_trim(TrimLimits::default());
    assert_eq!((plan.events, bus.dropped_events(plan.reason)), (0, 0));
}

fn check_own_bus(path: &std::path::Path) {
    block_on(async {
        let bus = EventBus::open(path).unwrap();
        bus.publish_async(event()).await.unwrap();
        bus.close_async().await.unwrap();
        let bus = EventBus::open(path).unwrap();
        let mut subscriber = bus.subscribe_async(SubscribeRequest::durable("a").after(0)).await.unwrap();
        assert!(matches!(subscriber.recv_async().await, Ok(Received::Events(_))));
        subscriber.acknowledge_async(Seq::new(1)).await.unwrap();
        bus.close_async().await.unwrap();
    });
}

struct Idle;

impl Engine for Idle {
    const ID: &'static str = "idle/1";
    type Error = std::convert::Infallible;

    fn start(_: &[u8]) -> Result<Self, Self::Error> {
        Ok(Self)
    }

    fn apply(&mut self, _: Seq, _: &[u8], _: &mut Events) {}
}

fn use_a_session() {
    let root = tempfile::tempdir().unwrap();
    let settings = SessionSettings { unanswered_max: 2, ..SessionSettings::default() };
    let session = Session::<Idle>::create_new(&Directory::open(root.path()).unwrap(), b"", settings).unwrap();
    // The commands become durable, but the engine cannot answer them.
    let tickets = while_held(
        |wait| session.read(|_| wait()).unwrap(),
        || {
            let tickets = [b"a", b"b"].map(|command| session.submit(command).unwrap());
            wait_until("both are durable", || {
                session.durable_end(SessionJournal::Input) > tickets[1].command()
            });
            in_child(tickets, |[waited, polled]| {
                refused(waited.wait());
                refused(block_on(polled));
                refused(session.submit(b"c").map(drop));
                refused(session.read(|_| ()));
                refused(session.trim(Seq::ZERO));
                refused(session.reader(SessionJournal::Events, Seq::ZERO).next_batch(None));
                refused(session.close());
                assert!(session.snapshots().failed.is_some() && format!("{session:?}").contains("idle/1"));
            })
        },
    );
    let session = in_child(session, drop);
    assert!(tickets.into_iter().all(|ticket| ticket.wait().is_ok()));
    session.close().unwrap();
}

/// A link that a child must neither use nor drop, because it shares its sockets with the parent.
struct ParentsLink(u32);

impl Timer for ParentsLink {
    fn now(&self) -> Monotonic {
        Monotonic::default()
    }

    fn sleep(&self, _: u64) -> Boxed<'static, ()> {
        panic!("the child waits");
    }
}

impl Link for ParentsLink {
    fn addresses(&self) -> Vec<String> {
        vec!["server".into()]
    }

    fn attempt<'a>(&'a self, _: Attempt<'a>) -> Boxed<'a, Attempted> {
        panic!("the child repeats an id of its parent");
    }
}

impl Drop for ParentsLink {
    fn drop(&mut self) {
        assert_eq!(self.0, std::process::id());
    }
}

fn use_a_store_on_a_server() {
    let store = store_on(ParentsLink(std::process::id()), PATIENCE, 0);
    let feed = store.follow(Filter::all());
    let _inherited = in_child((store, feed), |(store, mut feed)| {
        let errors = [
            store.append(&[OwnedDraft::from(event())]).unwrap_err(),
            store.select(Filter::all()).load().unwrap_err(),
            feed.next_batch(None).unwrap_err(),
        ];
        assert!(errors.iter().all(|error| matches!(error, StoreError::Refused { .. })), "{errors:?}");
    });
}
