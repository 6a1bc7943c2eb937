//! Checks of the settings and the state of a stream.

use async_nats::jetstream::stream::{self, DiscardPolicy, PersistenceMode, RetentionPolicy, StorageType};

use super::NatsError;
use super::api::{RECREATE, followers, is_running};

/// The lag up to which a server is not behind. Under load, one server always lacks the newest records.
const LAG_RECORDS_MAX: u64 = 100;

/// Checks that the stream keeps each record as it was appended. `expected` has the settings of a new one.
pub(super) fn check_stream(found: &stream::Config, expected: &stream::Config) -> Result<(), NatsError> {
    let unusable = |why: &str| Err(NatsError::Stream { name: found.name.as_str().into(), why: why.into() });
    if found.storage != StorageType::File
        || found.retention != RetentionPolicy::Limits
        || found.subjects != expected.subjects
        || found.sources.as_ref().is_some_and(|sources| !sources.is_empty())
        || found.allow_message_counter
    {
        return unusable(
            "its storage, retention, sources or subjects are those of another program; undo the change, or choose another name for the cluster",
        );
    }
    if found.persist_mode == Some(PersistenceMode::Async) {
        return unusable(&format!(
            "it has `persist_mode: async`, so a power loss can remove confirmed records; delete it, {RECREATE}"
        ));
    }
    if found.sealed {
        return unusable(&format!("it is sealed; delete it, {RECREATE}"));
    }

    let checks = [
        (
            found.discard != expected.discard && found.discard == DiscardPolicy::Old,
            "it drops old commands when it is full",
            "--discard new",
        ),
        (!found.max_age.is_zero(), "it drops old commands after some time", "--max-age 0"),
        (found.max_message_size > 0, "it has a limit for the length of records", "--max-msg-size -1"),
        (found.max_messages > 0, "it has a limit for the number of records", "--max-msgs -1"),
        (
            found.max_messages_per_subject > 0,
            "it drops old commands with the same subject",
            "--max-msgs-per-subject -1",
        ),
        (found.subject_transform.is_some(), "it changes the subjects of records", "--no-transform"),
        (found.no_ack, "it does not confirm records", "--ack"),
        (
            expected.allow_atomic_publish && !found.allow_atomic_publish,
            "it does not accept several records at once",
            "--allow-batch",
        ),
    ];
    for (is_wrong, problem, flag) in checks {
        if is_wrong {
            return Err(wrong(found, problem, flag));
        }
    }
    Ok(())
}

/// Checks the settings that prevent a start, but with which a running node continues.
pub(super) fn check_resilience(found: &stream::Config, expected: &stream::Config) -> Result<(), NatsError> {
    if found.num_replicas < expected.num_replicas {
        let problem = format!("it has {} replicas instead of {}", found.num_replicas, expected.num_replicas);
        return Err(wrong(found, &problem, &format!("--replicas {}", expected.num_replicas)));
    }
    if found.discard == DiscardPolicy::New && expected.discard == DiscardPolicy::Old {
        let problem = "it blocks a bus when it is full (if it belongs to a session, choose another name for the cluster instead)";
        return Err(wrong(found, problem, "--discard old"));
    }
    Ok(())
}

/// Returns the warnings about the state of a stream. They have no changing numbers, because nodes log each
/// change. `is_healthy` judges each server other than the leader.
pub(super) fn warnings(info: &stream::Info, is_healthy: impl Fn(&stream::PeerInfo) -> bool) -> Vec<String> {
    let name = &info.config.name;
    let lagging = followers(info).iter().filter(|peer| !is_healthy(peer));
    let mut warnings: Vec<_> = lagging
        .map(|peer| {
            format!(
                "NATS server {}: it is missing or behind; start it, or wait until it has caught up",
                peer.name
            )
        })
        .collect();
    warnings.sort();

    if followers(info).len() + 1 < info.config.num_replicas {
        warnings.push(format!("stream {name}: it has fewer servers than replicas; add a NATS server"));
    }
    let limit = u64::try_from(info.config.max_bytes).unwrap_or_default();
    if info.config.discard == DiscardPolicy::New && is_nearly_full(info.state.bytes, limit) {
        warnings.push(format!("stream {name}: it is over 80% full; {}", make_room(name)));
    }
    warnings.extend(purged(info));
    warnings
}

/// Returns whether a server runs and has a small lag. That does not prove [a complete copy](super::copies).
pub(super) fn keeps_up(peer: &stream::PeerInfo) -> bool {
    is_running(peer) && (peer.current || peer.lag.is_some_and(|lag| lag <= LAG_RECORDS_MAX))
}

/// Returns whether over 80% are used. A limit of 0 means none.
pub(super) const fn is_nearly_full(bytes: u64, limit: u64) -> bool {
    limit > 0 && bytes > limit / 5 * 4
}

/// Returns the remedy for a full stream.
pub(super) fn make_room(name: &str) -> String {
    let trim = command("strandline cluster trim", name, "");
    let edit = command("nats stream edit", name, "--max-bytes SIZE");
    format!("run `{trim}`, if needed with a lower `--keep`, or raise the limit with `{edit}`")
}

/// Returns a shell command for a stream, which the user can copy whatever the stream's name is.
pub(super) fn command(start: &str, name: &str, flags: &str) -> String {
    let word = strandline::tools::shell_quoted(name.as_ref());
    let words = if name.starts_with('-') { [start, flags, "--", &word] } else { [start, &word, flags, ""] };
    words.into_iter().filter(|word| !word.is_empty()).collect::<Vec<_>>().join(" ")
}

/// Describes a stream that has lost all its records, so that no node can find its position.
pub(super) fn purged(info: &stream::Info) -> Option<String> {
    let name = &info.config.name;
    let is_purged = info.state.messages == 0 && info.state.last_sequence > 0;
    if !is_purged {
        return None;
    }
    let remove = command("nats stream rm", name, "");
    Some(format!("stream {name}: it was purged completely; delete it with `{remove}`, {RECREATE}"))
}

fn wrong(found: &stream::Config, problem: &str, flag: &str) -> NatsError {
    let why = format!("{problem}; correct it with `{}`", command("nats stream edit", &found.name, flag));
    NatsError::Stream { name: found.name.as_str().into(), why: why.into() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_suggested_command_has_the_name_of_the_stream_as_one_argument() {
        assert_eq!(command("edit", "a", "--x 1"), "edit a --x 1");
        assert_eq!(command("edit", "a;$b", ""), "edit 'a;$b'");
        assert_eq!(command("edit", "-a", "--x 1"), "edit --x 1 -- -a");
    }
}
