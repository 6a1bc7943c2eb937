//! `compact`: drops old events now, and reports which subscriptions and followers lose events.

mod followers;

use std::io::{self, Write};
use std::path::{Path, PathBuf};

use clap::Args;
use serde::Serialize;
use strandline::bus::{BusSettings, Retention, TrimLimits};
use strandline::tools::split_at;
use strandline::{Config, Directory, OpenError, Verify, random_seed, timestamp};
use strandline_core::bus::DiskUsage;
use strandline_core::storage::RecoveryError;
use strandline_core::{EventFraming, Seq, View};
use strandline_http::tools::FollowerEffect;
use strandline_http::{CompactDocument, CompactRequest, LossDescription};

use crate::input::offline_bus::{OfflineBus, open_to_maintain, unless_full};
use crate::input::offline_store::open_only_events;
use crate::input::running_server::{BusAccess, RunningServer};
use crate::input::units::{parse_duration, parse_size};
use crate::outcome::{Failure, Outcome, cannot_run, problem, warn};
use crate::output::terminal::{print_labelled, print_report, shell_word};
use followers::StoppedFollowers;

/// The size of the pieces of a split segment, if no size limit suggests one.
const PIECE_BYTES: u64 = 1 << 20;

/// Drop old events of a bus or a journal, and report which subscriptions and followers lose events.
///
/// The oldest events are dropped first, even if a durable subscription still needs them. The bus first
/// records a gap for that subscription. The gap ends at the newest event, so it also covers events that the
/// journal still has. `cat DIR` prints those events.
///
/// Queries and decisions that cover dropped events fail, even for a new entity. So --max-size and --max-age
/// refuse a journal with tags, unless its directory has a size limit from `serve --max-size`. To shrink a store,
/// follow docs/recipes.md#archive-old-events, which uses --through.
///
/// A named follower that still needs a dropped event is stranded: it fails until `followers --move` gives it a new
/// place. The others first get a new checkpoint, so that they continue. If that cannot be stored, nothing is dropped,
/// unless the disk is full. A node of a cluster can store it only while it runs.
///
/// --max-size drops the oldest segment files until all files fit into SIZE, with space left for a new
/// segment. The newest segment with events always stays, even if it is larger than SIZE.
///
/// --max-age drops the oldest events, up to the first event that is younger than DURATION.
///
/// --through drops the events up to a number, also in the newest segment. It needs a bus that is stopped.
///
/// Only whole files are removed. So the command splits a segment of more than 2 MiB, which needs a stopped bus
/// and free space. If the command can neither split nor delete a segment, it changes nothing, and prints a
/// limit that would work, if there is one. A running bus always applies --max-age, and frees the space later.
///
/// If `serve` has the bus open, the command sends the request to this server, which removes the files a
/// little later. If another program has the bus open, the command fails.
///
/// The command refuses a directory that has lost files, and so does --dry-run; run `doctor`. If only the
/// oldest files are lost, the command continues, and exits with 1. Once it has dropped an event, the lost events
/// count as dropped too, so the next backup removes its copies of them.
#[derive(Args)]
#[command(group = clap::ArgGroup::new("bound").args(["max_size", "max_age", "through"]).required(true).multiple(true))]
#[command(override_usage = "strandline compact [OPTIONS] <--max-size <SIZE>|--max-age <DURATION>> <DIR>
       strandline compact [OPTIONS] --through <NUMBER> <DIR>")]
pub(crate) struct Flags {
    /// Directory of an event bus, or of a journal named event-journal
    #[arg(value_name = "DIR")]
    directory: PathBuf,
    /// Maximum size of all files, such as 50MiB; at least 1MiB
    #[arg(long, value_name = "SIZE", value_parser = parse_size)]
    max_size: Option<u64>,
    /// Drop events older than this, such as 1h
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    max_age: Option<u64>,
    /// Drop the events up to and including this one
    #[arg(long, value_name = "NUMBER")]
    through: Option<u64>,
    /// Only print what would be dropped; changes nothing and takes no lock
    #[arg(long)]
    dry_run: bool,
    /// Print one JSON document
    #[arg(long)]
    json: bool,
}

