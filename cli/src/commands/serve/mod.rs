//! `serve`: serves an event bus over HTTP.

mod joining;
mod listening;
mod nodes;
mod reload;
mod security;

use std::fmt::Display;
use std::io::{self, Write};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use clap::Args;
use strandline::bus::{BusOpenError, BusSettings, EVENT_JOURNAL, EventBus, SUBSCRIPTIONS};
use strandline::disk::StdDisk;
use strandline::tools::{LimitsFrom, io_failure, manifest_of, open_to_read, others_if_absent};
use strandline::{Directory, Disk};
use strandline_core::JournalName;
use strandline_core::base::{IoCause, IoOperation};
use strandline_core::storage::manifest::BusLimits;
use strandline_http::{ConnectionLimits, DiskMeasures, Guard, Listener, Origin, ServerSettings};

use crate::input::running_server::ServerFile;
use crate::input::server_flags::check_unix_sockets;
use crate::input::units::{parse_duration, parse_size};
use crate::input::verified::Verified;
use crate::outcome::{Failure, Outcome, cannot_run, warn};
use crate::output::log::escaped_fields;
use crate::output::log_queue;
use crate::output::terminal::stdout;
use crate::platform::{identity, open_files_max};
use listening::Listening;
use security::Security;

/// Serve an event bus over HTTP: publish with POST, follow with server-sent events.
///
/// Prints the address once the server accepts connections. SIGTERM, Ctrl-C or, on Linux, SIGHUP ends the
/// server: it informs connected subscribers, commits all published events, and closes the journals.
///
/// If the disk fails, the server ends with exit code 1. Only a restart recovers the bus, so run the server
/// under a supervisor that restarts it. Only one process can open a bus at a time.
///
/// Without tokens, a request that drops or skips events for others needs the secret in DIR/server.secret. Commands
/// such as `compact DIR` find it by themselves.
#[derive(Args)]
pub(crate) struct Flags {
    /// Directory of the bus; created if it is missing
    #[arg(value_name = "DIR")]
    directory: PathBuf,
    /// Address to listen on; an address that other machines can reach needs --access-file or --token-file
    #[arg(long, value_name = "IP:PORT", default_value = "127.0.0.1:7878")]
    listen: SocketAddr,
    /// Unix socket to listen on instead; only its owner can connect
    #[arg(long, value_name = "PATH", conflicts_with = "listen")]
    unix: Option<PathBuf>,
    /// Origin whose web pages can use the bus, such as `https://app.example.com`; repeat the flag for several
    #[arg(long, value_name = "ORIGIN")]
    allow_origin: Vec<Origin>,
    /// Maximum number of connections
    #[arg(long, value_name = "N", default_value_t = ConnectionLimits::default().connections_max, value_parser = at_least_one)]
    max_connections: usize,
    /// Size limit of the directory, or `none`. Above 80% of a limit, the oldest events that no durable subscriber
    /// needs are dropped, at any age; at the limit, needed ones too. Never limit a store, because its decisions
    /// fail once any event is dropped. The directory stores this limit and the next two; a default applies only
    /// if none is stored [default: none]
    #[arg(long, value_name = "SIZE", value_parser = parse_size_limit)]
    max_size: Option<u64>,
    /// Age after which events are dropped even if a subscriber needs them, or `forever`; applies only above
    /// 80% of a size limit, so it needs a given or stored --max-size [default: 1h]
    #[arg(long, value_name = "DURATION", value_parser = MaxAge::parse)]
    retain: Option<MaxAge>,
    /// Largest number of missed events that a subscriber gets instead of a gap, or `none`. The default is 1000
    /// with a size limit, and `none` without one
    #[arg(long, value_name = "N", value_parser = parse_replay_limit)]
    replay_limit: Option<u64>,
    /// Which events to verify at the start. The server verifies all of them in the background
    #[arg(long, value_name = "EVENTS", value_enum, default_value_t = Verified::Quick)]
    verify: Verified,
    /// Memory for parts of the index files, and for loaded events if those files are smaller [default: 24MiB]
    #[arg(long, value_name = "SIZE", value_parser = parse_size)]
    index_cache: Option<u64>,
    #[command(flatten)]
    security: security::SecurityFlags,
    #[command(flatten)]
    nodes: nodes::NodeFlags,
}

