//! A writer that is killed at random moments loses no acknowledged record.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};
use std::thread;
use std::time::Duration;

use strandline::Verdict;

use super::payload::payload;
use super::writer::{PROGRAM, Records, acknowledgement, exists, numbers, read_offline, reopen};

const THREADS: u64 = 3;
/// The largest number of unacknowledged records of a thread.
const IN_FLIGHT: u64 = 4;
/// The number of kills after which the test starts a new journal.
const ROUNDS_OF_ONE: u64 = 8;

#[derive(Default)]
struct Tally {
    acknowledged: u64,
    recovered: u64,
    /// The number of kills after which some records were not proven to be durable.
    unproven: u64,
    torn_tails: u64,
}

/// The moment of a kill. The pause only varies the step at which the kill finds the writer.
#[derive(Clone, Copy)]
struct Moment {
    acknowledgements: usize,
    pause: Duration,
}

impl Moment {
    /// Chooses a moment. Every fourth kill is aimed at the start of the writer, when it recovers the journal.
    fn choose(process: u64, random: &mut u64) -> Self {
        let (acknowledgements, micros) =
            if process % 4 == 3 { (0, 20_000) } else { (1 + next_random(random) % 200, 2_000) };
        let pause = Duration::from_micros(next_random(random) % micros);
        Self { acknowledgements: usize::try_from(acknowledgements).unwrap(), pause }
    }
}

/// Runs the writer and kills it. Returns the acknowledgements that it printed.
fn run_and_kill(directory: &Path, process: u64, moment: Moment) -> Vec<(u64, String)> {
    let mut child = Command::new(PROGRAM)
        .arg(directory)
        .args([&process.to_string(), "run", &THREADS.to_string()])
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let lines = BufReader::new(child.stdout.take().unwrap()).lines().map(Result::unwrap);
    let mut printed = lines.map(|line| acknowledgement(&line).expect(&line));
    let mut acknowledged: Vec<_> = printed.by_ref().take(moment.acknowledgements).collect();
    assert_eq!(acknowledged.len(), moment.acknowledgements, "the writer ended by itself");
    thread::sleep(moment.pause);
    child.kill().unwrap();
    child.wait().unwrap();
    acknowledged.extend(printed);
    acknowledged
}

/// Checks the records that this process added. All acknowledged records must exist, and there must be no
/// unknown ones. The records of each thread must be in order.
fn check_added(added: &Records, process: u64, acknowledged: &[(u64, String)]) {
    let mut next = BTreeMap::<u64, u64>::new();
    for (seq, found) in added {
        let (of, thread, n) = numbers(found).unwrap_or_else(|| panic!("record {seq} was never submitted"));
        assert_eq!(of, process, "record {seq}");
        let expected = next.entry(thread).or_default();
        assert_eq!(n, *expected, "record {seq} of thread {thread}");
        *expected += 1;
        assert_eq!(*found, payload(process, thread, n), "record {seq} has a wrong payload");
    }
    let mut confirmed = BTreeMap::<u64, u64>::new();
    for (seq, marker) in acknowledged {
        let (_, thread, n) = numbers(marker.as_bytes()).unwrap();
        let found = added.get(seq).unwrap_or_else(|| panic!("the acknowledged record {seq} is lost"));
        assert_eq!(*found, payload(process, thread, n), "the acknowledged record {seq} has a wrong payload");
        let confirmed = confirmed.entry(thread).or_default();
        *confirmed = (*confirmed).max(n + 1);
    }
    for (thread, recovered) in next {
        let confirmed = confirmed.get(&thread).copied().unwrap_or(0);
        assert!(
            recovered <= confirmed + IN_FLIGHT,
            "thread {thread}: {recovered} records, but only {confirmed} acknowledged"
        );
    }
}

fn round(directory: &Path, process: u64, moment: Moment, before: &mut Records, tally: &mut Tally) {
    let acknowledged = run_and_kill(directory, process, moment);
    if !exists(directory) {
        // The writer was killed before it created a segment.
        assert_eq!((acknowledged.len(), before.len()), (0, 0));
        return;
    }
    let (seen, records) = read_offline(directory);
    let (journal, report) = reopen(directory);
    assert!(!matches!(report.verdict, Verdict::Refused(_)), "{:?}", report.verdict);
    assert_eq!((report.end, &report.verdict), (seen.end, &seen.verdict), "verify and open disagree");
    journal.close().unwrap();
    let (clean, again) = read_offline(directory);
    assert_eq!(again, records, "recovery changed a record");
    assert_eq!(
        (&clean.verdict, clean.unproven()),
        (&Verdict::Sound, 0),
        "a closed journal must be sound, and a mark must prove all of its records"
    );
    assert!(records.keys().copied().eq(0..records.len() as u64), "a record is missing");
    let added = records.iter().skip(before.len()).map(|(seq, found)| (*seq, found.clone())).collect();
    assert!(before.iter().eq(records.iter().take(before.len())), "earlier records changed");
    check_added(&added, process, &acknowledged);
    tally.acknowledged += acknowledged.len() as u64;
    tally.recovered += added.len() as u64;
    tally.unproven += u64::from(report.unproven() > 0);
    tally.torn_tails += u64::from(matches!(report.verdict, Verdict::TornTail(_)));
    *before = records;
}

/// Returns the next pseudorandom number.
fn next_random(state: &mut u64) -> u64 {
    *state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
    *state >> 33
}

#[test]
fn a_killed_writer_loses_nothing_acknowledged() {
    let setting =
        |name: &str, default: u64| std::env::var(name).map_or(default, |value| value.parse().unwrap());
    let (rounds, seed) = (setting("STRANDLINE_KILLS", 6), setting("STRANDLINE_KILLS_SEED", 1));
    let (mut tally, mut random) = (Tally::default(), seed);
    let mut root = tempfile::tempdir().unwrap();
    let mut before = Records::new();
    for process in 0..rounds {
        if process % ROUNDS_OF_ONE == 0 {
            root = tempfile::tempdir().unwrap();
            before.clear();
        }
        round(root.path(), process, Moment::choose(process, &mut random), &mut before, &mut tally);
    }
    let Tally { acknowledged, recovered, unproven, torn_tails } = tally;
    println!(
        "{rounds} kills, seed {seed}: {acknowledged} acknowledgements, {recovered} records recovered, \
         {unproven} unproven tails, {torn_tails} torn tails"
    );
    assert!(recovered >= acknowledged);
}
