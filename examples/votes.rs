//! Counts votes, on one machine or on several. Clients send lines with their name, a number and a vote. They
//! can repeat a line that got no answer, also to another node, and the vote still counts once.
//!
//! ```sh
//! cargo run --release -p strandline-examples --bin votes -- serve ./votes --listen 127.0.0.1:7001
//! printf 'ann 1 tea\nbob 1 tea\nann 1 tea\n' | nc -q1 127.0.0.1 7001   # in a second terminal
//! cargo run --release -p strandline-examples --bin votes -- check ./votes
//! ```
//!
//! To run it on three machines, build it with `--features nats`, and add `--servers` and `--node` on each of
//! them.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::io::{self, BufRead as _, BufReader, Write as _};
use std::net::{TcpListener, TcpStream};
use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Args, Parser};
use strandline::session::SessionSettings;
use strandline::{Directory, Engine, Events, Part, Seq};
use strandline_cli::replay_check;
use strandline_cluster::core::Numbered;
use strandline_cluster::{Cluster, ReplicatedSession};

/// The number of votes for each choice.
struct Votes(BTreeMap<String, u64>);

impl Engine for Votes {
    const ID: &'static str = "votes/1";
    type Error = Infallible;

    fn start(_: &[u8]) -> Result<Self, Infallible> {
        Ok(Self(BTreeMap::new()))
    }

    fn apply(&mut self, _: Seq, command: &[u8], events: &mut Events) {
        let choice = String::from_utf8_lossy(command).into_owned();
        let votes = self.0.entry(choice.clone()).or_default();
        *votes += 1;
        events.push(format!("{choice} has {votes}").as_bytes());
    }

    fn describe(_: Part, bytes: &[u8]) -> Option<String> {
        Some(String::from_utf8_lossy(bytes).into_owned())
    }
}

#[derive(Parser)]
enum Command {
    /// Answer the clients that connect to an address
    Serve(Flags),
    /// Check that the recorded events follow from the recorded votes
    Check(replay_check::Flags),
}

#[derive(Args)]
struct Flags {
    directory: PathBuf,
    /// Address for clients
    #[arg(long, value_name = "HOST:PORT")]
    listen: String,
    /// Addresses of the NATS servers, to run on several machines
    #[cfg(feature = "nats")]
    #[arg(long, value_name = "URLS", requires = "node")]
    servers: Option<String>,
    /// Name of this machine
    #[cfg(feature = "nats")]
    #[arg(long, value_name = "NAME", requires = "servers")]
    node: Option<String>,
    /// Addresses at which the NATS servers report their settings, if not port 8222
    #[cfg(feature = "nats")]
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',')]
    monitors: Vec<String>,
}

fn main() -> ExitCode {
    let flags = match Command::parse() {
        Command::Check(flags) => return replay_check::run::<Numbered<Votes>>(&flags),
        Command::Serve(flags) => flags,
    };
    // The node logs its health, and each change of the leader.
    tracing_subscriber::fmt().with_writer(io::stderr).with_ansi(false).init();
    let Err(error) = open(&flags).and_then(|session| serve(&flags.listen, &session));
    eprintln!("votes: {error}");
    ExitCode::FAILURE
}

type Failure = Box<dyn std::error::Error>;

fn open(flags: &Flags) -> Result<ReplicatedSession<Votes>, Failure> {
    let (directory, settings) = (Directory::open(&flags.directory)?, SessionSettings::default());
    #[cfg(feature = "nats")]
    if let (Some(servers), Some(node)) = (&flags.servers, &flags.node) {
        use strandline_cluster::nats::{NatsSettings, connect, connect_options};

        let nats = NatsSettings { monitors: flags.monitors.clone(), ..NatsSettings::default() };
        let cluster = connect(servers, connect_options(), ("votes", node), nats)?;
        return Ok(cluster.session(&directory, b"", settings)?);
    }
    Ok(Cluster::alone()?.session(&directory, b"", settings)?)
}

/// Answers clients until an error occurs.
fn serve(address: &str, session: &ReplicatedSession<Votes>) -> Result<Infallible, Failure> {
    let listener = TcpListener::bind(address)?;
    println!("listening on {}", listener.local_addr()?);
    let served = session.clone();
    let clients = std::thread::spawn(move || accept(&listener, &served));
    while !clients.is_finished() {
        if let Some(why) = session.stopped() {
            return Err(why.to_string().into());
        }
        std::thread::sleep(std::time::Duration::from_millis(100));
    }
    let Err(error) = clients.join().map_err(|_| "no more clients can be accepted")?;
    Err(error.into())
}

fn accept(listener: &TcpListener, session: &ReplicatedSession<Votes>) -> io::Result<Infallible> {
    loop {
        let (client, _) = listener.accept()?;
        let session = session.clone();
        std::thread::spawn(move || {
            if let Err(error) = answer(&client, &session) {
                eprintln!("votes: a client was disconnected: {error}");
            }
        });
    }
}

/// Answers each line, such as `ann 7 tea`, with the number of the command and its event.
fn answer(mut client: &TcpStream, session: &ReplicatedSession<Votes>) -> Result<(), Failure> {
    for line in BufReader::new(client).lines() {
        let line = line?;
        let mut words = line.splitn(3, ' ');
        let (Some(name), Some(number), Some(choice)) = (words.next(), words.next(), words.next()) else {
            return Err(
                io::Error::other(format!("expected a name, a number and a vote, not {line:?}")).into()
            );
        };
        let answer = session.submit_as(name, number.parse()?, choice.as_bytes())?.wait()?;
        let event = answer.events.get(0).unwrap_or_default();
        // One write for each answer, because small packets would wait for each other.
        let line = format!("{} {}\n", answer.command, String::from_utf8_lossy(event));
        client.write_all(line.as_bytes())?;
    }
    Ok(())
}
