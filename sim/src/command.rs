//! The command line of the simulator.

mod progress;

use std::io::{self, Write};
use std::ops::RangeInclusive;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use progress::Progress;

use crate::bus::{BusScenario, explore_bus};
use crate::cluster::{ClusterScenario, ClusterStatistics, run_cluster};
use crate::decisions::explore_decisions;
use crate::erasure::explore_erasure;
use crate::followers::{Reach, run_followers};
#[cfg(feature = "network")]
use crate::network::store::{StoreStatistics, run_store};
#[cfg(feature = "network")]
use crate::network::{BrokenNetwork, NetworkScenario, NetworkStatistics, run_network};
use crate::operator::{OperatorScenario, explore_operator};
use crate::session::{SessionScenario, explore_session};
use crate::{
    BrokenPromise, Options, Script, Settings, Statistics, Trace, Violation, exhaust, explore, shrink,
    small_scopes,
};

/// Crash a journal at every call to the disk and at every written byte, and check what it recovers.
///
/// Prints the seed, every parameter that the seed decides, and a trace. The last line on stdout is `trace`
/// and the SHA-256 of the trace. The same seed gives the same trace. The exit code is 1 if a check fails.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct Flags {
    /// Seed of the run
    #[arg(long, conflicts_with_all = ["seeds", "commit"])]
    pub seed: Option<u64>,
    /// Range of seeds, including A and excluding B
    #[arg(long, value_parser = parse_range, conflicts_with = "commit", value_name = "A..B")]
    pub seeds: Option<(u64, u64)>,
    /// Commit hash whose first 16 hexadecimal digits are the seed
    #[arg(long, value_parser = parse_commit, value_name = "HASH")]
    pub commit: Option<u64>,
    /// Number of operations in the script, instead of the number that the seed decides
    #[arg(long, value_parser = parse_steps)]
    pub steps: Option<usize>,
    /// Use a shorter script, and crash only at disk calls and at the first, middle and last byte of writes
    #[arg(long)]
    pub smoke: bool,
    /// Script to run instead of the one that the seed decides, in the form that a violation prints
    #[arg(long, conflicts_with_all = ["seeds", "steps"])]
    pub script: Option<Script>,
    /// Run every sequence of up to LENGTH operations and crash it at every step. Uses the settings of the
    /// given seed, or of one seed for each framing, version and sync policy
    #[arg(long, conflicts_with_all = ["seeds", "steps", "script", "smoke", "canary"], value_name = "LENGTH")]
    pub exhaustive: Option<usize>,
    /// Run on a disk whose syncs do nothing, so that the run must find a violation
    #[arg(long)]
    pub canary: bool,
    /// Simulate the event bus with its subscribers instead of a single journal
    #[arg(long, conflicts_with_all = ["steps", "script", "exhaustive", "canary", "session"])]
    pub bus: bool,
    /// Simulate a session, whose engine resumes after every crash, instead of a single journal
    #[arg(long, conflicts_with_all = ["steps", "script", "exhaustive", "canary"])]
    pub session: bool,
    /// Simulate a session on several machines with a shared log instead of a single journal
    #[arg(long, conflicts_with_all = ["steps", "script", "exhaustive", "canary", "session", "bus"])]
    pub cluster: bool,
    /// Simulate the event bus and its clients on a simulated network instead of a single journal
    #[cfg(feature = "network")]
    #[arg(long, conflicts_with_all = ["steps", "script", "exhaustive", "canary", "session", "bus", "cluster"])]
    pub network: bool,
    /// Report a violation without searching for a shorter script
    #[arg(long)]
    pub no_shrink: bool,
}

/// Runs the simulation that the flags describe. Writes the trace, the counts of each seed and the first
/// violation to stdout. Writes the progress and the total counts to stderr. Returns success if every check
/// holds.
pub fn run(flags: &Flags) -> ExitCode {
    run_reported(flags, run_workload)
}

