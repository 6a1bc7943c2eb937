//! The stored place of a directory in a cluster, and the permissions that follow from it.

use bytes::{BufMut as _, BytesMut};

use super::chain::{Chain, Epoch, Origin};
use super::messages::{Register, SERVED, STORED_SEAT};
use super::roster::Seat;
use crate::Seq;
use crate::base::sbe::SbeError;
use crate::cluster::membership::Membership;
use crate::cluster::record::SCHEMA;

/// Stands for the creation of each log that has no label.
pub(super) const UNLABELLED: u64 = 1;

/// The servers of a restored stream report times of its creation that differ by up to a second.
const SAME_TIME_WITHIN_MICROS: u64 = 2_000_000;

/// Whether two times belong to the creation of the same log.
pub(super) const fn is_same_time(one: u64, other: u64) -> bool {
    one.abs_diff(other) <= SAME_TIME_WITHIN_MICROS
}

/// Whether a log was created after a known one at the same address. After a slow restore, the server that has received it
/// reports its end, and the others its start. So an earlier time still belongs to the known log.
pub(super) const fn is_later(created: u64, known: u64) -> bool {
    created > known.saturating_add(SAME_TIME_WITHIN_MICROS)
}

/// The stored place of a directory in a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoredSeat {
    /// 0 in a copy, and in the directory of an earlier release.
    pub(super) seat: u64,
    /// The register as far as the directory knows it.
    pub register: Register,
    /// The creation of the log that the directory has last served, or 0. `None` if an earlier release has written this.
    pub(super) served: Option<u64>,
}

impl StoredSeat {
    /// Returns that of a directory which has a past, but no seat.
    pub(super) fn unseated(chain: Chain) -> Self {
        Self { seat: 0, register: Register { chain, ..Register::default() }, served: Some(0) }
    }

    /// Returns the seat of the directory, if its roster lists it.
    #[must_use]
    pub fn seat(&self) -> Option<Seat<'_>> {
        self.register.roster.find(self.seat)
    }

    /// Draws a seat, unless the directory has one.
    pub(super) fn take_seat(&mut self, random: u64) {
        self.served = Some(self.served_log().unwrap_or(0));
        if self.seat == 0 {
            self.seat = Seat::draw(random);
        }
    }

    /// Returns the creation of the log that the directory has last served. Earlier releases have it only as an id.
    pub(super) fn served_log(&self) -> Option<u64> {
        self.seat()?;
        self.served.or(self.register.chain.log()).filter(|created| *created != 0)
    }

    /// Whether this is the seat of a member of the log with this register. `created` is `None` if the log has no label.
    /// At another address, also check that the directory has not [left that log](Self::has_left).
    pub(super) fn is_member_of(&self, register: &Register, created: Option<u64>) -> bool {
        let is_same_log = |served| created.is_none_or(|created| !is_later(created, served));
        let mut roster = self.register.roster.clone();
        roster.merge(&register.roster);
        self.served_log().is_some_and(is_same_log)
            && self.has_log_of(register)
            && roster.find(self.seat).is_some()
    }

    /// Whether the directory has served a later log than one at another address, such as its restored backup.
    pub(super) fn has_left(&self, created: u64) -> bool {
        self.served_log().is_some_and(|served| is_later(served, created))
    }

    /// Whether the chain of the directory has the same newest log, as far as both are known.
    pub(super) fn has_log_of(&self, register: &Register) -> bool {
        let logs = self.register.chain.log().zip(register.chain.log());
        logs.is_none_or(|(own, other)| own == other)
    }

    /// Lets the directory continue its cluster from the number `end` on, without the other seats.
    pub(super) fn claim(&mut self, end: Seq, random: u64) {
        if !self.is_claimed() {
            self.register.chain.push(Epoch { id: random.max(1), first: end, origin: Origin::Claim });
        }
    }

    pub(in crate::cluster) fn is_claimed(&self) -> bool {
        self.register.chain.is_claimed()
    }

    pub(in crate::cluster) fn encode(&self, out: &mut BytesMut) {
        SCHEMA.put_header(STORED_SEAT, out);
        out.put_u64_le(self.seat);
        self.register.encode(out);
        if let Some(served) = self.served {
            SCHEMA.put_header(SERVED, out);
            out.put_u64_le(served);
        }
    }

    /// Also returns the bytes that follow.
    pub(in crate::cluster) fn decode(bytes: &[u8]) -> Result<(Self, &[u8]), SbeError> {
        let (_, mut block, rest) = SCHEMA.open(bytes, &[STORED_SEAT])?;
        let seat = block.u64("seat")?;
        let (register, rest) = Register::decode(rest.rest)?;
        if rest.is_empty() {
            return Ok((Self { seat, register, served: None }, rest));
        }
        let (_, mut block, rest) = SCHEMA.open(rest, &[SERVED])?;
        Ok((Self { seat, register, served: Some(block.u64("log")?) }, rest.rest))
    }
}

impl Membership {
    /// Returns what the file of an earlier release means today, in a directory whose journal ends at `end`. Pass 0
    /// for a copy that has stored nothing.
    ///
    /// A directory that has left its cluster stays writable. That includes a copy in which a program has stored events.
    /// A takeover alone does not count, because it could be undone in the label, unknown to the directory.
    #[must_use]
    pub fn upgraded(mut self, end: Seq) -> Self {
        if self.stored_seat.served.is_some() {
            return self;
        }
        let is_copy = self.stored_seat.seat == 0;
        self.stored_seat.served = Some(self.stored_seat.served_log().unwrap_or(0));
        let chain = &mut self.stored_seat.register.chain;
        if let Some(left_at) = self.left_at
            && chain.lone().is_empty()
        {
            chain.push_own(left_at);
        }

        if let Some(last) = chain.0.last_mut().filter(|last| last.origin != Origin::Log) {
            let has_own_events = last.first < end;
            let has_left = match last.origin {
                Origin::Claim => has_own_events || self.left_at.is_some(),
                _ => has_own_events && is_copy,
            };
            last.origin = if has_left { Origin::Claim } else { Origin::Own };
        }
        self
    }

    /// Returns the stored seat of a copy that ends at `end`. It has the past of its original, but no seat and no claim.
    pub(in crate::cluster) fn stored_seat_of_copy(&self, end: Seq) -> StoredSeat {
        let mut chain = self.clone().upgraded(end).stored_seat.register.chain;
        chain.push_own(end);
        StoredSeat::unseated(chain)
    }

    /// Returns the file of a directory that belongs to no cluster.
    #[must_use]
    pub fn outside() -> Self {
        let stored_seat = StoredSeat::unseated(Chain::default());
        Self { is_outside: true, stored_seat, ..Self::new(crate::cluster::ClusterAddress::default()) }
    }

    /// Notes that a log has refused the directory, because its events differ from this number on.
    pub fn note_difference(&mut self, number: Seq) {
        self.stored_seat.register.chain.push_own(number);
        self.left_at = Some(self.first_own(number));
    }

    /// Whether a register is known to belong to another cluster.
    pub(in crate::cluster) fn is_foreign(&self, register: &Register) -> bool {
        self.stored_seat.register.chain.is_foreign_to(&register.chain)
    }
}
