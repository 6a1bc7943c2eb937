//! The cluster to which a directory belongs, and whether a writer may use the directory without it.

use alloc::boxed::Box;
use alloc::collections::BTreeSet;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use bytes::{BufMut as _, Bytes, BytesMut};

use super::record::{SCHEMA, checksum};
use super::{Lineage, StoredSeat};
use crate::base::sbe::{Template, put_data};
use crate::bus::record::{group, put_group};
use crate::directory::{EVENT_JOURNAL, INPUT};
use crate::{JournalName, Seq};

pub(super) const MEMBERSHIP: Template = Template { id: 13, block_len: 8 };

const ERASURE_STEPS: &str = "stop the clients and all nodes, and run `strandline cluster takeover` on one directory, unless you already have. Then delete the stream (`nats stream rm`), erase in that directory, start that node first, and give the others copies of its directory";

/// The address of a cluster. It is stored, so it must contain no secret.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ClusterAddress {
    /// The name of the cluster.
    pub name: String,
    /// The addresses of its servers.
    pub servers: Vec<String>,
    /// The addresses at which the servers report their state.
    pub monitors: Vec<String>,
}

impl ClusterAddress {
    pub(super) fn shares_server(&self, other: &Self) -> bool {
        self.servers.iter().any(|server| other.servers.contains(server))
    }
}

/// The contents of the file [`FILE`](Self::FILE).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Membership {
    /// The cluster.
    pub address: ClusterAddress,
    /// The first number that the directory may have given out without the cluster. In a copy, it is at most the end of
    /// the copied records.
    pub left_at: Option<Seq>,
    /// The store of a bus.
    pub lineage: Lineage,
    /// The stored seat and register. Read them with [`stored_seat`](Self::stored_seat).
    pub stored_seat: StoredSeat,
}

impl Membership {
    /// The name of the file.
    pub const FILE: &str = crate::storage::files::names::MEMBERSHIP;

    /// Returns the membership of a node that has joined a cluster.
    #[must_use]
    pub const fn new(address: ClusterAddress) -> Self {
        let lineage = Lineage { identity: None, restored_end: None };
        Self { address, left_at: None, lineage, stored_seat: StoredSeat::NONE }
    }

    /// Whether the membership has only a stored seat. Nobody can ask such a cluster, so it blocks no writer.
    #[must_use]
    pub fn is_of_custom_log(&self) -> bool {
        self.address == ClusterAddress::default() && self.stored_seat != StoredSeat::NONE
    }

    /// Whether the log of a cluster numbers the records of this journal.
    #[must_use]
    pub fn covers(journal: &JournalName) -> bool {
        [EVENT_JOURNAL, INPUT].contains(&journal.as_str())
    }

    /// Returns the membership of a copy that ends at `end`. A copy may be all that is left of its cluster, so it is
    /// refused only while nodes are seen.
    #[must_use]
    pub fn of_copy(&self, end: Seq) -> Self {
        Self {
            left_at: Some(self.first_own(end)),
            stored_seat: self.stored_seat_of_copy(end),
            ..self.clone()
        }
    }

    /// Checks that the directory is a copy, or has left its cluster. A writer then only needs [stopped](Self::check_stopped)
    /// nodes.
    ///
    /// # Errors
    /// Returns the refusal if it is still the directory of a node.
    pub fn check_left(&self) -> Result<(), String> {
        if self.left_at.is_some() {
            return Ok(());
        }
        Err(format!(
            "the directory belongs to a node of the cluster `{}`, whose other nodes may have newer events; connect to the addresses of the nodes instead, or start it as a node (`--servers`, `--node`). To leave the cluster, stop all nodes, and run `strandline cluster takeover` and then `strandline serve` on it, or delete the file `{}`, which also has the id of the store",
            self.address.name.escape_debug(),
            Self::FILE
        ))
    }

    /// Returns the warning for a program that opens a directory which may be written without its cluster.
    #[must_use]
    pub fn lone_warning(&self) -> Option<String> {
        self.left_at?;
        Some(format!(
            "the directory comes from the cluster `{}`, which does not get the events that are stored here; keep all its nodes stopped, or make a separate store with `strandline restore --separate`",
            self.address.name.escape_debug()
        ))
    }

    /// Checks that no node of this cluster is among those that run.
    ///
    /// # Errors
    /// Returns the refusal, which names the flags of a node.
    pub fn check_stopped(&self, running: &[Box<str>]) -> Result<(), String> {
        if running.is_empty() {
            return Ok(());
        }
        let name = self.address.name.escape_debug();
        let servers = self.address.servers.join(",");
        let advice = match self.lineage.restored_end {
            Some(_) => "to restore the whole cluster, stop all nodes first".into(),
            None => format!(
                "start it as a node (`--servers {servers} --cluster {name} --node NAME`), or use a running node. If it has replaced the cluster, stop those nodes instead, and start it again"
            ),
        };
        Err(format!(
            "the directory belongs to the cluster `{name}`, whose nodes are running ({}), so it would give their numbers to other events; {advice}. For a separate store, such as one for staging, copy it with `strandline restore --separate`",
            running.join(", ").escape_debug()
        ))
    }

    /// Returns the first number that may be the directory's own, if all from `end` on may be.
    #[must_use]
    pub fn first_own(&self, end: Seq) -> Seq {
        self.left_at.map_or(end, |earlier| earlier.min(end))
    }

    /// Returns whether a node that joins `joined` leaves this cluster. Other addresses can lead to the same
    /// servers, so they count only if the log there is empty.
    #[must_use]
    pub fn is_left_for(&self, joined: &ClusterAddress, is_empty: bool) -> bool {
        joined.name != self.address.name || is_empty && !self.address.shares_server(joined)
    }

