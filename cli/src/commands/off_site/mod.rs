//! `off-site`: the rules of the scripts in `packaging/off-site`, which are its only callers. It reads their settings
//! from the environment.

mod locks;
mod restic;

use std::io::{self, Write as _};
use std::path::{Component, Path, PathBuf};

use anyhow::{Context as _, anyhow, bail, ensure};
use clap::{Args, Subcommand};
use strandline_core::directory::copy::{Contents, Unrelated};

use crate::input::units::parse_duration;
use crate::outcome::{Failure, Outcome};
use crate::output::terminal::stdout;
use restic::{Snapshot, contents_of};

/// The tags of the two kinds of upload.
const ANY: &[&str] = &["quick", "all"];
const VERIFIED: &[&str] = &["all"];

/// The way out if the repository has snapshots that the store does not continue.
const CHOOSE: &str = "see \"Which snapshot is preferred\" in the guide off-site.md";

/// Apply a rule of the off-site scripts.
#[derive(Args)]
pub(crate) struct Flags {
    #[command(subcommand)]
    step: Step,
}

#[derive(Subcommand)]
enum Step {
    /// Check the settings, and print COPY as restic records it
    Settings,
    /// Print the tags for a snapshot of COPY, unless a recovery would not choose it
    Tags,
    /// Print the id of the preferred snapshot
    Preferred {
        /// Only verified snapshots
        #[arg(long)]
        verified: bool,
    },
    /// Check that the preferred snapshot and the preferred verified one are recent
    CheckAges {
        /// Compare as many snapshots of 0.7.0 as a recovery does
        #[arg(long)]
        thorough: bool,
    },
    /// Remove the locks of the repository if all are dead, and print those that stay
    Unlock,
    /// Check that no snapshot of the store has one of the ids on standard input
    CheckGone,
}

/// The snapshots without recorded contents that a step reads. Each costs a run of restic.
#[derive(Clone, Copy)]
enum Depth {
    /// For steps that run every few minutes: the newest ones, unless a later upload has compared them.
    Recent,
    /// For a recovery and its daily trial.
    Thorough,
}

/// The host and the path that the snapshots of the store have.
struct Place {
    host: String,
    copy: PathBuf,
}

/// A snapshot, and the events that it has.
struct Candidate<'a> {
    snapshot: &'a Snapshot,
    contents: Contents,
}

pub(crate) fn run(flags: &Flags) -> Result<Outcome, Failure> {
    let place = Place::from_settings().map_err(Failure::cannot_run)?;
    let printed = match flags.step {
        Step::Settings => Ok(vec![place.copy.display().to_string()]),
        Step::Tags => place.tags(),
        Step::Preferred { verified } => place.preferred_id(if verified { VERIFIED } else { ANY }),
        Step::CheckAges { thorough } => {
            let depth = if thorough { Depth::Thorough } else { Depth::Recent };
            place.check_ages(depth).map(|()| Vec::new())
        }
        Step::Unlock => locks::remove_dead(&place.copy),
        Step::CheckGone => place.check_gone().map(|()| Vec::new()),
    };
    let mut out = stdout();
    for line in printed.map_err(Failure::problem)? {
        writeln!(out, "{line}")?;
    }
    out.flush()?;
    Ok(Outcome::Sound)
}

fn setting(name: &str) -> anyhow::Result<String> {
    let value = std::env::var(name).ok().filter(|value| !value.is_empty());
    value.with_context(|| format!("{name}: not set; add it to /etc/off-site.env, and load that file"))
}

impl Place {
    fn from_settings() -> anyhow::Result<Self> {
        let own = ["DATA", "COPY", "SNAPSHOT_HOST", "KEEP_VERIFIED"];
        for name in own.into_iter().chain(["RESTIC_REPOSITORY", "RESTIC_PASSWORD_FILE"]) {
            ensure!(
                !setting(name).is_ok_and(|value| value.contains('\r')),
                "{name}: the value has a carriage return; save /etc/off-site.env with Unix line ends, and load it again"
            );
        }
        // Like restic, this drops doubled and final slashes, and follows no link.
        let mut copy = PathBuf::new();
        for part in Path::new(&setting("COPY")?).components() {
            match part {
                Component::ParentDir => _ = copy.pop(),
                _ => copy.push(part),
            }
        }
        ensure!(
            copy.is_absolute(),
            "COPY: the path is relative; write an absolute one, which begins with a slash"
        );
        Ok(Self { host: setting("SNAPSHOT_HOST")?, copy })
    }

    fn has(&self, snapshot: &Snapshot) -> bool {
        snapshot.hostname == self.host && snapshot.paths.contains(&self.copy)
    }