impl Flags {
    /// Returns the disk usage of a bus with this size limit. Fails if the limit is too small for a bus.
    fn occupied(&self) -> Result<DiskUsage, Failure> {
        let bytes_max = self.max_size.unwrap_or(u64::MAX);
        let retention = Retention { age_ms_max: None, compact_above: bytes_max, bytes_max };
        Ok(BusSettings::with_retention(retention).occupied_beside(0)?)
    }

    const fn limits(&self) -> TrimLimits {
        TrimLimits { bytes_max: self.max_size, age_ms_max: self.max_age }
    }

    fn request(&self) -> CompactRequest {
        CompactRequest { max_size: self.max_size, max_age_ms: self.max_age, dry_run: self.dry_run }
    }

    /// Returns the first event that `--through` keeps.
    fn first_kept(&self, events: &View<EventFraming>) -> Result<Seq, Failure> {
        match self.through.map(Seq::new) {
            Some(last) if last >= events.durable_end() => Err(cannot_run!(
                "--through {last}: there is no such event; the newest one is {}",
                events.durable_end().previous()
            )),
            None => Ok(Seq::ZERO),
            Some(last) => {
                let first = events.batch_start(last.next());
                if first <= last {
                    warn(format_args!(
                        "--through {last} ends inside an atomic batch, so its events from {first} on stay"
                    ));
                }
                Ok(first)
            }
        }
    }

    /// Warns if trimming up to `first` makes lost events count as trimmed ones.
    fn warn_if_covered(&self, events: &View<EventFraming>, first: Seq) {
        if events.trimmed() < events.first() && events.first() < first {
            let from = events.trimmed().max(Seq::new(1));
            let to = events.first().previous();
            let count = if self.dry_run { "would count" } else { "count" };
            warn(format_args!(
                "the missing events {from} to {to} {count} as dropped too; to keep their copies, make the next backup in a new directory"
            ));
        }
    }

    /// Returns the size of the remaining events if it exceeds the limit. This is possible because the newest
    /// segment always remains.
    fn excess(&self, events: &View<EventFraming>, first: Seq) -> Option<u64> {
        let bytes = events.bytes_with_side_files_since(first);
        let bytes_max = self.max_size?;
        (bytes > bytes_max).then_some(bytes)
    }
}

/// The effect of the command, or of a dry run.
#[derive(Serialize)]
struct EffectDocument {
    dry_run: bool,
    /// The oldest retained event.
    first: u64,
    dropped: u64,
    events: Change,
    /// The size of all files of the bus. `after` is `None` if the new size is unknown: in a dry run, and if a
    /// running server drops the events.
    bytes: Change,
    losses: Vec<LossDescription>,
    /// The size of the newest segment if it alone exceeds `--max-size`.
    #[serde(skip_serializing_if = "Option::is_none")]
    newest_segment: Option<u64>,
    /// The cost for queries and decisions, if the journal has tags.
    #[serde(skip_serializing_if = "Option::is_none")]
    warning: Option<&'static str>,
    /// `None` if the store has no followers, or no event is dropped.
    #[serde(skip_serializing_if = "Option::is_none")]
    followers: Option<FollowerEffect>,
}

#[derive(Clone, Copy, Serialize)]
struct Change {
    before: u64,
    after: Option<u64>,
}

/// Drops events, or reports what would be dropped.
pub(crate) fn run(flags: &Flags) -> Result<Outcome, Failure> {
    // Refuses a size that is too small, before a server is asked.
    flags.occupied()?;
    let (outcome, document) = if flags.dry_run { plan(flags) } else { compact(flags) }?;
    let printed = print_report(&document, flags.json, |out| document.print(&flags.directory, out));
    outcome.once_printed(printed)
}

fn plan(flags: &Flags) -> Result<(Outcome, EffectDocument), Failure> {
    let before = OfflineBus::read_to_maintain(&flags.directory)?;
    let request = flags.request();
    if flags.through.is_none()
        && let Some(answer) =
            RunningServer::ask(&flags.directory, async |client| client.compact(&request).await)?
    {
        return Ok((before.of_faults, EffectDocument::from_server(flags, &before, answer)));
    }
    let outcome = before.outcome;
    let events = before.events.clone();
    let mut document = EffectDocument::new(flags, before)?;
    document.followers = followers::preview(&flags.directory, &events, Seq::new(document.first))?;
    Ok((outcome, document))
}

