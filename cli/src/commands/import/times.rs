//! Reads the times of imported events, and reports each kind of assumption once.

use clap::Args;
use jiff::tz::TimeZone;
use serde_json::value::RawValue;
use strandline_core::Timestamp;
use strandline_core::storage::OwnedDraft;
use strandline_http::cloud_event::Members;
use strandline_http::tools::time::{Doubt, Format, Reading, TimeError, TimeParser, parse_zone};

use super::imported::Imported;
use crate::input::values::excerpt::excerpt;
use crate::input::values::explain::Bad;
use crate::outcome::warn;
use crate::output::records::rfc3339;

/// The flags that settle how times are read.
#[derive(Args)]
#[group(skip)]
pub(super) struct TimeSettings {
    /// Format of the times: s, ms, us, ns (since 1970), julian, excel, ticks, filetime, or a pattern such as
    /// '%d.%m.%Y %H:%M:%S'
    #[arg(long, value_name = "FORMAT", requires = "time_field")]
    time_format: Option<Format>,
    /// Zone of times that state none: a name such as Europe/Berlin, an offset such as +09:00, or local;
    /// without this flag, such times are refused
    #[arg(long, value_name = "ZONE", value_parser = parse_zone, allow_hyphen_values = true)]
    time_zone: Option<TimeZone>,
}

impl TimeSettings {
    pub(super) fn parser(self) -> TimeParser {
        TimeParser::new(strandline::timestamp()).in_zone(self.time_zone).in_format(self.time_format)
    }
}

/// Reads the value of the member `name` as a time.
pub(super) fn read(parser: &TimeParser, name: &str, member: &RawValue) -> Result<Reading, Bad> {
    // MongoDB writes {"$date":"..."}, or {"$date":{"$numberLong":"..."}} with milliseconds.
    let inner = |value, name| Members::parse(RawValue::get(value)).ok()?.get(name);
    let date = inner(member, "$date");
    let value = date.unwrap_or(member);
    let long = inner(value, "$numberLong");
    let value = long.unwrap_or(value).get();
    let text = serde_json::from_str::<String>(value);
    let is_in_ms = date.is_some() && (long.is_some() || text.is_err());
    let parser = if is_in_ms { &parser.clone().in_format("ms".parse().ok()) } else { parser };

    let reading = match text {
        Ok(text) => parser.text(&text),
        Err(_) => parser.number(value),
    };
    let shown = || excerpt(member.get().as_bytes(), 0);
    if reading.as_ref().is_ok_and(|reading| reading.doubt == Some(Doubt::NoZone)) {
        return Err(Bad::with_remedy(format!(
            "the member {name:?} has {}, which states no zone; name the zone, as with --time-zone UTC or --time-zone Europe/Berlin",
            shown()
        )));
    }
    reading.map_err(|error| {
        let remedy = match &error {
            TimeError::OtherFormat { format, .. } => {
                format!(
                    "if it is, add --time-format {format}, or else state its unit, as with --time-format s"
                )
            }
            TimeError::Zone(_) => {
                "name the zone that uses this abbreviation at that date with --time-zone".into()
            }
            _ => "describe it with --time-format, or set such lines aside with --salvage FILE".into(),
        };
        Bad::with_remedy(format!(
            "the member {name:?} is not a time: it has {}, and {error}; {remedy}",
            shown()
        ))
    })
}

/// The times of the events so far.
#[derive(Default)]
pub(super) struct ImportedTimes {
    /// Whether an event without a time gets the previous one.
    fills: bool,
    previous: Option<Timestamp>,
    has_events: bool,
    reported: Vec<Doubt>,
}

impl ImportedTimes {
    pub(super) fn new(fills: bool) -> Self {
        Self { fills, ..Self::default() }
    }

    /// Fills in a missing time, and reports each kind of assumption once.
    pub(super) fn settle(&mut self, imported: &mut Imported) {
        let draft = imported.event.as_draft();
        let is_first = !self.has_events;
        self.has_events = true;
        match (draft.timestamp, self.previous) {
            (Some(time), _) => self.previous = Some(time),
            (None, Some(time)) if self.fills => {
                imported.event = OwnedDraft::from(draft.at(time));
            }
            (None, None) if self.fills && is_first => warn(format_args!(
                "{}: events get the time of the import until a line has the member of --time-field; check its name, or start at a line that has it",
                imported.place
            )),
            _ => {}
        }
        self.report(imported);
    }

    fn report(&mut self, event: &Imported) {
        let Some(doubt) = event.doubt.filter(|doubt| !self.reported.contains(doubt)) else { return };
        self.reported.push(doubt);
        let place = event.place;
        let time = event.event.as_draft().timestamp.and_then(rfc3339).unwrap_or_default();
        let (what, remedy) = match doubt {
            Doubt::ClockChange => (
                "falls into a change of the clocks, and is read with the earlier offset",
                "to be exact, add their offsets to such times",
            ),
            _ => ("is an implausible number, and its unit is guessed", "state the unit with --time-format"),
        };
        warn(format_args!("{place}: the time {what} as {time}, like later ones of this kind; {remedy}"));
    }
}
