//! Crashes a journal at every step, and checks what it recovers.
//!
//! A seed decides the [`workload`]. The [`explorer`] runs it and crashes it, and the [`oracle`] knows which
//! records must exist after each crash. The scenarios of the bus, of sessions and of the network have their
//! own steps, and use the journals of [`driven`].

pub(crate) mod driven;
pub(crate) mod explorer;
pub(crate) mod oracle;
pub(crate) mod workload;
#[cfg(test)]
mod writers_tests;
