//! The settings and limits of a session.

use strandline_core::base::{SyncPolicy, Verify};
use strandline_core::{Config, Seq};

/// The maximum length of [`Engine::ID`](strandline_core::Engine::ID), in bytes.
pub(super) const ENGINE_ID_BYTES_MAX: usize = 255;

/// The settings of a session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SessionSettings {
    /// The settings of the journal `input`. Its sync policy is always `Always`.
    pub input: Config,
    /// The settings of the journal `events`. Its sync policy is always `Always`.
    pub events: Config,
    /// The maximum number of submitted commands that are not answered yet. Further submits wait. Default
    /// 4,096.
    pub unanswered_max: usize,
    /// Whether opening rebuilds the journal `events` if all of its files are missing. Default no, because the
    /// files may be missing by mistake, and a changed engine may emit other events than readers have
    /// received. A trimmed session rebuilds only the events after its snapshot.
    pub rebuild_events: bool,
    /// The number of commands between two snapshots of the engine. Opening the session then applies only the
    /// commands after the newest snapshot again. [`Session::trim`](super::Session::trim) can remove the
    /// earlier ones. A second engine makes the snapshots, which doubles the memory. Default `None`: no
    /// snapshots.
    pub snapshot_every: Option<u64>,
    /// A recorded command to skip, for example because the engine panics at it. Opening the session records
    /// the skip permanently, so no engine ever gets this command again. If a salvage has lost the command,
    /// this also skips the earlier lost commands. Default `None`.
    pub skip: Option<Seq>,
}

impl Default for SessionSettings {
    fn default() -> Self {
        Self {
            input: Config { verify: Verify::All, ..Config::default() },
            events: Config { verify: Verify::All, ..Config::default() },
            unanswered_max: 4_096,
            rebuild_events: false,
            snapshot_every: None,
            skip: None,
        }
    }
}

/// Returns the settings of a session's journal. Each record is synced before it is acknowledged, because
/// answers require durable records. Appends never wait for a trim to free space, because a session never
/// trims by itself.
pub(super) fn session_config(settings: &Config, first: Seq) -> Config {
    Config { sync: SyncPolicy::Always, first_seq: Some(first), waits_for_room: false, ..settings.clone() }
}
