//! Tests of sessions that run for years. Such sessions have many commands, a large state, snapshots and
//! trimmed segments. `tests/deep/run.sh years` runs these tests with ten million commands, and prints the
//! times.

use std::convert::Infallible;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use strandline::session::{
    CheckOptions, EventDigest, FIRST_EVENT, Session, SessionSettings, replay_check_with,
};
use strandline::{Config, Directory, Engine, Events, Seq};
use strandline_testkit::wait_until;
use strandline_tests::accounts::{Accounts, Transfer};

use crate::snapshots::wait_for_snapshots;

type Engine1 = Accounts<1>;

/// The environment variable with the directory in which [`recorder`] records a session.
const DIRECTORY: &str = "STRANDLINE_RECORD_IN";

fn variable(name: &str, default: u64) -> u64 {
    std::env::var(name).map_or(default, |value| value.parse().unwrap())
}

fn commands() -> u64 {
    variable("STRANDLINE_YEARS_COMMANDS", 20_000)
}

fn settings() -> SessionSettings {
    let config = || Config { segment_bytes: 8 * (commands() / 2), keeps_old: true, ..Config::default() };
    let snapshot_every = Some(commands() / 10);
    SessionSettings { input: config(), events: config(), snapshot_every, ..SessionSettings::default() }
}

/// Submits the commands with these numbers, and waits for all answers.
fn submit(session: &Session<Engine1>, commands: impl Iterator<Item = u64>) {
    let mut tickets = std::collections::VecDeque::new();
    for seq in commands {
        tickets.push_back(session.submit(&Transfer::numbered(seq).encode()).unwrap());
        if tickets.len() == 4_000 {
            tickets.pop_front().unwrap().wait().unwrap();
        }
    }
    tickets.into_iter().for_each(|ticket| drop(ticket.wait().unwrap()));
}

/// Records a session until [`record_and_kill`] kills this process.
#[test]
#[ignore = "a process that another test starts and kills"]
fn recorder() {
    let Ok(directory) = std::env::var(DIRECTORY) else {
        return strandline_testkit::skip("only another test can start this process");
    };
    let directory = Directory::open(directory).unwrap();
    let setup = variable("STRANDLINE_YEARS_ACCOUNTS", 1_000).to_string();
    let session = Session::<Engine1>::create_new(&directory, setup.as_bytes(), settings()).unwrap();
    submit(&session, 1..=commands());
    wait_for_snapshots(&session, commands() / 10, commands());
    session.trim(Seq::new(u64::MAX)).unwrap();
    println!("recorded");
    submit(&session, commands() + 1..);
}

fn record_and_kill(directory: &Path) {
    let name = "long_running_session::recorder";
    let mut child = Command::new(std::env::current_exe().unwrap())
        .args(["--exact", name, "--ignored", "--nocapture", "--test-threads=1"])
        .env(DIRECTORY, directory)
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    assert!(lines.any(|line| line.unwrap().contains("recorded")));
    // Any moment will do, but a kill amid commands tests more.
    std::thread::sleep(Duration::from_millis(20));
    child.kill().unwrap();
    child.wait().unwrap();
}

#[test]
fn a_killed_session_opens_from_its_snapshot_and_its_whole_history_can_be_checked() {
    let root = tempfile::tempdir().unwrap();
    record_and_kill(root.path());
    let directory = Directory::open(root.path()).unwrap();
    let begun = Instant::now();
    let (session, resumed) = Session::<Engine1>::open(&directory, settings()).unwrap();
    let opened = begun.elapsed();
    let recorded = session.durable_end(strandline::session::SessionJournal::Input).get() - 1;
    assert!(recorded >= commands() && resumed.snapshot >= Some(Seq::new(commands() / 10 * 8)));
    session.close().unwrap();

    let begun = Instant::now();
    let mut whole = CheckOptions::default();
    whole.archive = Some(root.path().into());
    let checked = replay_check_with::<Engine1>(root.path(), &whole, |_, _| {}).unwrap();
    let replayed = begun.elapsed();
    let setup = variable("STRANDLINE_YEARS_ACCOUNTS", 1_000).to_string();
    let (mut engine, mut digest) = (Engine1::start(setup.as_bytes()).unwrap(), EventDigest::default());
    let (mut events, mut next) = (Events::default(), FIRST_EVENT);
    for seq in 1..=recorded {
        events.clear();
        engine.apply(Seq::new(seq), &Transfer::numbered(seq).encode(), &mut events);
        for event in events.iter() {
            digest.update(next, event);
            next = next.next();
        }
    }
    assert_eq!((checked.after, checked.commands, checked.sha256), (Seq::ZERO, recorded, digest.finish()));
    if std::env::var_os("STRANDLINE_YEARS_COMMANDS").is_some() {
        let again = resumed.commands;
        println!(
            "{recorded} commands: opened in {opened:?} ({again} applied again), whole history checked in {replayed:?}"
        );
    }
}

