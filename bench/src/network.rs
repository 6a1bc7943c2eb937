//! Durable publishes over loopback: `strandline serve` beside Redis Streams and the floor. One thread makes
//! the load for all.

use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;

use crate::rounds::{RUN, Row, Sample, WARM_UP};
use crate::stores::RECORD_BYTES;

const FILE_EVENTS: u32 = 100_000;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Strandline,
    Redis,
    Floor,
}

pub fn rows() -> Vec<Row> {
    let beside = |(count, name, other)| {
        Row::new(format!("publish, {count} connections"), "events/s")
            .with("Strandline", move |path| publish(Kind::Strandline, count, path))
            .with(name, move |path| publish(other, count, path))
    };
    let from_file = Row::new("`pub` from a file", "events/s")
        .with("Strandline", |path| send_file(Kind::Strandline, path))
        .with("`redis-cli --pipe`", |path| send_file(Kind::Redis, path));
    let redis = [16, 64, 256].map(|count| (count, "Redis", Kind::Redis));
    let floor = [64, 256].map(|count| (count, "the floor", Kind::Floor));
    redis.into_iter().chain(floor).map(beside).chain([from_file]).collect()
}

/// Returns the program in `STRANDLINE`, or else builds that of this repository.
pub fn strandline() -> Result<&'static Path> {
    static PROGRAM: OnceLock<PathBuf> = OnceLock::new();
    if let Some(program) = PROGRAM.get().cloned().or(std::env::var_os("STRANDLINE").map(PathBuf::from)) {
        return Ok(PROGRAM.get_or_init(|| program));
    }
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let mut build = Command::new(env!("CARGO"));
    build
        .args(["build", "--release", "--quiet", "--features", "nats", "--target-dir", "target"])
        .current_dir(&root);
    ensure!(build.status()?.success(), "strandline cannot be built");
    Ok(PROGRAM.get_or_init(|| root.join("target/release/strandline")))
}

/// A server, which is killed when this is dropped.
pub struct Server {
    process: Child,
    pub address: SocketAddr,
}

