//! Decides again and again whether the stream and its servers can be trusted with records.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime};

use async_nats::jetstream::stream::{Config, Info};
use strandline_core::Seq;
use strandline_core::cluster::LogState;
use tokio::time::{Instant, sleep};

use super::api::{ApiError, SILENCE_MAX, StreamApi, followers, is_running};
use super::monitor::{Monitors, ServerReport};
use super::{MESSAGE_MAX, NatsError, checks, create};

/// The age after which a report no longer counts as a check. It exceeds [`SILENCE_MAX`], so a server that
/// ends is reported only as missing.
const REPORT_AGE_MAX: Duration = SILENCE_MAX.saturating_add(Duration::from_secs(2));
/// The time in which a new leader hears all running servers.
const FIRST_CONTACT: Duration = Duration::from_millis(1_500);

/// The time without an answer after which a node tries another server. Most elections are shorter.
const MOVE_AFTER: Duration = Duration::from_secs(6);
/// The time for which a refused read counts. A reader tries again sooner.
const REFUSED_READ_AGE_MAX: Duration = Duration::from_millis(1_200);

/// The checks of one log.
pub(super) struct Guard {
    api: StreamApi,
    expected: Config,
    /// `None` if the servers are not checked.
    monitors: Option<Monitors>,
    known: Mutex<Observations>,
}

#[derive(Default)]
struct Observations {
    /// The newest report of each server. A bad one counts until the server stops or reports again.
    reports: BTreeMap<String, ServerReport>,
    /// The newest state that a leader has reported.
    info: Option<Info>,
    refusal: Option<String>,
    /// The newest refusal that a reader has got, and its time.
    refused_read: Option<(ApiError, Instant)>,
    /// Since when the current server has brought no answer of the leader.
    unanswered_since: Option<Instant>,
}

impl Guard {
    pub(super) fn new(api: StreamApi, expected: Config, monitors: Option<Monitors>) -> Self {
        Self { api, expected, monitors, known: Mutex::default() }
    }

    /// Checks the servers that could get a new stream, and returns the least free storage among them.
    pub(super) async fn free_bytes(&self) -> Result<Option<u64>, NatsError> {
        self.ask_servers().await;
        let known = self.known();
        known.reports.values().try_for_each(ServerReport::check)?;
        Ok(known.reports.values().map(ServerReport::free_bytes).min())
    }

    /// Checks each running server that stores the stream.
    pub(super) async fn check_start(&self, mut info: Info) -> Result<(), NatsError> {
        let started = Instant::now();
        let mut waited = Duration::ZERO;
        loop {
            self.ask_servers().await;
            self.check_servers(&info, &self.known())?;

            let is_unknown = |name| self.monitors.is_some() && !self.known().reports.contains_key(name);
            let may_run = followers(&info)
                .iter()
                .any(|peer| !peer.offline && peer.active.is_zero() && is_unknown(&peer.name));
            let checked = self.check_coverage(&info, &self.known());
            let is_confirmed = checked.is_ok() && (!may_run || waited > FIRST_CONTACT);
            // A server that has just ended still counts as running for some seconds.
            if waited > SILENCE_MAX || is_confirmed {
                self.known().info = Some(info);
                return checked;
            }

            sleep(Duration::from_millis(250)).await;
            waited = started.elapsed();
            info = create::retry(|| self.api.info()).await.map_err(|error| self.api.failed(&error))?;
        }
    }

    /// Repeats all checks, and updates the [refusal](Self::refusal).
    pub(super) async fn state(&self) -> Result<LogState, ApiError> {
        let (info, ()) = tokio::join!(self.api.info(), self.ask_servers());
        let is_answered = !matches!(info, Err(ApiError::NoLeader));
        self.leave_cut_off_server(is_answered).await;

        let mut known = self.known();
        if let Ok(info) = &info {
            known.info = Some(info.clone());
        }
        // A server that restarts during an election is refused before it confirms a record.
        let checked = match &known.info {
            Some(info) => checks::check_stream(&info.config, &self.expected)
                .and_then(|()| self.check_servers(info, &known)),
            None => Ok(()),
        };
        known.refusal = checked.err().map(|refusal| refusal.to_string());

        let info = info?;
        if let Some((error, at)) = &known.refused_read
            && at.elapsed() < REFUSED_READ_AGE_MAX
        {
            return Err(error.clone());
        }

        let warnings = self.warnings(&info, &known);
        let mut state = LogState::new(Seq::new(info.state.last_sequence));
        state.refusal = known.refusal.as_deref().map(Into::into);
        state.warning = (!warnings.is_empty()).then(|| warnings.join(". ").into());
        state.covered_ms = Some(covered_ms(&info));
        Ok(state)
    }