/// The age at which events are dropped, in milliseconds; `None` means never.
#[derive(Clone, Copy)]
struct MaxAge(Option<u64>);

impl MaxAge {
    fn parse(text: &str) -> Result<Self, String> {
        if text.eq_ignore_ascii_case("forever") {
            return Ok(Self(None));
        }
        let age = parse_duration(text).map_err(|error| format!("{error}; or `forever`"))?;
        Ok(Self(Some(age)))
    }
}

/// Parses a number of events. `none` means no limit.
fn parse_replay_limit(text: &str) -> Result<u64, String> {
    if text.eq_ignore_ascii_case("none") {
        return Ok(u64::MAX);
    }
    text.parse().map_err(|_| "write a whole number of events, or `none`".to_string())
}

/// The number of open files that the server needs for other purposes than connections.
const OTHER_FILES: usize = 64;

/// Serves the bus until a signal ends the server.
pub(crate) fn run(flags: &Flags) -> Result<Outcome, Failure> {
    run_on(flags, &|disk| Box::new(disk))
}

/// Serves the bus like [`run`], with a layer over the file system. The demo uses a layer that stops a write.
pub(crate) fn run_on(flags: &Flags, layer: &dyn Fn(StdDisk) -> Box<dyn Disk>) -> Result<Outcome, Failure> {
    start_log().map_err(no_thread)?;
    if flags.unix.is_some() {
        check_unix_sockets("use --listen 127.0.0.1:7878 instead of --unix")?;
    }
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build().map_err(no_thread)?;
    let security = flags.security.load(&runtime).map_err(Failure::cannot_run)?;
    let is_local = flags.unix.is_some() || flags.listen.ip().is_loopback();
    if !is_local && !security.has_tokens() {
        return Err(cannot_run!(
            "{}: other machines can reach this address; require a token with --token-file or --access-file, or listen on 127.0.0.1",
            flags.listen
        ));
    }

    let limits = LimitsFrom::Server(limits(flags)?);
    refuse_other_journals(&flags.directory)?;
    refuse_age_without_size(flags)?;
    // Listens before it creates the directory, so that a bad address leaves no directory behind. A socket
    // inside a missing directory is the exception: the directory must exist first.
    let listens_later = flags.unix.as_deref().and_then(Path::parent).is_some_and(|parent| !exists(parent));
    let listen = || Listening::new(flags, security.certificate.clone());
    let listening = if listens_later { None } else { Some(runtime.block_on(listen())?) };

    let measures = DiskMeasures::default();
    let directory = Directory::open_through(&flags.directory, |disk| measures.of(layer(disk)))?;
    let mut bus_settings = BusSettings::default();
    bus_settings.events.verify = flags.verify.into();
    let (bus, report) = EventBus::open_limited(&directory, bus_settings, limits).map_err(not_opened)?;
    for (journal, report) in [(EVENT_JOURNAL, &report.events), (SUBSCRIPTIONS, &report.subscriptions)] {
        if let strandline_core::storage::Verdict::TornTail(cut) = &report.verdict {
            warn(format_args!("{}: {journal}: {cut}", flags.directory.display()));
        }
    }
    if let Some(bytes) = flags.index_cache {
        bus.events().set_index_cache_bytes(usize::try_from(bytes).unwrap_or(usize::MAX));
    }
    flags.nodes.check_directory(&directory, &flags.directory, &bus)?;

    let guard = Guard {
        // The tokens follow before the server accepts a request.
        token: None,
        any_host: flags.unix.is_some(),
        directory: identity(&flags.directory).ok().map(Into::into),
    };
    let settings =
        ServerSettings { guard, disk: Some(measures), opened: Some(report), ..ServerSettings::default() };
    let served = runtime.block_on(async {
        let listening = match listening {
            Some(listening) => listening,
            None => listen().await?,
        };
        serve(&bus, settings, &security, listening, directory.disk(), flags).await
    });

    // Commits the accepted events even if serving failed.
    let closed = bus.close();
    let outcome = served?;
    if outcome == Outcome::Sound {
        closed.map_err(Failure::problem)?;
    }
    Ok(outcome)
}

