//! A client of a server that takes its calls from standard input. `python/tests/network/clients.py` runs it, and
//! describes the lines. The variables `TEST_TOKEN` and `TEST_CA_FILE` are optional.
//!
//! With `named`, it instead runs the follower of `python/tests/test_named_processes.py` until it is killed. With
//! `typed`, it exchanges one typed event with Python.

mod typed;

use std::error::Error;
use std::time::Duration;
use std::{env, io, thread};

use strandline::{EventStore, Filter, Loaded, OwnedDraft, Query, States, StoreError};
use strandline_http::client::Client;

fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = env::args().skip(1).collect();
    let [form, addresses, seconds] = arguments.as_slice() else {
        return Err(
            "pass `threads`, `tasks`, `named` or `typed`, the addresses, and the timeout in seconds".into()
        );
    };
    let timeout = Duration::from_secs(seconds.parse()?);
    let store = strandline_http::connect_with(client_of(addresses)?, timeout)?;
    if form == "named" {
        return Ok(run_mailer(&store)?);
    }
    if form == "typed" {
        return typed::answer_invoice(&store);
    }

    let counts = States::new(1, 0_u64, |count, _| {
        *count += 1;
        Ok(())
    });
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).build()?;

    for line in io::stdin().lines() {
        let line = line?;
        let (name, length) = line.split_once(' ').ok_or("a line needs a name and a length")?;
        let call =
            Call { store: store.clone(), counts: counts.clone(), name: name.into(), length: length.parse()? };
        if form == "tasks" {
            runtime.spawn(async move { call.report(call.run_async().await) });
        } else {
            thread::spawn(move || call.report(call.run()));
        }
    }
    Ok(())
}

fn client_of(addresses: &str) -> Result<Client, Box<dyn Error>> {
    let mut client = Client::new(addresses)?;
    if let Ok(token) = env::var("TEST_TOKEN") {
        client = client.with_token(&token);
    }
    if let Some(ca_file) = env::var_os("TEST_CA_FILE") {
        client = client.with_ca_file(ca_file)?;
    }
    Ok(client)
}

fn run_mailer(store: &EventStore) -> Result<(), StoreError> {
    let invoices = Filter::all().event_type("invoice.issued");
    let mailer = store.named_follower("mailer", invoices).patience(Duration::from_millis(500));
    mailer.run(|invoice| Ok(vec![OwnedDraft::new("mail.sent", "/rust", invoice.seq().to_string())]))
}

struct Call {
    store: EventStore,
    counts: States<u64>,
    name: String,
    length: usize,
}

impl Call {
    fn run(&self) -> Result<(), StoreError> {
        if self.name == "decide" {
            return self.count();
        }
        if self.name != "follow" {
            return self.store.append(&[self.event()]).map(drop);
        }
        let mut feed = self.store.follow(Filter::all());
        while let Some(batch) = feed.next_batch(None)? {
            print_events(&batch);
        }
        Ok(())
    }

    async fn run_async(&self) -> Result<(), StoreError> {
        if self.name != "follow" {
            return self.store.append_async(&[self.event()]).await.map(drop);
        }
        let mut feed = self.store.follow(Filter::all());
        while let Some(batch) = feed.next_batch_async().await? {
            print_events(&batch);
        }
        Ok(())
    }

    /// Appends an event with the number of earlier ones.
    fn count(&self) -> Result<(), StoreError> {
        let rule =
            |count: &u64| Ok(vec![OwnedDraft::new("counted", "/rust", count.to_string()).tag("counter")]);
        self.store.decide_on(self.counts.of(Query::tagged("counter")), rule).map(drop)
    }

    fn event(&self) -> OwnedDraft {
        OwnedDraft::new("called", self.name.as_str(), "x".repeat(self.length))
    }

    fn report(&self, result: Result<(), StoreError>) {
        match result {
            Ok(()) => println!("{} Ok", self.name),
            Err(error) => println!("{} {error:?}", self.name),
        }
    }
}

fn print_events(batch: &Loaded) {
    for event in batch {
        println!("event {}", event.source());
    }
}
