//! Turns a date and a time of day into a point in time.

use jiff::civil::DateTime;
use jiff::tz::{AmbiguousOffset, Offset, TimeZone};

use super::{Doubt, EPOCH, Reading, TimeError};

/// The abbreviations that loggers use for one offset only, with its hours. CST, CDT and IST have several.
#[rustfmt::skip]
const ABBREVIATIONS: [(&str, i8); 28] = [
    ("Z", 0), ("UT", 0), ("UTC", 0), ("GMT", 0), ("WET", 0), ("WEST", 1), ("BST", 1), ("CET", 1), ("CEST", 2),
    ("EET", 2), ("EEST", 3), ("SAST", 2), ("HKT", 8), ("JST", 9), ("KST", 9), ("AEST", 10), ("AEDT", 11),
    ("NZST", 12), ("NZDT", 13), ("EDT", -4), ("EST", -5), ("MDT", -6), ("MST", -7), ("PDT", -7), ("PST", -8),
    ("AKDT", -8), ("AKST", -9), ("HST", -10),
];

/// The zone that a time states. An offset takes precedence over a name.
#[derive(Debug, Default)]
pub(super) struct StatedZone {
    pub(super) offset: Option<Offset>,
    /// A name such as `Europe/Berlin`, or an abbreviation such as `CET`.
    pub(super) name: Option<String>,
}

impl StatedZone {
    /// Returns the time at which the clocks of this zone show `date`. `assumed` is the user's zone.
    pub(super) fn resolve(&self, date: DateTime, assumed: Option<&TimeZone>) -> Result<Reading, TimeError> {
        let (offset, doubt) = match (self.offset, &self.name, assumed) {
            (Some(offset), ..) => (offset, None),
            (None, Some(name), _) if name.bytes().all(|byte| byte.is_ascii_uppercase()) => {
                let offset = abbreviated(name, date, assumed).ok_or_else(|| TimeError::Zone(name.clone()))?;
                (offset, None)
            }
            (None, Some(name), _) => {
                let zone = TimeZone::get(name).map_err(|_| TimeError::Zone(name.clone()))?;
                offset_in(&zone, date)
            }
            (None, None, Some(zone)) => offset_in(zone, date),
            (None, None, None) => (Offset::UTC, Some(Doubt::NoZone)),
        };
        // `jiff::Timestamp` excludes the last hours of the year 9999, which some files use as "never".
        let since_1970 = date.duration_since(EPOCH) - offset.duration_since(Offset::UTC);
        Ok(Reading { nanoseconds: since_1970.as_nanos(), doubt })
    }
}

/// Returns the offsets before and after a change of the clocks at `date`, or the only offset twice.
fn offsets(zone: &TimeZone, date: DateTime) -> [Offset; 2] {
    match zone.to_ambiguous_timestamp(date).offset() {
        AmbiguousOffset::Unambiguous { offset } => [offset; 2],
        AmbiguousOffset::Gap { before, after } | AmbiguousOffset::Fold { before, after } => [before, after],
    }
}

fn offset_in(zone: &TimeZone, date: DateTime) -> (Offset, Option<Doubt>) {
    let [before, after] = offsets(zone, date);
    (before, (before != after).then_some(Doubt::ClockChange))
}

/// Returns the offset of an abbreviation. Its meaning in the user's zone takes precedence.
fn abbreviated(name: &str, date: DateTime, assumed: Option<&TimeZone>) -> Option<Offset> {
    if let Some(zone) = assumed {
        let has_name = |time| zone.to_offset_info(time).abbreviation() == name;
        for offset in offsets(zone, date) {
            if offset.to_timestamp(date).is_ok_and(has_name) {
                return Some(offset);
            }
        }
    }
    let (_, hours) = ABBREVIATIONS.iter().find(|(known, _)| *known == name)?;
    Offset::from_hours(*hours).ok()
}

/// Parses an offset such as `+01`, `-0330`, `+09:00` or `GMT+1`.
pub(super) fn parse_offset(text: &str) -> Option<Offset> {
    let text = text.strip_prefix("UTC").or(text.strip_prefix("GMT")).unwrap_or(text);
    let (sign, digits) = match text.strip_prefix('+') {
        Some(digits) => (1, digits),
        None => (-1, text.strip_prefix('-')?),
    };
    let (hours, minutes) = match digits.split_once(':') {
        Some(parts) => parts,
        None if digits.len() == 4 => digits.split_at_checked(2)?,
        None => (digits, "00"),
    };
    let number = |text: &str, end| {
        let is_digits = text.len() <= 2 && text.bytes().all(|byte| byte.is_ascii_digit());
        text.parse::<i32>().ok().filter(|number| is_digits && *number < end)
    };
    let seconds = number(hours, 24)? * 3_600 + number(minutes, 60)? * 60;
    Offset::from_seconds(sign * seconds).ok()
}

/// Parses a zone: a name such as `Europe/Berlin`, `UTC`, an offset such as `+09:00`, or `local`.
///
/// # Errors
/// Returns a message for the user if the zone is unknown.
pub fn parse_zone(text: &str) -> Result<TimeZone, String> {
    let zone = match parse_offset(text) {
        Some(offset) => Ok(TimeZone::fixed(offset)),
        None if text == "local" => {
            return TimeZone::try_system()
                .map_err(|_| "the zone of this machine is unknown; check the variable TZ".into());
        }
        None if text.eq_ignore_ascii_case("UTC") || text == "Z" => Ok(TimeZone::UTC),
        None => TimeZone::get(text),
    };
    zone.map_err(|_| {
        "the zone is unknown; write a name such as Europe/Berlin, UTC, or an offset such as +09:00".into()
    })
}
