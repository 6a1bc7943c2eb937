//! The costs of a server and a node that must not grow with the age of their store. This reads `/proc`.

use std::cell::OnceCell;
use std::fs;
use std::io::{Read as _, Write as _};
use std::net::{TcpStream, ToSocketAddrs};
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use strandline::{Config, Directory, EventJournal, EventStore, OwnedDraft, Query, States, SyncPolicy};
use strandline_testkit::Servers as Nats;
use tempfile::TempDir;

use super::servers::{Server, start_nats};
use super::started;
use crate::growth::status;
use crate::rounds::{Row, Sample, in_threads};
use crate::stores::record;

const CALLS_OF_AN_ACCOUNT: u64 = 10;
/// Each short segment has this many calls, which is enough for an index file.
const SEGMENT_CALLS: u64 = 250;
/// These loads fill the cache of a server.
const LOADS: usize = 5_000;
const MISSED_RECORDS: usize = 1_000;
const FOLLOWERS: usize = 50;

fn debit(account: u64) -> OwnedDraft {
    OwnedDraft::new("debited", "/bank", record()).tag(&format!("account:{account}"))
}

/// Writes events as remote calls leave them: each has the tag of its account, and a unique one of its call.
fn fill(path: &Path, calls: u64, segment_bytes: u64) -> Result<()> {
    let config = Config { segment_bytes, sync: SyncPolicy::Never, preallocate_bytes: 0, ..Config::default() };
    let (journal, _) = EventJournal::open_with(&Directory::open(path)?, "event-journal", config)?;
    let call = |_| {
        let account = fastrand::u64(..calls / CALLS_OF_AN_ACCOUNT);
        debit(account).tag(&format!("strandline.call:{:032x}", fastrand::u128(..)))
    };
    for _ in 0..calls / SEGMENT_CALLS {
        journal.append_tagged(None, &Vec::from_iter((0..SEGMENT_CALLS).map(call)))?;
    }
    Ok(journal.close()?)
}

fn counts(capacity: usize) -> States<u64> {
    States::new(capacity, 0, |count, _| {
        *count += 1;
        Ok(())
    })
}

#[derive(Clone, Copy)]
enum Place {
    Directory,
    Server,
}

/// A store of many short segments.
struct Aged {
    store: EventStore,
    _server: Option<Server>,
    _directory: TempDir,
}

pub fn rows() -> Vec<Row> {
    let row = |(name, place)| {
        let contender = |segments| {
            let aged = OnceCell::new();
            move |_: &Path| started(&aged, || Aged::new(place, segments))?.decide()
        };
        Row::new(format!("request ids among 3,000 segments, {name}"), "decisions/s")
            .with("Strandline", contender(3_000))
            .with("300 segments", contender(300))
    };
    [("directory", Place::Directory), ("server", Place::Server)].map(row).into()
}

impl Aged {
    fn new(place: Place, segments: u64) -> Result<Self> {
        let directory = tempfile::tempdir_in(".")?;
        fill(directory.path(), segments * SEGMENT_CALLS, 100_000)?;
        let (store, server) = match place {
            Place::Directory => (EventStore::open(directory.path())?, None),
            Place::Server => {
                let server = Server::start(directory.path(), &[], None)?;
                (server.connect()?, Some(server))
            }
        };
        Ok(Self { store, _server: server, _directory: directory })
    }

    /// Debits a cached account, unless an earlier event has the same request id.
    fn decide(&self) -> Result<Sample> {
        let accounts = &counts(1);
        let requests = &counts(0);
        let account = fastrand::u64(..);
        let decide = move || {
            let request = format!("request:{}", fastrand::u64(..));
            let of_account = accounts.of(Query::tagged(&format!("account:{account}")));
            self.store.decide_on((of_account, requests.of(Query::tagged(&request))), |(_, repeats)| {
                ensure!(*repeats == 0, "{request} is taken");
                Ok(vec![debit(account).tag(&request)])
            })?;
            Ok(())
        };
        in_threads(1, |_| Ok(decide))
    }
}

/// Prints what the starts of a store with this many millions of calls cost.
pub fn print_starts(millions: u64) -> Result<()> {
    let root = tempfile::tempdir_in(".")?;
    let path = root.path().join("a");
    let calls = millions * 1_000_000;
    fill(&path, calls, Config::default().segment_bytes)?;
    // The first start writes the files of ids.
    Server::start(&path, &[], None)?.stop()?;

    println!("| Start | Time | Read | Memory | After loads | Peak |\n|---|--:|--:|--:|--:|--:|");
    print_start(&path, calls, &["--verify", "all"], None)?;
    print_start(&path, calls, &[], None)?;
    let nats = start_nats()?;
    Server::start(&path, &[], Some(&nats))?.stop()?;
    print_start(&path, calls, &[], Some(&nats))
}

