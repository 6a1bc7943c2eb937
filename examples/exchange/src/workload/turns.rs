//! Decides which participant submits the next command.

use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use strandline_core::Seq;

/// Assigns turns to the threads, one turn for each command.
#[derive(Debug)]
pub(super) struct Turns {
    commands: u64,
    clock_commands: u64,
    traders: usize,
    deterministic: bool,
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Debug)]
struct State {
    next: u64,
    due: Due,
    order: ChaCha8Rng,
}

/// The participant whose turn it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Due {
    Clock,
    Trader(usize),
    AnyTrader,
}

/// The thread that requests a turn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Requester {
    Clock,
    /// A producer: its index, and the number of producers. Traders are assigned to producers round-robin.
    Producer(usize, usize),
    /// A thread that takes the turns of all participants.
    All,
}

/// A turn to submit a command. In a deterministic workload, dropping the turn starts the next one.
#[derive(Debug)]
pub(super) struct Turn<'a> {
    pub(super) due: Due,
    /// The sequence number that the command must get, if the workload is deterministic.
    pub(super) number: Option<Seq>,
    /// `None` if the next turn has already started.
    turns: Option<&'a Turns>,
}

impl Turns {
    pub(super) fn new(
        commands: u64,
        clock_commands: u64,
        traders: usize,
        seed: u64,
        deterministic: bool,
    ) -> Self {
        let state = State { next: 0, due: Due::AnyTrader, order: ChaCha8Rng::seed_from_u64(seed) };
        let turns = Self {
            commands,
            clock_commands,
            traders,
            deterministic,
            state: Mutex::new(state),
            changed: Condvar::new(),
        };
        let due = turns.due(0, &mut turns.lock().order);
        turns.lock().due = due;
        turns
    }

    /// Waits for the next turn of this thread. Returns `None` after the last turn.
    pub(super) fn take(&self, requester: Requester) -> Option<Turn<'_>> {
        let mut state = self.lock();
        loop {
            if state.next >= self.commands {
                return None;
            }
            if state.due.belongs_to(requester) {
                break;
            }
            state = self.changed.wait(state).unwrap_or_else(PoisonError::into_inner);
        }
        let due = state.due;
        if self.deterministic {
            // The first command has number 1, because record 0 is the setup.
            let number = Some(Seq::new(state.next + 1));
            return Some(Turn { due, number, turns: Some(self) });
        }
        self.advance(state);
        Some(Turn { due, number: None, turns: None })
    }

    /// Ends all turns. Threads that wait for one get `None`.
    pub(super) fn stop(&self) {
        self.lock().next = self.commands;
        self.changed.notify_all();
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn advance(&self, mut state: MutexGuard<'_, State>) {
        state.next = state.next.saturating_add(1);
        state.due = self.due(state.next, &mut state.order);
        drop(state);
        self.changed.notify_all();
    }

    /// Returns the participant of a turn. The clock's turns are spread evenly.
    fn due(&self, turn: u64, order: &mut ChaCha8Rng) -> Due {
        let clock_before =
            |turn: u64| u128::from(turn) * u128::from(self.clock_commands) / u128::from(self.commands);
        if clock_before(turn.saturating_add(1)) > clock_before(turn) {
            Due::Clock
        } else if self.deterministic {
            Due::Trader(order.random_range(0..self.traders))
        } else {
            Due::AnyTrader
        }
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        if let Some(turns) = self.turns.take() {
            turns.advance(turns.lock());
        }
    }
}

impl Due {
    fn belongs_to(self, requester: Requester) -> bool {
        match (self, requester) {
            (_, Requester::All)
            | (Self::Clock, Requester::Clock)
            | (Self::AnyTrader, Requester::Producer(..)) => true,
            (Self::Trader(trader), Requester::Producer(index, of)) => trader % of == index,
            (Self::Clock, Requester::Producer(..))
            | (Self::Trader(_) | Self::AnyTrader, Requester::Clock) => false,
        }
    }
}
