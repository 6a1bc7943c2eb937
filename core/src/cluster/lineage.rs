//! Decides which store a log has, and whether a directory may join it.
//!
//! The first record of a log states the identity of its store, so all nodes agree on it. Each node stores it in its
//! membership, from which it reaches backups and the next log.
//!
//! Only one node can append that record. The metadata of the stream survives trims, but nodes could overwrite each other
//! there, so it is only a copy.

use alloc::format;
use alloc::string::String;
use core::hash::Hasher as _;

use bytes::{BufMut as _, BytesMut};
use siphasher::sip::SipHasher13;

use super::Joining;
use super::record::SCHEMA;
use super::register::OTHER_CLUSTER;
use crate::Seq;
use crate::base::sbe::{SbeError, Template};
use crate::remote::{StoreHost, StoreIdentity};
use crate::storage::{History, HistoryId};

pub(super) const LINEAGE: Template = Template { id: 17, block_len: 40 };

/// Where the events of a log or of a directory come from. Both parts are absent if an earlier release wrote it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Lineage {
    /// The identity that the nodes state.
    pub identity: Option<StoreIdentity>,
    /// The first number that a restore to an earlier point has left out. A directory has it until it joins a log.
    pub restored_end: Option<Seq>,
}

impl Lineage {
    /// Appends the message. Earlier releases ignore bytes after the messages that they know.
    pub(super) fn encode(&self, out: &mut BytesMut) {
        let identity = match self.identity {
            Some(StoreIdentity { store, history, run, host: StoreHost::Node(cluster) }) => {
                [store.0, history.0, run, cluster]
            }
            _ => [0; 4],
        };
        SCHEMA.put_header(LINEAGE, out);
        for number in identity {
            out.put_u64_le(number);
        }
        out.put_u64_le(self.restored_end.map_or(u64::MAX, Seq::get));
    }

    /// Decodes the bytes after another message. Also returns those that follow.
    pub(super) fn decode(bytes: &[u8]) -> Result<(Self, &[u8]), SbeError> {
        if bytes.is_empty() {
            return Ok((Self::default(), bytes));
        }
        let (_, mut block, rest) = SCHEMA.open(bytes, &[LINEAGE])?;
        let store = HistoryId(block.u64("store")?);
        let history = HistoryId(block.u64("history")?);
        let run = block.u64("run")?;
        let host = StoreHost::Node(block.u64("cluster")?);
        let restored_end = block.u64("restored end")?;
        let lineage = Self {
            identity: (store.0 != 0).then_some(StoreIdentity { store, history, run, host }),
            restored_end: (restored_end != u64::MAX).then_some(Seq::new(restored_end)),
        };
        Ok((lineage, rest.rest))
    }

    /// Returns the id of the store in a directory that has this lineage and this history.
    #[must_use]
    pub fn store(&self, history: &History) -> Option<HistoryId> {
        self.identity.map(|identity| identity.store).or(history.first())
    }

    /// Returns the identity of a server that runs such a directory without a cluster. `run` must be random.
    #[must_use]
    pub fn of_server(&self, history: &History, run: u64) -> Option<StoreIdentity> {
        let host = match self.identity {
            Some(StoreIdentity { host: StoreHost::Node(cluster), .. }) => StoreHost::Alone(cluster),
            _ => StoreHost::Single,
        };
        Some(StoreIdentity { store: self.store(history)?, history: history.current()?, run, host })
    }

    /// Returns the lineage of a log that such a directory begins. `now` is the time in microseconds.
    #[must_use]
    pub fn of_new_log(&self, history: &History, now: u64, random: u64) -> Self {
        let host = self.identity.map_or(StoreHost::Node(random), |earlier| earlier.host);
        let run = self.identity.map_or(now, |earlier| now.max(earlier.run.saturating_add(1)));
        let identity = self.of_server(history, run).map(|identity| StoreIdentity { host, ..identity });
        Self { identity, restored_end: self.restored_end }
    }
}

/// What the servers of a log keep beside its records. Unlike the first record, it is never trimmed.
#[derive(Clone, Copy, Debug)]
pub struct LogLabel {
    /// The identity that a node has stored there.
    pub identity: Option<StoreIdentity>,
    /// The time at which the log was created, in nanoseconds.
    pub created: i128,
}

impl LogLabel {
    /// The key of the identity in the metadata of a stream.
    pub const KEY: &str = "strandline.store";

    /// Returns an identity for a log of an earlier release. Nodes that are upgraded at once all find the same one.
    fn derive_identity(&self) -> StoreIdentity {
        let mut hasher = SipHasher13::new();
        hasher.write(&self.created.to_le_bytes());
        let id = hasher.finish().max(1);
        StoreIdentity { store: HistoryId(id), history: HistoryId(id), run: 0, host: StoreHost::Node(id) }
    }
}

