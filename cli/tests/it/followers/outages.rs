//! A follower whose server stops, or returns with other files.

use std::io::{self, Write};
use std::sync::{Arc, Mutex, mpsc};
use std::time::Duration;

use strandline::OwnedEvent;
use strandline_http::client::Client;
use strandline_testkit::{ReservedPort, wait_until};

use super::*;

/// No call of such a handle times out during a test.
const DAY: Duration = Duration::from_secs(86_400);

#[derive(Clone, Default)]
struct Log(Arc<Mutex<Vec<u8>>>);

impl Write for Log {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().unwrap().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Log {
    fn during<T>(&self, steps: impl FnOnce() -> T) -> T {
        let log = self.clone();
        let subscriber = tracing_subscriber::fmt().with_writer(move || log.clone()).finish();
        tracing::subscriber::with_default(subscriber, steps)
    }

    fn has(&self, level: &str, words: &str) -> bool {
        let text = String::from_utf8(self.0.lock().unwrap().clone()).unwrap();
        text.lines().any(|line| line.contains(level) && line.contains(words))
    }
}

fn serve_at(place: &Place, port: &ReservedPort) -> Running {
    crate::http::serve(place, &port.to_string(), KEEP_ALL).0
}

fn connect(port: &ReservedPort) -> EventStore {
    strandline_http::connect_with(Client::new(&format!("http://{port}")).unwrap(), DAY).unwrap()
}

#[test]
fn a_follower_outlasts_a_wrong_volume_but_does_not_start_on_one() {
    let place = Place::new();
    let port = ReservedPort::take();
    let server = serve_at(&place, &port);
    let store = connect(&port);
    append(&store, "mailer");
    let mailer = follower(&store, "mailer");
    let log = Log::default();
    let run = thread::spawn({
        let (mailer, log) = (mailer.clone(), log.clone());
        move || log.during(|| mailer.run(|_| Ok(Vec::new())))
    });
    assert!(mailer.wait_caught_up(PATIENCE).unwrap());

    server.stop();
    let empty = Place::new();
    let wrong = serve_at(&empty, &port);
    wait_until("the follower waits", || log.has("WARN", "for up to 15 minutes"));
    let refused = log.during(|| follower(&store, "new").run(|_| Ok(Vec::new())));
    assert!(matches!(refused, Err(StoreError::Refused { .. })), "{refused:?}");
    assert!(log.has("ERROR", "a run of the follower new has ended"));

    wrong.stop();
    let _server = serve_at(&place, &port);
    append(&store, "mailer");
    assert!(mailer.wait_caught_up(PATIENCE).unwrap());
    mailer.close();
    run.join().unwrap().unwrap();
    assert!(!log.has("", "a run of the follower mailer has ended"));
}

#[test]
fn a_close_and_a_wait_end_without_a_server() {
    let place = Place::new();
    let port = ReservedPort::take();
    let server = serve_at(&place, &port);
    let store = connect(&port);
    append(&store, "holder");
    let (has_ended, ended) = mpsc::channel();
    let start = |name| {
        let instance = follower(&store, name);
        let (running, has_ended) = (instance.clone(), has_ended.clone());
        thread::spawn(move || has_ended.send(running.run(|_| Ok(Vec::new()))));
        instance
    };
    let holder = start("holder");
    assert!(holder.wait_caught_up(PATIENCE).unwrap());
    server.stop();

    let unconnected = start("unconnected");
    assert!(!holder.wait_caught_up(Duration::ZERO).unwrap());
    unconnected.close();
    ended.recv_timeout(PATIENCE).unwrap().unwrap();
    holder.close();
    let error = ended.recv_timeout(PATIENCE).unwrap().unwrap_err();
    assert!(matches!(error, StoreError::Unavailable { .. }), "{error}");
    assert!(error.to_string().contains("could not release its name"), "{error}");
}

#[test]
fn a_running_follower_gets_an_event_erased_that_it_had_read_before() {
    let place = Place::new();
    let port = ReservedPort::take();
    let mut server = Some(serve_at(&place, &port));
    let store = connect(&port);
    store.append(&vec![OwnedDraft::new("mailer", "/s", "secret"); 3]).unwrap();
    let mailer = follower(&store, "mailer").checkpoint_every(1);
    let mut are_erased = Vec::new();
    let handler = |event: &OwnedEvent| {
        are_erased.push(event.is_erased());
        if are_erased.len() == 1 {
            server.take().unwrap().stop();
            place.run("erase", &["--event", "2", "--yes"]).succeeds();
            server = Some(serve_at(&place, &port));
        } else if are_erased.len() == 3 {
            mailer.close();
        }
        Ok(Vec::new())
    };
    mailer.run(handler).unwrap();
    assert_eq!(are_erased, [false, true, false]);
}

#[test]
fn a_panic_of_the_handler_is_logged() {
    let log = Log::default();
    with_store(&Place::new(), |store| {
        append(store, "mailer");
        let run = || log.during(|| follower(store, "mailer").run(|_| panic!("a bug")));
        assert!(thread::scope(|scope| scope.spawn(run).join()).is_err());
    });
    assert!(log.has("ERROR", "a run of the follower mailer has ended with a panic"));
}
