#![allow(clippy::unwrap_used, reason = "a failed step is a failed test")]

use std::future::Future;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::channel;
use std::task::{Context, Poll, Waker};
use std::thread;

use strandline_testkit::wait_until;

use super::*;
use crate::directory::files::directory::Directory;
use crate::disk::test_disk::{EIO, ENOSPC, Fault, TestDisk};
use crate::session::{ExecutionError, ReplayCheckError, SessionOpenError};
use crate::{AppendError, Config, Events, RecordJournal};

/// An engine with a sum that starts at the number in its setup. Each command adds its own length to the sum.
/// Command `n` emits `n % 3` events, which contain the sum and the command. The engine panics at the command
/// `panic`.
struct Adder(u64);

#[derive(Debug, thiserror::Error)]
#[error("the setup is not a number")]
struct NoNumber;

impl Engine for Adder {
    const ID: &'static str = "adder/1";
    type Error = NoNumber;

    fn start(setup: &[u8]) -> Result<Self, NoNumber> {
        std::str::from_utf8(setup).ok().and_then(|text| text.parse().ok()).map(Self).ok_or(NoNumber)
    }

    fn apply(&mut self, seq: Seq, command: &[u8], events: &mut Events) {
        assert!(command != b"panic", "the engine panics here");
        self.0 += command.len() as u64;
        for _ in 0..seq.get() % 3 {
            events.push(format!("{} after {}", self.0, String::from_utf8_lossy(command)).as_bytes());
        }
    }
}

type Adding = Session<Adder>;

/// Returns settings without idle marks, which could take a fault or a hook that is meant for a commit.
fn settings() -> SessionSettings {
    let small =
        || Config { segment_bytes: 4_096, preallocate_bytes: 0, idle_mark_ms: u64::MAX, ..Config::default() };
    SessionSettings { input: small(), events: small(), ..SessionSettings::default() }
}

fn begin(disk: &TestDisk) -> Adding {
    Adding::create_new(&Directory::on(disk.clone()), b"100", settings()).unwrap()
}

fn check(disk: &TestDisk) -> Result<Checked, ReplayCheckError<NoNumber>> {
    replay_check::<Adder>(disk.path(), |_, _| {})
}

fn refused(disk: &TestDisk, settings: SessionSettings) -> SessionOpenError<NoNumber> {
    Adding::open(&Directory::on(disk.clone()), settings).map(drop).unwrap_err()
}

fn is_pending(ticket: &mut SessionTicket) -> bool {
    matches!(Pin::new(ticket).poll(&mut Context::from_waker(Waker::noop())), Poll::Pending)
}

#[test]
fn each_producer_receives_the_events_of_its_own_commands() {
    let disk = TestDisk::new();
    let session = begin(&disk);
    let producers: Vec<_> = (0..4)
        .map(|producer| {
            let session = session.clone();
            thread::spawn(move || {
                for n in 0..100 {
                    let command = format!("{producer}.{n}");
                    let answer = session.submit(command.as_bytes()).unwrap().wait().unwrap();
                    assert_eq!(answer.events.len() as u64, answer.command.get() % 3);
                    for event in answer.events.iter() {
                        assert!(String::from_utf8_lossy(event).ends_with(&format!(" after {command}")));
                    }
                    assert!(session.durable_end(SessionJournal::Events) >= answer.first_event);
                }
            })
        })
        .collect();
    producers.into_iter().for_each(|producer| producer.join().unwrap());
    session.close().unwrap();
    let checked = check(&disk).unwrap();
    assert_eq!((checked.commands, checked.events), (400, 400));
    let (session, resumed) = Adding::open(&Directory::on(disk.clone()), settings()).unwrap();
    assert_eq!((resumed.commands, resumed.events, resumed.appended), (400, 400, 0));
    assert_eq!(session.submit(b"one more").unwrap().wait().unwrap().first_event, Seq::new(401));
    session.close().unwrap();
    assert!(matches!(session.submit(b"late"), Err(SubmitError::Stopped(SessionStopped::Closed))));
}

