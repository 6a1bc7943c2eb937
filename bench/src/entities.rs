//! Loads entities and decides on them, next to Tephra and an indexed SQLite table.
//!
//! Each entity has ten events, shuffled over the store. One more entity has 10,000 events. In the rows by tag,
//! each event also names one of 1,000 groups. Tephra has no sources, so it always names an entity by a tag.

pub mod erasure;
pub mod opening;
pub mod small_tasks;
mod stores;

use std::cell::{Cell, OnceCell, RefCell};
use std::fs;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::rc::Rc;
use std::time::Instant;

use anyhow::{Result, ensure};
use tempfile::TempDir;

use crate::rounds::{Row, Sample, in_threads};
use stores::{Kind, Setup, Store};

const EVENTS_EACH: usize = 10;
const GROUPS: u32 = 1_000;
/// The entity with many events.
const LONG: u32 = u32::MAX;
const LONG_EVENTS: usize = 10_000;

const STORES: [(&str, Kind); 3] =
    [("Strandline", Kind::LargeCache), ("Tephra", Kind::Tephra), ("SQLite", Kind::Sqlite)];
/// Only the rows by tag have these too.
const OTHER_SETTINGS: [(&str, Kind); 2] =
    [("Strandline, default cache", Kind::Quick), ("Strandline, no cache of events", Kind::Tail)];
/// The number of rounds of loads that fill the caches of a large store. They are not counted.
const WARM_UP_ROUNDS: usize = 8;

/// An event: its entity, and its group.
type Fact = (u32, u32);
/// Measures one round on the store, which has these events.
type Work = fn(&Filled, &[Fact]) -> Result<Sample>;
/// A store that several rows use. The first of them fills it.
type Shared = Rc<(Setup, OnceCell<Filled>)>;

pub fn rows() -> Vec<Row> {
    let works: [(&str, &str, bool, Work); 7] = [
        ("load", "loads/s", true, load),
        ("load 10,000 events", "loads/s", false, load_long),
        ("load the last event", "loads/s", false, load_last),
        ("load by two tags", "loads/s", false, load_both),
        // These come last, because they add events or empty the caches.
        ("decide, 1 thread", "appends/s", true, |filled, facts| decide(filled, facts, 1)),
        ("decide, 8 threads", "appends/s", true, |filled, facts| decide(filled, facts, 8)),
        ("open and load", "opens/min", true, reopen),
    ];
    let mut rows = Vec::new();
    for (size, events) in [("100k", 100_000), ("10M", 10_000_000)] {
        let facts = Rc::new(std::cell::LazyCell::new(move || facts(events)));
        let with = |row: Row, contender: &'static str, store: &Shared, work: Work| {
            let (store, facts) = (Rc::clone(store), Rc::clone(&facts));
            let warms_up = row.unit == "loads/s" && size == "10M";
            let uncounted = Cell::new(if warms_up { WARM_UP_ROUNDS } else { 0 });
            row.with(contender, move |_| {
                let filled = Filled::once(&store, &facts)?;
                fill_cache(filled.directory.path())?;
                for _ in 0..uncounted.take() {
                    work(filled, &facts)?;
                }
                work(filled, &facts)
            })
        };
        for by_tag in [false, true] {
            let mut contenders = STORES.to_vec();
            if by_tag {
                contenders.extend(OTHER_SETTINGS);
            }
            let stores: Vec<Shared> = contenders
                .iter()
                .map(|&(_, kind)| Rc::new((Setup { kind, by_tag }, OnceCell::new())))
                .collect();
            if by_tag {
                let of =
                    |kind: Kind| stores.iter().find(|store| store.0.kind == kind).expect("it is a contender");
                let row = Row::new(format!("{size} events by tag, default settings: load"), "loads/s");
                let row = with(row, "Strandline", of(Kind::Quick), load);
                rows.push(with(row, "SQLite", of(Kind::Sqlite), load));
            }
            for (name, unit, _, work) in works.into_iter().filter(|(_, _, by_source, _)| by_tag || *by_source)
            {
                let by = if by_tag { "tag" } else { "source" };
                let mut row = Row::new(format!("{size} events by {by}: {name}"), unit);
                for (&(contender, _), store) in contenders.iter().zip(&stores) {
                    row = with(row, contender, store, work);
                }
                rows.push(row);
            }
        }
    }
    rows
}

