//! Decides which store a log has, and whether a directory may join it.
//!
//! The first record of a log states the identity of its store, so all nodes agree on it. Each node stores it in its
//! membership, from which it reaches backups and the next log.
//!
//! Only one node can append that record. The metadata of the stream survives trims, but nodes could overwrite each other
//! there, so it is only a copy.

use alloc::format;
use alloc::string::String;

use bytes::{BufMut as _, BytesMut};

use super::record::SCHEMA;
use super::register::{Label, OTHER_CLUSTER};
use super::{JoinError, Joining, PositionError};
use crate::Seq;
use crate::base::sbe::{SbeError, Template};
use crate::bus::record::{NULL, non_null};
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
        out.put_u64_le(self.restored_end.map_or(NULL, Seq::get));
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
        let identity = (store.0 != 0).then_some(StoreIdentity { store, history, run, host });
        let restored_end = non_null(block.u64("restored end")?).map(Seq::new);
        Ok((Self { identity, restored_end }, rest.rest))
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

/// Returns an identity for a log of an earlier release. Nodes that are upgraded at once all find the same one.
fn derive_identity(label: &Label) -> StoreIdentity {
    let id = label.created.max(1);
    StoreIdentity { store: HistoryId(id), history: HistoryId(id), run: 0, host: StoreHost::Node(id) }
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
}

impl Applicant<'_> {
    /// Returns the identity that the node states once it has joined.
    ///
    /// # Errors
    /// Returns the refusal if the log has another store, or if joining could undo a restore or an erasure.
    pub fn admit(&self, joining: &Joining, label: &Label) -> Result<StoreIdentity, String> {
        let own = self.lineage.identity;
        // The metadata of an earlier log can be written back.
        let is_outdated =
            |stated: &StoreIdentity| own.is_some_and(|own| own.host == stated.host && own.run > stated.run);
        let stated =
            joining.lineage.identity.or(label.identity.filter(|stated| !is_outdated(stated))).or(own);
        let identity = stated.unwrap_or_else(|| derive_identity(label));
        let is_newcomer = joining.began_empty && joining.log_end == Seq::new(1);
        self.check_store(identity.store, is_newcomer)?;
        self.check_restores(joining, identity)?;
        if joining.is_unproven && self.lineage.identity != Some(identity) {
            return Err(format!(
                "the directory has not followed this stream, which no longer has an event to compare, so the node could miss an erasure or a restore; move the directory aside, and give the node a copy of a running one (`strandline backup`). The directory ends with event {}. Before you delete it, check that the cluster has its last events",
                self.end.previous()
            ));
        }
        Ok(identity)
    }

    /// Returns a better error for a bus that does not fit its log. The advice to copy another node would mix two stores,
    /// or undo a restore.
    #[must_use]
    pub fn explain(&self, label: Option<&Label>, error: JoinError) -> JoinError {
        let logged = label.and_then(|label| label.identity);
        let began_empty = label.is_some_and(|label| label.register.began_empty());
        let other_store = |is_newcomer| self.check_store(logged?.store, is_newcomer).err();
        let refusal = match error {
            JoinError::Differs(number) | JoinError::CannotAppend(number, _) => {
                other_store(began_empty && number == Seq::new(1))
            }
            JoinError::Position(PositionError::OtherErasure { .. }) => other_store(began_empty),
            JoinError::Position(PositionError::Trimmed { .. }) => {
                self.lineage.restored_end.map(undoes_restore)
            }
            _ => None,
        };
        refusal.map_or(error, JoinError::Refused)
    }

    /// `is_newcomer` says that an empty directory has begun the log, and that this one shares no event with it.
    fn check_store(&self, logged: HistoryId, is_newcomer: bool) -> Result<(), String> {
        // Nodes of earlier releases that began empty all have different first histories.
        let is_known = is_newcomer || self.lineage.identity.is_some() || self.history.is_separated();
        let has_events = self.end > Seq::new(1);
        match self.lineage.store(self.history) {
            Some(own) if own != logged && is_known && has_events => Err(format!(
                "the directory has the store {own}, but the cluster has the store {logged}, so {OTHER_CLUSTER}"
            )),
            _ => Ok(()),
        }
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
