//! An engine that is restored from its own saved state again and again. This finds a part of the state that
//! `Engine::save` or `Engine::restore` forgets, even if this part has an effect only much later.

use std::any::Any;
use std::cell::Cell;
use std::panic::resume_unwind;

use strandline::{Engine, Events, Part, Seq};
use strandline_core::session::StateDigest;

use super::states::save;

thread_local! {
    /// The number of commands after which the engine is restored. This is a thread-local variable, because
    /// the setup of the session is the only argument that an engine gets.
    static EVERY: Cell<u64> = const { Cell::new(u64::MAX) };
    /// The command that the engine is applying, to name it if the engine panics.
    static CURRENT: Cell<Seq> = const { Cell::new(Seq::ZERO) };
    /// Whether any save for a restore has emitted a piece. `None` before the first one.
    static HAS_SAVED: Cell<Option<bool>> = const { Cell::new(None) };
}

/// The command after which a restored engine saved other pieces than it got. This unwinds the check, because
/// [`Engine::apply`] cannot return an error.
#[derive(Debug, thiserror::Error)]
#[error(
    "after command {command}, the restored engine saves other pieces than it got; correct `save` or `restore`"
)]
pub(super) struct RestoredDiffers {
    pub(super) command: Seq,
}

/// Returns an error for a panic of the engine.
pub(super) fn describe_panic(panic: &(dyn Any + Send)) -> anyhow::Error {
    let text = panic.downcast_ref::<&str>().copied();
    let text = text.or_else(|| panic.downcast_ref::<String>().map(String::as_str)).unwrap_or("no message");
    match CURRENT.get() {
        Seq::ZERO => anyhow::anyhow!("the engine panicked at its start: {text}"),
        command => anyhow::anyhow!(
            "the engine panicked at command {command}: {text}; fix the engine and run this again"
        ),
    }
}

/// Sets the number of commands after which each [`Resaved`] engine of this thread is restored.
pub(super) fn set_every(commands: u64) {
    EVERY.set(commands.max(1));
}

/// Returns an error if the engine was due for a restore, but has never saved anything.
pub(super) fn require_pieces() -> anyhow::Result<()> {
    let saves_nothing = HAS_SAVED.take() == Some(false);
    anyhow::ensure!(
        !saves_nothing,
        "the engine does not save its state; implement `Engine::save` and `restore`"
    );
    Ok(())
}

pub(super) struct Resaved<E> {
    engine: E,
    setup: Vec<u8>,
    /// The number of commands since the engine was restored.
    commands: u64,
}

impl<E: Engine> Resaved<E> {
    /// Returns a new engine that gets the saved state of this one. Returns `None` for an empty save, of which a
    /// session makes no snapshot either.
    fn rebuild(&self) -> Result<Option<E>, E::Error> {
        let mut restored = E::start(&self.setup)?;
        let mut has_pieces = false;
        let result = save(&self.engine, |piece| {
            has_pieces = true;
            restored.restore(piece)
        });
        HAS_SAVED.set(HAS_SAVED.get().max(Some(has_pieces)));
        result.map(|()| has_pieces.then_some(restored))
    }
}

impl<E: Engine> Engine for Resaved<E> {
    const ID: &'static str = E::ID;
    const STATE_FORMAT: u32 = E::STATE_FORMAT;
    const OLDER_STATE_FORMATS: &'static [u32] = E::OLDER_STATE_FORMATS;
    type Error = E::Error;

    fn start(setup: &[u8]) -> Result<Self, Self::Error> {
        Ok(Self { engine: E::start(setup)?, setup: setup.to_vec(), commands: 0 })
    }

    fn apply(&mut self, seq: Seq, command: &[u8], events: &mut Events) {
        CURRENT.set(seq);
        self.engine.apply(seq, command, events);
        self.commands += 1;
        if self.commands == EVERY.get() {
            self.commands = 0;
            match self.rebuild() {
                Ok(None) => {}
                Ok(Some(engine)) if StateDigest::of(&engine) != StateDigest::of(&self.engine) => {
                    resume_unwind(Box::new(RestoredDiffers { command: seq }))
                }
                Ok(Some(engine)) => self.engine = engine,
                Err(error) => panic!("the engine cannot restore the state that it has saved: {error}"),
            }
        }
    }

    fn save(&self, emit: &mut dyn FnMut(&[u8])) {
        self.engine.save(emit);
    }

    fn restore(&mut self, piece: &[u8]) -> Result<(), Self::Error> {
        self.engine.restore(piece)
    }

    fn describe(part: Part, bytes: &[u8]) -> Option<String> {
        E::describe(part, bytes)
    }
}
