//! The cluster to which a directory belongs, and whether a writer may use the directory without it.

use alloc::collections::BTreeSet;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;

use bytes::{BufMut as _, Bytes, BytesMut};

use super::record::{SCHEMA, checksum};
use super::{Label, Lineage, StoredSeat};
use crate::base::sbe::{Template, put_data};
use crate::bus::record::{NULL, group, non_null, put_group};
use crate::directory::{EVENT_JOURNAL, INPUT};
use crate::{JournalName, Seq};

pub(super) const MEMBERSHIP: Template = Template { id: 13, block_len: 8 };
pub(super) const OUTSIDE: Template = Template { id: 24, block_len: 0 };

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
    /// Whether both have the same name, and a server in common. A custom log has neither.
    #[must_use]
    pub fn may_be(&self, other: &Self) -> bool {
        let shares_server = self.servers.iter().any(|server| other.servers.contains(server));
        self.name == other.name && (shares_server || self.servers == other.servers)
    }
}

impl fmt::Display for ClusterAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.servers.is_empty() {
            return f.write_str("a cluster");
        }
        write!(f, "the cluster `{}` at {}", self.name.escape_debug(), self.servers.join(",").escape_debug())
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
    /// The seat and the register. They also have the permission of a takeover.
    pub stored_seat: StoredSeat,
    /// Whether the directory has left its cluster for good, or has not joined one yet. The file then restricts nothing.
    pub is_outside: bool,
}

impl Membership {
    /// The name of the file.
    pub const FILE: &str = crate::storage::files::names::MEMBERSHIP;

    /// Returns the membership of a node that has joined a cluster.
    #[must_use]
    pub fn new(address: ClusterAddress) -> Self {
        let lineage = Lineage::default();
        Self { address, left_at: None, lineage, stored_seat: StoredSeat::default(), is_outside: false }
    }

    /// Whether the log of a cluster numbers the records of this journal.
    #[must_use]
    pub fn covers(journal: &JournalName) -> bool {
        [EVENT_JOURNAL, INPUT].contains(&journal.as_str())
    }

    /// Returns the membership of a copy that ends at `end`. It never has the permission of its original. `is_cut` states
    /// whether a restore has left out later events on purpose.
    #[must_use]
    pub fn of_copy(&self, end: Seq, is_cut: bool) -> Self {
        if self.is_outside {
            return self.ended();
        }
        let restored_end = if is_cut { Some(end) } else { self.lineage.restored_end };
        Self {
            left_at: Some(self.first_own(end)),
            lineage: Lineage { restored_end, ..self.lineage },
            stored_seat: self.stored_seat_of_copy(end),
            ..self.clone()
        }
    }

    /// Returns a file that keeps only the id of the store.
    fn ended(&self) -> Self {
        Self { lineage: Lineage { restored_end: None, ..self.lineage }, ..Self::outside() }
    }

    /// Whether the directory may give out numbers without a log.
    #[must_use]
    pub fn is_writable(&self) -> bool {
        self.is_outside || self.stored_seat.is_claimed()
    }

    /// Checks that the directory is [writable](Self::is_writable). `path` is its path, as a word of a command.
    ///
    /// # Errors
    /// Returns the refusal, which names the ways out.
    pub fn check_writable(&self, path: &str) -> Result<(), String> {
        if self.is_writable() {
            return Ok(());
        }
        let address = &self.address;
        if address.servers.is_empty() {
            return Err("the directory belongs to a node of a cluster, whose other nodes may have newer events; start it as a node. To write here without the cluster, stop all nodes, and call `Cluster::take_over`".into());
        }

        let takeover = format!("strandline cluster takeover {path}");
        let servers =
            format!("--servers {} --monitors {}", address.servers.join(","), address.monitors.join(","));
        let flags = format!("{servers} --cluster {} --node NAME", address.name);
        let flags = flags.escape_debug();
        let separate =
            "For a separate store, such as one for staging, copy it with `strandline restore --separate`";
        let is_copy = self.left_at.is_some() && self.stored_seat.seat().is_none();
        Err(match self.lineage.restored_end {
            None if !is_copy => format!(
                "the directory belongs to a node of {address}, whose other nodes may have newer events; connect to the addresses of the nodes instead, or start it as a node (`{flags}`). To write here without the cluster, stop all nodes, and run `{takeover}` with their login"
            ),
            None => format!(
                "the directory is a copy from {address}, which may have newer events; start it as a node (`{flags}`). {separate}. To let it replace the whole cluster, stop all nodes, and run `{takeover} --force` with their login"
            ),
            Some(_) => format!(
                "the directory is a copy from {address}, and was restored with `--until`; to let it replace the whole cluster, stop all nodes, and run `{takeover} --force` with their login. {separate}"
            ),
        })
    }