/// Emits as many events of 1,000 bytes as the command says.
struct Repeater;

impl Engine for Repeater {
    const ID: &'static str = "repeater/1";
    type Error = NoNumber;

    fn start(_: &[u8]) -> Result<Self, NoNumber> {
        Ok(Self)
    }

    fn apply(&mut self, seq: Seq, command: &[u8], events: &mut Events) {
        let count = std::str::from_utf8(command).unwrap().parse().unwrap();
        (0..count).for_each(|event: u32| events.push(format!("{seq}: {event:0>1000}").as_bytes()));
    }
}

#[test]
fn answers_are_complete_even_if_their_events_need_several_commits() {
    let disk = TestDisk::new();
    let directory = Directory::on(disk.clone());
    let session = Session::<Repeater>::create_new(&directory, b"", SessionSettings::default()).unwrap();
    let counts = [1, 3_000, 0, 2, 2_500, 1, 0];
    let tickets = counts.map(|count| session.submit(count.to_string().as_bytes()).unwrap());
    let mut first = 1;
    for (ticket, count) in tickets.into_iter().zip(counts) {
        let answer = ticket.wait().unwrap();
        assert_eq!((answer.first_event.get(), answer.events.len()), (first, count));
        for (event, number) in answer.events.iter().zip(0..) {
            assert_eq!(event, format!("{}: {number:0>1000}", answer.command).as_bytes());
        }
        first += count as u64;
    }
    session.close().unwrap();
}

#[test]
fn a_command_is_answered_after_its_events_are_synced() {
    let disk = TestDisk::new();
    let session = begin(&disk);
    disk.take_log();
    disk.hold_syncs();
    let mut ticket = session.submit(b"a").unwrap();
    disk.wait_for_held_sync();
    assert!(is_pending(&mut ticket));
    assert!(
        !disk.take_log().iter().any(|call| call.contains("events")),
        "events were written before their command was durable"
    );
    disk.release_syncs();
    ticket.wait().unwrap();
    let log = disk.take_log();
    let at =
        |call: &str| log.iter().position(|line| line.starts_with(call)).unwrap_or_else(|| panic!("{log:?}"));
    assert!(at("sync input") < at("write events") && at("write events") < at("sync events"));
}

#[test]
fn missing_events_are_appended_and_a_missing_journal_is_rebuilt_on_request() {
    let disk = TestDisk::new();
    let session = begin(&disk);
    let tickets: Vec<_> = (0..50).map(|n| session.submit(format!("{n}").as_bytes()).unwrap()).collect();
    tickets.into_iter().for_each(|ticket| drop(ticket.wait().unwrap()));
    session.close().unwrap();
    drop(session);
    let whole = check(&disk).unwrap();
    let log = "events-00000000000000000001.seg";
    let bytes = disk.read(log);
    disk.put(log, &bytes[..bytes.len() / 2]);
    let cut = check(&disk).unwrap_err();
    assert!(cut.difference().is_some_and(|found| found.recorded.is_none()), "{cut}");
    let (session, resumed) = Adding::open(&Directory::on(disk.clone()), settings()).unwrap();
    assert!((10..40).contains(&resumed.appended), "{resumed:?}");
    session.close().unwrap();
    drop(session);
    assert_eq!(check(&disk).unwrap(), whole);

    std::fs::remove_file(disk.path().join(log)).unwrap();
    let missing = refused(&disk, settings());
    assert!(matches!(missing, SessionOpenError::EventsMissing { commands: 50 }), "{missing}");
    let is_segment = |name: &String| name.starts_with("events") && name.ends_with(".seg");
    assert!(!disk.names().iter().any(is_segment), "no segment was created");
    let rebuild = SessionSettings { rebuild_events: true, ..settings() };
    let (session, resumed) = Adding::open(&Directory::on(disk.clone()), rebuild).unwrap();
    assert_eq!(resumed.appended, whole.events);
    session.close().unwrap();
    assert_eq!(check(&disk).unwrap(), whole);
}

