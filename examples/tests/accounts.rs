//! Kills and interrupts the account service on real files.

#![allow(clippy::unwrap_used, reason = "a failed step fails the test")]

use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader, Lines};
use std::path::Path;
use std::process::{Child, ChildStdout, Command, Stdio};
use std::time::Duration;

use serde_json::Value;
use strandline::{
    Event, EventFraming, EventJournal, JournalName, ReadStep, ReadUpTo, ScanOptions, Seq, Verdict, inspect,
};

fn start(directory: &Path, flags: &[&str]) -> (Child, Lines<BufReader<ChildStdout>>) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_accounts"));
    let mut child = command.arg(directory).args(flags).stdout(Stdio::piped()).spawn().unwrap();
    let lines = BufReader::new(child.stdout.take().unwrap()).lines();
    (child, lines)
}

fn json(line: std::io::Result<String>) -> Value {
    serde_json::from_str(&line.unwrap()).unwrap()
}

/// Returns by how much an event changes the balance of its account.
fn change(event: &Event<'_>) -> i64 {
    let digits = event
        .payload
        .iter()
        .skip_while(|byte| !byte.is_ascii_digit())
        .take_while(|byte| byte.is_ascii_digit());
    let amount = digits.fold(0, |amount, digit| amount * 10 + i64::from(digit - b'0'));
    if event.event_type == "account.debited" { -amount } else { amount }
}

/// Returns the sum of all balances, the last event, and whether the files end with a torn write.
fn audit(directory: &Path) -> (i64, u64, bool) {
    let name = JournalName::parse("event-journal").unwrap();
    let found = inspect::<EventFraming>(directory, &name, ScanOptions::default()).unwrap();
    let (mut reader, mut sum) = (found.reader(Seq::new(1), ReadUpTo::Written), 0);
    while let ReadStep::Records(batch) = reader.next_batch().unwrap() {
        sum += batch.records().map(|event| change(&event)).sum::<i64>();
    }
    (sum, found.report.end.previous().get(), matches!(found.report.verdict, Verdict::TornTail(_)))
}

/// `KILLS=200` makes a longer run. Long memos let kills tear the writes.
#[test]
fn the_sum_survives_kills() {
    let kills: u64 = std::env::var("KILLS").map_or(12, |kills| kills.parse().unwrap());
    let (mut directory, mut torn) = (tempfile::tempdir().unwrap(), 0);
    for kill in 1..=kills {
        let (mut child, mut lines) =
            start(directory.path(), &["--transfers", "100000", "--memo-bytes", "300000"]);
        let first = json(lines.next().unwrap());
        std::thread::sleep(Duration::from_micros(kill * 7_919 % 9_000));
        child.kill().unwrap();
        child.wait().unwrap();
        let stored =
            lines.map(json).chain([first]).map(|line| line["stored"].as_u64().unwrap()).max().unwrap();
        let (sum, last, is_torn) = audit(directory.path());
        assert!(
            sum == 8_000 && last >= stored,
            "kill {kill}: sum {sum}, last event {last}, acknowledged {stored}"
        );
        torn += u64::from(is_torn);
        if kill % 3 == 0 {
            directory = tempfile::tempdir().unwrap();
        }
    }
    println!("{kills} kills, {torn} of them in the middle of a write");
}

#[test]
#[cfg_attr(windows, ignore = "a test cannot send Ctrl-C to one process")]
fn an_interrupt_closes_the_journal_and_the_read_model_has_every_event() {
    let directory = tempfile::tempdir().unwrap();
    let (mut child, mut lines) = start(directory.path(), &["--transfers", "4000000000"]);
    lines.nth(50).unwrap().unwrap();
    assert!(
        Command::new("sh").arg("-c").arg(format!("kill -INT {}", child.id())).status().unwrap().success()
    );
    let summary = json(lines.last().unwrap());
    assert!(child.wait().unwrap().success());
    assert_eq!(summary["sum"], 8_000);

    let (mut child, lines) = start(directory.path(), &["--transfers", "0"]);
    assert_eq!(lines.map(json).collect::<Vec<_>>(), [summary]);
    assert!(child.wait().unwrap().success());
}

#[test]
fn a_shortened_segment_is_reported() {
    let directory = tempfile::tempdir().unwrap();
    let run = || {
        let mut command = Command::new(env!("CARGO_BIN_EXE_accounts"));
        command.arg(directory.path()).args(["--transfers", "40"]).output().unwrap()
    };
    assert!(run().status.success());
    let files = std::fs::read_dir(directory.path()).unwrap().map(|file| file.unwrap().path());
    let segment = files.max_by_key(|file| file.metadata().unwrap().len()).unwrap();
    let bytes = std::fs::read(&segment).unwrap();
    let debit = bytes.windows(7).rposition(|window| window == b"debited").unwrap();
    std::fs::write(&segment, &bytes[..debit]).unwrap();
    let refused = run();
    let log = String::from_utf8(refused.stderr).unwrap();
    assert!(!refused.status.success() && log.contains("were durable"), "{log}");
}

/// Each start repeats all requests of the killed ones.
#[test]
fn retried_requests_on_a_busy_account_are_charged_once_and_overdraw_nothing() {
    let (directory, mut answers) = (tempfile::tempdir().unwrap(), BTreeMap::new());
    for kill in 1..=10 {
        let (mut child, lines) = start(directory.path(), &["--busy", "--job", "j", "--transfers", "1000000"]);
        let goal = answers.len() + 100 + 17 * kill;
        for line in lines.map(json) {
            let stored = line["stored"].as_u64().unwrap();
            let first = *answers.entry(line["request"].as_str().unwrap().to_owned()).or_insert(stored);
            assert_eq!(stored, first, "a retry gets the same answer: {line}");
            if answers.len() == goal {
                child.kill().unwrap();
            }
        }
        assert!(!child.wait().unwrap().success() && answers.len() >= goal);
    }
    let (mut balances, mut credits) = (BTreeMap::<String, i64>::new(), BTreeMap::new());
    for event in EventJournal::open(directory.path()).unwrap().events(..).map(Result::unwrap) {
        let balance = balances.entry(event.source().into()).or_default();
        *balance += change(&event.as_event());
        assert!(*balance >= 0, "{event:?} overdraws its account");
        for request in event.tags() {
            assert_eq!(
                credits.insert(request.to_owned(), event.seq().get()),
                None,
                "{request} is charged twice"
            );
        }
    }
    assert!(answers.iter().all(|(request, stored)| credits.get(request) == Some(stored)));
    assert_eq!(balances.values().sum::<i64>(), 8_000);
    println!("{} transfers, {} of them answered", credits.len(), answers.len());
}
