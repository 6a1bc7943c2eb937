//! Asks the servers over HTTP for the settings that their protocol does not report.

use std::collections::BTreeSet;
use std::time::Duration;

use async_nats::Client;
use futures_util::future::join_all;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout};

use super::{MESSAGE_MAX, NatsError, address};

/// The oldest version with which clusters are tested. Earlier ones also obey `sync_interval: always`, but
/// need more syncs for each record, and 2.12.1 has lost confirmed records after corruption on one server.
const VERSION_MIN: (u64, u64) = (2, 15);
/// The port at which a server reports its settings by default.
const MONITOR_PORT: u16 = 8222;
/// The time in which a server must answer.
const MONITOR_TIMEOUT: Duration = Duration::from_secs(1);
/// The length of the longest answer.
const ANSWER_BYTES_MAX: u64 = 32 << 20;

/// The addresses at which the servers report their settings.
pub(super) enum Monitors {
    Named(Vec<String>),
    /// The default port at the hosts of these servers, and of those that they announce.
    OfServers(Vec<String>),
}

impl Monitors {
    pub(super) fn new(named: &[String], servers: &[String]) -> Result<Self, NatsError> {
        if named.iter().any(|monitor| monitor.contains('@')) {
            return Err(NatsError::Invalid(
                "the address of a monitor cannot have credentials; write `HOST:PORT`",
            ));
        }
        Ok(if named.is_empty() { Self::OfServers(servers.to_vec()) } else { Self::Named(named.to_vec()) })
    }

    pub(super) fn addresses(&self, client: &Client) -> Vec<String> {
        match self {
            Self::Named(monitors) => monitors.clone(),
            Self::OfServers(servers) => default_monitors(servers, &client.server_info().connect_urls),
        }
    }

    /// Returns the reports of the servers that answer and have JetStream.
    pub(super) async fn ask(&self, client: &Client) -> Vec<ServerReport> {
        let monitors = self.addresses(client);
        let requests: Vec<_> = monitors.iter().map(|monitor| ServerReport::request(monitor)).collect();
        join_all(requests).await.into_iter().flatten().collect()
    }
}

/// The settings and the storage of one server.
pub(super) struct ServerReport {
    pub(super) name: String,
    pub(super) received: Instant,
    pub(super) storage_bytes: u64,
    pub(super) used_bytes: u64,
    /// Whether each client needs a certificate.
    pub(super) verifies_clients: bool,
    reserved_bytes: u64,
    message_bytes_max: u64,
    version: String,
    syncs: bool,
}

impl ServerReport {
    async fn request(monitor: &str) -> Option<Self> {
        let mut report = get_in_time(monitor, "/varz").await?;
        // A server keeps the settings of its first answer, which lacks those of JetStream if it was very early.
        if report["jetstream"]["config"].is_null() {
            let jetstream = get_in_time(monitor, "/jsz").await?;
            if jetstream["disabled"] == true || jetstream["server_id"] != report["server_id"] {
                return None;
            }
            *report.get_mut("jetstream")? = json!({ "config": jetstream["config"], "stats": jetstream });
        }
        Self::read(&report)
    }

    fn read(report: &Value) -> Option<Self> {
        let number = |path| report.pointer(path).and_then(Value::as_u64);
        Some(Self {
            name: report["server_name"].as_str()?.into(),
            received: Instant::now(),
            storage_bytes: number("/jetstream/config/max_storage")?,
            used_bytes: number("/jetstream/stats/storage").unwrap_or_default(),
            verifies_clients: report["tls_verify"] == true,
            reserved_bytes: number("/jetstream/stats/reserved_storage").unwrap_or_default(),
            message_bytes_max: number("/max_payload")?,
            version: report["version"].as_str()?.into(),
            syncs: report["jetstream"]["config"]["sync_always"] == true,
        })
    }

    /// The storage that a new stream can reserve.
    pub(super) fn free_bytes(&self) -> u64 {
        self.storage_bytes.saturating_sub(self.used_bytes.max(self.reserved_bytes))
    }