    /// Lets [`Self::state`] fail for a moment, because a node that cannot read must not count as ready.
    pub(super) fn note_refused_read(&self, error: ApiError) {
        self.known().refused_read = Some((error, Instant::now()));
    }

    /// Warns if the connected server asks for neither a secret nor a certificate.
    pub(super) fn warn_without_login(&self) {
        let server = self.api.client().server_info();
        let verifies = self.known().reports.get(&server.server_name).is_some_and(|it| it.verifies_clients);
        if !server.auth_required && !verifies {
            tracing::warn!(
                "NATS server {}: it needs no login, so every program that reaches it can read, add and delete events; add `authorization` to the configuration of all servers",
                server.server_name
            );
        }
    }

    /// Reconnects if the leader has not answered for [`MOVE_AFTER`]. A server that has lost its peers still
    /// answers pings, so the client would not leave it by itself.
    async fn leave_cut_off_server(&self, is_answered: bool) {
        let is_due = {
            let since = &mut self.known().unanswered_since;
            if is_answered {
                *since = None;
            } else if since.is_none() {
                *since = Some(Instant::now());
            }
            since.take_if(|since| since.elapsed() > MOVE_AFTER).is_some()
        };
        let client = self.api.client();
        if is_due && client.connection_state() == async_nats::connection::State::Connected {
            // This fails only if the client is closed.
            let _ = client.force_reconnect().await;
        }
    }

    /// The reason why no record may be appended.
    pub(super) fn refusal(&self) -> Option<String> {
        self.known().refusal.clone()
    }

    async fn ask_servers(&self) {
        let Some(monitors) = &self.monitors else { return };
        let reports = monitors.ask(&self.api.client()).await;
        self.known().reports.extend(reports.into_iter().map(|report| (report.name.clone(), report)));
    }

    fn check_servers(&self, info: &Info, known: &Observations) -> Result<(), NatsError> {
        for (name, runs) in self.servers(info) {
            if let Some(report) = known.reports.get(&name)
                && (runs || report.received.elapsed() < SILENCE_MAX)
            {
                report.check()?;
            }
        }
        match self.api.client().max_payload() {
            found @ ..MESSAGE_MAX => Err(NatsError::ShortMessages { found }),
            _ => Ok(()),
        }
    }

    /// Checks that each running server has reported its settings.
    fn check_coverage(&self, info: &Info, known: &Observations) -> Result<(), NatsError> {
        let mut servers = self.servers(info);
        servers.retain(|name, runs| {
            *runs && known.reports.get(name).is_none_or(|report| report.received.elapsed() > REPORT_AGE_MAX)
        });
        if servers.is_empty() || self.monitors.is_none() {
            return Ok(());
        }
        let name = Vec::from_iter(servers.into_keys()).join(", ").into();
        let why = "the server does not report whether it syncs each record: it answers at none of the known monitors in plain HTTP; set `http_port: 8222` in its configuration, or name the monitors of all servers as `HOST:PORT` (`--monitors`, or `NatsSettings::monitors` in a program)";
        Err(NatsError::Server { name, why: why.into() })
    }

    fn warnings(&self, info: &Info, known: &Observations) -> Vec<String> {
        let mut warnings = checks::warnings(info, checks::keeps_up);
        let checked =
            [checks::check_resilience(&info.config, &self.expected), self.check_coverage(info, known)];
        warnings.extend(checked.into_iter().filter_map(Result::err).map(|error| error.to_string()));
        // A stream without a limit can fill the servers.
        for report in self.servers(info).keys().filter_map(|name| known.reports.get(name)) {
            if info.config.max_bytes <= 0 && checks::is_nearly_full(report.used_bytes, report.storage_bytes) {
                warnings.push(format!(
                    "NATS server {}: its storage is over 80% full; run `{}` now, or raise `max_file_store`",
                    report.name,
                    checks::command("strandline cluster trim", &self.api.name, "")
                ));
            }
        }
        warnings
    }

    /// Returns the servers that store the stream, and whether each one runs.
    fn servers(&self, info: &Info) -> BTreeMap<String, bool> {
        let leader = info.cluster.as_ref().and_then(|cluster| cluster.leader.clone());
        let leader = leader.unwrap_or_else(|| self.api.client().server_info().server_name);
        followers(info)
            .iter()
            .map(|peer| (peer.name.clone(), is_running(peer)))
            .chain([(leader, true)])
            .collect()
    }

    fn known(&self) -> MutexGuard<'_, Observations> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns the age of the oldest record. An empty stream reports no real time for it.
fn covered_ms(info: &Info) -> u64 {
    if info.state.messages == 0 {
        return 0;
    }
    let age = SystemTime::from(info.state.first_timestamp).elapsed().unwrap_or_default();
    u64::try_from(age.as_millis()).unwrap_or(u64::MAX)
}
