//! Closing a session while other threads use it.

use std::future::Future;
use std::pin::pin;
use std::sync::{Arc, PoisonError};
use std::task::{Context, Poll, Wake, Waker};

use strandline_core::Seq;

use super::{
    Answers, MemoryDisk, TestSession, begin_with, either, explore, payload, resume_when_free, settings,
    spawn, wait,
};
use crate::session::{Session, SessionJournal, SessionSettings, SessionStopped, SubmitError};
use crate::thread_tests::tasks::block_on;
use crate::{Directory, ReadStep};

/// Submits commands until the session is closed, and then waits for all tickets. Every accepted command must
/// be answered.
fn submit_until_closed(thread: u32, session: &TestSession, disk: &MemoryDisk, answers: &Answers) {
    let mut tickets = Vec::new();
    for n in 0..3 {
        match session.submit(&payload(thread, n)) {
            Ok(ticket) => tickets.push((payload(thread, n), ticket)),
            Err(SubmitError::Stopped(SessionStopped::Closed)) => break,
            Err(other) => panic!("{other}"),
        }
    }
    for (command, ticket) in tickets {
        let answer = wait(ticket);
        assert!(answer.is_ok(), "an accepted command was not answered: {answer:?}");
        answers.note(disk, &command, &answer);
    }
}

/// Two threads close the session while producers wait for answers and for room. Each close returns after the
/// session has ended.
#[test]
fn a_close_answers_all_accepted_commands() {
    explore("closing a session", 1_500, || {
        let (disk, answers) = (MemoryDisk::default(), Answers::default());
        let directory = Directory::on(disk.clone());
        let few = SessionSettings { unanswered_max: 2, ..settings() };
        let session: TestSession = Session::create_new(&directory, b"setup", few).unwrap();
        let producers = [1, 2].map(|thread| {
            let (disk_handle, handle, answers_handle) = (disk.clone(), session.clone(), answers.clone());
            spawn(move || submit_until_closed(thread, &handle, &disk_handle, &answers_handle))
        });
        let closers = [(); 2].map(|()| {
            let (handle, again) = (session.clone(), directory.clone());
            spawn(move || {
                handle.close().unwrap();
                assert_eq!(handle.unanswered(), 0);
                // Both journals are released, and no thread of the old session is left.
                match Session::<super::Herald>::open(&again, settings()) {
                    Ok((session, _)) => drop(session),
                    // The other closing thread has opened the session first.
                    Err(error) => assert!(error.to_string().contains("open"), "{error}"),
                }
            })
        });
        for producer in producers {
            assert_eq!(producer.join().unwrap(), Some(()));
        }
        for closer in closers {
            assert_eq!(closer.join().unwrap(), Some(()));
        }
        assert!(matches!(session.stopped(), Some(SessionStopped::Closed)));
        let late = session.submit(b"<late>").map(drop);
        assert!(matches!(late, Err(SubmitError::Stopped(SessionStopped::Closed))), "{late:?}");
        assert!(
            disk.names()
                .iter()
                .all(|name| [".seg", ".manifest", "session-closed"].iter().any(|end| name.ends_with(end))),
            "{:?}",
            disk.names()
        );
        assert_eq!(answers.check_recovery(&disk), answers.len() as u64);
    });
}

/// The last handle is dropped while other threads wait. All submitted commands are answered, and both
/// journals are released.
#[test]
fn dropping_the_last_handle_answers_all_commands() {
    explore("the last handle on a session", 1_500, || {
        let (disk, answers) = (MemoryDisk::default(), Answers::default());
        let session = begin_with(&disk, settings());
        let mut reader = session.reader(SessionJournal::Events, Seq::new(1));
        let waiting = [1, 2].map(|thread| {
            let (disk_handle, answers_handle) = (disk.clone(), answers.clone());
            let ticket = session.submit(&payload(thread, 0)).unwrap();
            spawn(move || answers_handle.note(&disk_handle, &payload(thread, 0), &wait(ticket)))
        });
        let reader_thread = spawn(move || {
            let mut events = 0;
            loop {
                match reader.next_batch(None).unwrap() {
                    ReadStep::Records(batch) => events += batch.records().count(),
                    ReadStep::Closed => return events,
                    other => panic!("{other:?}"),
                }
            }
        });
        drop(session);
        for one in waiting {
            assert_eq!(one.join().unwrap(), Some(()));
        }
        assert_eq!(reader_thread.join().unwrap(), Some(3));
        assert_eq!((answers.len(), answers.check_recovery(&disk)), (2, 2));
    });
}

/// A waker that owns a handle. When it is woken, it closes the session or drops the handle.
struct Closes {
    session: shuttle::sync::Mutex<Option<TestSession>>,
    drops_handle: bool,
}

impl Closes {
    fn waker(session: TestSession) -> Waker {
        Waker::from(Arc::new(Self {
            session: shuttle::sync::Mutex::new(Some(session)),
            drops_handle: either(),
        }))
    }
}

impl Wake for Closes {
    fn wake(self: Arc<Self>) {
        let session = self.session.lock().unwrap_or_else(PoisonError::into_inner).take();
        if let Some(session) = session.filter(|_| !self.drops_handle) {
            session.close().unwrap();
        }
    }
}

/// The waker may run on a thread that the close has to wait for. This can be the engine's thread, a thread
/// that writes a commit, or a housekeeping thread. Another close may already be waiting for that thread.
#[test]
fn a_waker_can_close_the_session() {
    explore("a close by a waker", 2_500, || {
        let (disk, answers) = (MemoryDisk::default(), Answers::default());
        let directory = Directory::on(disk.clone());
        let session: TestSession = Session::create_new(&directory, b"setup", settings()).unwrap();
        let mut polled = pin!(session.submit(&payload(1, 0)).unwrap());
        let side = if either() { SessionJournal::Input } else { SessionJournal::Events };
        let mut reader = session.reader(side, session.durable_end(side));
        let (as_ticket, as_reader) = (Closes::waker(session.clone()), Closes::waker(session.clone()));
        let answer = polled.as_mut().poll(&mut Context::from_waker(&as_ticket));
        let read = reader.poll_batch(&mut Context::from_waker(&as_reader));
        assert!(read.is_pending() || matches!(read, Poll::Ready(Ok(ReadStep::Records(_)))), "{read:?}");
        drop((as_ticket, as_reader));
        // The session may already be closed.
        let other = session.submit(&payload(1, 1));
        let closer = either().then(|| {
            let handle = session.clone();
            spawn(move || handle.close().unwrap())
        });
        drop(session);
        match other {
            Ok(ticket) => answers.note(&disk, &payload(1, 1), &wait(ticket)),
            Err(other) => assert!(matches!(other, SubmitError::Stopped(SessionStopped::Closed)), "{other}"),
        }
        let answer = match answer {
            Poll::Ready(answer) => answer,
            Poll::Pending => block_on(|context| polled.as_mut().poll(context)),
        };
        answers.note(&disk, &payload(1, 0), &answer);
        if let Some(closer) = closer {
            assert_eq!(closer.join().unwrap(), Some(()));
        }
        resume_when_free(&directory).0.close().unwrap();
        assert_eq!(answers.check_recovery(&disk), answers.len() as u64, "all accepted commands are answered");
    });
}
