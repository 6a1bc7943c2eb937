//! Trims a running bus, and renews its followers first.

use std::fmt::Display;
use std::time::Duration;

use axum::http::StatusCode;
use strandline::bus::{RetentionPlan, TrimLimits};
use strandline_core::Seq;
use tokio::time::sleep;

use super::own_store::OwnStore;
use super::{FollowerEffect, FollowerTrim};
use crate::backend::Backend;
use crate::problem::Problem;

/// A running bus removes its files a little after a trim, so a renewal on a full disk waits for that space.
const SPACE_ATTEMPTS: usize = 20;
const SPACE_PAUSE: Duration = Duration::from_millis(100);

fn unrenewed(cause: impl Display) -> Problem {
    let detail = format!(
        "nothing was dropped, because the followers could not be checked and renewed: {cause}; correct that, and repeat the request"
    );
    Problem::new(StatusCode::SERVICE_UNAVAILABLE, detail)
}

/// Returns the dropped events, and the effect on followers if the store has any.
pub(crate) async fn trim<S: Backend>(
    backend: &S,
    limits: TrimLimits,
    is_dry_run: bool,
) -> Result<(RetentionPlan, Option<FollowerEffect>), Problem> {
    let mut store = match OwnStore::of(backend) {
        Some(store) if store.has_followers(None).await.map_err(|failure| unrenewed(failure.message))? => {
            store
        }
        _ => return Ok((backend.trim(limits, is_dry_run).await?, None)),
    };
    if !is_dry_run && backend.health().is_some() {
        // Another node may have started or moved a name.
        backend.confirm(Seq::LAST).await.map_err(unrenewed)?;
    }
    let planned = backend.trim(limits, true).await?;
    if planned.events == 0 {
        return Ok((planned, None));
    }

    let followers = FollowerTrim::plan(&mut store, backend.first(), planned.to).await;
    let mut followers = followers.map_err(|failure| unrenewed(failure.message))?;
    if is_dry_run {
        return Ok((planned, Some(followers.preview())));
    }
    match followers.renew(&mut store).await {
        Err(failure) if !store.is_full => return Err(unrenewed(failure.message)),
        _ => {}
    }

    let done = backend.trim_as_planned(planned).await?;
    for _ in 0..SPACE_ATTEMPTS {
        // The effect has the names that any other failure strands.
        if followers.renew(&mut store).await.is_ok() || !store.is_full {
            break;
        }
        sleep(SPACE_PAUSE).await;
    }
    let effect = followers.effect(&mut store, backend.first()).await;
    Ok((done, Some(effect)))
}