/// The flags of further workloads.
#[derive(Clone, Debug, Default, clap::Args)]
#[command(about = None, long_about = None)]
pub struct Workloads {
    /// Play the operator of a journal, a bus or a session: backups, restores, salvages, limits and accidents
    #[arg(long, conflicts_with_all = ["steps", "script", "exhaustive", "canary", "session", "bus", "cluster"])]
    #[cfg_attr(feature = "network", arg(conflicts_with = "network"))]
    operator: bool,
    /// Simulate callers that decide on events and on folded states, together with a plain appender
    #[arg(long, conflicts_with_all = ["steps", "script", "exhaustive", "canary", "session", "bus", "cluster", "operator"])]
    #[cfg_attr(feature = "network", arg(conflicts_with = "network"))]
    decisions: bool,
    /// Simulate named followers with several instances, and their operator
    #[arg(long, conflicts_with_all = ["steps", "script", "exhaustive", "canary", "session", "bus", "cluster", "operator", "decisions"])]
    #[cfg_attr(feature = "network", arg(conflicts_with_all = ["network", "store"]))]
    followers: bool,
    /// Erase payloads in a journal or a bus, and update its backup
    #[arg(long, conflicts_with_all = ["steps", "script", "exhaustive", "canary", "session", "bus", "cluster", "operator", "decisions", "followers"])]
    #[cfg_attr(feature = "network", arg(conflicts_with_all = ["network", "store"]))]
    erasure: bool,
    /// Simulate the clients of a store on a server or a cluster, on a simulated network
    #[cfg(feature = "network")]
    #[arg(long, conflicts_with_all = ["steps", "script", "exhaustive", "canary", "session", "bus", "cluster", "network", "operator", "decisions"])]
    store: bool,
}

impl Workloads {
    /// Runs the chosen workload like [`run`], or else the one that `flags` choose.
    pub fn run(&self, flags: &Flags) -> ExitCode {
        #[cfg(feature = "network")]
        if self.store {
            return run_reported(flags, |flags, trace| {
                run_all(flags, ("--store", BrokenNetwork::check), StoreStatistics::add, |seed| {
                    run_store(seed, flags.smoke, trace)
                })
            });
        }
        if self.decisions {
            return run_reported(flags, |flags, trace| {
                run_all(flags, ("--decisions", BrokenPromise::check), Statistics::add, |seed| {
                    explore_decisions((seed, flags.smoke), flags.options(), trace)
                })
            });
        }
        if self.followers {
            return run_reported(flags, |flags, trace| {
                run_all(flags, ("--followers", BrokenPromise::check), Reach::add, |seed| {
                    run_followers(seed, flags.smoke, trace)
                })
            });
        }
        if self.erasure {
            return run_reported(flags, |flags, trace| {
                run_all(flags, ("--erasure", BrokenPromise::check), Statistics::add, |seed| {
                    explore_erasure(seed, flags.options(), trace)
                })
            });
        }
        if !self.operator {
            return run(flags);
        }
        run_reported(flags, |flags, trace| {
            run_all(flags, ("--operator", BrokenPromise::check), Statistics::add, |seed| {
                explore_operator(&OperatorScenario::from_seed(seed, flags.smoke), flags.options(), trace)
            })
        })
    }
}

