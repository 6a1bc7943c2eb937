//! The cluster to which a directory belongs, and whether a writer may use the directory without it.

use alloc::boxed::Box;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use bytes::{BufMut as _, Bytes, BytesMut};

use super::record::{SCHEMA, checksum};
use crate::Seq;
use crate::bus::record::{group, put_group};
use crate::sbe::{Template, put_data};

pub(super) const MEMBERSHIP: Template = Template { id: 13, block_len: 8 };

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

/// The contents of the file [`FILE`](Self::FILE).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Membership {
    /// The cluster.
    pub address: ClusterAddress,
    /// The first number that the directory may have given out without the cluster.
    pub left_at: Option<Seq>,
}

impl Membership {
    /// The name of the file.
    pub const FILE: &str = crate::names::MEMBERSHIP;

    /// Returns the membership of a node that has joined a cluster.
    #[must_use]
    pub const fn new(address: ClusterAddress) -> Self {
        Self { address, left_at: None }
    }

    /// Returns whether a node that joins `joined` leaves this cluster. Other addresses can lead to the same
    /// servers, so they count only if the log there is empty.
    #[must_use]
    pub fn is_left_for(&self, joined: &ClusterAddress, is_empty: bool) -> bool {
        let shares_server = joined.servers.iter().any(|server| self.address.servers.contains(server));
        joined.name != self.address.name || is_empty && !shares_server
    }

    /// Decides whether a writer may use the directory without the cluster, and notes the branch. `running`
    /// has the nodes that are seen, or the reason why they are unknown. `end` is the end of the journal.
    /// Returns the warning.
    ///
    /// # Errors
    /// Returns the refusal if a node runs.
    pub fn leave(&mut self, running: Result<Vec<Box<str>>, String>, end: Seq) -> Result<String, String> {
        let name = self.address.name.escape_debug();
        let servers = self.address.servers.join(",");
        let file = Self::FILE;
        let seen = match running {
            Ok(nodes) if nodes.is_empty() => "none of its nodes runs".into(),
            Err(why) => format!("its nodes may be running, but cannot be asked ({why})"),
            Ok(nodes) => {
                return Err(format!(
                    "the directory belongs to the cluster `{name}` at {servers}, whose nodes are running ({}), so it would give their numbers to other events; start it as a node of that cluster (`--servers`, `--node`), use a running node, or stop all nodes first. To leave the cluster for good, delete the file `{file}`",
                    nodes.join(", ").escape_debug()
                ));
            }
        };

        let left_at = self.left_at.map_or(end, |earlier| earlier.min(end));
        self.left_at = Some(left_at);
        Ok(format!(
            "the directory belongs to the cluster `{name}`, and continues alone from number {left_at}; {seen}. Keep all other nodes stopped, and start this one first when you return"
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
        Some(Self { address: ClusterAddress { name, servers, monitors }, left_at })
    }
}