/// Refuses a directory that has journals, but not the one that a bus serves. The server would show no events, and
/// would add its own journals. This only reads, because opening the directory can change it.
fn refuse_other_journals(path: &Path) -> Result<(), Failure> {
    // Opening the bus creates a missing directory, and reports one that cannot be read.
    let Ok(disk) = open_to_read(path) else { return Ok(()) };
    let others = others_if_absent(&disk, EVENT_JOURNAL).unwrap_or_default();
    if others.is_empty() {
        return Ok(());
    }
    let names: Vec<_> = others.iter().map(JournalName::as_str).collect();
    Err(cannot_run!(
        "{}: a server serves only the journal {EVENT_JOURNAL}, but this directory has only others: {}; \
         read one with `strandline cat DIR --journal NAME`, or serve another directory",
        path.display(),
        names.join(", ")
    ))
}

/// Refuses an age that would have no effect, because the bus keeps all events without a size limit.
fn refuse_age_without_size(flags: &Flags) -> Result<(), Failure> {
    let has_age = matches!(flags.retain, Some(MaxAge(Some(_))));
    if !has_age || flags.max_size.is_some() {
        return Ok(());
    }
    let disk = open_to_read(&flags.directory).ok();
    let stored = |journal| manifest_of(&**disk.as_ref()?, &JournalName::own(journal));
    let mut manifests = [EVENT_JOURNAL, SUBSCRIPTIONS].into_iter().filter_map(stored);
    if manifests.any(|manifest| manifest.limits.has_chosen_size()) {
        return Ok(());
    }
    Err(cannot_run!(
        "--retain: an age applies only above 80% of a size limit, and {} has none; add --max-size, such as --max-size 50MiB, or remove --retain to keep all events",
        flags.directory.display()
    ))
}

/// Logs to a queue, because writing to a full pipe would block publishers.
fn start_log() -> io::Result<()> {
    log_queue::start()?;
    let log = tracing_subscriber::fmt().with_writer(log_queue::stderr).with_ansi(false);
    let _ = log.fmt_fields(escaped_fields()).log_internal_errors(false).try_init();
    // The default hook writes to standard error directly, which can block.
    std::panic::set_hook(Box::new(|panic| {
        warn(panic);
        log_queue::flush();
    }));
    Ok(())
}

fn no_thread(error: io::Error) -> Failure {
    Failure::cannot_run(error).context("cannot start a thread")
}

/// Returns the limits that the flags give. The directory stores them.
fn limits(flags: &Flags) -> Result<BusLimits, Failure> {
    let mut limits = BusLimits::default();
    limits.size = flags.max_size.map(|bytes_max| {
        let compact_above = if bytes_max == u64::MAX { bytes_max } else { bytes_max / 5 * 4 };
        (compact_above, bytes_max)
    });
    limits.age_ms_max = flags.retain.map(|MaxAge(ms)| ms);
    limits.replay_events_max = flags.replay_limit;
    let retention = limits.apply(BusSettings::default().bus).retention;
    BusSettings::with_retention(retention).occupied_beside(0).map_err(not_opened)?;
    Ok(limits)
}

fn parse_size_limit(text: &str) -> Result<u64, String> {
    if text.eq_ignore_ascii_case("none") {
        return Ok(u64::MAX);
    }
    parse_size(text).map_err(|error| format!("{error}; or `none`"))
}

/// Adds the name of the flag `--max-size` to errors about the size.
fn not_opened(error: BusOpenError) -> Failure {
    let is_about_size = matches!(error, BusOpenError::TooSmall { .. } | BusOpenError::WouldDrop { .. });
    let failure = Failure::from(error);
    if is_about_size { failure.context("--max-size") } else { failure }
}