#[test]
fn commands_are_answered_while_a_snapshot_is_half_made() {
    static IS_SAVING: AtomicBool = AtomicBool::new(false);
    static IS_ANSWERED: AtomicBool = AtomicBool::new(false);
    struct Stalls;
    impl Engine for Stalls {
        const ID: &'static str = "stalls/1";
        type Error = Infallible;

        fn start(_: &[u8]) -> Result<Self, Infallible> {
            Ok(Self)
        }

        fn apply(&mut self, _: Seq, command: &[u8], events: &mut Events) {
            events.push(command);
        }

        fn save(&self, emit: &mut dyn FnMut(&[u8])) {
            emit(b"first half");
            IS_SAVING.store(true, Ordering::SeqCst);
            wait_until("the commands are answered", || IS_ANSWERED.load(Ordering::SeqCst));
            emit(b"second half");
        }

        fn restore(&mut self, _: &[u8]) -> Result<(), Infallible> {
            Ok(())
        }
    }

    let root = tempfile::tempdir().unwrap();
    let settings = SessionSettings { snapshot_every: Some(5), ..SessionSettings::default() };
    let session =
        Session::<Stalls>::create_new(&Directory::open(root.path()).unwrap(), b"", settings).unwrap();
    let answer = |count| (0..count).for_each(|_| drop(session.submit(b"command").unwrap().wait().unwrap()));
    answer(5);
    wait_until("a snapshot has begun", || IS_SAVING.load(Ordering::SeqCst));
    answer(20);
    assert_eq!(session.snapshots().failed, None);
    IS_ANSWERED.store(true, Ordering::SeqCst);
    session.close().unwrap();
}

/// Compares two versions of the engine. Returns the exit code and the output.
fn compare(session: &Path, old: u8, new: u8) -> (Option<i32>, String, String) {
    let version = |version: u8| format!("{} {version}", env!("CARGO_BIN_EXE_strandline-accounts"));
    let mut command = Command::new(env!("CARGO_BIN_EXE_strandline-for-tests"));
    command.arg("compare").arg(session).args(["--old", &version(old), "--new", &version(new)]);
    let output = command.output().unwrap();
    let [out, err] = [output.stdout, output.stderr].map(|text| String::from_utf8(text).unwrap());
    (output.status.code(), out, err)
}

#[test]
#[cfg_attr(not(feature = "slow"), ignore = "needs the feature `slow`")]
fn compare_names_the_first_command_after_which_two_versions_differ() {
    let root = tempfile::tempdir().unwrap();
    let directory = Directory::open(root.path()).unwrap();
    let count = variable("STRANDLINE_YEARS_COMPARED", 100_000);
    let session = Session::<Engine1>::create_new(&directory, b"1000", SessionSettings::default()).unwrap();
    submit(&session, 1..=count);
    session.close().unwrap();
    let compare = |old, new| compare(root.path(), old, new);
    let (code, text, errors) = compare(1, 2);
    assert_eq!(code, Some(1), "{text}{errors}");
    assert!(text.starts_with("first difference after command 77777: Transfer"), "{text}");
    let lines: Vec<_> = text.lines().collect();
    assert!(
        lines.len() == 3 && lines[1].starts_with("old  ...") && lines[2].starts_with("new  ..."),
        "{text}"
    );
    let begun = Instant::now();
    let (code, text, errors) = compare(1, 1);
    let compared = begun.elapsed();
    assert_eq!(
        (code, &*text),
        (Some(0), &*format!("same state and events after all {count} commands\n")),
        "{errors}"
    );
    if std::env::var_os("STRANDLINE_YEARS_COMMANDS").is_some() {
        println!("all states of {count} commands compared in {compared:?}");
    }
}

#[test]
fn compare_begins_with_the_snapshot_of_a_trimmed_session() {
    let root = tempfile::tempdir().unwrap();
    let directory = Directory::open(root.path()).unwrap();
    let settings = |snapshot_every| {
        let config = || Config { segment_bytes: 1 << 20, ..Config::default() };
        SessionSettings { input: config(), events: config(), snapshot_every, ..SessionSettings::default() }
    };
    let session = Session::<Engine1>::create_new(&directory, b"1000", settings(Some(1_000))).unwrap();
    submit(&session, 1..=155_000);
    wait_for_snapshots(&session, 1_000, 155_000);
    session.trim(Seq::new(u64::MAX)).unwrap();
    session.close().unwrap();
    drop(session);
    let (session, _) = Session::<Engine1>::open(&directory, settings(None)).unwrap();
    submit(&session, 155_001..=156_000);
    session.close().unwrap();
    let (code, text, errors) = compare(root.path(), 1, 2);
    assert_eq!(code, Some(1), "{text}{errors}");
    assert!(text.starts_with("first difference after command 155554: "), "{text}");
    assert_eq!(compare(root.path(), 2, 2).0, Some(0));
}
