//! Reading from a server: the delay of many subscribers compared with Redis, `sub --durable` with `sub`, and a backlog
//! with a directory.

use std::fs::File;
use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use strandline::{EventStore, Filter, OwnedDraft};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;
use tokio::runtime::Builder;

use crate::network::{Kind, Server, event, read_answer, request, strandline};
use crate::rounds::{Row, Sample};

const SUBSCRIBERS: usize = 1_000;
/// The publishers take turns, so that a slow answer does not delay the next event.
const PUBLISHERS: u32 = 8;
const LIVE_EVENTS: u32 = 400;
/// The first events are not counted, because the publishers are still connecting.
const WARM_UP_EVENTS: u32 = 80;
const INTERVAL: Duration = Duration::from_millis(5);
const BACKLOG_EVENTS: u32 = 100_000;
const BATCH_EVENTS: u32 = 500;

#[derive(Clone, Copy)]
enum Output {
    File,
    Pipe,
}

/// Returns the number of events that it has read.
type Reader = fn(&EventStore) -> Result<usize>;

pub fn rows() -> Vec<Row> {
    let delay = Row::new("1,000 subscribers, inverse of the p99 delay", "1/s")
        .with("Strandline", |path| deliver(Kind::Strandline, path))
        .with("Redis", |path| deliver(Kind::Redis, path));
    let printing = |name, output| {
        Row::new(format!("reading a backlog: `sub --durable` to a {name}"), "events/s")
            .with("Strandline", move |path| print(&["--durable", "billing"], output, path))
            .with("`sub`", move |path| print(&[], output, path))
    };
    let reading = |name, reader: Reader| {
        Row::new(format!("reading a backlog: {name} from a server"), "events/s")
            .with("Strandline", move |path| read(reader, &serve_backlog(path)?.1))
            .with("a directory", move |path| read(reader, &filled(EventStore::open(path)?)?))
    };
    vec![
        delay,
        printing("file", Output::File),
        printing("pipe", Output::Pipe),
        reading("load", load),
        reading("follow", follow),
    ]
}

/// Measures from the time for which a publish was scheduled until a subscriber has its event.
fn deliver(kind: Kind, path: &Path) -> Result<Sample> {
    let server = Server::start(kind, path, &[])?;
    let mut delays = Builder::new_current_thread().enable_all().build()?.block_on(async {
        let mut streams = Vec::new();
        for _ in 0..SUBSCRIBERS {
            streams.push(subscribe(kind, server.address).await?);
        }
        let start = Instant::now();
        let subscribers: Vec<_> =
            streams.into_iter().map(|one| tokio::spawn(receive(kind, one, start))).collect();
        let address = server.address;
        // The publishers have their own thread, so that they do not wait behind the subscribers.
        tokio::task::spawn_blocking(move || publish_all(kind, address, start)).await??;
        let mut delays = Vec::new();
        for subscriber in subscribers {
            delays.extend(subscriber.await??);
        }
        anyhow::Ok(delays)
    })?;
    delays.sort();
    let p99 = delays[delays.len() * 99 / 100];
    Ok(Sample { rate: 1.0 / p99.as_secs_f64(), p99: Some(p99) })
}

async fn connect(address: SocketAddr) -> Result<BufReader<TcpStream>> {
    let stream = TcpStream::connect(address).await?;
    stream.set_nodelay(true)?;
    Ok(BufReader::new(stream))
}

/// Waits for a first answer, because a full queue of new connections would delay some of them by a second.
async fn subscribe(kind: Kind, address: SocketAddr) -> Result<BufReader<TcpStream>> {
    let request = match kind {
        Kind::Redis => "PING\r\n",
        Kind::Strandline | Kind::Floor => "GET /v1/events HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n",
    };
    let mut stream = connect(address).await?;
    stream.write_all(request.as_bytes()).await?;
    skip_lines(1, &mut stream, &mut String::new()).await?;
    Ok(stream)
}

fn publish_all(kind: Kind, address: SocketAddr, start: Instant) -> Result<()> {
    let publish = move |first: u32| async move {
        let mut stream = connect(address).await?;
        for number in (first..LIVE_EVENTS).step_by(PUBLISHERS as usize) {
            tokio::time::sleep_until((start + INTERVAL * number).into()).await;
            stream.write_all(request(kind, &event(0, number)).as_bytes()).await?;
            read_answer(kind, &mut stream, &mut String::new()).await?;
        }
        anyhow::Ok(())
    };
    Builder::new_current_thread().enable_all().build()?.block_on(async {
        let publishers: Vec<_> = (0..PUBLISHERS).map(|first| tokio::spawn(publish(first))).collect();
        for publisher in publishers {
            publisher.await??;
        }
        Ok(())
    })
}