/// Returns whether the path exists. An empty path means the current directory.
fn exists(path: &Path) -> bool {
    path.as_os_str().is_empty() || path.exists()
}

/// Parses a number of at least 1.
fn at_least_one(text: &str) -> Result<usize, String> {
    match text.parse() {
        Ok(number) if number > 0 => Ok(number),
        _ => Err("expected a number of at least 1".to_string()),
    }
}

async fn serve(
    bus: &EventBus,
    settings: ServerSettings,
    security: &Security,
    mut listening: Listening,
    disk: &Arc<dyn Disk>,
    flags: &Flags,
) -> Result<Outcome, Failure> {
    let connections_max = flags.max_connections.min(connection_limit());
    let limits = ConnectionLimits { connections_max, ..ConnectionLimits::default() };
    let Ok(mut end) = crate::signals::as_future().map(Box::pin) else {
        return Err(cannot_run!("cannot handle signals"));
    };

    let waiting = joining::Waiting::default();
    let server = tokio::select! {
        never = joining::refuse_clients(&mut listening, Arc::clone(&waiting)), if flags.nodes.servers.is_some() => match never {},
        server = nodes::server(bus.clone(), settings, &flags.nodes, waiting) => server?.allow_origins(flags.allow_origin.clone()),
        () = &mut end => return Ok(Outcome::Sound),
    };
    let passes_tokens_on = security.protect(&server);

    let address = listening.for_commands(&flags.directory);
    let serves = with_address(disk, address, flags, async |file| {
        print_address(listening.shown());
        server.serve(Announced { _file: file, listener: listening }, limits, end).await
    });
    let served = tokio::select! {
        never = passes_tokens_on => match never {},
        served = serves => served,
    };
    // The server has logged the failure. The exit code tells a supervisor to restart the server.
    Ok(if served.is_ok() { Outcome::Sound } else { Outcome::Problem })
}

/// A listener that removes the file with its address before it closes. Otherwise, the file could lead to
/// another program, which takes the address while this server still waits for its last clients.
struct Announced {
    _file: Arc<OnceLock<ServerFile>>,
    listener: Listening,
}

impl Listener for Announced {
    type Connection = <Listening as Listener>::Connection;

    fn accept(&mut self) -> impl Future<Output = io::Result<Self::Connection>> + Send {
        self.listener.accept()
    }
}

/// Serves while a file has the server's address, so that commands such as `ack` can change the open bus. If the
/// file cannot be written, the server runs anyway. On a full disk, it tries again every second.
async fn with_address<T>(
    disk: &Arc<dyn Disk>,
    address: io::Result<String>,
    flags: &Flags,
    serve: impl AsyncFnOnce(Arc<OnceLock<ServerFile>>) -> T,
) -> T {
    let holder = Arc::new(OnceLock::new());
    let while_listening = Arc::downgrade(&holder);
    let write = |address: &str| {
        let Some(holder) = while_listening.upgrade() else { return Ok(()) };
        let file = ServerFile::write(disk, &flags.directory, address.into(), flags.security.credentials())?;
        let _ = holder.set(file);
        Ok(())
    };
    let (mut file, address) = match address {
        Ok(address) => (write(&address), address),
        Err(error) => (Err(error), String::new()),
    };
    if let Err(error) = &file {
        warn(format_args!(
            "{}: the address of the server cannot be written: {error}; until it can, stop the server before you run `ack` or `compact`",
            flags.directory.display()
        ));
    }

    let mut served = pin!(serve(holder));
    while file.as_ref().is_err_and(|error| io_failure(IoOperation::Write, error).cause == IoCause::NoSpace) {
        match tokio::time::timeout(Duration::from_secs(1), &mut served).await {
            Ok(served) => return served,
            Err(_) => file = write(&address),
        }
    }
    served.await
}