fn compact(flags: &Flags) -> Result<(Outcome, EffectDocument), Failure> {
    // Checks first whether the bus exists, because taking the lock would create a missing directory.
    OfflineBus::check_exists(&flags.directory)?;
    let directory = match BusAccess::open(&flags.directory)? {
        BusAccess::Files(directory) => directory,
        BusAccess::Server(server) if flags.through.is_some() => {
            let events = OfflineBus::read_to_maintain(&flags.directory)?.events;
            let first = flags.first_kept(&events)?;
            let refusal = cannot_run!("--through: a server has the bus open; stop it first");
            return Err(match followers::renew_on_node(server, &flags.directory, &events, first)? {
                Some(result) => refusal.followed_by(result),
                None => refusal,
            });
        }
        BusAccess::Server(server) => {
            let before = OfflineBus::read_to_maintain(&flags.directory)?;
            let answer = server.answer(async |client| client.compact(&flags.request()).await)?;
            return Ok((before.of_faults, EffectDocument::from_server(flags, &before, answer)));
        }
    };

    let before = OfflineBus::read_to_maintain(&flags.directory)?;
    let outcome = before.outcome;
    let has_subscriptions = before.has_subscriptions;
    let events = before.events.clone();
    let mut document = EffectDocument::new(flags, before)?;
    let first = Seq::new(document.first);

    let followers = StoppedFollowers::renew(&directory, &flags.directory, has_subscriptions, &events, first)?;

    let segment_bytes = if flags.max_size.is_some() { flags.occupied()?.segment } else { PIECE_BYTES };
    let config = Config { segment_bytes, verify: Verify::Tail, ..Config::new(random_seed(), timestamp()) };
    let split = || match split_at(directory.disk(), &config, first, &events) {
        Err(OpenError::Recovery { source: RecoveryError::Failed { failure, .. }, .. }) => Ok(Some(failure)),
        other => other.map(|()| None),
    };
    // A split needs free space. If it fails, events are dropped only if that frees a whole file.
    let split_failure = split()?;
    if let Some(failure) = split_failure {
        let checked = TrimLimits::default().check_frees_file(first, timestamp(), &events);
        checked.map_err(|refusal| problem!("{failure}; {refusal}"))?;
    }

    drop_events(&directory, has_subscriptions, first)?;
    // The removed files may have made room for the split.
    if split_failure.is_some()
        && let Some(failure) = split()?
    {
        warn(format_args!("the events are dropped, but some of their space is not free yet: {failure}"));
    }

    document.followers =
        followers.map(|followers| followers.finish(&directory, &flags.directory)).transpose()?;

    let after = OfflineBus::measure(&flags.directory)?;
    if after.first < first {
        return Err(problem!(
            "the disk is too full to record which events are dropped, so the oldest retained event is {}; free a few kilobytes, and repeat the command",
            after.first
        ));
    }
    document.bytes.after = Some(after.bytes);
    Ok((outcome, document))
}

/// Drops the events before `first`.
fn drop_events(directory: &Directory, has_subscriptions: bool, first: Seq) -> Result<(), Failure> {
    if has_subscriptions {
        let bus = open_to_maintain(directory)?;
        // On a full disk, only the close may have the space to store the trim.
        let trimmed = bus.trim_to(first);
        let closed = bus.close();
        return unless_full(trimmed).and(unless_full(closed));
    }

    let journal = open_only_events(directory)?;
    let dropped = journal.trim_to(first);
    journal.close().map_err(Failure::problem)?;
    dropped.map_err(Failure::problem)
}

fn warning(events: &View<EventFraming>, dropped: u64) -> Option<&'static str> {
    let has_tags = events.segments().any(|segment| segment.layout().has_tags());
    (has_tags && dropped > 0).then_some(CompactDocument::TAGS_WARNING)
}