    /// Returns the file of a directory that leaves its cluster for good. Its copies are plain stores with the same id.
    ///
    /// # Errors
    /// Returns the refusal unless it is [writable](Self::check_writable).
    pub fn leave(&self, path: &str) -> Result<Self, String> {
        self.check_writable(path)?;
        Ok(self.ended())
    }

    /// Returns the first number that may be the directory's own, if all from `end` on may be.
    #[must_use]
    pub fn first_own(&self, end: Seq) -> Seq {
        self.left_at.map_or(end, |earlier| earlier.min(end))
    }

    /// Whether a stream with this name and this label has the events of the directory's store.
    #[must_use]
    pub fn owns_stream(&self, name: &str, label: &Label) -> bool {
        match self.lineage.identity.zip(label.identity) {
            Some((own, stated)) => own.store == stated.store,
            // Sessions have no identity, and the metadata can be missing.
            None => name == self.address.name && !self.is_foreign(&label.register),
        }
    }

    /// Checks that the directory may erase, and that no stream would keep the payloads. Returns the warning. `streams` has
    /// its [own streams](Self::owns_stream) at each monitor, or `None` if it has not answered. A backup needs no takeover and
    /// no answer, because it never serves, and may be all that is left of its cluster.
    ///
    /// # Errors
    /// Returns the refusal if the directory is not [writable](Self::check_writable), a stream is seen, or a monitor is silent.
    pub fn check_erasable(
        &self,
        path: &str,
        is_backup: bool,
        streams: &[Option<Vec<String>>],
    ) -> Result<String, String> {
        if !is_backup {
            self.check_writable(path)?;
        }
        if let Some(name) = BTreeSet::from_iter(streams.iter().flatten().flatten()).first() {
            let name = name.escape_debug();
            return Err(format!(
                "the stream `{name}` would keep the payloads; keep all nodes stopped, delete it with `nats stream rm {name}`, and repeat this command"
            ));
        }
        if !is_backup && streams.iter().any(Option::is_none) {
            return Err(format!(
                "the stream of {} may still have the payloads, because not all monitors of its NATS servers answer ({}); start all NATS servers, delete the stream, and repeat this command. If the servers are gone for good, run `strandline cluster leave {path}` instead",
                self.address,
                self.address.monitors.join(", ").escape_debug()
            ));
        }
        Ok("the other directories of the cluster keep the payloads, and cannot join this one afterwards. After the erasure, start this node first, and give the others copies of its directory".into())
    }

    /// Returns the bytes of the file.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let mut out = BytesMut::new();
        SCHEMA.put_header(MEMBERSHIP, &mut out);
        out.put_u64_le(self.left_at.map_or(NULL, Seq::get));
        for addresses in [&self.address.servers, &self.address.monitors] {
            put_group(addresses.iter().map(String::as_str), &mut out);
        }
        put_data(self.address.name.as_bytes(), &mut out);
        let has_stored_seat = self.stored_seat != StoredSeat::default();
        if has_stored_seat || self.lineage != Lineage::default() {
            self.lineage.encode(&mut out);
        }
        if has_stored_seat {
            self.stored_seat.encode(&mut out);
        }
        if has_stored_seat && self.is_outside {
            SCHEMA.put_header(OUTSIDE, &mut out);
        }
        out.put_u32_le(checksum(&out));
        out.freeze()
    }

    /// Decodes the file. Returns `None` if it is corrupt. Pass the result to [`upgraded`](Self::upgraded).
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let (bytes, sum) = bytes.split_last_chunk()?;
        if checksum(bytes) != u32::from_le_bytes(*sum) {
            return None;
        }

        let (_, mut block, mut rest) = SCHEMA.open(bytes, &[MEMBERSHIP]).ok()?;
        let left_at = non_null(block.u64("left at").ok()?).map(Seq::new);
        let servers = group(&mut rest, "servers").ok()?;
        let monitors = group(&mut rest, "monitors").ok()?;
        let name = rest.text("name").ok()?.into();
        let (lineage, rest) = Lineage::decode(rest.rest).ok()?;
        let (stored_seat, rest) =
            if rest.is_empty() { (StoredSeat::default(), rest) } else { StoredSeat::decode(rest).ok()? };
        let is_outside = SCHEMA.open(rest, &[OUTSIDE]).is_ok();
        Some(Self {
            address: ClusterAddress { name, servers, monitors },
            left_at,
            lineage,
            stored_seat,
            is_outside,
        })
    }
}
