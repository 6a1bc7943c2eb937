//! Formats the lines of a log.

use tracing_subscriber::field::MakeExt as _;
use tracing_subscriber::fmt::FormatFields;
use tracing_subscriber::fmt::format::debug_fn;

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