impl EffectDocument {
    /// Decides which events to drop, and describes the effect. A server decides in the same way.
    fn new(flags: &Flags, before: OfflineBus) -> Result<Self, Failure> {
        let bytes = Change { before: before.bytes, after: None };
        let occupied = flags.occupied()?;
        let stored_limits = before.limits;
        let before = before.start(BusSettings::keep_all().bus);

        let plan = before.bus.plan_trim(flags.limits(), timestamp(), &before.events, occupied);
        let by_number = flags.first_kept(&before.events)?;
        if plan.to > by_number {
            stored_limits.check_compaction(&before.events, plan.to).map_err(Failure::cannot_run)?;
        }
        let first = plan.to.max(by_number);
        let dropped = before.events.first().until(first);
        let retained = first.until(before.events.written_end());
        flags.warn_if_covered(&before.events, first);
        let losses = before.bus.losses(first, &before.events).into_iter().filter_map(|loss| {
            let name = before.bus.status(loss.subscription, &before.events)?.name?.into();
            Some(LossDescription { name, events: loss.events })
        });
        Ok(Self {
            dry_run: flags.dry_run,
            first: first.get(),
            dropped,
            events: Change { before: dropped + retained, after: Some(retained) },
            bytes,
            losses: losses.collect(),
            newest_segment: flags.excess(&before.events, first),
            warning: warning(&before.events, dropped),
            followers: None,
        })
    }

    /// Describes the effect that a running server has reported.
    fn from_server(flags: &Flags, before: &OfflineBus, answer: CompactDocument) -> Self {
        let CompactDocument { dry_run, first, dropped, retained, losses, followers, .. } = answer;
        flags.warn_if_covered(&before.events, Seq::new(first));
        let mut segments = before.events.segments();
        let cut = segments.find(|segment| segment.id().0.get() < first && first < segment.end().get());
        if let Some(cut) = cut
            && cut.bytes() > 2 * PIECE_BYTES
            && dropped > 0
        {
            warn(format_args!(
                "a server removes only whole segments, so the dropped events from {} on keep their space for now",
                cut.id().0
            ));
        }
        Self {
            dry_run,
            first,
            dropped,
            events: Change { before: dropped + retained, after: Some(retained) },
            bytes: Change { before: before.bytes, after: None },
            losses,
            newest_segment: flags.excess(&before.events, Seq::new(first)),
            warning: warning(&before.events, dropped),
            followers,
        }
    }

    fn print(&self, directory: &Path, out: &mut impl Write) -> io::Result<()> {
        let drops = if self.dry_run { "would drop" } else { "dropped" };
        let loses = if self.dry_run { "would lose" } else { "lost" };
        let mut rows = vec![
            (drops, format!("{} events; the oldest retained event is {}", self.dropped, self.first)),
            ("events", self.events.to_text()),
            ("bytes", self.bytes.to_text()),
        ];
        for loss in &self.losses {
            rows.push((&loss.name, format!("{loses} {} events that match its filter", loss.events)));
        }
        if !self.losses.is_empty() {
            let covers = format!(
                "each gap ends at the newest event, so it also covers retained events; `strandline cat {}` prints those",
                shell_word(directory)
            );
            rows.push(("gaps", covers));
        } else if self.warning.is_none() && !self.followers.as_ref().is_some_and(followers::has_losses) {
            rows.push(("losses", "none".to_string()));
        }
        if let Some(effect) = &self.followers {
            rows.extend(followers::rows(effect, self.dry_run, directory));
        }
        if let Some(warning) = self.warning {
            rows.push(("warning", warning.to_string()));
        }
        if let Some(bytes) = self.newest_segment {
            let stays = format!(
                "exceeded: the newest segment has {bytes} bytes, and the journal cannot get smaller than one segment; --through or --max-age can drop its events, if no query or decision needs them"
            );
            rows.push(("limit", stays));
        }
        print_labelled(rows, out)
    }
}

impl Change {
    fn to_text(self) -> String {
        let Self { before, after } = self;
        after.map_or_else(|| format!("{before} before"), |after| format!("{before} before, {after} after"))
    }
}