#[test]
fn a_session_with_a_foreign_event_is_refused_and_not_changed() {
    let disk = TestDisk::new();
    let session = begin(&disk);
    session.submit(b"a").unwrap().wait().unwrap();
    session.submit(b"b").unwrap().wait().unwrap();
    session.close().unwrap();
    drop(session);
    let directory = Directory::on(disk.clone());
    let (events, _) = RecordJournal::open_with(&directory, "events", Config::default()).unwrap();
    events.append(b"foreign").unwrap();
    events.close().unwrap();
    let log = disk.read("events-00000000000000000001.seg");
    let refused = refused(&disk, settings());
    let SessionOpenError::Execution(ExecutionError::Differs(found)) = refused else { panic!("{refused}") };
    assert_eq!((found.event, found.command), (Seq::new(4), Some(Seq::new(2))));
    assert_eq!(found.recorded.as_deref(), Some(&b"foreign"[..]));
    assert_eq!(check(&disk).unwrap_err().difference(), Some(&*found));
    assert_eq!(disk.read("events-00000000000000000001.seg"), log);
}

#[test]
fn only_a_missing_session_is_created_and_only_an_existing_one_is_opened() {
    let disk = TestDisk::new();
    let directory = Directory::on(disk.clone());
    assert!(matches!(refused(&disk, settings()), SessionOpenError::NoSession));
    let start = Adding::create_new(&directory, b"many", settings()).unwrap_err();
    assert!(matches!(start, SessionOpenError::Start(NoNumber)), "{start}");
    assert!(disk.names().is_empty(), "{:?}", disk.names());
    let (session, resumed) = Adding::open_or_create_with(&directory, b"100", settings()).unwrap();
    assert!(resumed.is_none());
    session.close().unwrap();
    drop(session);
    let other = Adding::open_or_create_with(&directory, b"another setup", settings()).unwrap_err();
    assert!(matches!(&other, SessionOpenError::OtherSetup { recorded } if recorded == "100"), "{other}");
    let (session, resumed) = Adding::open_or_create_with(&directory, b"100", settings()).unwrap();
    assert_eq!(resumed.map(|resumed| resumed.commands), Some(0));
    assert_eq!(session.durable_end(SessionJournal::Input), Seq::new(1), "the first setup is kept");
    drop(session);
    let again = Adding::create_new(&directory, b"100", settings()).unwrap_err();
    assert!(matches!(again, SessionOpenError::AlreadyExists { input: 1 }), "{again}");
    assert!(Adding::open(&directory, settings()).is_ok());
}

#[test]
fn a_panic_of_the_engine_stops_the_session() {
    let disk = TestDisk::new();
    let session = begin(&disk);
    disk.hold_syncs();
    let tickets = [&b"a"[..], b"panic", b"b"].map(|command| session.submit(command).unwrap());
    disk.release_syncs();
    let answers = tickets.map(SessionTicket::wait);
    assert!(answers[0].is_ok(), "a command before the panic is answered: {:?}", answers[0]);
    for answer in &answers[1..] {
        let stopped = matches!(answer, Err(SubmitError::Stopped(SessionStopped::Panicked { command, message })) if command.get() == 2 && &**message == "the engine panics here");
        assert!(stopped, "{answer:?}");
    }
    assert!(matches!(session.submit(b"c"), Err(SubmitError::Stopped(SessionStopped::Panicked { .. }))));
    assert!(matches!(session.close(), Err(SessionStopped::Panicked { .. })));
}

#[test]
fn a_full_disk_refuses_a_command_but_does_not_stop_the_session() {
    let disk = TestDisk::new();
    let session = begin(&disk);
    session.submit(b"a").unwrap().wait().unwrap();
    disk.inject("write input", Fault::Error(ENOSPC), 1);
    let refused = session.submit(b"b").unwrap().wait().unwrap_err();
    assert!(matches!(refused, SubmitError::Refused(AppendError::NoSpace)), "{refused}");
    let answer = session.submit(b"c").unwrap().wait().unwrap();
    assert_eq!((answer.command, answer.events.len()), (Seq::new(2), 2), "the number is reused");
    session.close().unwrap();
    assert_eq!(check(&disk).unwrap().commands, 2);
}

