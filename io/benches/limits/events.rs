//! Workloads of a journal of events with the settings of a bus: opening it, and finding events by its index.

use std::error::Error;
use std::fs::{self, File};
use std::hint::black_box;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use strandline::core::base::Monotonic;
use strandline::core::bus::{BusConfig, Delivery, Restore, SubscribeRequest};
use strandline::core::storage::Filter;
use strandline::maintenance::{Inspection, View};
use strandline::{
    Config, Directory, EventDraft, EventFraming, Journal, JournalName, ScanOptions, Seq, Timestamp, Verify,
    inspect,
};

use crate::workloads::{NAME, Sizes, done, megabytes, per_second};
use crate::{Figures, raw};

/// The source of about every eighth event.
pub(crate) const FREQUENT: &str = "compositor-3";
/// The source of every 25,000th event.
pub(crate) const RARE: &str = "battery-low0";
/// A source that no event has.
pub(crate) const ABSENT: &str = "battery-low9";

pub(crate) const EVENTS: usize = 250_000;
/// The length of a frame in bytes: a header of 34, a type of 13, a source of 12, and the payload.
const EVENT_BYTES: usize = 200;
const PAYLOAD: [u8; EVENT_BYTES - 34 - 13 - 12] = [0x5a; EVENT_BYTES - 34 - 13 - 12];
const SOURCES: [&str; 8] = [
    "compositor-0",
    "compositor-1",
    "compositor-2",
    FREQUENT,
    "compositor-4",
    "compositor-5",
    "compositor-6",
    "compositor-7",
];
const TYPES: [&str; 4] = ["window.opened", "window.closed", "window.raised", "window.hidden"];
const COMMIT: usize = 100;
const OPENS: usize = 5;

pub(crate) fn open_after_close(root: &Path, _: &Sizes) -> Figures {
    let (closed, _) = prepared(root);
    opens(&closed, |path| path.to_path_buf())
}

/// Opens a copy that was made while the writer was running. The copy has no closing mark, and ends with
/// zeros.
pub(crate) fn open_after_crash(root: &Path, _: &Sizes) -> Figures {
    let (_, crashed) = prepared(root);
    let again = root.join("events-again");
    let figures = opens(&crashed, |path| {
        done(copy(path, &again));
        again.clone()
    });
    done(fs::remove_dir_all(again));
    figures
}

fn opens(path: &Path, mut ready: impl FnMut(&Path) -> PathBuf) -> Figures {
    let (mut raw, mut ours, mut read) = (Duration::ZERO, Duration::ZERO, 0);
    for _ in 0..OPENS {
        let path = ready(path);
        let (bytes, elapsed) = done(raw::read_files(&path));
        (raw, read) = (raw + elapsed, read + bytes);
        let start = Instant::now();
        let journal = done(open(&path, Config { verify: Verify::All, ..event_config() }));
        ours += start.elapsed();
        assert_eq!(journal.next_seq(), Seq::new(EVENTS as u64 + 1), "the journal contains every event");
        done(journal.close());
    }
    let megabytes = megabytes(read);
    Figures { ours: per_second(megabytes, ours), raw: per_second(megabytes, raw) }
}

pub(crate) fn seeks(root: &Path, sizes: &Sizes, source: &str) -> Figures {
    let (view, raw) = indexed(root, sizes);
    let filter = Filter::all().source(source);
    let start = Instant::now();
    for n in 0..sizes.seeks {
        black_box(view.first_match(black_box(&filter), place(n), view.durable_end()));
    }
    Figures { ours: per_second(sizes.seeks, start.elapsed()), raw }
}