    /// Checks that the server accepts each record, and syncs it before it confirms it.
    pub(super) fn check(&self) -> Result<(), NatsError> {
        let unusable =
            |why: &str| Err(NatsError::Server { name: self.name.as_str().into(), why: why.into() });
        let mut numbers = self.version.split('.').map_while(|number| number.parse::<u64>().ok());
        let major = numbers.next().unwrap_or_default();
        let minor = numbers.next().unwrap_or_default();
        if (major, minor) < VERSION_MIN {
            let (major, minor) = VERSION_MIN;
            return unusable(&format!(
                "the server has version {}, but at least {major}.{minor} is needed; update it",
                self.version
            ));
        }
        if !self.syncs {
            return unusable(
                "the server confirms records before they are on disk, so a power loss can remove them; set `jetstream { sync_interval: always }` in its configuration",
            );
        }
        if self.message_bytes_max < MESSAGE_MAX as u64 {
            return unusable(
                "the server accepts only short messages; set `max_payload: 1MB` in its configuration",
            );
        }
        Ok(())
    }
}

async fn get_in_time(address: &str, path: &str) -> Option<Value> {
    timeout(MONITOR_TIMEOUT, get(address, path)).await.ok()?
}

async fn get(address: &str, path: &str) -> Option<Value> {
    let mut connection = TcpStream::connect(address).await.ok()?;
    let request = format!("GET {path} HTTP/1.0\r\nHost: {address}\r\nConnection: close\r\n\r\n");
    connection.write_all(request.as_bytes()).await.ok()?;
    let mut answer = String::new();
    connection.take(ANSWER_BYTES_MAX).read_to_string(&mut answer).await.ok()?;
    let (_head, body) = answer.split_once("\r\n\r\n")?;
    serde_json::from_str(body).ok()
}

fn default_monitors(named: &[String], announced: &[String]) -> Vec<String> {
    let hosts = named.iter().chain(announced).filter_map(|server| Some(address::host(&server.parse().ok()?)));
    hosts.collect::<BTreeSet<_>>().iter().map(|host| format!("{host}:{MONITOR_PORT}")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Asks a monitor whose `/varz` lacks the settings of JetStream. A real one does so only after a race.
    async fn report_with(jsz: Value) -> Option<ServerReport> {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let varz = json!({
            "server_id": "A", "server_name": "n1", "version": "2.15.1", "max_payload": MESSAGE_MAX, "jetstream": {}
        });
        tokio::spawn(async move {
            while let Ok((mut connection, _)) = listener.accept().await {
                let mut request = Vec::new();
                while !request.ends_with(b"\r\n\r\n") {
                    request.push(connection.read_u8().await.unwrap());
                }
                let body = if request.starts_with(b"GET /jsz ") { &jsz } else { &varz };
                connection.write_all(format!("HTTP/1.0 200 OK\r\n\r\n{body}").as_bytes()).await.unwrap();
            }
        });
        ServerReport::request(&address).await
    }

    #[tokio::test]
    async fn a_server_that_was_asked_before_jetstream_started_is_still_checked() {
        for syncs in [true, false] {
            let config = json!({ "max_storage": 10, "sync_always": syncs });
            let report =
                report_with(json!({ "server_id": "A", "config": config, "storage": 3 })).await.unwrap();
            assert_eq!(report.check().is_ok(), syncs);
            assert_eq!(report.free_bytes(), 7);
        }
    }

    #[tokio::test]
    async fn the_settings_of_a_disabled_jetstream_or_another_server_are_ignored() {
        let config = json!({ "max_storage": 0 });
        assert!(report_with(json!({ "server_id": "A", "config": config, "disabled": true })).await.is_none());
        assert!(report_with(json!({ "server_id": "B", "config": config })).await.is_none());
    }

    #[test]
    fn each_named_or_announced_host_has_one_default_monitor() {
        let monitors = default_monitors(&["tls://N1:4222".into()], &["n1:4223".into(), "[::1]:4222".into()]);
        assert_eq!(monitors, ["[::1]:8222", "n1:8222"]);
    }

    #[test]
    fn an_old_server_is_refused() {
        for (version, is_accepted) in
            [("2.9.25", false), ("2.14.5", false), ("2.15.0-RC.1", true), ("3.0.0", true)]
        {
            let mut report = json!({ "server_name": "n1", "version": version, "max_payload": MESSAGE_MAX });
            report["jetstream"]["config"] = json!({ "max_storage": 1, "sync_always": true });
            assert_eq!(ServerReport::read(&report).unwrap().check().is_ok(), is_accepted, "{version}");
        }
    }
}
