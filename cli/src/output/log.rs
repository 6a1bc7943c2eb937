//! Formats the lines of a log.

use std::io;

use tracing_subscriber::field::MakeExt as _;
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::fmt::FormatFields;
use tracing_subscriber::fmt::format::debug_fn;
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;

use super::terminal::printable;

/// Formats the message and the fields of a line. They can quote a client or a server, which must not be able
/// to start a new line or control the terminal.
pub(crate) fn escaped_fields() -> impl for<'a> FormatFields<'a> + Send + Sync + 'static {
    debug_fn(|out, field, value| {
        let value = printable(&format!("{value:?}"));
        if field.name() == "message" { out.write_str(&value) } else { write!(out, "{field}={value}") }
    })
    .delimited(" ")
}

/// Logs the warnings and errors of a module and its submodules on standard error, so that standard output carries only data.
pub(crate) fn log_problems_of(module: &str) {
    let log = tracing_subscriber::fmt().fmt_fields(escaped_fields()).with_writer(io::stderr);
    let log = log.without_time().with_target(false).with_ansi(false).log_internal_errors(false).finish();
    _ = log.with(Targets::new().with_target(module, LevelFilter::WARN)).try_init();
}

/// Logs what the scrubber of an open journal finds. The command itself reports all other problems.
pub(crate) fn log_scrubber() {
    log_problems_of(strandline::tools::SCRUBBER_LOG);
}