impl Server {
    /// Starts a server. Only Strandline gets the `flags`.
    pub fn start(kind: Kind, path: &Path, flags: &[&str]) -> Result<Self> {
        let address = TcpListener::bind("127.0.0.1:0")?.local_addr()?;
        let mut command = Command::new(match kind {
            Kind::Strandline => strandline()?.into(),
            Kind::Redis => "redis-server".into(),
            Kind::Floor => std::env::current_exe()?,
        });
        match kind {
            Kind::Floor => command.arg(crate::floor::FLAG).arg(path.join("journal")).arg(address.to_string()),
            Kind::Strandline => command
                .arg("serve")
                .arg(path.join("bus"))
                .args(["--listen", &address.to_string()])
                .args(flags),
            Kind::Redis => command
                .current_dir(path)
                .args(["--bind", "127.0.0.1", "--port", &address.port().to_string(), "--save", ""])
                .args([
                    "--appendonly",
                    "yes",
                    "--appendfsync",
                    "always",
                    "--auto-aof-rewrite-percentage",
                    "0",
                ]),
        };
        let process = command.stdout(Stdio::null()).stderr(Stdio::null()).spawn();
        let server = Self {
            process: process.with_context(|| format!("install {:?}", command.get_program()))?,
            address,
        };
        let start = Instant::now();
        while std::net::TcpStream::connect(address).is_err() {
            ensure!(start.elapsed() < Duration::from_secs(10), "the server does not listen");
            std::thread::sleep(Duration::from_millis(10));
        }
        Ok(server)
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Returns a CloudEvent of [`RECORD_BYTES`].
pub fn event(connection: u32, number: u32) -> String {
    let head = format!(
        r#"{{"specversion":"1.0","id":"{connection}-{number}","source":"/shop","type":"order.placed","data":""#
    );
    head.clone() + &"x".repeat(RECORD_BYTES - 2 - head.len()) + "\"}"
}

pub fn request(kind: Kind, event: &str) -> String {
    match kind {
        Kind::Strandline | Kind::Floor => format!(
            "POST /v1/events HTTP/1.1\r\nHost: 127.0.0.1\r\nContent-Type: application/cloudevents+json\r\nContent-Length: {RECORD_BYTES}\r\n\r\n{event}"
        ),
        Kind::Redis => {
            format!("*5\r\n$4\r\nXADD\r\n$1\r\ns\r\n$1\r\n*\r\n$1\r\ne\r\n${RECORD_BYTES}\r\n{event}\r\n")
        }
    }
}

/// Reads an answer, and checks that it reports a new event.
pub async fn read_answer(kind: Kind, stream: &mut BufReader<TcpStream>, line: &mut String) -> Result<()> {
    line.clear();
    stream.read_line(line).await?;
    ensure!(
        line.starts_with(if kind == Kind::Redis { "$" } else { "HTTP/1.1 201" }),
        "the answer is {line:?}"
    );
    if kind == Kind::Redis {
        return Ok(stream.read_line(line).await.map(drop)?);
    }
    let mut len = 0;
    while line != "\r\n" {
        line.clear();
        ensure!(stream.read_line(line).await? > 0, "the answer is cut");
        len = line.strip_prefix("content-length:").map_or(Ok(len), |len| len.trim().parse())?;
    }
    Ok(stream.read_exact([0; 256].get_mut(..len).context("the answer is long")?).await.map(drop)?)
}

fn publish(kind: Kind, connections: u32, path: &Path) -> Result<Sample> {
    let server = Server::start(kind, path, &[])?;
    tokio::runtime::Builder::new_current_thread().enable_io().build()?.block_on(async {
        let mut streams = Vec::new();
        for _ in 0..connections {
            streams.push(TcpStream::connect(server.address).await?);
        }
        let (start, mut tasks) = (Instant::now(), Vec::new());
        for (connection, stream) in (0..).zip(streams) {
            tasks.push(tokio::spawn(async move {
                stream.set_nodelay(true)?;
                let (mut stream, mut line, mut times) = (BufReader::new(stream), String::new(), Vec::new());
                for number in (0..).take_while(|_| start.elapsed() < RUN) {
                    let before = start.elapsed();
                    stream.write_all(request(kind, &event(connection, number)).as_bytes()).await?;
                    read_answer(kind, &mut stream, &mut line).await?;
                    let after = start.elapsed();
                    times.extend((WARM_UP..RUN).contains(&after).then(|| after - before));
                }
                anyhow::Ok(times)
            }));
        }
        let mut times = Vec::new();
        for task in tasks {
            times.extend(task.await??);
        }
        Ok(Sample::of_calls(times))
    })
}

fn send_file(kind: Kind, path: &Path) -> Result<Sample> {
    let (server, file) = (Server::start(kind, path, &[])?, path.join("input"));
    let line = |event: String| if kind == Kind::Redis { request(kind, &event) } else { event + "\n" };
    std::fs::write(&file, (0..FILE_EVENTS).map(|number| line(event(0, number))).collect::<String>())?;
    let mut command = Command::new(if kind == Kind::Redis { "redis-cli".as_ref() } else { strandline()? });
    let count = match kind {
        Kind::Strandline | Kind::Floor => {
            command.args(["pub", &format!("http://{}", server.address)]);
            format!("\"count\":{FILE_EVENTS}")
        }
        Kind::Redis => {
            command.args(["--pipe", "-h", "127.0.0.1", "-p", &server.address.port().to_string()]);
            format!("errors: 0, replies: {FILE_EVENTS}")
        }
    };
    let start = Instant::now();
    let output = command.stdin(std::fs::File::open(file)?).output()?;
    let elapsed = start.elapsed();
    ensure!(String::from_utf8_lossy(&output.stdout).contains(&count), "{output:?}");
    Ok(Sample::new(FILE_EVENTS.into(), elapsed, Vec::new()))
}
