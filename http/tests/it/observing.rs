//! Tests readiness, failures of the journal, and metrics.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI32, AtomicU64, Ordering};
use std::time::Duration;

use axum::body::Body;
use axum::http::Request;
use http_body_util::BodyExt as _;
use hyper::service::Service as _;
use hyper_util::service::TowerToHyperService;
use serde_json::{Value, json};
use strandline::disk::{DiskFile, DiskLayer, DiskSpace, StdDisk};
use strandline::tools::codes::{BROKEN_DISK, NO_SPACE};
use strandline::{Disk, ReadStep, ReadUpTo};
use strandline_core::Seq;
use strandline_http::{ConnectionLimits, DiskMeasures, Server, ServerSettings};
use tokio::net::TcpStream;

use crate::server::{Running, until, with, with_disk, with_server, with_stopped_clock};

fn event(id: &str) -> String {
    format!(r#"{{"specversion":"1.0","id":"{id}","source":"/s","type":"t"}}"#)
}

/// A disk whose writes or syncs fail with an error number. 0 means that they succeed.
struct Failing {
    disk: StdDisk,
    write: Arc<AtomicI32>,
    sync: Arc<AtomicI32>,
}

fn check(code: &AtomicI32) -> io::Result<()> {
    match code.load(Ordering::SeqCst) {
        0 => Ok(()),
        code => Err(io::Error::from_raw_os_error(code)),
    }
}

impl DiskLayer for Failing {
    fn below(&self) -> &dyn Disk {
        &self.disk
    }

    fn write_at(&self, file: &DiskFile, offset: u64, data: &[u8]) -> io::Result<usize> {
        check(&self.write)?;
        self.disk.write_at(file, offset, data)
    }

    fn sync(&self, file: &DiskFile) -> io::Result<()> {
        check(&self.sync)?;
        self.disk.sync(file)
    }
}

/// Returns the error numbers of writes and syncs, and the disk that fails with them.
fn failing() -> (Arc<AtomicI32>, Arc<AtomicI32>, impl FnOnce(StdDisk) -> Failing) {
    let (write, sync) = (Arc::new(AtomicI32::new(0)), Arc::new(AtomicI32::new(0)));
    let (fails_writes, fails_syncs) = (Arc::clone(&write), Arc::clone(&sync));
    (write, sync, |disk| Failing { disk, write: fails_writes, sync: fails_syncs })
}

#[test]
fn a_server_without_space_is_not_ready_until_a_publish_succeeds() {
    let (write, _, layer) = failing();
    with_disk(ServerSettings::default(), ConnectionLimits::default(), layer, |running| async move {
        assert_eq!(running.get("/readyz").await.status, 200);
        assert_eq!(running.publish(&event("1")).await.status, 201);
        write.store(NO_SPACE, Ordering::SeqCst);
        running.publish(&event("2")).await.refuses(507, "no space left");
        running.get("/readyz").await.refuses(503, "no space left");
        // This event was published before, so nothing new was stored.
        assert_eq!(running.publish(&event("1")).await.status, 200);
        running.get("/readyz").await.refuses(503, "no space left");
        write.store(0, Ordering::SeqCst);
        assert_eq!(running.publish(&event("2")).await.status, 201);
        assert_eq!(running.get("/readyz").await.status, 200);
    });
}

/// A disk that reports the given free space.
struct Filling(Failing, Arc<AtomicU64>);

impl DiskLayer for Filling {
    fn below(&self) -> &dyn Disk {
        &self.0
    }

    fn disk_space(&self) -> Option<DiskSpace> {
        Some(DiskSpace { free_bytes: self.1.load(Ordering::SeqCst), size_bytes: 1 << 30 })
    }
}

#[test]
fn a_server_is_not_ready_while_the_disk_that_has_refused_an_event_stays_full() {
    let (write, _, failing) = failing();
    let free = Arc::new(AtomicU64::new(4_096));
    let layer = |disk| Filling(failing(disk), Arc::clone(&free));
    let free = &free;
    with_disk(ServerSettings::default(), ConnectionLimits::default(), layer, |running| async move {
        assert_eq!(running.get("/readyz").await.status, 200, "a segment can have preallocated space");
        write.store(NO_SPACE, Ordering::SeqCst);
        running.publish(&event("1")).await.refuses(507, "no space left");
        tokio::time::advance(Duration::from_secs(3_600)).await;
        running.get("/readyz").await.refuses(503, "no space left");
        let measured = metrics(&running).await;
        assert_eq!(measured["strandline_disk_free_bytes"], 4_096.0);
        assert_eq!(measured["strandline_disk_size_bytes"], f64::from(1 << 30));

        // A balancer sends no event before the server is ready.
        free.store(1 << 20, Ordering::SeqCst);
        assert_eq!(running.get("/readyz").await.status, 200);
        let shortage = async || running.get("/v1/journal").await.json()["shortage"].take();
        assert!(shortage().await.as_str().unwrap().contains("no space left"));
        write.store(0, Ordering::SeqCst);
        assert_eq!(running.publish(&event("1")).await.status, 201);
        assert_eq!(shortage().await, Value::Null);
    });
}

/// A disk whose syncs hang while `hangs` is set. A hanging sync sets `has_begun`.
struct Hanging {
    disk: StdDisk,
    hangs: Arc<AtomicBool>,
    has_begun: Arc<AtomicBool>,
}

impl DiskLayer for Hanging {
    fn below(&self) -> &dyn Disk {
        &self.disk
    }

    fn sync(&self, file: &DiskFile) -> io::Result<()> {
        if self.hangs.load(Ordering::SeqCst) {
            self.has_begun.store(true, Ordering::SeqCst);
            strandline_testkit::wait_until("the sync may end", || !self.hangs.load(Ordering::SeqCst));
        }
        self.disk.sync(file)
    }
}

#[test]
fn a_sync_is_measured_while_it_hangs_and_afterwards_for_a_bus_and_a_store() {
    let append = json!({"append": {"id": "0".repeat(31) + "1", "events": [{"type": "t", "source": "/s"}]}});
    for (path, body) in [("/v1/events?type=t&source=/s", "1".to_string()), ("/v1/store", append.to_string())]
    {
        let measures = DiskMeasures::default();
        let settings = ServerSettings { disk: Some(measures.clone()), ..ServerSettings::default() };
        let (hangs, has_begun) = (&Arc::<AtomicBool>::default(), &Arc::<AtomicBool>::default());
        let layer = |disk| measures.of(Hanging { disk, hangs: hangs.clone(), has_begun: has_begun.clone() });
        with_stopped_clock(async {
            let running = Running::store_on(settings, layer).await;
            hangs.store(true, Ordering::SeqCst);
            let appends = running.send("POST", path, &["Content-Type: application/json"], body.as_bytes());
            let measures = async {
                until("a sync hangs", || has_begun.load(Ordering::SeqCst)).await;
                let during = metrics(&running).await;
                hangs.store(false, Ordering::SeqCst);
                during
            };
            let (answer, during) = tokio::join!(appends, measures);
            assert!(answer.status < 300, "{answer:?}");
            assert!(during["strandline_sync_running_seconds"] > 0.0, "{path}");

            running.bus.close().unwrap();
            let after = metrics(&running).await;
            assert_eq!(after["strandline_sync_running_seconds"], 0.0, "{path}");
            assert!(after["strandline_sync_seconds_sum"] > during["strandline_sync_seconds_sum"], "{path}");
        });
    }
}

#[test]
fn a_failed_journal_ends_the_server_and_its_streams() {
    let (_, sync, layer) = failing();
    with_disk(ServerSettings::default(), ConnectionLimits::default(), layer, |mut running| async move {
        let mut stream = running.stream("", &[]).await;
        sync.store(BROKEN_DISK, Ordering::SeqCst);
        running.publish(&event("3")).await.refuses(503, "reopen");
        assert_eq!(stream.event().await.1, "strandline.shutdown");
        assert_eq!(stream.next().await, None);
        let stopped = running.stopped().await.to_string();
        assert!(stopped.contains("event-journal: the journal stopped: segment"), "{stopped}");
        assert!(TcpStream::connect(running.address).await.is_err(), "the server accepts no more connections");
        // A program that serves the routes itself can still answer, and reports the failure.
        let server = Server::new(running.bus.clone(), ServerSettings::default()).await.unwrap();
        let asks = Request::get("/readyz").header("host", "localhost").body(Body::empty()).unwrap();
        let answer = TowerToHyperService::new(server.router()).call(asks).await.unwrap();
        assert_eq!(answer.status(), 503);
        let body = answer.into_body().collect().await.unwrap().to_bytes();
        assert!(String::from_utf8_lossy(&body).contains("the journal stopped"), "{body:?}");
    });
}

/// A disk that has no space for an event whose data consists of `y`, but has space for later events.
struct Selective {
    disk: StdDisk,
    refuses: Arc<AtomicBool>,
}

impl DiskLayer for Selective {
    fn below(&self) -> &dyn Disk {
        &self.disk
    }

    fn write_at(&self, file: &DiskFile, offset: u64, data: &[u8]) -> io::Result<usize> {
        if self.refuses.load(Ordering::SeqCst) && data.chunks(1_000).any(|chunk| chunk == [b'y'; 1_000]) {
            return Err(io::Error::from_raw_os_error(NO_SPACE));
        }
        self.disk.write_at(file, offset, data)
    }
}

/// Returns the ids of the stored events.
fn stored_ids(running: &Running) -> Vec<String> {
    let mut reader = running.bus.events().reader(Seq::new(1), ReadUpTo::Durable);
    let mut ids = Vec::new();
    while let ReadStep::Records(batch) = reader.next_batch(Some(Duration::ZERO)).unwrap() {
        ids.extend(batch.records().map(|record| {
            let event: Value = serde_json::from_slice(record.payload).unwrap();
            event["id"].as_str().unwrap().to_string()
        }));
    }
    ids
}

#[test]
fn a_failed_batch_stores_only_its_first_events_and_can_be_sent_again() {
    const EVENTS: usize = 60;
    let ids: Vec<_> = (0..EVENTS).map(|n| n.to_string()).collect();
    let headers = ["Content-Type: application/cloudevents-batch+json"];
    // The batch needs at least four commits. Each round lets another one fail.
    for refused in [0, 25, 42, EVENTS - 1] {
        let of = |id: usize| {
            let data = if id == refused { "y" } else { "x" }.repeat(60_000);
            format!(r#"{{"specversion":"1.0","id":"{id}","source":"/s","type":"t","data":"{data}"}}"#)
        };
        let batch = format!("[{}]", (0..EVENTS).map(of).collect::<Vec<_>>().join(","));
        let refuses = Arc::new(AtomicBool::new(true));
        let layer = |disk| Selective { disk, refuses: Arc::clone(&refuses) };
        let (ids, refuses) = (&ids, &refuses);
        with_disk(ServerSettings::default(), ConnectionLimits::default(), layer, |running| async move {
            let status = running.send("POST", "/v1/events", &headers, batch.as_bytes()).await.status;
            refuses.store(false, Ordering::SeqCst);
            let first = stored_ids(&running);
            assert!(status == 507 && first.len() <= refused, "event {refused}: {status}, {first:?}");
            assert_eq!(first, ids[..first.len()], "event {refused}");
            let again = running.send("POST", "/v1/events", &headers, batch.as_bytes()).await;
            assert_eq!(again.status, 201, "{again:?}");
            assert_eq!(stored_ids(&running), *ids, "event {refused}");
        });
    }
}

#[test]
fn an_unknown_query_parameter_is_refused() {
    with_server(|running| async move {
        running.get("/metrics?x=1").await.refuses(400, "there is no parameter `x`; remove it");
    });
}

/// Returns the value of every metric.
async fn metrics(running: &Running) -> BTreeMap<String, f64> {
    let text = running.get("/metrics").await.body;
    let values = text.lines().filter(|line| !line.starts_with('#')).map(|line| {
        let (name, value) = line.rsplit_once(' ').unwrap();
        (name.to_string(), value.parse().unwrap())
    });
    values.collect()
}

#[test]
fn a_publish_updates_the_metrics() {
    let measures = DiskMeasures::default();
    let settings = ServerSettings { disk: Some(measures.clone()), ..ServerSettings::default() };
    with_disk(
        settings,
        ConnectionLimits::default(),
        |disk| measures.of(disk),
        |running| async move {
            let _durable = running.stream("?subscription=d", &[]).await;
            let before = metrics(&running).await;
            let batch = format!("[{},{},{}]", event("1"), event("2"), event("1"));
            let headers = ["Content-Type: application/cloudevents-batch+json"];
            let answer = running.send("POST", "/v1/events", &headers, batch.as_bytes()).await;
            assert_eq!(answer.json(), json!({"sequences": [1, 2, 1]}));
            let after = metrics(&running).await;
            let grown = |name: &str| {
                let of = |metrics: &BTreeMap<String, f64>| {
                    *metrics
                        .get(&format!("strandline_{name}"))
                        .unwrap_or_else(|| panic!("{name}: {metrics:#?}"))
                };
                of(&after) - of(&before)
            };
            for (name, by) in [
                ("events_published_total", 2.0),
                ("events_deduplicated_total", 1.0),
                ("journal_appends_total", 2.0),
                ("commit_events_sum", 2.0),
                ("journal_next_sequence", 2.0),
                ("journal_durable_sequence", 2.0),
                ("subscription_lag_events{subscription=\"d\"}", 2.0),
                ("subscriptions{state=\"LIVE\"}", 0.0),
            ] {
                assert_eq!(grown(name), by, "{name}");
            }
            // The first two events can share a commit.
            let commits = grown("journal_commits_total");
            assert!((1.0..=2.0).contains(&commits), "{commits}");
            assert_eq!(grown("commit_events_count"), commits);
            assert_eq!(grown("commit_events_bucket{le=\"+Inf\"}"), commits);
            assert_eq!(grown("commit_events_bucket{le=\"2.0\"}"), commits);
            assert!(grown("journal_bytes") > 0.0);
            assert!(grown("sync_seconds_count") >= commits);
            assert!(grown("write_bytes_count") >= commits);
            let value = |name: &str| after[&format!("strandline_{name}")];
            assert_eq!(value("subscriptions{state=\"LIVE\"}"), 1.0);
            assert_eq!(value("subscriptions{state=\"SUSPENDED\"}"), 0.0);
            assert_eq!(value("journal_segments"), 1.0);
            assert_eq!(value("recovery_torn_tails{journal=\"event-journal\"}"), 0.0);
        },
    );
}

#[test]
fn truncated_torn_tails_are_counted() {
    with(ServerSettings::default(), ConnectionLimits::default(), |running| async move {
        assert_eq!(running.publish(&event("1")).await.status, 201);
        let running = running.restart_after(|path| {
            let segment = path.join("event-journal-00000000000000000001.seg");
            let mut bytes = std::fs::read(&segment).unwrap();
            bytes.extend(b"torn");
            std::fs::write(&segment, bytes).unwrap();
        });
        let running = running.await;
        let metrics = metrics(&running).await;
        for (name, value) in [
            ("recovery_torn_tails{journal=\"event-journal\"}", 1.0),
            ("recovery_truncated_bytes{journal=\"event-journal\"}", 4.0),
            ("recovery_torn_tails{journal=\"subscriptions\"}", 0.0),
            ("recovery_truncated_bytes{journal=\"subscriptions\"}", 0.0),
        ] {
            assert_eq!(metrics[&format!("strandline_{name}")], value, "{name}");
        }
    });
}