fn facts(events: usize) -> Vec<Fact> {
    let mut random = fastrand::Rng::with_seed(1);
    let entities = (0..).flat_map(|entity| [entity; EVENTS_EACH]).take(events).chain([LONG; LONG_EVENTS]);
    let mut facts: Vec<_> = entities.map(|entity| (entity, random.u32(..GROUPS))).collect();
    random.shuffle(&mut facts);
    facts
}

/// A store that is filled once for all rows of its size.
struct Filled {
    setup: Setup,
    /// `None` while it is closed.
    store: RefCell<Option<Box<dyn Store>>>,
    directory: TempDir,
}

impl Filled {
    fn once<'a>((setup, cell): &'a (Setup, OnceCell<Self>), facts: &[Fact]) -> Result<&'a Self> {
        if let Some(filled) = cell.get() {
            return Ok(filled);
        }
        let directory = tempfile::tempdir_in(".")?;
        setup.open(directory.path())?.fill_all(facts)?;
        let store = RefCell::new(Some(setup.open(directory.path())?));
        Ok(cell.get_or_init(|| Self { setup: *setup, store, directory }))
    }

    /// Calls `call` again and again in each thread, with a random event of an ordinary entity.
    fn repeat(
        &self,
        (facts, threads): (&[Fact], u64),
        call: impl Fn(&dyn Store, Fact) -> Result<()> + Sync,
    ) -> Result<Sample> {
        let store = self.store.borrow();
        let (store, call) = (store.as_deref().expect("the store is open"), &call);
        in_threads(threads, |_| Ok(move || call(store, any(facts))))
    }
}

/// Reads a byte of each page of all files. Some systems drop pages from their cache after a few idle seconds.
fn fill_cache(path: &Path) -> Result<()> {
    if path.is_dir() {
        return fs::read_dir(path)?.try_for_each(|entry| fill_cache(&entry?.path()));
    }
    // A store can rename a file meanwhile.
    let Ok(file) = fs::File::open(path) else { return Ok(()) };
    Ok((0..file.metadata()?.len()).step_by(4096).try_for_each(|at| file.read_at(&mut [0], at).map(drop))?)
}

fn any(facts: &[Fact]) -> Fact {
    let mut random = std::iter::repeat_with(|| facts[fastrand::usize(..facts.len())]);
    random.find(|(entity, _)| *entity != LONG).expect("the iterator has no end")
}

fn expect(found: usize, wanted: impl std::ops::RangeBounds<usize>) -> Result<()> {
    ensure!(wanted.contains(&found), "the store has returned {found} events");
    Ok(())
}

fn load(filled: &Filled, facts: &[Fact]) -> Result<Sample> {
    filled.repeat((facts, 1), |store, (entity, _)| expect(store.load(entity, None)?, EVENTS_EACH..))
}

fn load_long(filled: &Filled, facts: &[Fact]) -> Result<Sample> {
    filled.repeat((facts, 1), |store, _| expect(store.load(LONG, None)?, LONG_EVENTS..=LONG_EVENTS))
}

fn load_last(filled: &Filled, facts: &[Fact]) -> Result<Sample> {
    filled.repeat((facts, 1), |store, _| expect(store.load_last(LONG)?, 1..=1))
}

fn load_both(filled: &Filled, facts: &[Fact]) -> Result<Sample> {
    filled
        .repeat((facts, 1), |store, (entity, group)| expect(store.load(entity, Some(group))?, 1..EVENTS_EACH))
}

fn decide(filled: &Filled, facts: &[Fact], threads: u64) -> Result<Sample> {
    filled.repeat((facts, threads), |store, fact| expect(store.decide(fact)?, EVENTS_EACH..))
}

fn reopen(filled: &Filled, facts: &[Fact]) -> Result<Sample> {
    drop(filled.store.take());
    let start = Instant::now();
    let store = filled.setup.open(filled.directory.path())?;
    expect(store.load(any(facts).0, None)?, EVENTS_EACH..)?;
    let elapsed = start.elapsed();
    filled.store.replace(Some(store));
    Ok(Sample::new(60.0, elapsed, Vec::new()))
}
