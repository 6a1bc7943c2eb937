//! Waits until a name has caught up, without writing.

use super::deadline::Deadline;
use super::look::{LatestCheckpoint, check_after, first_pending, may_be_outdated, stranded};
use super::settings::Settings;
use super::store::Host;
use crate::base::Monotonic;
use crate::store::Failure;

/// The time that the store gets for one look, even after the timeout.
const LOOK_MS: u64 = 3_000;
/// The time between two looks is the wait so far, divided by this. A look after each checkpoint would slow the holder.
const PAUSE_DIVISOR: u64 = 32;
const PAUSE_MS_MAX: u64 = 1_000;
/// The shortest such time once a checkpoint has not sufficed.
const BACKLOG_PAUSE_MS: u64 = 5;

/// Returns whether a checkpoint has passed, in time, all matches that were stored before the call.
///
/// # Errors
/// Fails if the store does, or if no instance with these settings could catch up.
pub async fn wait_caught_up(
    host: &mut impl Host,
    settings: &Settings,
    timeout_ms: u64,
) -> Result<bool, Failure> {
    let began = host.now();
    let mut watch = Watch { host, settings, began, timeout: began.after(timeout_ms) };
    let result = match watch.run().await {
        Err(failure) if may_be_outdated(&failure) => watch.run().await,
        result => result,
    };
    match result {
        Err(failure) if failure == Deadline::failure() => Ok(false),
        result => result.map_err(|failure| settings.name.blame(failure)),
    }
}

struct Watch<'a, H> {
    host: &'a mut H,
    settings: &'a Settings,
    began: Monotonic,
    timeout: Monotonic,
}

impl<H: Host> Watch<'_, H> {
    async fn run(&mut self) -> Result<bool, Failure> {
        let Settings { name, query, after, .. } = self.settings;
        self.begin_look();
        let mut latest = LatestCheckpoint::take(self.host, name).await?;
        let goal = latest.end;
        if latest.newest.is_none() {
            check_after(self.host, self.settings, goal).await?;
        }
        let mut pause_ms_min = 0;
        loop {
            let mut through = after.seq();
            if let Some(stored) = &latest.newest {
                self.settings.admit(&stored.checkpoint)?;
                through = stored.checkpoint.through;
            }
            if through >= goal.seq() {
                return Ok(true);
            }
            self.begin_look();
            let pending = first_pending(self.host, query, through, goal).await;
            if pending.map_err(|failure| stranded(name, through, failure))?.is_none() {
                return Ok(true);
            }

            if self.host.now() >= self.timeout {
                return Ok(false);
            }
            self.wait_for_checkpoint(&latest, pause_ms_min).await?;
            pause_ms_min = BACKLOG_PAUSE_MS;
            self.begin_look();
            latest.renew(self.host, name).await?;
        }
    }

    fn begin_look(&mut self) {
        let end = self.timeout.max(self.host.now().after(LOOK_MS));
        self.host.set_deadline(Deadline::at(end));
    }

    async fn wait_for_checkpoint(
        &mut self,
        latest: &LatestCheckpoint,
        pause_ms_min: u64,
    ) -> Result<(), Failure> {
        let now = self.host.now();
        let pause_ms = (now.since(self.began) / PAUSE_DIVISOR).clamp(pause_ms_min, PAUSE_MS_MAX);
        let next_look = now.after(pause_ms).min(self.timeout);

        self.host.set_deadline(Deadline::at(self.timeout.after(LOOK_MS)));
        let checkpoints = self.settings.name.checkpoints();
        self.host.wait(&checkpoints, latest.end, Some(self.timeout.since(now))).await?;
        let rest_ms = next_look.since(self.host.now());
        if rest_ms > 0 {
            self.host.sleep(rest_ms).await;
        }
        Ok(())
    }
}