    /// Returns the snapshots of the store that have one of these tags, in the order of `snapshots`.
    fn candidates<'a>(
        &self,
        snapshots: &'a [Snapshot],
        kinds: &[&str],
        depth: Depth,
    ) -> anyhow::Result<Vec<Candidate<'a>>> {
        let mut reads_left = match depth {
            Depth::Recent => 10,
            Depth::Thorough => 120,
        };
        let is_wanted = |snapshot: &&Snapshot| self.has(snapshot) && snapshot.has_tag(kinds);
        let mut candidates = Vec::new();
        for snapshot in snapshots.iter().filter(is_wanted) {
            if let Some(contents) = snapshot.recorded_contents() {
                candidates.push(Candidate { snapshot, contents });
                if matches!(depth, Depth::Recent) {
                    reads_left = 0;
                }
            } else if reads_left > 0 {
                reads_left -= 1;
                candidates.push(Candidate { snapshot, contents: snapshot.read_contents()? });
            }
        }
        Ok(candidates)
    }

    fn preferred<'a>(
        &self,
        snapshots: &'a [Snapshot],
        kinds: &[&str],
        depth: Depth,
    ) -> anyhow::Result<&'a Snapshot> {
        let candidates = self.candidates(snapshots, kinds, depth)?;
        let contents = Vec::from_iter(candidates.iter().map(|candidate| &candidate.contents));
        match Contents::preferred(&contents) {
            Ok(Some(index)) => Ok(candidates[index].snapshot),
            Ok(None) => bail!(
                "there is no snapshot of {}:{} with the tag {}; check the settings and the log of the uploads",
                self.host,
                self.copy.display(),
                kinds.join(" or ")
            ),
            Err(Unrelated(first, second)) => bail!(
                "the snapshots {} and {} have unrelated histories, so only you can choose between them; {CHOOSE}",
                candidates[first].snapshot,
                candidates[second].snapshot
            ),
        }
    }

    fn preferred_id(&self, kinds: &[&str]) -> anyhow::Result<Vec<String>> {
        let snapshots = restic::snapshots()?;
        Ok(vec![self.preferred(&snapshots, kinds, Depth::Thorough)?.id.clone()])
    }

    fn tags(&self) -> anyhow::Result<Vec<String>> {
        let own = contents_of(&self.copy).with_context(|| self.copy.display().to_string())?;
        let snapshots = restic::snapshots()?;
        for Candidate { snapshot, contents } in self.candidates(&snapshots, ANY, Depth::Recent)? {
            let reason = match own.compare(&contents) {
                Some(order) if order.is_ge() => continue,
                Some(_) => "has newer events or a newer history",
                None => "has an unrelated history",
            };
            bail!(
                "{}: nothing was uploaded, because the snapshot {snapshot} {reason}; if another machine has replaced this one, stop the timers here. Otherwise, {CHOOSE}",
                self.copy.display()
            );
        }
        Ok(own.labels().collect())
    }

    fn check_ages(&self, depth: Depth) -> anyhow::Result<()> {
        let snapshots = restic::snapshots()?;
        for (name, kinds) in [("MAX_AGE", ANY), ("MAX_VERIFIED_AGE", VERIFIED)] {
            let age = setting(name)?;
            let age_ms_max = parse_duration(&age).map_err(|reason| anyhow!("{name}: {reason}"))?;
            let snapshot = self.preferred(&snapshots, kinds, depth)?;
            let age_ms = restic::age_ms(snapshot.time);
            let relation = if age_ms < 0 { "further in the future" } else { "older" };
            ensure!(
                age_ms.unsigned_abs() <= age_ms_max,
                "the preferred snapshot with the tag {}, {snapshot}, is {relation} than {name} ({age}); read the log of the uploads, and check the clocks of both machines",
                kinds.join(" or ")
            );
        }
        Ok(())
    }

    /// Also finds the snapshots that the scripts do not delete: those with other tags, or of another place.
    fn check_gone(&self) -> anyhow::Result<()> {
        let earlier = io::read_to_string(io::stdin()).context("standard input cannot be read")?;
        let own = contents_of(&self.copy).with_context(|| self.copy.display().to_string())?;
        let mut ids = Vec::new();
        for snapshot in restic::snapshots()?.into_iter().filter(|snapshot| earlier.contains(&snapshot.id)) {
            let has_store = match snapshot.recorded_contents() {
                _ if self.has(&snapshot) => true,
                Some(theirs) => own.shares_store_with(&theirs),
                // Other programs can share the repository, and their snapshots have no manifest.
                None => {
                    snapshot.has_tag(ANY)
                        && snapshot.read_contents().is_ok_and(|theirs| own.shares_store_with(&theirs))
                }
            };
            ids.extend(has_store.then_some(snapshot.id));
        }
        ensure!(
            ids.is_empty(),
            "earlier snapshots of this store still exist, and may have erased payloads; run `restic forget {}`, and then this script again",
            ids.join(" ")
        );
        Ok(())
    }
}
