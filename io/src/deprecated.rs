//! The names of 249e39d that have other names now. `docs/upgrading-from-249e39d.md` lists those without an alias.
#![allow(deprecated, reason = "old names refer to each other")]
#![allow(non_upper_case_globals, reason = "the constants stand for variants")]

pub use strandline_core::bus::Subscribe;
pub use strandline_core::session::{PlaybackError, Side};
pub use strandline_core::{Cut, Pcpj, Pryj, PryjRecord};

// A type alias would be ambiguous in a program that imports both `strandline::*` and `strandline::bus::*`.
pub use crate::EventJournal;
use crate::bus::{AckRequest, EventBus, EventBusError, Subscriber};
use crate::session::{Session, SessionTicket, SubmitError};
use crate::{
    AppendError, Config, Directory, Engine, Framing, Journal, OpenError, Poisoned, ReadStep, Report, Seq,
    Ticket, random_seed, timestamp,
};

#[doc(hidden)]
#[deprecated = "use `Subscriber`"]
pub type Subscription = Subscriber;

#[doc(hidden)]
#[deprecated = "use `ReadStep`"]
pub type OfflineStep<F> = ReadStep<F>;

#[doc(hidden)]
#[deprecated = "use `Config::default`"]
pub fn config() -> Config {
    Config::new(random_seed(), timestamp())
}

impl Poisoned {
    #[doc(hidden)]
    #[deprecated = "use `Panicked`"]
    pub const Abandoned: Self = Self::Panicked;
}

impl Directory {
    #[doc(hidden)]
    #[deprecated = "use `Journal::open_with`"]
    pub fn journal<F: Framing>(&self, name: &str, config: Config) -> Result<(Journal<F>, Report), OpenError> {
        Journal::open_with(self, name, config)
    }
}

impl<F: Framing> Journal<F> {
    #[doc(hidden)]
    #[deprecated = "use `append_if_next`"]
    pub fn append_at(&self, seq: Seq, draft: F::Draft<'_>) -> Result<Seq, AppendError> {
        self.append_if_next(seq, draft)
    }

    #[doc(hidden)]
    #[deprecated = "use `append_nowait_if_next`"]
    pub fn append_nowait_at(&self, seq: Seq, draft: F::Draft<'_>) -> Result<Ticket<F>, AppendError> {
        self.append_nowait_if_next(seq, draft)
    }
}

impl EventBus {
    #[doc(hidden)]
    #[deprecated = "use `acknowledge_nowait`"]
    pub fn acknowledge_soon(&self, ack: AckRequest) -> Result<(), EventBusError> {
        self.acknowledge_nowait(ack)
    }
}

impl Subscriber {
    #[doc(hidden)]
    #[deprecated = "use `acknowledge_nowait`"]
    pub fn acknowledge_soon(&self, sequence: Seq) -> Result<(), EventBusError> {
        self.acknowledge_nowait(sequence)
    }
}

impl<E: Engine> Session<E> {
    #[doc(hidden)]
    #[deprecated = "use `submit_if_next`"]
    pub fn submit_at(&self, number: Seq, command: &[u8]) -> Result<SessionTicket, SubmitError> {
        self.submit_if_next(number, command)
    }
}
