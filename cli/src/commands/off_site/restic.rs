//! Runs restic, and finds out what its snapshots contain.

use std::fmt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context as _, anyhow, ensure};
use serde::de::Error as _;
use serde::{Deserialize, Deserializer};
use strandline::bus::EVENT_JOURNAL;
use strandline::tools::{known_journals, manifest_of, open_to_read, read_any_membership};
use strandline_core::JournalName;
use strandline_core::cluster::Membership;
use strandline_core::directory::copy::{Contents, FollowedLog, Writer};
use strandline_core::storage::manifest::Manifest;

/// A snapshot, as restic lists it.
#[derive(Deserialize)]
pub(super) struct Snapshot {
    pub(super) id: String,
    #[serde(deserialize_with = "parse_time")]
    pub(super) time: jiff::Timestamp,
    #[serde(default)]
    pub(super) hostname: String,
    pub(super) paths: Vec<PathBuf>,
    #[serde(default)]
    pub(super) tags: Vec<String>,
}

impl Snapshot {
    pub(super) fn has_tag(&self, tags: &[&str]) -> bool {
        self.tags.iter().any(|tag| tags.contains(&tag.as_str()))
    }

    /// The contents that its tags state. `None` if the scripts of 0.7.0 or earlier have uploaded it.
    pub(super) fn recorded_contents(&self) -> Option<Contents> {
        Contents::from_labels(self.tags.iter().map(String::as_str))
    }

    /// Downloads only the files that state its contents.
    pub(super) fn read_contents(&self) -> anyhow::Result<Contents> {
        let folder = tempfile::tempdir().context("cannot create a temporary directory; set TMPDIR")?;
        let target = folder.path().to_string_lossy();
        let manifests = Manifest::file_name(&JournalName::own(EVENT_JOURNAL)).replace(EVENT_JOURNAL, "*");
        let files = ["--include", &manifests, "--include", Membership::FILE];
        let restore = ["restore", "--no-lock", &self.id, "--target", &target];
        let contents = run(&[&restore[..], &files].concat()).and_then(|_| contents_of(folder.path()));
        contents.map_err(|error| {
            anyhow!("the snapshot {self} cannot be read: {error:#}; if that happens again, delete it with `restic forget`, or recover from another one with `restic restore ID`")
        })
    }
}

impl fmt::Display for Snapshot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:.8} of {:.0}", self.id, self.time)
    }
}

/// Runs restic, and returns its standard output.
pub(super) fn run(arguments: &[&str]) -> anyhow::Result<String> {
    let mut command = Command::new("restic");
    command.args(arguments).stdin(Stdio::inherit()).stderr(Stdio::inherit());
    let output = command.output().context("restic cannot be started; install it, and put it on the PATH")?;
    ensure!(output.status.success(), "`restic {}` has failed; see its message above", arguments.join(" "));
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Returns all snapshots of the repository. Those whose times are closest to the present come first, so a time in
/// the far future does not pass for the newest.
pub(super) fn snapshots() -> anyhow::Result<Vec<Snapshot>> {
    let listed = run(&["snapshots", "--no-lock", "--json"])?;
    let snapshots: Option<Vec<Snapshot>> =
        serde_json::from_str(&listed).context("restic has printed an unknown list of snapshots")?;
    let mut snapshots = snapshots.unwrap_or_default();
    snapshots.sort_by_cached_key(|snapshot| age_ms(snapshot.time).unsigned_abs());
    Ok(snapshots)
}

/// The time since this one. It is negative for the future.
pub(super) fn age_ms(time: jiff::Timestamp) -> i64 {
    strandline::timestamp().as_millis() - time.as_millisecond()
}

pub(super) fn parse_time<'de, D: Deserializer<'de>>(input: D) -> Result<jiff::Timestamp, D::Error> {
    String::deserialize(input)?.parse().map_err(D::Error::custom)
}

/// Describes a backup. It needs no segment.
pub(super) fn contents_of(backup: &Path) -> anyhow::Result<Contents> {
    let disk = open_to_read(backup)?;
    let membership = read_any_membership(&*disk).map_err(anyhow::Error::msg)?;
    let events = manifest_of(&*disk, &JournalName::own(EVENT_JOURNAL)).unwrap_or_default();
    let log = membership.and_then(|membership| {
        let identity = membership.lineage.identity?;
        let has_own_events = membership.first_own(events.end) < events.end;
        let writer = match membership.lineage.restored_end {
            Some(_) => Writer::Cut,
            None if membership.is_outside || has_own_events => Writer::Own,
            None => Writer::Log,
        };
        Some(FollowedLog { store: identity.store, run: identity.run, writer })
    });
    let names = known_journals(&*disk)?.into_iter();
    let manifests = names.filter_map(|name| manifest_of(&*disk, &name).map(|manifest| (name, manifest)));
    Contents::new(manifests, log).context("there is no valid manifest")
}
