//! The times and counts by which all clients wait and repeat.

use super::KeptTurns;

/// The default timeout of a call. It outlasts an election among the NATS servers.
pub const TIMEOUT_MS: u64 = 60_000;
/// The longest wait of one request of a feed. Some proxies end a request after 10 s.
pub const FOLLOW_WAIT_MS: u64 = 8_000;
/// The time for the answer to a probe, including a new connection.
pub const PROBE_MS: u64 = 1_000;
/// The longest time for which an idle connection is reused. The server closes one after 10 s, some proxies after 5 s,
/// and a firewall forgets one without a sign.
pub const IDLE_MS: u64 = 4_000;
/// The head start of each IP address of a name over the next one, as in RFC 8305.
pub const RACE_MS: u64 = 250;

/// The usual time for the first answer at an address.
pub(super) const ANSWER_MS: u64 = 5_000;
/// The most that this time can grow to, unless the timeout is the only limit.
const BUS_ANSWER_MS_MAX: u64 = 30_000;
/// The longest pause that a server can ask for.
pub(super) const ASKED_PAUSE_MS_MAX: u64 = 60_000;

const _: () = assert!(KeptTurns::WAIT_MS < ANSWER_MS, "a wait for a turn must not look like a lost answer");

/// The limits of one kind of request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    pub(super) timeout_ms: u64,
    pub(super) failures_max: usize,
    /// The most that the pauses which servers ask for can add up to.
    pub(super) asked_ms_max: u64,
    /// The time for the first answer at an address. It doubles whenever it has not sufficed there.
    pub(super) answer_ms: u64,
    pub(super) answer_ms_max: u64,
    pub(super) choice: Choice,
    /// The pauses between the attempts.
    pub pauses: Pauses,
}

/// The addresses at which a request may be repeated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Choice {
    /// Only the one at which it begins.
    Same,
    /// Any one that works.
    Any,
    /// The first one that works, because only the clients of one node take turns.
    First,
}

impl Limits {
    /// A request of the bus to one server: eight attempts in about 10 s.
    pub const ONE_SERVER: Self = Self {
        timeout_ms: u64::MAX,
        failures_max: 8,
        asked_ms_max: ASKED_PAUSE_MS_MAX,
        answer_ms: BUS_ANSWER_MS_MAX,
        answer_ms_max: BUS_ANSWER_MS_MAX,
        choice: Choice::Same,
        pauses: Pauses { first_ms: 100, longest_ms: 30_000 },
    };

    /// The request that ends a turn. After its timeout, the turn has usually expired anyway.
    pub(super) const END_OF_TURN: Self = Self { timeout_ms: 1_000, failures_max: 1, ..Self::ONE_SERVER };

    /// Returns the limits of a request of a store.
    #[must_use]
    pub fn of_store(timeout_ms: u64) -> Self {
        Self {
            // Each call makes an attempt.
            timeout_ms: timeout_ms.max(1),
            failures_max: usize::MAX,
            asked_ms_max: u64::MAX,
            // Even a short timeout leaves time to replace a dead connection.
            answer_ms: ANSWER_MS.min(timeout_ms - timeout_ms / 3),
            answer_ms_max: u64::MAX,
            choice: Choice::First,
            pauses: Pauses { first_ms: 10, longest_ms: 500 },
        }
    }

    /// Returns the limits of a request that any node of a bus can answer.
    #[must_use]
    pub const fn of_bus(addresses: usize) -> Self {
        if addresses == 1 {
            return Self::ONE_SERVER;
        }
        Self {
            // One attempt can follow the longest pause.
            timeout_ms: ASKED_PAUSE_MS_MAX + ANSWER_MS,
            failures_max: usize::MAX,
            answer_ms: ANSWER_MS,
            choice: Choice::Any,
            pauses: Pauses { longest_ms: 2_000, ..Self::ONE_SERVER.pauses },
            ..Self::ONE_SERVER
        }
    }

    /// Returns the limits of a subscriber, which never gives up.
    #[must_use]
    pub const fn of_subscriber(addresses: usize) -> Self {
        let request = Self::of_bus(addresses);
        Self { timeout_ms: u64::MAX, failures_max: usize::MAX, asked_ms_max: u64::MAX, ..request }
    }
}

/// Pauses that double, and that are random, so that clients do not all retry at the same time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pauses {
    first_ms: u64,
    longest_ms: u64,
}

impl Pauses {
    /// The shortest first pause that a server can request.
    const FIRST_MS_MIN: u64 = 50;

    /// Sets the first pause, as a stream has requested it.
    pub fn set_first(&mut self, first_ms: u64) {
        self.first_ms = first_ms.max(Self::FIRST_MS_MIN);
    }

    /// Returns a pause of more than half of the full length.
    #[must_use]
    pub fn draw_ms(self, doublings: usize, random: u64) -> u64 {
        let full_ms = doubled(self.first_ms, doublings).min(self.longest_ms);
        full_ms - random % (full_ms / 2)
    }
}

pub(super) fn doubled(ms: u64, times: usize) -> u64 {
    ms.saturating_mul(1 << times.min(32))
}
