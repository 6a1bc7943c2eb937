//! Waits until a name has caught up, without writing.

use super::look::{Sight, check_after, first_pending, may_be_outdated, stranded};
use super::settings::Settings;
use super::store::Host;
use crate::Monotonic;
use crate::store::Failure;

/// Returns whether a checkpoint has passed, in time, all matches that were stored before the call.
///
/// # Errors
/// Fails if the store does not answer, or if no instance with these settings could catch up.
pub async fn wait_caught_up(
    host: &mut impl Host,
    settings: &Settings,
    timeout_ms: u64,
) -> Result<bool, Failure> {
    let deadline = host.now().after(timeout_ms);
    let result = match watch(host, settings, deadline).await {
        Err(failure) if may_be_outdated(&failure) => watch(host, settings, deadline).await,
        result => result,
    };
    result.map_err(|failure| settings.name.blame(failure))
}

async fn watch(host: &mut impl Host, settings: &Settings, deadline: Monotonic) -> Result<bool, Failure> {
    let Settings { name, query, after, .. } = settings;
    let mut sight = Sight::take(host, name).await?;
    let goal = sight.end;
    if sight.newest.is_none() {
        check_after(host, *after, goal).await?;
    }
    loop {
        let mut through = after.seq();
        if let Some(stored) = &sight.newest {
            settings.admit(&stored.checkpoint)?;
            through = stored.checkpoint.through;
        }
        if through >= goal.seq() {
            return Ok(true);
        }
        let pending = first_pending(host, query, through, goal).await;
        if pending.map_err(|failure| stranded(name, through, failure))?.is_none() {
            return Ok(true);
        }

        let left_ms = deadline.since(host.now());
        if left_ms == 0 {
            return Ok(false);
        }
        host.wait(&name.checkpoints(), sight.end, Some(left_ms)).await?;
        sight.renew(host, name).await?;
    }
}