/// After a failed sync of the input, the command may be on disk or not, so it is not reported as refused. In
/// this test, it was recorded.
#[test]
fn a_poisoned_input_does_not_report_a_command_as_refused() {
    for as_task in [false, true] {
        let disk = TestDisk::new();
        let session = begin(&disk);
        disk.inject("sync input", Fault::Error(EIO), 1);
        let mut ticket = session.submit(b"a").unwrap();
        let answer = if as_task {
            loop {
                match Pin::new(&mut ticket).poll(&mut Context::from_waker(Waker::noop())) {
                    Poll::Ready(answer) => break answer,
                    Poll::Pending => thread::yield_now(),
                }
            }
        } else {
            ticket.wait()
        };
        let stopped = matches!(answer, Err(SubmitError::Stopped(SessionStopped::Poisoned(_))));
        assert!(stopped, "{answer:?}");
        assert!(session.close().is_err());
        drop(session);
        let (_, resumed) = Adding::open(&Directory::on(disk.clone()), settings()).unwrap();
        assert_eq!(resumed.commands, 1);
    }
}

#[test]
fn a_session_that_cannot_record_events_stops_and_can_be_resumed() {
    for (call, fault) in [("write events", ENOSPC), ("write events", EIO), ("sync events", EIO)] {
        let disk = TestDisk::new();
        let session = begin(&disk);
        session.submit(b"a").unwrap().wait().unwrap();
        disk.inject(call, Fault::Error(fault), 1);
        let stopped = session.submit(b"b").unwrap().wait().unwrap_err();
        assert!(matches!(stopped, SubmitError::Stopped(_)), "{stopped}");
        assert!(session.close().is_err());
        drop(session);
        let (session, resumed) = Adding::open(&Directory::on(disk.clone()), settings()).unwrap();
        assert_eq!((resumed.commands, resumed.events), (2, 3), "{call} {fault}");
        session.close().unwrap();
        assert_eq!(check(&disk).unwrap().events, 3);
    }
}

#[test]
fn submit_blocks_while_too_many_commands_are_in_flight() {
    let disk = TestDisk::new();
    let few = SessionSettings { unanswered_max: 2, ..settings() };
    let session = Adding::create_new(&Directory::on(disk.clone()), b"0", few).unwrap();
    disk.hold_syncs();
    let first = [b"a", b"b"].map(|command| session.submit(command).unwrap());
    let third = {
        let session = session.clone();
        thread::spawn(move || session.submit(b"c").unwrap().wait().unwrap().command)
    };
    disk.wait_for_held_sync();
    assert_eq!(session.unanswered(), 2);
    disk.release_syncs();
    first.into_iter().for_each(|ticket| drop(ticket.wait().unwrap()));
    assert_eq!(third.join().unwrap(), Seq::new(3));
}

#[test]
fn a_task_waits_for_room_without_blocking_and_a_cancelled_one_submits_nothing() {
    let disk = TestDisk::new();
    let few = SessionSettings { unanswered_max: 1, ..settings() };
    let session = Adding::create_new(&Directory::on(disk.clone()), b"0", few).unwrap();
    disk.hold_syncs();
    let _first = session.submit(b"a").unwrap();
    let (wakes, woken) = channel();
    let waker = when_woken(move || wakes.send(()).unwrap());
    let context = &mut Context::from_waker(&waker);
    assert!(Box::pin(session.submit_async(b"cancelled")).as_mut().poll(context).is_pending());
    assert!(session.inner.lock().waiting_tasks.is_empty());

    let mut second = Box::pin(session.submit_async(b"b"));
    assert!(second.as_mut().poll(context).is_pending());
    disk.release_syncs();
    wait_until("the task is woken", || woken.try_recv().is_ok());
    let Poll::Ready(ticket) = second.as_mut().poll(context) else { panic!("there is room") };
    assert_eq!(ticket.unwrap().wait().unwrap().command, Seq::new(2));
}

