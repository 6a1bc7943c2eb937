//! An open log, and a client that acts as the operator of its servers.

use std::path::PathBuf;
use std::time::Duration;

use async_nats::{Client, jetstream};
use bytes::Bytes;
use serde_json::{Value, json};
use strandline_cluster::core::{AppendFailure, LogState, RecordId, SharedLog as _, checksum};
use strandline_cluster::nats::{self, JetStreamLog, NatsSettings, connect_options};
use strandline_testkit::Servers;

pub(super) struct Fixture {
    pub(super) servers: Servers,
    pub(super) settings: NatsSettings,
    pub(super) log: JetStreamLog,
    pub(super) client: Client,
    pub(super) last: RecordId,
}

impl Fixture {
    /// Opens the log `orders` on new servers.
    pub(super) async fn start(program: PathBuf, replicas: usize, edits: &[(&str, &str)]) -> Self {
        let servers = Servers::start_with(program, replicas, edits);
        let (addresses, settings) =
            (servers.addresses(), NatsSettings { replicas, ..super::settings(&servers) });
        let (log, _) = nats::open(&addresses, connect_options(), "orders", &settings).await.unwrap();
        let client = connect_options().connect(addresses.split(',').collect::<Vec<_>>()).await.unwrap();
        Self { servers, settings, log, client, last: RecordId::default() }
    }

    /// Opens a log as a starting node does.
    pub(super) async fn open(&self, name: &str) -> Result<(), String> {
        let opened = nats::open(&self.servers.addresses(), connect_options(), name, &self.settings).await;
        opened.map(drop).map_err(|error| error.to_string())
    }

    pub(super) async fn append(&mut self, record: impl Into<Bytes>) -> Result<(), AppendFailure> {
        let record = record.into();
        let mut outcome = self.log.append(self.last, vec![record.clone()]).await;
        // A busy server can still count the previous append as in progress. A node tries again too.
        for _ in 0..10 {
            if matches!(outcome, Err(AppendFailure::NotNext)) {
                tokio::time::sleep(Duration::from_millis(100)).await;
                outcome = self.log.append(self.last, vec![record.clone()]).await;
            }
        }
        outcome?;
        self.last = RecordId { number: self.last.number.next(), checksum: checksum(&record) };
        Ok(())
    }

    pub(super) async fn request(&self, subject: &str, body: Value) -> Value {
        let answer: Value =
            jetstream::new(self.client.clone()).request(subject.to_owned(), &body).await.unwrap();
        assert!(answer["error"].is_null(), "{answer}");
        answer
    }

    pub(super) async fn info(&self) -> Value {
        self.request("STREAM.INFO.orders", json!({})).await
    }

    /// Changes a setting of the stream, and returns its earlier value.
    pub(super) async fn set(&self, name: &str, value: Value) -> Value {
        let mut config = self.info().await["config"].take();
        let earlier = std::mem::replace(&mut config[name], value);
        self.request("STREAM.UPDATE.orders", config).await;
        earlier
    }

    pub(super) async fn leader(&self) -> usize {
        self.info().await["cluster"]["leader"].as_str().unwrap()[1..].parse().unwrap()
    }

    pub(super) async fn state_when(&self, condition: impl Fn(&LogState) -> bool) -> LogState {
        until(async || self.log.state().await.ok().filter(&condition)).await
    }
}

/// Repeats an attempt until it returns a value.
pub(super) async fn until<T>(mut attempt: impl AsyncFnMut() -> Option<T>) -> T {
    let repeated = async {
        loop {
            match attempt().await {
                Some(value) => return value,
                None => tokio::time::sleep(Duration::from_millis(50)).await,
            }
        }
    };
    tokio::time::timeout(strandline_testkit::PATIENCE, repeated).await.unwrap()
}

#[track_caller]
pub(super) fn assert_has(text: impl ToString, part: &str) {
    let text = text.to_string();
    assert!(text.contains(part), "`{part}` is not in: {text}");
}
