//! Compares the journal with the limits of the disk, and the event bus with a plain journal.
//!
//! Each workload runs in five rounds. Each round also measures a raw limit: the rate of simpler work, such as
//! plain writes and syncs. So both rates are measured under the same conditions. The ratio of the two rates
//! is the result that matters, because absolute numbers depend on the machine and its other load. The table
//! shows medians.
//!
//! Run it with `cargo bench -p strandline`. Add `-- --quick` for smaller sizes, or `-- B2` for one workload.

mod bus;
mod events;
mod raw;
mod sessions;
mod workloads;

use std::fmt;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use tempfile::TempDir;
use workloads::Sizes;

const ROUNDS: usize = 5;

/// A workload. Its function measures the rate of the workload and of its raw limit, both in `unit`.
struct Workload {
    name: &'static str,
    unit: &'static str,
    aim: Aim,
    run: fn(&Path, &Sizes) -> Figures,
}

/// The minimum that a workload should reach.
enum Aim {
    /// The ratio to the raw limit of the same round.
    Ratio(f64),
    /// A rate in the workload's unit.
    Figure(f64),
}

/// The rates of one round.
struct Figures {
    ours: f64,
    raw: f64,
}

const WORKLOADS: &[Workload] = &[
    Workload {
        name: "W5 opens of a 10 MiB journal; raw: read()",
        unit: "opens/s",
        aim: Aim::Figure(100.0),
        run: workloads::open_small,
    },
    Workload {
        name: "W6 sequential read-back, verified; raw: read()",
        unit: "MB/s",
        aim: Aim::Figure(2_800.0),
        run: workloads::read_back,
    },
    Workload {
        name: "B1 open 50 MiB of events after a clean close, all verified and indexed; raw: read()",
        unit: "MB/s",
        aim: Aim::Figure(1_500.0),
        run: events::open_after_close,
    },
    Workload {
        name: "B1 the same after a crash",
        unit: "MB/s",
        aim: Aim::Figure(1_500.0),
        run: events::open_after_crash,
    },
    Workload {
        name: "B2 next event of a frequent source among 250,000; raw: pread of one event",
        unit: "seeks/s",
        aim: SEEK,
        run: |root, sizes| events::seeks(root, sizes, events::FREQUENT),
    },
    Workload {
        name: "B2 the same for a rare source",
        unit: "seeks/s",
        aim: SEEK,
        run: |root, sizes| events::seeks(root, sizes, events::RARE),
    },
    Workload {
        name: "B2 the same for a source that never occurs",
        unit: "seeks/s",
        aim: SEEK,
        run: |root, sizes| events::seeks(root, sizes, events::ABSENT),
    },
    Workload {
        name: "B3 a subscriber to a frequent source connects, up to its first read; raw: pread of one event",
        unit: "replays/s",
        aim: SEEK,
        run: |root, sizes| events::replays(root, sizes, events::FREQUENT),
    },
    Workload {
        name: "B3 the same for a rare source",
        unit: "replays/s",
        aim: SEEK,
        run: |root, sizes| events::replays(root, sizes, events::RARE),
    },
    Workload {
        name: "B3 the same for a source that never occurs",
        unit: "replays/s",
        aim: SEEK,
        run: |root, sizes| events::replays(root, sizes, events::ABSENT),
    },
    Workload {
        name: "B4 one publisher, each event durable; raw: appends to a plain journal",
        unit: "events/s",
        aim: Aim::Ratio(0.95),
        run: bus::publish,
    },
    Workload {
        name: "B4 the same while a live durable subscriber acknowledges",
        unit: "events/s",
        aim: Aim::Ratio(0.8),
        run: bus::publish_to_subscriber,
    },
    Workload {
        name: "B5 1,000 events, then one sync, delivered live; raw: the same in a plain journal",
        unit: "events/s",
        aim: Aim::Ratio(0.8),
        run: bus::deliver_live,
    },
    Workload {
        name: "B6 replay of every event, verified; raw: read()",
        unit: "events/s",
        aim: Aim::Figure(5_000_000.0),
        run: bus::deliver_replay,
    },
    Workload {
        name: "B7 100 new durable subscriptions and the state of 1,000, over 200,000 sources; raw: one source",
        unit: "rounds/s",
        aim: Aim::Ratio(0.8),
        run: bus::many_sources,
    },
    Workload {
        name: "S1 a session, 4 producers with 64 commands in flight each; raw: 16 threads on a plain journal",
        unit: "answers/s",
        aim: Aim::Ratio(0.5),
        run: sessions::answers,
    },
    Workload {
        name: "S2 replay check, every event compared and digested; raw: read()",
        unit: "MB/s",
        aim: Aim::Figure(900.0),
        run: sessions::checked,
    },
    Workload {
        name: "S3 the slowest answer while snapshots of 300 MiB are made; raw: without snapshots",
        unit: "a minute / its time",
        aim: Aim::Ratio(0.33),
        run: sessions::beside_snapshots,
    },
];

/// The goal of B2 and B3: at most 20 microseconds for each search or replay.
const SEEK: Aim = Aim::Figure(50_000.0);

fn main() -> ExitCode {
    let quick = std::env::args().any(|argument| argument == "--quick");
    let only = std::env::args().nth(1).filter(|argument| argument.starts_with(['B', 'S', 'W']));
    let sizes = if quick { Sizes::QUICK } else { Sizes::FULL };
    let root = match scratch() {
        Ok(root) => root,
        Err(error) => {
            eprintln!("the scratch directory could not be created: {error}");
            return ExitCode::FAILURE;
        }
    };
    println!("| workload | unit | ours | raw | ratio | aim |");
    println!("|---|---|---|---|---|---|");
    for workload in WORKLOADS {
        if only.as_ref().is_some_and(|only| !workload.name.starts_with(only.as_str())) {
            continue;
        }
        let rounds: Vec<_> = (0..ROUNDS).map(|_| (workload.run)(root.path(), &sizes)).collect();
        let ours = median(rounds.iter().map(|round| round.ours));
        let raw = median(rounds.iter().map(|round| round.raw));
        let ratio = median(rounds.iter().map(|round| round.ours / round.raw));
        let Workload { name, unit, aim, .. } = workload;
        println!("| {name} | {unit} | {ours:.0} | {raw:.0} | {ratio:.2} | {aim} |");
    }
    ExitCode::SUCCESS
}

impl fmt::Display for Aim {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ratio(ratio) => write!(f, "ratio {ratio:.2}"),
            Self::Figure(figure) => write!(f, "{figure:.0}"),
        }
    }
}

/// Creates a temporary directory next to the executable. The system's temporary directory may be in memory,
/// where a sync costs nothing.
fn scratch() -> std::io::Result<TempDir> {
    let parent = std::env::current_exe()?.parent().map_or_else(|| PathBuf::from("."), Path::to_path_buf);
    tempfile::Builder::new().prefix("strandline-limits-").tempdir_in(parent)
}

fn median(figures: impl Iterator<Item = f64>) -> f64 {
    let mut figures: Vec<_> = figures.collect();
    figures.sort_by(f64::total_cmp);
    figures.get(figures.len() / 2).copied().unwrap_or(f64::NAN)
}
