//! Renews the named followers of a store before a trim, and reports those that it strands.

use std::path::Path;

use strandline::Directory;
use strandline::tools::{StoreCalls, check_no_node};
use strandline_core::{EventFraming, Seq, View, store};
use strandline_http::connect_with;
use strandline_http::tools::{FollowerEffect, FollowerTrim, events_of_followers};

use crate::commands::followers::{TIMEOUT, with_store};
use crate::input::directory::open_disk;
use crate::input::offline_store::{InspectedStore, OpenStore};
use crate::input::running_server::RunningServer;
use crate::input::server_flags::runtime;
use crate::outcome::{Failure, cannot_run, problem, warn};
use crate::output::terminal::shell_word;

/// The followers of a locked directory, between their renewal and the end of the trim.
pub(super) struct StoppedFollowers {
    trim: FollowerTrim,
    has_subscriptions: bool,
    /// Whether the renewal needs the space that the trim frees.
    waits_for_space: bool,
}

/// Returns the effect of keeping the events from `first` on, and writes nothing.
pub(super) fn preview(
    path: &Path,
    events: &View<EventFraming>,
    first: Seq,
) -> Result<Option<FollowerEffect>, Failure> {
    if !concerns_followers(events, first) {
        return Ok(None);
    }
    let trim = plan_by_reading(path, first)?;
    let mut effect = trim.preview();
    if is_of_cluster(path)? {
        check_needs_no_renewal(&trim, path)?;
        effect.renewed.clear();
    }
    Ok(Some(effect))
}

/// Renews the followers of a running node for a trim to `first`, because the stopped node cannot do that.
/// Returns the sentence for the operator, unless the trim needs no renewal.
pub(super) fn renew_on_node(
    server: RunningServer,
    path: &Path,
    events: &View<EventFraming>,
    first: Seq,
) -> Result<Option<&'static str>, Failure> {
    if !concerns_followers(events, first) || !is_of_cluster(path)? {
        return Ok(None);
    }
    let (client, oldest) = server.into_client()?;
    let store = connect_with(client, TIMEOUT).map_err(Failure::cannot_run)?;
    let mut calls = StoreCalls::new(&store);
    let renewed = runtime()?.block_on(async {
        let mut trim = FollowerTrim::plan(&mut calls, Seq::new(oldest), first).await?;
        trim.renew(&mut calls).await?;
        Ok(trim.preview())
    });
    let effect = renewed.map_err(|failure| not_renewed(path, failure))?;
    if has_losses(&effect) {
        return Ok(Some("but this trim would strand followers, which --dry-run names"));
    }
    Ok(Some("its followers now have the checkpoints that this trim needs"))
}

impl StoppedFollowers {
    /// Renews the followers that can survive a trim to `first`. Returns `None` if the trim concerns none.
    pub(super) fn renew(
        directory: &Directory,
        path: &Path,
        has_subscriptions: bool,
        events: &View<EventFraming>,
        first: Seq,
    ) -> Result<Option<Self>, Failure> {
        if !concerns_followers(events, first) {
            return Ok(None);
        }
        if is_of_cluster(path)? {
            let trim = plan_by_reading(path, first)?;
            check_needs_no_renewal(&trim, path)?;
            return Ok(Some(Self { trim, has_subscriptions, waits_for_space: false }));
        }

        let mut store = OpenStore::open(directory, has_subscriptions)?;
        let renewed = runtime()?.block_on(async {
            let oldest = store.first();
            let mut trim = FollowerTrim::plan(&mut store, oldest, first).await?;
            match trim.renew(&mut store).await {
                Err(failure) if !store.is_full => Err(failure),
                _ => Ok(Self { trim, has_subscriptions, waits_for_space: store.is_full }),
            }
        });
        let closed = store.close();
        let followers = renewed.map_err(|failure| not_renewed(path, failure))?;
        closed.map(|()| Some(followers))
    }

    /// Returns the effect of the trim, which has happened.
    pub(super) fn finish(mut self, directory: &Directory, path: &Path) -> Result<FollowerEffect, Failure> {
        let unknown = |failure: Failure| {
            let command = format!("strandline followers {}", shell_word(path));
            failure.followed_by(&format!("the events are dropped, so check the followers with `{command}`"))
        };
        let runtime = runtime()?;
        if self.waits_for_space {
            let mut store = OpenStore::open(directory, self.has_subscriptions).map_err(unknown)?;
            if let Err(store::Failure { message, .. }) = runtime.block_on(self.trim.renew(&mut store)) {
                warn(format_args!("the events are dropped, but not all followers are renewed: {message}"));
            }
            store.close().map_err(unknown)?;
        }
        let mut store = InspectedStore::read(path).map_err(unknown)?;
        let first = store.first();
        Ok(runtime.block_on(self.trim.effect(&mut store, first)))
    }
}

fn concerns_followers(events: &View<EventFraming>, first: Seq) -> bool {
    first > events.first()
        && events.count_matches(&events_of_followers(), events.first(), events.written_end()) > 0
}

fn plan_by_reading(path: &Path, first: Seq) -> Result<FollowerTrim, Failure> {
    let mut store = InspectedStore::read(path)?;
    let oldest = store.first();
    let planned = runtime()?.block_on(FollowerTrim::plan(&mut store, oldest, first));
    planned.map_err(|failure| not_renewed(path, failure))
}

/// Whether an append would take a number that the cluster may give to another event.
fn is_of_cluster(path: &Path) -> Result<bool, Failure> {
    Ok(check_no_node(&*open_disk(path)?).is_err())
}

fn check_needs_no_renewal(trim: &FollowerTrim, path: &Path) -> Result<(), Failure> {
    let names: Vec<String> = trim.endangered().map(ToString::to_string).collect();
    if names.is_empty() {
        return Ok(());
    }
    Err(cannot_run!(
        "{}: nothing was dropped, because a stopped node of a cluster cannot store the new checkpoints that these followers need: {}; start it, and compact it while it runs, or drop fewer events",
        path.display(),
        names.join(", ")
    ))
}

fn not_renewed(path: &Path, store::Failure { message, .. }: store::Failure) -> Failure {
    problem!(
        "{}: nothing was dropped, because the followers could not be checked and renewed: {message}; correct that, and repeat the command",
        path.display()
    )
}

pub(super) fn has_losses(effect: &FollowerEffect) -> bool {
    !effect.stranded.is_empty() || effect.warning.is_some()
}

/// Returns the rows of the report.
pub(super) fn rows(effect: &FollowerEffect, is_dry_run: bool, path: &Path) -> Vec<(&'static str, String)> {
    let renews = if is_dry_run { "would renew" } else { "renewed" };
    let strands = if is_dry_run { "would strand" } else { "stranded" };
    let store = shell_word(path);
    let mut rows = Vec::new();
    if !effect.renewed.is_empty() {
        rows.push((renews, format!("the followers {}", effect.renewed.join(", "))));
    }
    for follower in &effect.stranded {
        let lost = follower.event.map(|event| format!(", which has not handled event {event}"));
        let next_step = with_store(&follower.next_step, &store);
        let text = format!("the follower {}{}; {next_step}", follower.name, lost.unwrap_or_default());
        rows.push((strands, text));
    }
    rows.extend(effect.warning.iter().map(|warning| ("followers", with_store(warning, &store))));
    rows
}
