//! Captures the log in tests.

#![allow(clippy::unwrap_used, reason = "a failed step is a failed test")]

use std::fmt;
use std::sync::{Arc, Mutex};

use tracing::field::Field;
use tracing::{Level, Metadata, span};

/// Returns the warnings and errors that `steps` logs on this thread.
pub(crate) fn warnings_of(steps: impl FnOnce()) -> Vec<String> {
    // With only one subscriber, `tracing` disables a message for good if another thread reaches it first.
    let _second = tracing::Dispatch::new(Warnings::default());
    let warnings = Arc::new(Warnings::default());
    tracing::subscriber::with_default(Arc::clone(&warnings), steps);
    warnings.messages.lock().unwrap().clone()
}

#[derive(Default)]
struct Warnings {
    messages: Mutex<Vec<String>>,
}

impl tracing::Subscriber for Warnings {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        *metadata.level() <= Level::WARN
    }

    fn event(&self, event: &tracing::Event<'_>) {
        let mut messages = self.messages.lock().unwrap();
        event.record(&mut |_: &Field, message: &dyn fmt::Debug| messages.push(format!("{message:?}")));
    }

    fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
        span::Id::from_u64(1)
    }

    fn record(&self, _: &span::Id, _: &span::Record<'_>) {}

    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}

    fn enter(&self, _: &span::Id) {}

    fn exit(&self, _: &span::Id) {}
}