    /// Decides whether a writer may use the directory without the cluster, and notes the branch. `running`
    /// has the nodes that are seen, or the reason why they are unknown. `end` is the end of the journal.
    /// Returns the warning.
    ///
    /// # Errors
    /// Returns the refusal if a node runs.
    pub fn leave(&mut self, running: Result<Vec<Box<str>>, String>, end: Seq) -> Result<String, String> {
        let name = self.address.name.escape_debug();
        let seen = match running {
            Ok(nodes) => {
                self.check_stopped(&nodes)?;
                "none of its nodes runs".into()
            }
            Err(why) => format!("its nodes may be running, but cannot be asked ({why})"),
        };

        let left_at = self.first_own(end);
        self.left_at = Some(left_at);
        Ok(format!(
            "the directory belongs to the cluster `{name}`, and continues alone from number {left_at}; {seen}. Keep all other nodes stopped, and start this one first when you return"
        ))
    }

    /// Decides whether events of the directory may be erased, and returns the warning. `running` has the nodes that
    /// are seen, or the reason why they are unknown. `streams` has the [streams](Self::streams_in) at each monitor, or
    /// `None` if that monitor has not answered.
    ///
    /// # Errors
    /// Returns the refusal if a node or a stream is seen. The directory of a node also needs all answers.
    pub fn check_erasable(
        &self,
        running: &Result<Vec<Box<str>>, String>,
        streams: &[Option<Vec<String>>],
    ) -> Result<String, String> {
        let name = self.address.name.escape_debug();
        let is_node = self.left_at.is_none();
        if let Some(seen) = describe_holders(running.as_deref().unwrap_or_default(), streams) {
            return Err(match is_node {
                true => format!(
                    "the directory belongs to a node of the cluster `{name}`, and {seen}; {ERASURE_STEPS}"
                ),
                false => format!(
                    "the directory comes from the cluster `{name}`, and {seen}; to erase only in a copy, make it with `strandline restore --separate`. To erase in the cluster, {ERASURE_STEPS}"
                ),
            });
        }

        let have_all_answered = running.is_ok() && !streams.is_empty() && streams.iter().all(Option::is_some);
        if have_all_answered {
            let others = format!("the other directories of the cluster `{name}`");
            let doubt = match self.stored_seat.is_claimed() {
                true => "",
                false => {
                    "ACKNOWLEDGED EVENTS MAY BE LOST. This directory has not taken over, so the cluster will lack any later events of its other nodes. Keep their directories until `strandline stat` shows that none has more events than this one had; if you have run `strandline cluster takeover` on another directory, erase there instead. Also, "
                }
            };
            return Ok(format!(
                "{doubt}{others} keep the payloads, and cannot join this one afterwards. After the erasure, start this node first, and give the others copies of its directory"
            ));
        }
        let unknown = format!(
            "the stream of the cluster `{name}` may still have the payloads, because not all monitors of its NATS servers answer ({})",
            self.address.monitors.join(", ").escape_debug()
        );
        if is_node {
            return Err(format!(
                "{unknown}; start all NATS servers, {ERASURE_STEPS}. If the servers are gone for good, first leave the cluster by running `strandline serve` once without `--servers`"
            ));
        }
        Ok(format!(
            "{unknown}; delete that stream and the other directories of the cluster, if they still exist"
        ))
    }

    /// Returns the bytes of the file.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let mut out = BytesMut::new();
        SCHEMA.put_header(MEMBERSHIP, &mut out);
        out.put_u64_le(self.left_at.map_or(u64::MAX, Seq::get));
        for addresses in [&self.address.servers, &self.address.monitors] {
            put_group(addresses.iter().map(String::as_str), &mut out);
        }
        put_data(self.address.name.as_bytes(), &mut out);
        let has_stored_seat = self.stored_seat != StoredSeat::NONE;
        if has_stored_seat || self.lineage != Lineage::default() {
            self.lineage.encode(&mut out);
        }
        if has_stored_seat {
            self.stored_seat.encode(&mut out);
        }
        out.put_u32_le(checksum(&out));
        out.freeze()
    }

    /// Decodes the file. Returns `None` if it is corrupt.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let (bytes, sum) = bytes.split_last_chunk()?;
        if checksum(bytes) != u32::from_le_bytes(*sum) {
            return None;
        }

        let (_, mut block, mut rest) = SCHEMA.open(bytes, &[MEMBERSHIP]).ok()?;
        let left_at = match block.u64("left at").ok()? {
            u64::MAX => None,
            number => Some(Seq::new(number)),
        };
        let servers = group(&mut rest, "servers").ok()?;
        let monitors = group(&mut rest, "monitors").ok()?;
        let name = rest.text("name").ok()?.into();
        let (lineage, rest) = Lineage::decode(rest.rest).ok()?;
        let stored_seat = if rest.is_empty() { StoredSeat::NONE } else { StoredSeat::decode(rest).ok()? };
        Some(Self { address: ClusterAddress { name, servers, monitors }, left_at, lineage, stored_seat })
    }
}

/// Names the nodes and streams that would keep erased payloads, if there are any.
fn describe_holders(running: &[Box<str>], streams: &[Option<Vec<String>>]) -> Option<String> {
    let mut holders = Vec::new();
    if !running.is_empty() {
        holders.push(format!("its running nodes ({})", running.join(", ").escape_debug()));
    }
    for name in BTreeSet::from_iter(streams.iter().flatten().flatten()) {
        holders.push(format!("the stream `{}`", name.escape_debug()));
    }
    (!holders.is_empty()).then(|| format!("{} would keep the payloads", holders.join(" and ")))
}
