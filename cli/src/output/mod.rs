//! The output of commands: records, tables and verdicts, and progress and log lines on standard error.

pub(crate) mod extent;
pub(crate) mod log;
pub(crate) mod log_queue;
pub(crate) mod progress;
pub(crate) mod records;
pub(crate) mod terminal;
pub(crate) mod trimmed;
pub(crate) mod verdict;
