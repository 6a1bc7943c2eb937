//! An engine that the session's threads share, so that the state can be read while commands are applied.

use std::sync::Arc;

use strandline_core::{Engine, Events, Part, Seq};

use crate::sync::{Locked, Mutex, MutexGuard};

/// A handle on an engine. It is an [`Engine`] itself, which forwards all calls.
///
/// The lock is taken for each command, so that a reader waits for one command at most.
pub(super) struct SharedEngine<E> {
    held: Arc<Mutex<Held<E>>>,
}

pub(super) struct Held<E> {
    engine: E,
    /// Whether the engine is applying a command. The lock is held meanwhile, so a reader sees `true` only
    /// after the engine has panicked.
    is_applying: bool,
}

impl<E> Clone for SharedEngine<E> {
    fn clone(&self) -> Self {
        Self { held: Arc::clone(&self.held) }
    }
}

impl<E> SharedEngine<E> {
    pub(super) fn new(engine: E) -> Self {
        Self { held: Arc::new(Mutex::new(Held { engine, is_applying: false })) }
    }

    fn lock(&self) -> MutexGuard<'_, Held<E>> {
        // If the caller's function panics while it reads the engine, the engine is unchanged and can still be
        // used.
        self.held.locked()
    }

    /// Passes the engine to `read`. Returns `None` if the engine has panicked.
    pub(super) fn read<R>(&self, read: impl FnOnce(&E) -> R) -> Option<R> {
        let held = self.lock();
        (!held.is_applying).then(|| read(&held.engine))
    }
}

impl<E: Engine> Engine for SharedEngine<E> {
    const ID: &'static str = E::ID;
    const STATE_FORMAT: u32 = E::STATE_FORMAT;
    const OLDER_STATE_FORMATS: &'static [u32] = E::OLDER_STATE_FORMATS;
    type Error = E::Error;

    fn start(setup: &[u8]) -> Result<Self, Self::Error> {
        E::start(setup).map(Self::new)
    }

    fn apply(&mut self, seq: Seq, command: &[u8], events: &mut Events) {
        let mut held = self.lock();
        held.is_applying = true;
        held.engine.apply(seq, command, events);
        held.is_applying = false;
    }

    fn save(&self, emit: &mut dyn FnMut(&[u8])) {
        self.lock().engine.save(emit);
    }

    fn restore(&mut self, piece: &[u8]) -> Result<(), Self::Error> {
        self.lock().engine.restore(piece)
    }

    fn describe(part: Part, bytes: &[u8]) -> Option<String> {
        E::describe(part, bytes)
    }
}

#[cfg(all(test, not(strandline_shuttle)))]
mod tests {
    use std::convert::Infallible;

    use super::*;
    use crate::session::error::guard;

    struct Panics(u64);

    impl Engine for Panics {
        const ID: &'static str = "panics/1";
        type Error = Infallible;

        fn start(_: &[u8]) -> Result<Self, Infallible> {
            Ok(Self(0))
        }

        fn apply(&mut self, _: Seq, command: &[u8], _: &mut Events) {
            self.0 += 1;
            assert!(command != b"panic", "half of the command is applied");
        }
    }

    #[test]
    fn an_engine_that_panicked_cannot_be_read() {
        let mut engine = SharedEngine::new(Panics(0));
        engine.apply(Seq::new(1), b"", &mut Events::default());
        assert_eq!(engine.read(|engine| engine.0), Some(1));
        guard(Seq::new(2), || engine.apply(Seq::new(2), b"panic", &mut Events::default())).unwrap_err();
        assert_eq!(engine.read(|engine| engine.0), None);
    }
}