fn print_start(path: &Path, calls: u64, flags: &[&str], nats: Option<&Nats>) -> Result<()> {
    let before = Instant::now();
    let server = Server::start(path, flags, nats)?;
    let seconds = before.elapsed().as_secs_f64();
    let store = server.connect()?;
    store.append(&[debit(0)])?;
    // Work that a start leaves to the background counts too.
    thread::sleep(Duration::from_secs(2));

    let process = server.process.id();
    let megabytes = |name| anyhow::Ok(status(process, name)? * 1_024 / 1_000_000);
    let read = number_after("rchar:", &fs::read_to_string(format!("/proc/{process}/io"))?)? / 1_000_000;
    let memory = megabytes("VmRSS:")?;
    for _ in 0..LOADS {
        let account = fastrand::u64(..calls / CALLS_OF_AN_ACCOUNT);
        store.select(Query::tagged(&format!("account:{account}"))).load()?;
    }
    let later = megabytes("VmRSS:")?;
    let peak = megabytes("VmHWM:")?;
    let name = if nats.is_some() { "node" } else { "server" };
    let settings =
        if flags.is_empty() { "default settings".into() } else { format!("`{}`", flags.join(" ")) };
    println!("| {name}, {settings} | {seconds:.2} s | {read} MB | {memory} MB | {later} MB | {peak} MB |");
    server.stop()
}

/// Prints the peak memory of a server that stores the events of this many millions of calls.
pub fn print_writes(millions: u64) -> Result<()> {
    let root = tempfile::tempdir_in(".")?;
    let server = Server::start(&root.path().join("a"), &[], None)?;
    let store = server.connect()?;
    let calls = millions * 1_000_000;
    let call = |_| {
        let account = fastrand::u64(..calls / CALLS_OF_AN_ACCOUNT);
        // A batch is one call, so each event gets a unique tag as long as that of a call.
        debit(account).tag(&format!("request:{:040x}", fastrand::u128(..)))
    };
    for _ in 0..calls / SEGMENT_CALLS {
        let batch = Vec::from_iter((0..SEGMENT_CALLS).map(call));
        store.append(&batch)?;
    }
    // Work that the appends leave to the background counts too.
    thread::sleep(Duration::from_secs(2));

    let peak = status(server.process.id(), "VmHWM:")? * 1_024 / 1_000_000;
    println!("a server that stores {millions} million events peaks at {peak} MB");
    server.stop()
}

/// Prints the syncs of a node that catches up, and the records that idle followers cause.
pub fn print_sharing() -> Result<()> {
    let root = tempfile::tempdir_in(".")?;
    let nats = start_nats()?;
    let start = |name: &str| Server::start(&root.path().join(name), &[], Some(&nats));
    let first = start("a")?;
    start("b")?.stop()?;
    let writer = first.connect()?;
    for _ in 0..MISSED_RECORDS {
        writer.append(&[debit(0)])?;
    }

    let second = start("b")?;
    ensure!(
        second.connect()?.select(Query::tagged("account:0")).load()?.len() == MISSED_RECORDS,
        "events are missing"
    );
    let syncs = number_after("sync_seconds_count", &get(second.address, "/metrics")?)?;
    println!("a node starts and catches up on {MISSED_RECORDS} records with {syncs} syncs");

    for follower in 0..FOLLOWERS {
        let store = second.connect()?;
        thread::spawn(move || {
            let mut feed = store.follow(Query::tagged(&format!("idle:{follower}")));
            while feed.next_batch(None).is_ok() {}
        });
    }
    other_records_per_second(&nats, &writer)?;
    let rate = other_records_per_second(&nats, &writer)?;
    println!("{FOLLOWERS} idle followers cause {rate:.1} records a second");
    Ok(())
}

/// Appends ten events a second, and counts the other records that the log gets meanwhile.
fn other_records_per_second(nats: &Nats, writer: &EventStore) -> Result<f64> {
    const APPENDS: u64 = 50;
    let records = || number_after("\"messages\":", &get(&nats.monitors()[0], "/jsz")?);
    let earlier = records()?;
    let before = Instant::now();
    for _ in 0..APPENDS {
        writer.append(&[debit(0)])?;
        thread::sleep(Duration::from_millis(100));
    }
    let others = records()?.saturating_sub(earlier + APPENDS);
    Ok(others as f64 / before.elapsed().as_secs_f64())
}

fn get(address: impl ToSocketAddrs, path: &str) -> Result<String> {
    let mut connection = TcpStream::connect(address)?;
    write!(connection, "GET {path} HTTP/1.0\r\nHost: localhost\r\n\r\n")?;
    let mut answer = String::new();
    connection.read_to_string(&mut answer)?;
    Ok(answer)
}

fn number_after(name: &str, text: &str) -> Result<u64> {
    let (_, rest) = text.split_once(name).with_context(|| format!("no {name} in {text}"))?;
    let digits: String = rest.trim_start().chars().take_while(char::is_ascii_digit).collect();
    Ok(digits.parse()?)
}