/// Measures the work of a bus for a subscriber that reconnects, up to its first read. The bus counts the
/// missed events, and finds the first and the last of them.
pub(crate) fn replays(root: &Path, sizes: &Sizes, source: &str) -> Figures {
    let (view, raw) = indexed(root, sizes);
    let (now, wall) = (Monotonic::from_millis(0), Timestamp::from_millis(0));
    let config = BusConfig { replay_events_max: u64::MAX, ..BusConfig::default() };
    let mut bus = Restore::new().start(config, now, wall, &view);
    let filter = Filter::all().source(source);
    let start = Instant::now();
    for n in 0..sizes.seeks {
        let request = SubscribeRequest {
            last_sequence: Some(place(n)),
            filter: filter.clone(),
            ..SubscribeRequest::default()
        };
        let connection = done(bus.subscribe(wall, request, &view));
        let delivery = bus.poll_delivery(connection, &view);
        assert!(
            matches!(delivery, Delivery::Read(_) | Delivery::CaughtUp),
            "the subscriber must not get a gap"
        );
        bus.disconnect(now, wall, connection);
    }
    Figures { ours: per_second(sizes.seeks, start.elapsed()), raw }
}

/// Returns the event at which search number `n` starts. The starting points are spread over the whole
/// journal.
fn place(n: usize) -> Seq {
    Seq::new((n * 7_919 % EVENTS) as u64 + 1)
}

/// Returns the view of the prepared journal, and the rate at which single events can be read from its file.
fn indexed(root: &Path, sizes: &Sizes) -> (View<EventFraming>, f64) {
    let (closed, _) = prepared(root);
    let name = done(JournalName::parse(NAME));
    let options = ScanOptions { index_events: Some(strandline::random_seed()), ..ScanOptions::default() };
    let Inspection { view, .. } = done(inspect::<EventFraming>(&closed, &name, options));
    let segment = done(segments(&closed)).swap_remove(0);
    let raw = done(raw::small_reads(&segment, sizes.seeks, EVENT_BYTES));
    (view, per_second(sizes.seeks, raw))
}

/// Returns event number `n`.
pub(crate) fn event(n: usize) -> EventDraft<'static> {
    let source = if n % 25_000 == 12_500 { RARE } else { SOURCES[n % SOURCES.len()] };
    let event_type = TYPES[n / SOURCES.len() % TYPES.len()];
    EventDraft::new(event_type, source, &PAYLOAD)
}

/// Returns the settings that a bus uses for its journal of events.
pub(crate) fn event_config() -> Config {
    Config { segment_bytes: 1 << 20, preallocate_bytes: 1 << 20, index_events: true, ..Config::default() }
}

pub(crate) fn open(path: &Path, config: Config) -> Result<Journal<EventFraming>, Box<dyn Error>> {
    Ok(Journal::open_with(&Directory::open(path)?, NAME, config)?.0)
}

/// Returns the paths of a closed journal and of a copy as a crash would leave it. Both are created only once.
fn prepared(root: &Path) -> (PathBuf, PathBuf) {
    let (closed, crashed) = (root.join("events"), root.join("events-crashed"));
    if !closed.exists() {
        done(load(&closed, &crashed));
    }
    (closed, crashed)
}

fn load(path: &Path, crashed: &Path) -> Result<(), Box<dyn Error>> {
    const HOUR_MS: u64 = 60 * 60 * 1_000;
    // An idle journal writes a mark. Delay it for an hour, so that the copy ends with the last commit.
    let journal = open(path, Config { idle_mark_ms: HOUR_MS, ..event_config() })?;
    for commit in 0..EVENTS / COMMIT {
        journal.append_all((0..COMMIT).map(|n| event(commit * COMMIT + n)))?;
    }
    copy(path, crashed)?;
    journal.close()?;
    Ok(())
}

/// Copies the journal and syncs it, so that the measured opening does not have to write it to the disk.
fn copy(from: &Path, to: &Path) -> std::io::Result<()> {
    if to.exists() {
        fs::remove_dir_all(to)?;
    }
    fs::create_dir(to)?;
    for file in segments(from)?.into_iter().chain([from.join("bench.manifest")]) {
        let Some(name) = file.file_name() else { continue };
        fs::copy(&file, to.join(name))?;
        File::open(to.join(name))?.sync_all()?;
    }
    Ok(())
}

/// Returns the journal's segments, oldest first.
fn segments(path: &Path) -> std::io::Result<Vec<PathBuf>> {
    let mut names =
        fs::read_dir(path)?.map(|entry| Ok(entry?.path())).collect::<std::io::Result<Vec<_>>>()?;
    names.retain(|name| name.extension().is_some_and(|extension| extension == "seg"));
    names.sort();
    Ok(names)
}
