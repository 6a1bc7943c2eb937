//! Reads times by a pattern of `strptime`.

use jiff::fmt::strtime::BrokenDownTime;
use jiff::tz::TimeZone;

use super::zone::{StatedZone, parse_offset};
use super::{Reading, TimeError};

#[derive(Clone, Debug)]
pub(super) struct Pattern(String);

impl Pattern {
    /// Refuses a pattern that reads a field twice, because the second value would replace the first.
    pub(super) fn new(text: &str) -> Result<Self, String> {
        let mut fields = Vec::new();
        for (letter, _) in directives(text).filter(|(letter, _)| !"nt".contains(*letter)) {
            let parts = match letter {
                'F' => "Ymd".into(),
                'D' => "mdy".into(),
                'T' => "HMS".into(),
                'R' => "HM".into(),
                _ => letter.to_string(),
            };
            for field in parts.chars() {
                if fields.contains(&field) {
                    return Err(format!(
                        "the pattern reads %{field} twice; %m is the month, and %M the minute"
                    ));
                }
                fields.push(field);
            }
        }
        Ok(Self(text.into()))
    }

    pub(super) fn read(&self, text: &str, assumed: Option<&TimeZone>) -> Result<Reading, TimeError> {
        let invalid = |error: jiff::Error| TimeError::Invalid(error.to_string());
        let parts = BrokenDownTime::parse(&self.0, text).map_err(invalid)?;
        if let Some(time) = parts.timestamp() {
            // jiff adds the fraction even to a negative time, such as `-1.5`.
            let fraction = i128::from(parts.subsec_nanosecond().unwrap_or(0));
            let whole = time.as_nanosecond() - fraction;
            let is_negative = whole < 0 || whole == 0 && text.contains("-0");
            let fraction = if is_negative { -fraction } else { fraction };
            return Ok(Reading { nanoseconds: whole + fraction, doubt: None });
        }

        let date = parts.to_datetime().map_err(invalid)?;
        let short = || self.0.replace("%F", "%Y-%m-%d").replace("%Y", "%y");
        if (0..100).contains(&date.year()) && BrokenDownTime::parse(short(), text).is_ok() {
            return Err(TimeError::Invalid("its year has only two digits, which needs %y".into()));
        }
        let zone = match (parts.offset(), parts.iana_time_zone()) {
            (None, None) => self.spelled_zone(),
            (offset, name) => StatedZone { offset, name: name.map(Into::into) },
        };
        zone.resolve(date, assumed)
    }

    /// Returns the zone that the pattern spells out, as `%TZ`, `%T CET` and `%T +0100` do.
    fn spelled_zone(&self) -> StatedZone {
        let mut zone = StatedZone::default();
        let mut has_colons = false;
        for (letter, literal) in directives(&self.0) {
            has_colons |= "TR".contains(letter) || literal.starts_with(':');
            for (at, word) in literal.split([' ', ',', '(', ')', '[', ']']).enumerate() {
                let word = word.trim_start_matches(|c: char| c.is_ascii_digit() || ".:_".contains(c));
                // A hyphen directly after a field can also be a separator.
                let has_minutes =
                    word.len() > 4 && ["00", "30", "45"].iter().any(|minutes| word.ends_with(minutes));
                let is_offset = has_colons || has_minutes;
                let is_separator = at == 0 && word.starts_with('-') && !is_offset;
                if zone.offset.is_none() && !is_separator {
                    zone.offset = parse_offset(word);
                }
                if is_zone_name(word) && zone.name.is_none() {
                    zone.name = Some(word.into());
                }
            }
        }
        zone
    }
}

/// Whether a word looks like the abbreviation of a zone, or is a known name such as `Europe/Berlin`.
fn is_zone_name(word: &str) -> bool {
    if word.contains('/') {
        return TimeZone::get(word).is_ok();
    }
    let is_abbreviation =
        word.len() > 2 && word.ends_with('T') && word.bytes().all(|byte| byte.is_ascii_uppercase());
    is_abbreviation || ["Z", "UT", "UTC", "MSK"].contains(&word)
}

/// Returns the letter of each directive, and the text after it.
fn directives(pattern: &str) -> impl Iterator<Item = (char, &str)> {
    pattern.split("%%").flat_map(|part| part.split('%').skip(1)).filter_map(|part| {
        let (at, letter) = part.char_indices().find(|(_, letter)| letter.is_ascii_alphabetic())?;
        Some((letter, &part[at + 1..]))
    })
}
