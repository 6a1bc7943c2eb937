//! Removes the locks that a killed restic has left in the repository.
//!
//! `restic unlock` tests each lock of this host that is at most 30 minutes old by sending SIGHUP to its process id.
//! That can end another program, and finds no process of another container. So it runs only if all locks are older.
//! The clocks can differ, so this machine must also have seen each lock for that long. A running restic replaces its
//! lock every five minutes.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use anyhow::Context as _;
use serde::Deserialize;

use super::restic;

const DEAD_AFTER_S: i64 = 31 * 60;

#[derive(Deserialize)]
struct Lock {
    #[serde(deserialize_with = "restic::parse_time")]
    time: jiff::Timestamp,
}

/// Returns the ids of the locks that stay. The caller holds the lock file of `copy`, which stores the uptime at which
/// each lock was first seen.
pub(super) fn remove_dead(copy: &Path) -> anyhow::Result<Vec<String>> {
    let locks = list()?;
    if locks.is_empty() {
        return Ok(locks);
    }

    let file = format!("{}.lock", copy.display());
    let stored = fs::read(&file).unwrap_or_default();
    let earlier: BTreeMap<String, i64> = serde_json::from_slice(&stored).unwrap_or_default();
    let now = uptime_s().context("/proc/uptime cannot be read; mount /proc")?;
    // The uptime begins again after a restart.
    let first_seen = |id: &String| earlier.get(id).map_or(now, |since| now.min(*since));
    let seen = BTreeMap::from_iter(locks.iter().map(|id| (id, first_seen(id))));
    fs::write(&file, serde_json::to_vec(&seen)?).with_context(|| format!("{file} cannot be written"))?;

    let are_dead = seen.iter().all(|(id, since)| now - since >= DEAD_AFTER_S && is_old(id));
    // Another restic may have begun in the meantime.
    if !are_dead || list()?.iter().any(|id| !locks.contains(id)) {
        return Ok(locks);
    }
    restic::run(&["unlock"])?;
    list()
}

fn list() -> anyhow::Result<Vec<String>> {
    let listed = restic::run(&["list", "locks", "--no-lock", "--quiet"])?;
    Ok(listed.lines().map(String::from).collect())
}

fn is_old(id: &str) -> bool {
    let printed = restic::run(&["cat", "lock", id, "--no-lock", "--quiet"]).unwrap_or_default();
    let lock = serde_json::from_str::<Lock>(&printed);
    lock.is_ok_and(|lock| restic::age_ms(lock.time) / 1_000 >= DEAD_AFTER_S)
}

fn uptime_s() -> Option<i64> {
    let uptime = fs::read_to_string("/proc/uptime").ok()?;
    uptime.split('.').next()?.parse().ok()
}
