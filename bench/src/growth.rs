//! The costs that must not grow with use, at one and at ten times a size. This reads `/proc`.

use std::cell::{Cell, OnceCell};
use std::fs::{self, File};
use std::io::{BufRead as _, BufReader, BufWriter, Write as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use strandline::{EventDraft, EventJournal};
use tempfile::TempDir;

use crate::network::{event, strandline};
use crate::rounds::{Row, Sample};
use crate::served::started;

/// The events of 1 GB.
const EVENTS: u32 = 5_000_000;
/// The events that `pub` sends in a round. They fill two segments.
const ROUND_EVENTS: u32 = 500_000;

type Figures = Vec<(&'static str, String)>;

pub fn rows() -> Vec<Row> {
    let large = OnceCell::new();
    let row = Row::new("`pub` to a large bus", "events/s")
        .with("Strandline", move |path| started(&large, LargeBus::new)?.round(path))
        .with("an empty bus", |path| Server::start(&path.join("bus"), &[])?.round(path, 0));
    vec![row]
}

pub fn print() -> Result<()> {
    let measure = |times: u32| -> Result<Figures> {
        let root = tempfile::tempdir_in(".")?;
        Ok([history(root.path(), times)?, idle(root.path(), times)?].concat())
    };
    let (once, ten_times) = (measure(1)?, measure(10)?);
    println!("| Work | At this size | At ten times the size |\n|---|---|---|");
    for ((name, once), (_, ten_times)) in once.into_iter().zip(ten_times) {
        println!("| {name} | {once} | {ten_times} |");
    }
    Ok(())
}

fn seconds(time: Duration) -> String {
    format!("{:.2} s", time.as_secs_f64())
}

/// Returns a number in the status of a process.
pub fn status(process: u32, name: &str) -> Result<u64> {
    let status = fs::read_to_string(format!("/proc/{process}/status"))?;
    let value = status.lines().find_map(|line| line.strip_prefix(name)?.split_whitespace().next());
    Ok(value.with_context(|| format!("no {name}"))?.parse()?)
}

/// A server without a size limit, which is killed when this is dropped.
struct Server {
    process: Child,
    url: String,
    start: Duration,
}

impl Server {
    fn start(bus: &Path, flags: &[&str]) -> Result<Self> {
        let (mut command, before) = (Command::new(strandline()?), Instant::now());
        command.arg("serve").arg(bus).args(["--listen", "127.0.0.1:0", "--max-size", "none"]).args(flags);
        let process = command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn()?;
        let (mut server, mut line) =
            (Self { process, url: String::new(), start: Duration::ZERO }, String::new());
        BufReader::new(server.process.stdout.take().context("no output")?).read_line(&mut line)?;
        server.url = line.trim().strip_prefix("listening on ").context("the server does not start")?.into();
        server.start = before.elapsed();
        Ok(server)
    }

    /// Publishes new events from a file. Returns the time.
    fn publish(&self, file: &Path, name: u32, count: u32) -> Result<Duration> {
        fs::write(file, (0..count).map(|number| event(name, number) + "\n").collect::<String>())?;
        let before = Instant::now();
        let output =
            Command::new(strandline()?).args(["pub", &self.url]).stdin(File::open(file)?).output()?;
        ensure!(
            String::from_utf8_lossy(&output.stdout).contains(&format!("\"count\":{count}")),
            "{output:?}"
        );
        Ok(before.elapsed())
    }

    /// Publishes the events of one round from a file in `scratch`. Their ids are new if `name` is.
    fn round(&self, scratch: &Path, name: u32) -> Result<Sample> {
        let time = self.publish(&scratch.join("input"), name, ROUND_EVENTS)?;
        Ok(Sample::new(f64::from(ROUND_EVENTS), time, Vec::new()))
    }

    fn with_memory(&self, figure: &str) -> Result<String> {
        Ok(format!("{figure}, {} MiB", status(self.process.id(), "VmHWM:")? / 1024))
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// A server on a bus of 10 GB.
struct LargeBus {
    server: Server,
    rounds: Cell<u32>,
    _root: TempDir,
}

impl LargeBus {
    fn new() -> Result<Self> {
        let root = tempfile::tempdir_in(".")?;
        let bus = root.path().join("bus");
        record(&bus, EVENTS * 10)?;
        let server = Server::start(&bus, &[])?;
        // This round is not counted, because the server may still be preparing the ids of the stored events.
        server.round(root.path(), 0)?;
        Ok(Self { server, rounds: Cell::new(0), _root: root })
    }

    fn round(&self, scratch: &Path) -> Result<Sample> {
        self.rounds.update(|rounds| rounds + 1);
        self.server.round(scratch, self.rounds.get())
    }
}

fn record(bus: &Path, events: u32) -> Result<()> {
    let mut command = Command::new(strandline()?);
    command.arg("record").arg(bus).args(["--sync", "never"]);
    let mut process = command.stdin(Stdio::piped()).stdout(Stdio::null()).spawn()?;
    let mut input = BufWriter::new(process.stdin.take().context("no input")?);
    for number in 0..events {
        let (source, note) = (number % 1_000, "x".repeat(58));
        writeln!(
            input,
            r#"{{"specversion":"1.0","id":"{number}","source":"/shop/{source}","type":"order","data":{{"n":{number},"note":"{note}"}}}}"#
        )?;
    }
    drop(input.into_inner()?);
    ensure!(process.wait()?.success(), "the events are not recorded");
    Ok(())
}

fn history(root: &Path, times: u32) -> Result<Figures> {
    let (bus, file) = (root.join("bus"), root.join("input"));
    record(&bus, EVENTS * times)?;
    let before = Instant::now();
    ensure!(Command::new(strandline()?).arg("verify").arg(&bus).output()?.status.success(), "not sound");
    let mut figures = vec![("`verify` of 1 GB with 5 million events", seconds(before.elapsed()))];

    let server = Server::start(&bus, &[])?;
    figures.push(("the first start of `serve`", server.with_memory(&seconds(server.start))?));
    let first = server.publish(&file, 0, 1)?;
    figures.push(("its first publish", server.with_memory(&seconds(first))?));
    drop(server);
    for (name, flag) in [
        ("a later start with `--verify all`", "--verify=all"),
        ("a later start with `--verify tail`", "--verify=tail"),
    ] {
        let server = Server::start(&bus, &[flag])?;
        figures.push((name, server.with_memory(&seconds(server.start))?));
    }
    let server = Server::start(&bus, &[])?;
    figures.push(("a later start", server.with_memory(&seconds(server.start))?));
    let first = server.publish(&file, 1, 1)?;
    figures.push(("its first publish", server.with_memory(&seconds(first))?));

    let rate = |server: &Server| -> Result<String> {
        let time = server.publish(&file, 2, 100_000 * times)?;
        server.with_memory(&format!("{:.0}k events/s", f64::from(100 * times) / time.as_secs_f64()))
    };
    figures.push(("`pub` of 100,000 events to that server", rate(&server)?));
    figures.push(("the same to an empty one", rate(&Server::start(&root.join("empty"), &[])?)?));
    Ok(figures)
}

fn idle(root: &Path, times: u32) -> Result<Figures> {
    let (root, mut journals, mut blocks) = (root.join("idle"), Vec::new(), 0);
    fs::create_dir(&root)?;
    for number in 0..300 * times {
        let journal = EventJournal::open(root.join(number.to_string()))?;
        journal.append(EventDraft::new("t", "s", b"1"))?;
        journals.push(journal);
    }
    std::thread::sleep(Duration::from_secs(3));
    for entry in fs::read_dir(root.join("0"))? {
        blocks += entry?.metadata()?.blocks();
    }
    let threads = status(std::process::id(), "Threads:")? - 1;
    Ok(vec![(
        "300 idle journals with one event",
        format!("{threads} threads, {} KiB of disk each", blocks / 2),
    )])
}