/// The directory of a bus that wants to join a log.
#[derive(Clone, Copy, Debug)]
pub struct Applicant<'a> {
    /// The lineage in its membership.
    pub lineage: Lineage,
    /// The history of its events.
    pub history: &'a History,
    /// The end of its events.
    pub end: Seq,
    /// What the directory shows of an earlier cluster.
    pub past: Past,
}

/// The relation of a directory to its last cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Past {
    /// It has never had one.
    Single,
    /// It has a membership.
    Member,
    /// It comes from a node, but has no membership, like the backups of earlier releases.
    UnknownCluster,
}

impl Applicant<'_> {
    /// Returns the identity that the node states once it has joined.
    ///
    /// # Errors
    /// Returns the refusal if the log has another store, or if joining could undo a restore or an erasure.
    pub fn admit(&self, joining: &Joining, label: LogLabel) -> Result<StoreIdentity, String> {
        let stated = joining.lineage.identity.or(label.identity).or(self.lineage.identity);
        let identity = stated.unwrap_or_else(|| label.derive_identity());
        self.check_store(identity.store)?;
        self.check_restores(joining, identity)?;
        if joining.is_unproven && self.lineage.identity != Some(identity) {
            return Err(format!(
                "the directory has not followed this stream, which no longer has an event to compare, so the node could miss an erasure or a restore; move the directory aside, and give the node a copy of a running one (`strandline backup`). The directory ends with event {}. Before you delete it, check that the cluster has its last events",
                self.end.previous()
            ));
        }
        Ok(identity)
    }

    /// Returns a warning if the directory cannot show what its operator has intended.
    #[must_use]
    pub fn doubt(&self, joining: &Joining, identity: StoreIdentity) -> Option<String> {
        let is_unused_copy = self.history.branch_points().last() == Some(self.end);
        let may_be_cut = self.lineage.restored_end.is_some() || (is_unused_copy && self.past != Past::Member);
        if may_be_cut && joining.log_end > self.end {
            return Some(format!(
                "the directory was restored up to event {}, and now gets the later events from its cluster; if you wanted to remove them with `restore --until`, stop all nodes, restore again, and start with a new name (`--cluster`)",
                self.end.previous()
            ));
        }
        if self.past == Past::UnknownCluster && joining.has_begun {
            return Some(
                "the bus comes from a node of a cluster, and begins a new cluster now; if the earlier one still runs, stop this node before the first event, and start a new copy with the `--cluster` and `--servers` of that one"
                    .into(),
            );
        }
        let own = self.lineage.store(self.history)?;
        let changes_id = own != identity.store && self.end > joining.log_end;
        changes_id.then(|| {
            format!(
                "another directory has begun the cluster, so the id of this store changes from {own} to {}; its clients must open it again",
                identity.store
            )
        })
    }

    /// Checks the store of a log.
    ///
    /// # Errors
    /// Returns the refusal if the directory is known to have another one.
    pub fn check_store(&self, logged: HistoryId) -> Result<(), String> {
        // Nodes of earlier releases that began empty all have different first histories.
        let is_known = self.lineage.identity.is_some() || self.history.is_separated();
        let has_events = self.end > Seq::new(1);
        match self.lineage.store(self.history) {
            Some(own) if own != logged && is_known && has_events => Err(format!(
                "the directory has the store {own}, but the cluster has the store {logged}, so {OTHER_CLUSTER}"
            )),
            _ => Ok(()),
        }
    }

    /// Checks a directory that lacks events which the log no longer has.
    ///
    /// # Errors
    /// Returns the refusal if a restore has left them out, because a copy of another node could undo that restore.
    pub fn check_behind(&self) -> Result<(), String> {
        self.lineage.restored_end.map_or(Ok(()), |end| Err(undoes_restore(end)))
    }

    fn check_restores(&self, joining: &Joining, identity: StoreIdentity) -> Result<(), String> {
        let is_later_log = self.lineage.identity.is_none_or(|own| own.run < identity.run);
        let logged_end = if is_later_log { joining.lineage.restored_end } else { None };
        match (self.lineage.restored_end, logged_end) {
            (Some(end), _) if logged_end != Some(end) => Err(undoes_restore(end)),
            // If the log has later events, the node has already compared them with its own.
            (None, Some(end)) if self.end > end && joining.log_end <= end => Err(format!(
                "the cluster was restored up to event {}, but this directory would bring the later events back; move it aside, and give the node a copy of a restored one (`strandline backup`)",
                end.previous()
            )),
            _ => Ok(()),
        }
    }
}

fn undoes_restore(end: Seq) -> String {
    format!(
        "the directory was restored with `--until` up to event {}, but this stream would bring the later events back, or no longer shows that it is restored too; if another node has already restored the cluster, give this one a copy of it (`strandline backup`). Otherwise, to restore the whole cluster, stop all nodes, run `strandline cluster takeover DIR --force` on this directory unless you already have, and start it first, with a new name (`--cluster`). To replace only this node, restore without `--until`",
        end.previous()
    )
}
