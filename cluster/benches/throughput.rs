//! Compares a session on three nodes with the stream alone, on three NATS servers on this machine.
//!
//! Run it with `cargo bench -p strandline-cluster --features nats`. It needs the program `nats-server`.
#![allow(clippy::unwrap_used, reason = "a panic ends the benchmark")]

use std::collections::VecDeque;
use std::convert::Infallible;
use std::time::{Duration, Instant};

use async_nats::jetstream;
use strandline::session::SessionSettings;
use strandline::{Config, Directory, Engine, Events, Seq};
use strandline_cluster::nats::{NatsSettings, connect, connect_options};
use strandline_testkit::Servers;
use tempfile::TempDir;

/// The lengths of the commands in bytes.
const COMMANDS: [usize; 2] = [256, 1_024];
/// The length of a measurement.
const TIME: Duration = Duration::from_secs(5);
/// The number of commands in flight.
const WINDOW: usize = 10_000;
const ROUNDS: usize = 5;

/// Adds the first bytes of all commands.
struct Adder(u64);

impl Engine for Adder {
    const ID: &'static str = "adder/1";
    type Error = Infallible;

    fn start(_: &[u8]) -> Result<Self, Infallible> {
        Ok(Self(0))
    }

    fn apply(&mut self, _: Seq, command: &[u8], events: &mut Events) {
        self.0 += command.first().copied().map_or(0, u64::from);
        events.push(&self.0.to_le_bytes());
    }
}

/// Returns bytes that the servers cannot compress.
fn noise(len: usize) -> Vec<u8> {
    let next = |state: &mut u64| {
        *state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        Some((*state >> 56) as u8)
    };
    std::iter::successors(Some(1_u64), |state| Some(*state))
        .scan(1, |state, _| next(state))
        .take(len)
        .collect()
}

/// Returns the commands per second that the session answers. Each one has `len` bytes.
fn session(servers: &Servers, name: &str, len: usize) -> f64 {
    let directories = ["a", "b", "c"].map(|node| (node, TempDir::new().unwrap()));
    let sessions = directories.each_ref().map(|(node, directory)| {
        let settings = NatsSettings { monitors: servers.monitors(), ..NatsSettings::default() };
        let cluster = connect(&servers.addresses(), connect_options(), (name, node), settings).unwrap();
        let directory = Directory::open(directory.path()).unwrap();
        // Large commits are faster without preallocated files.
        let journal = || Config { preallocate_bytes: 0, ..Config::default() };
        let settings = SessionSettings {
            unanswered_max: WINDOW + 1,
            input: journal(),
            events: journal(),
            ..SessionSettings::default()
        };
        cluster.session::<Adder>(&directory, b"", settings).unwrap()
    });
    let (mut tickets, mut answered) = (VecDeque::new(), 0_u32);
    let (bytes, mut commands) = (noise(1 << 20), 0);
    sessions[0].submit(b"first").unwrap().wait().unwrap();
    let began = Instant::now();
    while began.elapsed() < TIME {
        commands = (commands + len) % (bytes.len() - len);
        tickets.push_back(sessions[0].submit(&bytes[commands..][..len]).unwrap());
        if tickets.len() == WINDOW {
            tickets.drain(..100).for_each(|ticket| answered += u32::from(ticket.wait().is_ok()));
        }
    }
    tickets.into_iter().for_each(|ticket| answered += u32::from(ticket.wait().is_ok()));
    f64::from(answered) / began.elapsed().as_secs_f64()
}

async fn context(servers: &Servers) -> jetstream::Context {
    let addresses = servers.addresses();
    jetstream::new(connect_options().connect(&addresses.split(',').collect::<Vec<_>>()[..]).await.unwrap())
}

/// Returns the bytes per second that the stream stores in messages of `len` bytes, with `window` of them in
/// flight.
async fn stream(servers: &Servers, name: &str, len: usize, window: usize) -> f64 {
    let context = context(servers).await;
    let config = jetstream::stream::Config { name: name.into(), num_replicas: 3, ..Default::default() };
    context.create_stream(config).await.unwrap();
    let (payload, mut answers, mut stored) = (bytes::Bytes::from(noise(len)), VecDeque::new(), 0_u32);
    let began = Instant::now();
    while began.elapsed() < TIME {
        answers.push_back(context.publish(name.to_owned(), payload.clone()).await.unwrap());
        if answers.len() == window
            && let Some(answer) = answers.pop_front()
        {
            answer.await.unwrap();
            stored += 1;
        }
    }
    let elapsed = began.elapsed().as_secs_f64();
    context.delete_stream(name).await.unwrap();
    f64::from(stored) * len as f64 / elapsed
}

fn median(figures: impl Iterator<Item = f64>) -> f64 {
    let mut figures: Vec<_> = figures.collect();
    figures.sort_by(f64::total_cmp);
    figures[figures.len() / 2]
}

fn main() {
    let servers = Servers::start(strandline_testkit::Tool::Nats.find().unwrap(), "always");
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
    for len in COMMANDS {
        let mut rounds = Vec::new();
        for round in 0..ROUNDS {
            // The session waits until the servers have elected their leaders.
            let name = format!("session{round}-{len}");
            let session = session(&servers, &name, len);
            // A log reserves a part of the servers' space, so each later one would get a lower limit.
            runtime.block_on(async { context(&servers).await.delete_stream(name).await.unwrap() });
            let stored = [(len, 2_000), (64 << 10, 8), (900 << 10, 8)].map(|(message, window)| {
                let name = format!("alone{round}-{len}-{message}");
                runtime.block_on(stream(&servers, &name, message, window)) / len as f64
            });
            rounds.push((session, stored));
        }
        let answered = median(rounds.iter().map(|(session, _)| *session));
        println!("commands of {len} bytes: the session answers {answered:.0}/s");
        for (index, messages) in
            ["one message each", "blocks of 64 KiB", "blocks of 900 KiB"].iter().enumerate()
        {
            let stored = median(rounds.iter().map(|(_, stored)| stored[index]));
            let ratio = median(rounds.iter().map(|(session, stored)| session / stored[index]));
            println!("  the stream alone stores {stored:.0}/s in {messages}; ratio {ratio:.2}");
        }
    }
}