fn run_reported(flags: &Flags, workload: fn(&Flags, &mut Trace) -> (String, bool)) -> ExitCode {
    // The explorer catches panics of the code under test and reports them as violations. The default panic
    // hook would also print each panic.
    let hook = std::panic::take_hook();
    std::panic::set_hook(Box::new(|_| {}));
    let started = Instant::now();
    let mut trace = if flags.shows_trace() { Trace::shown(io::stdout()) } else { Trace::silent() };
    let (total, holds) = workload(flags, &mut trace);
    eprintln!("{}", table_row(&total, holds, started.elapsed()));
    say(&format!("trace {}", trace.hash()));
    std::panic::set_hook(hook);
    if holds { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Runs the workload that the flags select, and reports the first violation. Returns the counts, and whether
/// every check holds.
fn run_workload(flags: &Flags, trace: &mut Trace) -> (String, bool) {
    #[cfg(feature = "network")]
    if flags.network {
        let report = ("--network", BrokenNetwork::check as fn(&BrokenNetwork) -> &str);
        return run_all(flags, report, NetworkStatistics::add, |seed| {
            run_network(&NetworkScenario::from_seed(seed, flags.smoke), trace)
        });
    }
    if flags.cluster {
        let report = ("--cluster", BrokenPromise::check as fn(&BrokenPromise) -> &str);
        return run_all(flags, report, ClusterStatistics::add, |seed| {
            run_cluster(&ClusterScenario::from_seed(seed, flags.smoke), trace)
        });
    }
    let mut total = Statistics::default();
    let outcome = match flags.exhaustive {
        Some(length) => run_scopes(flags, length, trace, &mut total),
        None => run_seeds(flags, trace, &mut total),
    };
    match &outcome {
        Ok(()) => {}
        Err(Failure::Journal(violation)) => report(flags, violation),
        Err(Failure::Promise { workload, seed, broken }) => {
            report_invariant(flags, workload, *seed, broken.check(), broken);
        }
    }
    (total.to_string(), outcome.is_ok())
}

/// Returns the summary of a run as a row of the tables in `tests/deep/README.md`.
fn table_row(total: &str, holds: bool, elapsed: Duration) -> String {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let result = if holds { "no violation" } else { "a violation" };
    let (arguments, total) = (arguments.join(" "), group_digits(total));
    format!("| `{arguments}` | {total}; {result}; {:.1} s |", elapsed.as_secs_f64())
}

/// Separates the thousands of all numbers in a text.
fn group_digits(text: &str) -> String {
    let mut grouped = String::new();
    for (at, char) in text.char_indices() {
        let rest = text.get(at..).unwrap_or_default();
        let digits = rest.chars().take_while(char::is_ascii_digit).count();
        if digits > 0 && digits % 3 == 0 && grouped.ends_with(|before: char| before.is_ascii_digit()) {
            grouped.push(',');
        }
        grouped.push(char);
    }
    grouped
}

impl Flags {
    /// Returns the seed if the flags name a single one.
    fn single(&self) -> Option<u64> {
        self.seed.or(self.commit)
    }

    /// Returns the range of seeds to run.
    fn seed_range(&self) -> RangeInclusive<u64> {
        match self.seeds {
            Some((from, to)) => from..=to - 1,
            None => self.single().unwrap_or(0)..=self.single().unwrap_or(0),
        }
    }

    fn shows_trace(&self) -> bool {
        self.seeds.is_none() && self.exhaustive.is_none()
    }

    fn options(&self) -> Options {
        let options = if self.smoke { Options::smoke() } else { Options::default() };
        Options { canary: self.canary, ..options }
    }
}

fn run_seeds(flags: &Flags, trace: &mut Trace, total: &mut Statistics) -> Result<(), Failure> {
    let (from, last) = flags.seed_range().into_inner();
    let progress = Progress::new("seeds", last - from + 1, flags.seeds.is_some());
    for seed in from..=last {
        let statistics = run_seed(flags, seed, trace)?;
        total.add(&statistics);
        if flags.seeds.is_some() {
            progress.aside(|| say(&format!("seed {seed}: {statistics}")));
        }
        progress.set(seed - from + 1);
    }
    Ok(())
}

/// The first violation of a run.
enum Failure {
    Journal(Box<Violation>),
    Promise {
        /// The flag that selects the workload.
        workload: &'static str,
        seed: u64,
        broken: Box<BrokenPromise>,
    },
}

impl From<Box<Violation>> for Failure {
    fn from(violation: Box<Violation>) -> Self {
        Self::Journal(violation)
    }
}

/// Explores the run of one seed.
fn run_seed(flags: &Flags, seed: u64, trace: &mut Trace) -> Result<Statistics, Failure> {
    if flags.bus {
        let scenario = BusScenario::from_seed(seed, flags.smoke);
        return trace_scenario(("--bus", seed), &scenario, trace, || explore_bus(&scenario, flags.options()));
    }
    if flags.session {
        let scenario = SessionScenario::from_seed(seed, flags.smoke);
        return trace_scenario(("--session", seed), &scenario, trace, || {
            explore_session(&scenario, flags.options())
        });
    }
    let mut settings = Settings::from_seed(seed, flags.smoke);
    settings.operations = flags.steps.unwrap_or(settings.operations);
    let script = flags.script.clone().unwrap_or_else(|| Script::generate(&settings));
    if flags.seeds.is_none() {
        say(&format!("{settings}\nscript            {script}"));
    }
    trace.line(&format!("seed {seed}"));
    Ok(explore(&settings, &script, flags.options(), trace)?)
}

/// Traces the scenario of one seed, and explores it.
fn trace_scenario(
    (workload, seed): (&'static str, u64),
    scenario: &impl std::fmt::Display,
    trace: &mut Trace,
    explore: impl FnOnce() -> Result<Statistics, BrokenPromise>,
) -> Result<Statistics, Failure> {
    trace.line(&scenario.to_string());
    let statistics =
        explore().map_err(|broken| Failure::Promise { workload, seed, broken: Box::new(broken) })?;
    trace.line(&statistics.to_string());
    Ok(statistics)
}

/// Runs the seeds of the flags, up to the first violation. Returns the total, and whether every check holds.
fn run_all<T: std::fmt::Display + Default, X: std::fmt::Display>(
    flags: &Flags,
    (workload, check): (&str, fn(&X) -> &str),
    add: fn(&mut T, &T),
    mut run: impl FnMut(u64) -> Result<T, X>,
) -> (String, bool) {
    let (first, last) = flags.seed_range().into_inner();
    let progress = Progress::new("seeds", last - first + 1, flags.seeds.is_some());
    let mut total = T::default();
    for seed in first..=last {
        match run(seed) {
            Ok(statistics) => {
                add(&mut total, &statistics);
                if flags.seeds.is_some() {
                    progress.aside(|| say(&format!("seed {seed}: {statistics}")));
                }
            }
            Err(broken) => {
                report_invariant(flags, workload, seed, check(&broken), &broken);
                return (total.to_string(), false);
            }
        }
        progress.set(seed - first + 1);
    }
    (total.to_string(), true)
}

/// Prints an invariant that failed, and a command that repeats the run.
fn report_invariant(flags: &Flags, workload: &str, seed: u64, check: &str, broken: &dyn std::fmt::Display) {
    let smoke = if flags.smoke { " --smoke" } else { "" };
    let replay = format!("cargo run --profile sim -p strandline-sim -- {workload} --seed {seed}{smoke}");
    say(&format!("violation of {check}\n{broken}\n  replay: {replay}"));
}

/// Explores every sequence of up to `length` operations.
fn run_scopes(
    flags: &Flags,
    length: usize,
    trace: &mut Trace,
    total: &mut Statistics,
) -> Result<(), Failure> {
    let scopes = match flags.single() {
        Some(seed) => vec![Settings::from_seed(seed, true)],
        None => small_scopes(),
    };
    for settings in scopes {
        let progress = Progress::new("sequences", 0, true);
        let statistics = exhaust(&settings, length, &mut |done, all| {
            progress.set_length(all);
            progress.set(done);
        })?;
        progress.clear();
        let Settings { seed, framing, version, sync, .. } = settings;
        let line = format!("seed {seed}, {}, version {version}, {sync:?}: {statistics}", framing.label());
        trace.line(&line);
        say(&line);
        total.add(&statistics);
    }
    Ok(())
}

/// Prints a violation, and then the shortest script found that reproduces it.
fn report(flags: &Flags, violation: &Violation) {
    let canary = if flags.canary { " --canary" } else { "" };
    if flags.no_shrink {
        return say(&format!("{violation}{canary}"));
    }
    say(&format!("{violation}{canary}\nsearching for a shorter script"));
    say(&format!("{}{canary}", shrink(violation.clone(), flags.options())));
}

/// Prints a line. Ignores errors, because the reader of stdout may have closed it.
fn say(line: &str) {
    let _ = writeln!(io::stdout(), "{line}");
}

fn parse_range(text: &str) -> Result<(u64, u64), String> {
    let parsed = text.split_once("..").and_then(|(from, to)| Some((from.parse().ok()?, to.parse().ok()?)));
    match parsed {
        Some((from, to)) if from < to => Ok((from, to)),
        _ => Err("expected A..B with A below B".to_owned()),
    }
}

/// The maximum number of operations in a script, which is far above any useful number.
const STEPS_MAX: usize = 1_000_000;

fn parse_steps(text: &str) -> Result<usize, String> {
    let steps = text.parse().ok().filter(|steps| *steps <= STEPS_MAX);
    steps.ok_or_else(|| format!("expected a number up to {STEPS_MAX}"))
}

fn parse_commit(text: &str) -> Result<u64, String> {
    let digits = text.get(..16).unwrap_or(text);
    u64::from_str_radix(digits, 16).map_err(|_| "expected a commit hash of hexadecimal digits".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_seed_of_a_commit_is_its_first_16_digits() {
        assert_eq!(parse_commit("00000000000000ffdeadbeef"), Ok(255));
        assert_eq!(parse_commit("e2a8099"), Ok(0x0e2a_8099));
        assert!(parse_commit("main").is_err());
    }

    #[test]
    fn a_number_of_steps_above_the_limit_is_refused() {
        assert_eq!(parse_steps("1000000"), Ok(1_000_000));
        for bad in ["1000001", "18446744073709551616", "-1", ""] {
            assert!(parse_steps(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn a_row_separates_thousands_with_commas() {
        let total = "37330 steps, 1234567 crashes, 999 states (1000 repeated)";
        assert_eq!(group_digits(total), "37,330 steps, 1,234,567 crashes, 999 states (1,000 repeated)");
    }

    #[test]
    fn an_empty_range_is_refused() {
        assert_eq!(parse_range("0..300"), Ok((0, 300)));
        for bad in ["3..3", "4..3", "3", "..", "a..b"] {
            assert!(parse_range(bad).is_err(), "{bad}");
        }
    }
}