/// Prints the address for clients. The server keeps running if standard output cannot be written.
fn print_address(address: impl Display) {
    let mut out = stdout();
    if let Err(error) = writeln!(out, "listening on {address}").and_then(|()| out.flush()) {
        warn(format_args!("standard output cannot be written: {error}; listening on {address}"));
    }
}

/// Returns how many connections the limit on open files allows. It leaves some files for the journals,
/// because the bus refuses events if it cannot open the next segment.
fn connection_limit() -> usize {
    open_files_max().map_or(usize::MAX, |files| files - OTHER_FILES.min(files / 2))
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use clap::Parser;
    use strandline::bus::{BusConfig, Retention};
    use strandline::disk::{DiskFile, DiskLayer};

    use super::*;
    use crate::input::server_flags::runtime;

    #[derive(Parser)]
    struct Command {
        #[command(flatten)]
        flags: Flags,
    }

    fn bus(flags: &[&str]) -> Option<BusConfig> {
        let command = Command::try_parse_from(["serve", "bus"].iter().chain(flags)).ok()?;
        limits(&command.flags).ok().map(|limits| limits.apply(BusConfig::default()))
    }

    fn retention(flags: &[&str]) -> Option<Retention> {
        bus(flags).map(|bus| bus.retention)
    }

    #[test]
    fn a_flag_sets_the_replay_limit() {
        assert_eq!(bus(&[]), Some(BusConfig::default()));
        let limit = |value| bus(&["--replay-limit", value]).map(|bus| bus.replay_events_max);
        assert_eq!((limit("50000"), limit("none")), (Some(50_000), Some(u64::MAX)));
        assert!(["", "-1", "1k", "all"].iter().all(|value| limit(value).is_none()));
    }

    #[test]
    fn flags_set_the_retention_policy() {
        assert_eq!(retention(&[]), Some(Retention::default()));
        let day = Retention { age_ms_max: Some(86_400_000), ..Retention::default() };
        assert_eq!(retention(&["--retain", "1d"]), Some(day));
        let large = Retention { age_ms_max: None, compact_above: 4 << 40, bytes_max: 5 << 40 };
        assert_eq!(retention(&["--retain", "forever", "--max-size", "5TiB"]), Some(large));
        assert_eq!(
            bus(&["--max-size", "none", "--retain", "forever", "--replay-limit", "none"]),
            Some(BusSettings::keep_all().bus)
        );
        assert!(["", "1x", "for ever"].iter().all(|age| retention(&["--retain", age]).is_none()));
    }

    /// A disk on which only the first file does not fit.
    struct BrieflyFull(StdDisk, AtomicBool);

    impl DiskLayer for BrieflyFull {
        fn below(&self) -> &dyn Disk {
            &self.0
        }

        fn create(&self, name: &str) -> io::Result<DiskFile> {
            if self.1.swap(false, Ordering::Relaxed) {
                Err(io::ErrorKind::StorageFull.into())
            } else {
                self.0.create(name)
            }
        }
    }

    #[test]
    fn the_address_is_written_once_the_disk_has_space() {
        let root = tempfile::tempdir().unwrap();
        let disk: Arc<dyn Disk> = Arc::new(BrieflyFull(StdDisk::open(root.path()).unwrap(), true.into()));
        let flags = Command::parse_from([Path::new("serve"), root.path()]).flags;
        let file = root.path().join(strandline_core::storage::names::SERVER);
        let served = async |holder: Arc<OnceLock<ServerFile>>| {
            assert!(!file.exists());
            // The second attempt is due before the last of these sleeps begins.
            for _ in 0..3 {
                tokio::time::sleep(Duration::from_millis(600)).await;
            }
            let text = std::fs::read_to_string(&file).unwrap();
            drop(holder);
            assert!(!file.exists(), "the address ends with the listener");
            text
        };
        let text = runtime().unwrap().block_on(with_address(&disk, Ok("unix:socket".into()), &flags, served));
        assert!(text.contains("unix:socket"), "{text}");
    }
}
