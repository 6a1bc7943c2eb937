//! Recognises the spellings of dates. None of them can be read in two ways: a year has four digits, and a month
//! either follows the year or has a name.

use jiff::civil::{Date, DateTime, Time};
use jiff::fmt::strtime::BrokenDownTime;
use jiff::fmt::temporal::{Pieces, TimeZoneAnnotationKind};

use super::zone::{StatedZone, parse_offset};

const DATES: [&str; 10] = [
    "%Y-%m-%d", "%Y/%m/%d", "%Y.%m.%d", "%Y-%b-%d", "%d/%b/%Y", "%d-%b-%Y", "%d %b %Y", "%d %B %Y",
    "%b %d %Y", "%B %d %Y",
];
const TIMES: [&str; 2] = ["%H:%M:%S%.f", "%H:%M"];
const TIMES_OF_12_HOURS: [&str; 2] = ["%I:%M:%S%.f %p", "%I:%M %p"];

/// Parses ISO 8601, which includes RFC 3339 and most of what databases write.
pub(super) fn iso(text: &str) -> Option<(DateTime, StatedZone)> {
    let pieces = Pieces::parse(text).ok()?;
    let mut zone = StatedZone { offset: pieces.to_numeric_offset(), name: None };
    match pieces.time_zone_annotation().map(|annotation| annotation.kind()) {
        Some(TimeZoneAnnotationKind::Named(name)) => zone.name = Some(name.as_str().into()),
        Some(TimeZoneAnnotationKind::Offset(offset)) => zone.offset = zone.offset.or(Some(*offset)),
        _ => {}
    }
    Some((pieces.date().to_datetime(pieces.time().unwrap_or(Time::MIN)), zone))
}

/// Parses `/Date(1709641845123)/`, which .NET and PowerShell write. An offset does not change its meaning.
pub(super) fn dotnet(text: &str) -> Option<i64> {
    let inner = text.strip_prefix("/Date(")?.strip_suffix(")/")?;
    let offset = inner.rfind(['+', '-']).filter(|at| *at > 0);
    inner.get(..offset.unwrap_or(inner.len()))?.parse().ok()
}

/// Parses a date, a time of day and a zone that are separate words, as in most logs.
pub(super) fn words(text: &str) -> Option<(DateTime, StatedZone)> {
    let text = text.strip_prefix('[').and_then(|text| text.strip_suffix(']')).unwrap_or(text);
    // JavaScript explains the zone in brackets, and Go adds the reading of a second clock.
    let text = text.split(" m=").next()?;
    let (text, explained) =
        text.strip_suffix(')').and_then(|text| text.split_once(" (")).unwrap_or((text, ""));
    if let Some((date, zone)) = text.strip_suffix(['Z', 'z']).and_then(iso) {
        return Some((date, StatedZone { name: Some("Z".into()), ..zone }));
    }

    let mut words = text.split_whitespace().map(|word| word.trim_end_matches(',')).peekable();
    // Skip the day of the week.
    words.next_if(|word| ["%a", "%A"].iter().any(|day| BrokenDownTime::parse(day, word).is_ok()));

    let mut date = Vec::new();
    let mut clock = None;
    let mut half = None;
    let mut zone = StatedZone::default();
    for mut word in words {
        if clock.is_none() && word.contains(':') && parse_offset(word).is_none() {
            let (day, time, rest) = split_clock(word)?;
            date.extend(day);
            clock = Some(time.replace(',', "."));
            word = rest;
        }
        let is_name = word.starts_with(|c: char| c.is_ascii_uppercase())
            && (word.contains('/') || word.bytes().all(|byte| byte.is_ascii_uppercase()));
        match parse_offset(word) {
            // Go repeats the offset if the zone has no name.
            Some(offset) if zone.offset.is_none_or(|first| first == offset) => zone.offset = Some(offset),
            Some(_) => return None,
            None if word.is_empty() => {}
            None if ["AM", "PM", "am", "pm"].contains(&word) && clock.is_some() => half = Some(word),
            None if is_name && zone.name.is_none() && (parse_date(&date).is_some() || clock.is_some()) => {
                zone.name = Some(word.into());
            }
            None => date.push(word),
        }
    }

    if !explained.is_empty() {
        zone.offset = zone.offset.or(parse_offset(explained));
        zone.name.get_or_insert(explained.into());
    }
    let time = match (clock, half) {
        (None, _) => Time::MIN,
        (Some(clock), None) => parse_time(&TIMES, &clock)?,
        (Some(clock), Some(half)) => parse_time(&TIMES_OF_12_HOURS, &format!("{clock} {half}"))?,
    };
    Some((parse_date(&date)?.to_datetime(time), zone))
}

/// Splits a word with a time of day into the date before it, the time, and the zone after it.
fn split_clock(word: &str) -> Option<(Option<&str>, &str, &str)> {
    let (before, after) = word.split_once(':')?;
    let (date, time) = match before.rfind('T') {
        Some(at) => (word.get(..at), word.get(at + 1..)?),
        None if before.contains('/') => (Some(before), after),
        None => (None, word),
    };
    let (time, zone) = time.split_at(time.find(['+', '-', 'Z']).unwrap_or(time.len()));
    Some((date, time, zone))
}

fn parse_date(words: &[&str]) -> Option<Date> {
    let text = words.join(" ");
    DATES.iter().find_map(|pattern| Date::strptime(pattern, &text).ok().filter(|date| date.year() >= 1_000))
}

fn parse_time(patterns: &[&str], text: &str) -> Option<Time> {
    patterns.iter().find_map(|pattern| Time::strptime(pattern, text).ok())
}