#[test]
fn a_close_ends_the_wait_of_a_task_for_room() {
    let disk = TestDisk::new();
    let few = SessionSettings { unanswered_max: 1, ..settings() };
    let session = Adding::create_new(&Directory::on(disk.clone()), b"0", few).unwrap();
    disk.hold_syncs();
    let _first = session.submit(b"a").unwrap();
    let held = disk.clone();
    let waker = when_woken(move || held.release_syncs());
    let context = &mut Context::from_waker(&waker);
    let mut second = Box::pin(session.submit_async(b"b"));
    assert!(second.as_mut().poll(context).is_pending());
    let closing = session.clone();
    let closer = thread::spawn(move || closing.close());
    wait_until("the session is closed", || closer.is_finished());
    let refused = second.as_mut().poll(context);
    assert!(matches!(refused, Poll::Ready(Err(SubmitError::Stopped(SessionStopped::Closed)))));
}

/// A waker that runs a function when it is woken for the first time.
struct Once(Mutex<Option<Box<dyn FnOnce() + Send>>>);

impl std::task::Wake for Once {
    fn wake(self: Arc<Self>) {
        let wakes = self.0.lock().unwrap_or_else(PoisonError::into_inner).take();
        if let Some(wakes) = wakes {
            wakes();
        }
    }
}

fn when_woken(does: impl FnOnce() + Send + 'static) -> Waker {
    Waker::from(Arc::new(Once(Mutex::new(Some(Box::new(does))))))
}

/// Submits a command to a new session, and polls its ticket with this waker while the command is being
/// written. With `while_events`, it polls while the events of the command are being written.
fn poll_during_write(
    disk: &TestDisk,
    while_events: bool,
    waker: impl FnOnce(Adding) -> Waker,
) -> SessionTicket {
    let session = begin(disk);
    let (reach, reached) = channel();
    let (go, goes) = channel::<()>();
    let call = if while_events { "write events" } else { "write input" };
    disk.before_next(call, move || {
        reach.send(()).unwrap();
        goes.recv().unwrap();
    });
    let mut ticket = session.submit(b"a").unwrap();
    reached.recv().unwrap();
    let waker = waker(session);
    assert!(Pin::new(&mut ticket).poll(&mut Context::from_waker(&waker)).is_pending());
    go.send(()).unwrap();
    ticket
}

#[test]
fn a_panicking_waker_does_not_stop_the_session() {
    for while_events in [false, true] {
        let disk = TestDisk::new();
        let mut session = None;
        let ticket = poll_during_write(&disk, while_events, |started| {
            session = Some(started);
            when_woken(|| panic!("a panic in a waker"))
        });
        assert_eq!(ticket.wait().unwrap().command, Seq::new(1));
        let session = session.unwrap();
        assert_eq!(session.submit(b"c").unwrap().wait().unwrap().command, Seq::new(2));
        session.close().unwrap();
    }
}

#[test]
fn a_waker_can_drop_the_last_session_handle() {
    for while_events in [false, true] {
        let disk = TestDisk::new();
        let (dropped, is_dropped) = channel();
        let ticket = poll_during_write(&disk, while_events, |session| {
            when_woken(move || {
                drop(session);
                dropped.send(()).unwrap();
            })
        });
        is_dropped.recv().unwrap();
        assert_eq!(ticket.wait().unwrap().command, Seq::new(1), "a submitted command is answered");
        // Another thread completes the close.
        let directory = Directory::on(disk.clone());
        wait_until("the session is closed", || Adding::open(&directory, settings()).is_ok());
    }
}