/// Receives all events, and returns their delays. Redis needs a request after each answer.
async fn receive(kind: Kind, mut stream: BufReader<TcpStream>, start: Instant) -> Result<Vec<Duration>> {
    let mut line = String::new();
    let mut last_id = "0".to_string();
    let mut left_in_answer = 0;
    let mut delays = Vec::new();
    for _ in 0..LIVE_EVENTS {
        if kind == Kind::Redis && left_in_answer == 0 {
            stream.write_all(format!("XREAD BLOCK 0 STREAMS s {last_id}\r\n").as_bytes()).await?;
            skip_lines(5, &mut stream, &mut line).await?;
            left_in_answer = line[1..].trim_end().parse()?;
        }
        if kind == Kind::Redis {
            skip_lines(3, &mut stream, &mut line).await?;
            line.trim_end().clone_into(&mut last_id);
            left_in_answer -= 1;
        }
        let number = next_number(&mut stream, &mut line).await?;
        delays.extend((number >= WARM_UP_EVENTS).then(|| start.elapsed() - INTERVAL * number));
    }
    Ok(delays)
}

/// Reads lines, and leaves the last one in `line`.
async fn skip_lines(count: usize, stream: &mut BufReader<TcpStream>, line: &mut String) -> Result<()> {
    for _ in 0..count {
        line.clear();
        ensure!(stream.read_line(line).await? > 0, "the server has closed a connection");
    }
    Ok(())
}

/// Reads up to the line of the next event, and returns the number in its id.
async fn next_number(stream: &mut BufReader<TcpStream>, line: &mut String) -> Result<u32> {
    loop {
        skip_lines(1, stream, line).await?;
        if let Some(rest) = line.trim_start_matches("data: ").strip_prefix(r#"{"specversion":"1.0","id":"0-"#)
        {
            return Ok(rest.split('"').next().unwrap_or_default().parse()?);
        }
    }
}

/// Returns the server first, so that it lives as long as the store.
fn serve_backlog(path: &Path) -> Result<(Server, EventStore)> {
    let server = Server::start(Kind::Strandline, path, &["--max-size", "none", "--replay-limit", "none"])?;
    let store = filled(strandline_http::connect(&format!("http://{}", server.address))?)?;
    Ok((server, store))
}

fn filled(store: EventStore) -> Result<EventStore> {
    let draft = |number| OwnedDraft::new("order.placed", "/shop", event(0, number));
    for first in (0..BACKLOG_EVENTS).step_by(BATCH_EVENTS as usize) {
        store.append(&(first..first + BATCH_EVENTS).map(draft).collect::<Vec<_>>())?;
    }
    Ok(store)
}

fn print(flags: &[&str], output: Output, path: &Path) -> Result<Sample> {
    let (server, _) = serve_backlog(path)?;
    let mut command = Command::new(strandline()?);
    command.args(["sub", &format!("http://{}", server.address)]).args(flags);
    command.args(["--after", "0", "--limit", &BACKLOG_EVENTS.to_string()]);
    command.stdout(match output {
        Output::File => File::create(path.join("output"))?.into(),
        Output::Pipe => Stdio::piped(),
    });

    let start = Instant::now();
    let mut subscriber = command.spawn()?;
    if let Some(pipe) = subscriber.stdout.take() {
        io::copy(&mut io::BufReader::new(pipe), &mut io::sink())?;
    }
    ensure!(subscriber.wait()?.success(), "`sub` has failed");
    Ok(Sample::new(BACKLOG_EVENTS.into(), start.elapsed(), Vec::new()))
}

fn read(reader: Reader, store: &EventStore) -> Result<Sample> {
    let start = Instant::now();
    ensure!(reader(store)? == BACKLOG_EVENTS as usize, "the reader has not got each event once");
    Ok(Sample::new(BACKLOG_EVENTS.into(), start.elapsed(), Vec::new()))
}

fn load(store: &EventStore) -> Result<usize> {
    Ok(store.select(Filter::all()).load()?.len())
}

fn follow(store: &EventStore) -> Result<usize> {
    let mut feed = store.follow(Filter::all());
    let mut count = 0;
    while count < BACKLOG_EVENTS as usize {
        count += feed.next_batch(None)?.context("the feed has ended")?.len();
    }
    Ok(count)
}
