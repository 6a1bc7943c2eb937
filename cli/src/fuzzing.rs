//! Opens the private parsers to the fuzz targets. This module is not a part of the stable API.

use strandline_core::storage::{Event, OwnedDraft};
use strandline_core::{EventFraming, Seq, Timestamp};
use strandline_http::tools::time::TimeParser;

use crate::commands::erase::numbers::Listed;
use crate::commands::import::line::Fields;
use crate::input::event_lines::{Defaults, EventLine, parse_value};
use crate::input::exported::ExportedEvent;
pub use crate::input::values::in_memory::{Parsed, read};
use crate::input::values::place::InputPlace;
use crate::output::records::Printable as _;

/// Parses a value that [`read`] has found as `record` and `pub` do.
pub fn record<'a>(text: &'a [u8], defaults: &'a Defaults) -> Result<Option<EventLine<'a>>, String> {
    parse_value(text, true, defaults).map_err(|bad| bad.to_string())
}

/// Parses a line as `import` does. Passes the event to `visit`, with its number if it was exported. Returns
/// `None` for a blank line.
pub fn import<T>(
    line: &[u8],
    type_member: Option<&str>,
    time_member: Option<&str>,
    visit: impl FnOnce(Option<u64>, &OwnedDraft) -> T,
) -> Result<Option<T>, String> {
    let imported = fields(type_member, time_member)
        .parse(InputPlace::FIRST, line, true)
        .map_err(|bad| bad.to_string())?;
    Ok(imported.map(|imported| visit(imported.sequence, &imported.event)))
}

/// Parses a value of `erase --event`.
pub fn event_numbers(text: &str) -> Result<Vec<Seq>, String> {
    Ok(Listed::parse(text)?.numbers)
}

/// Returns the place that `import` gives a line in its atomic batch, and the length of the batch.
pub fn place_in_batch(line: &[u8]) -> Option<(usize, usize)> {
    Some(fields(None, None).parse(InputPlace::FIRST, line, true).ok()??.batch)
}

fn fields(type_member: Option<&str>, time_member: Option<&str>) -> Fields {
    Fields {
        defaults: Defaults { domain: 1, event_type: "event".into(), source: "import".into() },
        type_member: type_member.map(Into::into),
        time_member: time_member.map(Into::into),
        source_member: None,
        tags_member: None,
        data_member: None,
        has_default_source: false,
        has_default_type: false,
        fills_times: false,
        times: TimeParser::new(Timestamp::from_millis(1_800_000_000_000)),
    }
}

/// Returns the line that `export` prints, without its line feed.
pub fn export(event: &Event<'_>) -> Vec<u8> {
    serde_json::to_vec(&ExportedEvent::new(event)).expect("every event can be exported")
}

/// Returns the line that `cat` prints, without its line feed.
pub fn cat(event: Event<'_>) -> Vec<u8> {
    let mut line = Vec::new();
    EventFraming::print_json(event, &mut line).expect("every event can be printed");
    line
}