#[test]
fn concurrent_closes_wait_for_all_answers() {
    for _ in 0..20 {
        let disk = TestDisk::new();
        let session = begin(&disk);
        let tickets: Vec<_> = (0..50).map(|n| session.submit(format!("{n}").as_bytes()).unwrap()).collect();
        let closers =
            [session.clone(), session.clone()].map(|session| thread::spawn(move || session.close()));
        closers.into_iter().for_each(|closer| closer.join().unwrap().unwrap());
        tickets.into_iter().for_each(|ticket| drop(ticket.wait().unwrap()));
        assert_eq!(check(&disk).unwrap().commands, 50);
    }
}

#[test]
fn a_lost_journal_is_reported_and_not_replaced() {
    let disk = TestDisk::new();
    let session = begin(&disk);
    session.submit(b"a").unwrap().wait().unwrap();
    session.close().unwrap();
    drop(session);
    let (input, log) = ("input-00000000000000000000.seg", "events-00000000000000000001.seg");
    let [input_bytes, log_bytes] = [input, log].map(|name| disk.read(name));
    disk.put(log, b"");
    assert!(matches!(refused(&disk, settings()), SessionOpenError::EventsMissing { commands: 1 }));
    disk.put(log, &log_bytes);
    for lost in [true, false] {
        if lost {
            std::fs::remove_file(disk.path().join(input)).unwrap();
        } else {
            disk.put(input, b"");
        }
        let names = disk.names();
        assert!(matches!(refused(&disk, settings()), SessionOpenError::InputMissing));
        let again = Adding::create_new(&Directory::on(disk.clone()), b"100", settings()).unwrap_err();
        assert!(matches!(again, SessionOpenError::InputMissing), "{again}");
        assert_eq!(disk.names(), names);
    }
    disk.put(input, &input_bytes);
    assert!(Adding::open(&Directory::on(disk.clone()), settings()).is_ok());
}

#[test]
fn a_replay_check_succeeds_while_the_session_runs() {
    let root = tempfile::tempdir().unwrap();
    let directory = Directory::open(root.path()).unwrap();
    let session = Session::<Adder>::create_new(&directory, b"0", settings()).unwrap();
    let answered = AtomicU64::new(0);
    thread::scope(|scope| {
        let writer = scope.spawn(|| {
            for n in 1..=300 {
                session.submit(format!("{n}").as_bytes()).unwrap().wait().unwrap();
                answered.store(n, Ordering::SeqCst);
            }
        });
        // A check waits only for a limited time for the events of the commands that it has found.
        let let_session_answer = |_, _| {
            let next = answered.load(Ordering::SeqCst) + 1;
            wait_until("a command is answered", || {
                answered.load(Ordering::SeqCst) >= next || writer.is_finished()
            });
        };
        let mut checks = 0;
        while checks == 0 || !writer.is_finished() {
            replay_check::<Adder>(root.path(), let_session_answer).unwrap();
            checks += 1;
        }
    });
    session.close().unwrap();
    assert_eq!(replay_check::<Adder>(root.path(), |_, _| {}).unwrap().commands, 300);
}

/// Records this number of commands in a directory, and closes the session.
fn record_session(path: &std::path::Path, commands: u64) {
    let directory = Directory::open(path).unwrap();
    let (session, _) = Session::<Adder>::open_or_create_with(&directory, b"0", settings()).unwrap();
    for n in 0..commands {
        session.submit(format!("{n}").as_bytes()).unwrap().wait().unwrap();
    }
    session.close().unwrap();
}

