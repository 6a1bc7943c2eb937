//! Runs the contenders of a row in shuffled rounds.

use std::path::Path;
use std::sync::Barrier;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};

const ROUNDS_MIN: usize = 9;
const ROUNDS_MAX: usize = 45;
/// The time that a contender runs in a round.
pub const RUN: Duration = Duration::from_millis(600);
/// The part of it that is not counted. It fills caches, and lets the log of SQLite reach its final size.
pub const WARM_UP: Duration = Duration::from_millis(150);

/// The result of one contender in one round.
#[derive(Clone, Copy)]
pub struct Sample {
    pub rate: f64,
    pub p99: Option<Duration>,
}

impl Sample {
    /// Takes the times of all calls that ended between [`WARM_UP`] and [`RUN`].
    pub fn of_calls(times: Vec<Duration>) -> Self {
        Self::new(times.len() as f64, RUN - WARM_UP, times)
    }

    pub fn new(amount: f64, elapsed: Duration, mut times: Vec<Duration>) -> Self {
        times.sort();
        Self { rate: amount / elapsed.as_secs_f64(), p99: times.get(times.len() * 99 / 100).copied() }
    }
}

/// Measures one round in an empty directory.
type Measure = Box<dyn Fn(&Path) -> Result<Sample>>;

/// A workload. Its first contender is Strandline.
pub struct Row {
    pub name: String,
    pub unit: &'static str,
    pub contenders: Vec<(&'static str, Measure)>,
}

impl Row {
    pub fn new(name: impl Into<String>, unit: &'static str) -> Self {
        Self { name: name.into(), unit, contenders: Vec::new() }
    }

    pub fn with(mut self, name: &'static str, measure: impl Fn(&Path) -> Result<Sample> + 'static) -> Self {
        self.contenders.push((name, Box::new(measure)));
        self
    }

    /// Returns the samples of each contender, in the order of the rounds. Adds rounds until they are `enough`.
    pub fn run(&self, enough: impl Fn(&[Vec<Sample>]) -> bool) -> Result<Vec<Vec<Sample>>> {
        let mut samples = vec![Vec::new(); self.contenders.len()];
        let (mut order, mut random): (Vec<_>, _) =
            ((0..samples.len()).collect(), fastrand::Rng::with_seed(1));
        for round in 1..=ROUNDS_MAX {
            random.shuffle(&mut order);
            for &at in &order {
                let ((name, measure), directory) = (&self.contenders[at], tempfile::tempdir_in(".")?);
                samples[at]
                    .push(measure(directory.path()).with_context(|| format!("{}: {name}", self.name))?);
                // The next contender must not pay for this deletion.
                directory.close()?;
                std::fs::File::open(".")?.sync_all()?;
            }
            // Only an odd number of rounds has a middle one.
            if round >= ROUNDS_MIN && round % 2 == 1 && enough(&samples) {
                break;
            }
        }
        Ok(samples)
    }
}

/// Runs threads for the time [`RUN`]. `writer` returns the function that a thread calls again and again.
pub fn in_threads<A: FnMut() -> Result<()>>(
    count: u64,
    writer: impl Fn(u64) -> Result<A> + Sync,
) -> Result<Sample> {
    let ready = Barrier::new(usize::try_from(count)?);
    let run = |number: u64| -> Result<Vec<Duration>> {
        let call = writer(number);
        ready.wait();
        let (mut call, start, mut before, mut times) = (call?, Instant::now(), Duration::ZERO, Vec::new());
        while before < RUN {
            call()?;
            let after = start.elapsed();
            times.extend((WARM_UP..RUN).contains(&after).then(|| after - before));
            before = after;
        }
        Ok(times)
    };
    let times = std::thread::scope(|scope| {
        let threads: Vec<_> = (0..count).map(|number| scope.spawn(move || run(number))).collect();
        threads.into_iter().map(|thread| thread.join().expect("no writer panics")).collect::<Result<Vec<_>>>()
    })?;
    Ok(Sample::of_calls(times.concat()))
}
