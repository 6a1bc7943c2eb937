//! Many processes withdraw from one account, through different nodes.

use std::io::{self, BufRead as _, BufReader, Read as _};
use std::process::{ChildStdout, Command, Stdio};
use std::{env, thread};

use strandline::{OwnedDraft, Query, States, StoreError};
use strandline_testkit::need;

use super::Cluster;
use crate::Process;

const CLIENTS: usize = 16;
const CALLS: usize = 20;
const ACCOUNT: &str = "account:1";
/// The variable that turns the test into a client of these nodes.
const ADDRESSES: &str = "STRANDLINE_CLIENT_OF";
/// The line with which a client reports that it waits for the end of its input.
const READY: &str = "ready to withdraw";
/// The beginning of the line with which a client reports how often one call has run its rule.
const ATTEMPTS: &str = "attempts: ";

/// Runs in a client. Each event has the number of earlier withdrawals that its rule has seen.
fn withdraw(addresses: &str) {
    let store = strandline_http::connect(addresses).unwrap();
    let withdrawals = States::new(1, 0_u64, |count, _event| {
        *count += 1;
        Ok(())
    });
    println!("{READY}");
    io::stdin().read_to_end(&mut Vec::new()).unwrap();
    for _ in 0..CALLS {
        let mut attempts = 0;
        let stored = store.decide_on(withdrawals.of(Query::tagged(ACCOUNT)), |count| {
            attempts += 1;
            let event = OwnedDraft::new("withdrawn", "/bank", count.to_string()).tag(ACCOUNT);
            Ok::<_, StoreError>(vec![event])
        });
        stored.unwrap();
        println!("{ATTEMPTS}{attempts}");
    }
}

/// A process that runs [`withdraw`].
struct Client {
    process: Process,
    output: BufReader<ChildStdout>,
}

impl Client {
    /// Starts the current test in another process, and waits until that is ready.
    fn start(addresses: &str) -> Self {
        let mut command = Command::new(env::current_exe().unwrap());
        command.args([thread::current().name().unwrap(), "--exact", "--ignored", "--nocapture"]);
        command.env(ADDRESSES, addresses);
        let mut process = Process(command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap());
        let mut output = BufReader::new(process.0.stdout.take().unwrap());
        let is_ready = output.by_ref().lines().any(|line| line.unwrap().ends_with(READY));
        assert!(is_ready, "the client has ended before its first call");
        Self { process, output }
    }

    fn begin(&mut self) {
        drop(self.process.0.stdin.take());
    }

    /// Waits for the end, and returns the attempts of each call.
    fn finish(mut self) -> Vec<usize> {
        let output = io::read_to_string(self.output).unwrap();
        assert!(self.process.0.wait().unwrap().success(), "a call has failed: {output}");
        let counts = output.lines().filter_map(|line| line.strip_prefix(ATTEMPTS));
        counts.map(|count| count.parse().unwrap()).collect()
    }
}

#[test]
#[ignore = "needs the machine for itself: .ci/release"]
fn no_call_of_sixteen_processes_on_one_account_fails() {
    if let Ok(addresses) = env::var(ADDRESSES) {
        return withdraw(&addresses);
    }
    let cluster = Cluster::start(need!(Nats));
    let mut clients: Vec<_> =
        (0..CLIENTS).map(|client| Client::start(&cluster.addresses_for(client))).collect();
    clients.iter_mut().for_each(Client::begin);
    let attempts: Vec<_> = clients.into_iter().flat_map(Client::finish).collect();
    assert_eq!(attempts.len(), CLIENTS * CALLS);

    let events = cluster.agreed_events();
    assert_eq!(events.len(), CLIENTS * CALLS);
    for (earlier, event) in events.iter().enumerate() {
        assert_eq!(event.payload(), earlier.to_string().as_bytes(), "{event:?} rests on an outdated state");
    }
    let total: usize = attempts.iter().sum();
    let most = attempts.iter().max().unwrap();
    println!(
        "{CLIENTS} processes made {} calls with {total} attempts; one call needed {most}",
        attempts.len()
    );
}