/// Rewrites the journal `events`. The new journal begins with event `first`, and contains only the events for
/// which `keep` returns true. If `first` is 0, it also contains a forged event 0.
fn rewrite_events(path: &std::path::Path, first: u64, keep: impl Fn(u64) -> bool) {
    let directory = Directory::open(path).unwrap();
    let mut kept = Vec::new();
    {
        let (events, _) = RecordJournal::open_with(&directory, EVENTS, Config::default()).unwrap();
        let mut reader = events.reader(FIRST_EVENT, ReadUpTo::Durable);
        while let crate::ReadStep::Records(batch) = reader.next_batch(Some(Duration::ZERO)).unwrap() {
            kept.extend(
                batch.records().filter(|event| keep(event.seq.get())).map(|event| event.payload.to_vec()),
            );
        }
        events.close().unwrap();
    }
    for entry in std::fs::read_dir(path).unwrap().map(Result::unwrap) {
        if entry.file_name().to_string_lossy().starts_with(EVENTS) {
            std::fs::remove_file(entry.path()).unwrap();
        }
    }
    if first == 0 {
        kept.insert(0, b"forged".to_vec());
    }
    let config = Config { first_seq: Some(Seq::new(first)), ..Config::default() };
    let (events, _) = RecordJournal::open_with(&directory, EVENTS, config).unwrap();
    events.append_all(kept.iter().map(Vec::as_slice)).unwrap();
    events.close().unwrap();
}

#[test]
fn a_missing_last_event_is_a_difference_even_if_the_directory_is_locked() {
    let root = tempfile::tempdir().unwrap();
    record_session(root.path(), 6);
    let all = replay_check::<Adder>(root.path(), |_, _| {}).unwrap().events;
    rewrite_events(root.path(), 1, |seq| seq < all);
    for holder in [None, Some(Directory::open(root.path()).unwrap())] {
        let error = replay_check::<Adder>(root.path(), |_, _| {}).unwrap_err();
        let found = error.difference().unwrap_or_else(|| panic!("{error}"));
        assert_eq!((found.event.get(), found.recorded.is_none()), (all, true), "{}", holder.is_some());
    }
}

#[test]
fn concurrent_replay_checks_do_not_disturb_each_other() {
    let root = tempfile::tempdir().unwrap();
    record_session(root.path(), 6);
    let all = replay_check::<Adder>(root.path(), |_, _| {}).unwrap().events;
    rewrite_events(root.path(), 1, |seq| seq < all);
    let checks: Vec<_> = (0..3)
        .map(|_| {
            let path = root.path().to_path_buf();
            thread::spawn(move || {
                for _ in 0..20 {
                    assert!(replay_check::<Adder>(&path, |_, _| {}).is_err());
                }
            })
        })
        .collect();
    for check in checks {
        check.join().unwrap();
    }
}

#[test]
fn a_replay_check_succeeds_if_a_session_ends_during_the_check() {
    let root = tempfile::tempdir().unwrap();
    let directory = Directory::open(root.path()).unwrap();
    // In preallocated space, a scan also sees records that are written after it began.
    let roomy = || Config { segment_bytes: 1 << 20, preallocate_bytes: 1 << 20, ..Config::default() };
    let settings = SessionSettings { input: roomy(), events: roomy(), ..SessionSettings::default() };
    for when in 1..4 {
        let opened = Session::<Adder>::open_or_create_with(&directory, b"0", settings.clone());
        let mut running = Some(opened.unwrap().0);
        let mut calls = 0;
        let checked = replay_check::<Adder>(root.path(), |_, _| {
            calls += 1;
            if let Some(session) = running.take_if(|_| calls == when) {
                for n in 0..5 {
                    session.submit(format!("{n}").as_bytes()).unwrap().wait().unwrap();
                }
                session.close().unwrap();
            }
        });
        checked.unwrap_or_else(|error| panic!("after {when} reads: {error}"));
        assert!(calls >= 2, "both journals are read");
    }
}

#[test]
fn a_journal_of_events_that_begins_with_number_0_is_refused() {
    let root = tempfile::tempdir().unwrap();
    record_session(root.path(), 6);
    rewrite_events(root.path(), 0, |_| true);
    let error = replay_check::<Adder>(root.path(), |_, _| {}).unwrap_err();
    assert!(error.to_string().contains("begins with record 0"), "{error}");
    let directory = Directory::open(root.path()).unwrap();
    let error = Session::<Adder>::open(&directory, settings()).unwrap_err();
    assert!(matches!(error, SessionOpenError::Execution(ExecutionError::BeginsEarly { .. })), "{error}");
}
