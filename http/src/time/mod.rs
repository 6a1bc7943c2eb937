//! Parses all times and durations that users write: in parameters, in flags, and in the members of imported
//! JSON. The command line shares this module. It is not a part of the stable API.

mod duration;
mod number;
mod pattern;
mod spelling;
#[cfg(test)]
mod tests;
mod zone;

use jiff::civil::DateTime;
use jiff::tz::TimeZone;
use strandline_core::Timestamp;

pub use duration::parse_duration;
use number::{Number, Unit};
use pattern::Pattern;
pub use zone::parse_zone;

/// The time 0 of a [`Timestamp`].
pub const EPOCH: DateTime = jiff::civil::date(1970, 1, 1).at(0, 0, 0, 0);

/// The maximum length of a time in bytes.
const TEXT_BYTES_MAX: usize = 256;
const NANOSECONDS_IN_MS: i128 = 1_000_000;

/// A parsed time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Reading {
    nanoseconds: i128,
    /// The assumption that the parser had to make. The caller reports it.
    pub doubt: Option<Doubt>,
}

impl Reading {
    /// Creates the reading of a number of milliseconds since 1970.
    #[must_use]
    pub fn of_ms(ms: i64) -> Self {
        Self { nanoseconds: i128::from(ms) * NANOSECONDS_IN_MS, doubt: None }
    }

    /// Returns the time without its fraction of a millisecond.
    #[must_use]
    pub fn timestamp(self) -> Timestamp {
        Timestamp::from_millis(
            i64::try_from(self.nanoseconds.div_euclid(NANOSECONDS_IN_MS)).unwrap_or(i64::MAX),
        )
    }
}

/// An assumption about a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Doubt {
    /// The time states no zone, and was read as UTC.
    NoZone,
    /// The clocks of the zone showed this time twice or never. It was read with the offset before the change.
    ClockChange,
    /// The unit of a number was guessed, and gives a time before 2000 or more than a year from now.
    Implausible,
    /// A text such as `12:30:00` was read as an age.
    ClockAsAge,
}

/// The reason why a text is not a time.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TimeError {
    /// No known spelling fits.
    #[error("it has no known form")]
    Unknown,
    /// The name of the zone is unknown, or several zones use it.
    #[error("its zone {0} is unknown or ambiguous")]
    Zone(String),
    /// A number is implausible as a time since 1970, but plausible in another format.
    #[error("it is not a plausible time since 1970, and looks like {what}")]
    OtherFormat {
        /// A description of that format.
        what: &'static str,
        /// Its name for [`Format`].
        format: &'static str,
    },
    /// The text does not fit the stated format, or is not a valid age.
    #[error("{0}")]
    Invalid(String),
}

/// The way in which the times of a file are written: a unit, or a pattern of `strptime`.
#[derive(Clone, Debug)]
pub struct Format(Written);

#[derive(Clone, Debug)]
enum Written {
    Number(Unit),
    Pattern(Pattern),
}

impl std::str::FromStr for Format {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match Unit::named(text) {
            Some(unit) => Ok(Self(Written::Number(unit))),
            None if text.contains('%') => Ok(Self(Written::Pattern(Pattern::new(text)?))),
            None => Err(format!("use one of {}, or a pattern such as '%d.%m.%Y %H:%M:%S'", Unit::names())),
        }
    }
}

/// Parses times.
#[derive(Clone, Debug)]
pub struct TimeParser {
    now: Timestamp,
    zone: Option<TimeZone>,
    format: Option<Format>,
}

impl TimeParser {
    /// Creates a parser. Ages count back from `now`, and numbers far after it are implausible.
    #[must_use]
    pub const fn new(now: Timestamp) -> Self {
        Self { now, zone: None, format: None }
    }

    /// Sets the zone of times that state none.
    #[must_use]
    pub fn in_zone(self, zone: Option<TimeZone>) -> Self {
        Self { zone, ..self }
    }

    /// Sets the only format that the parser accepts.
    #[must_use]
    pub fn in_format(self, format: Option<Format>) -> Self {
        Self { format, ..self }
    }

    /// Parses only ISO 8601, as Strandline writes it.
    #[must_use]
    pub fn iso(text: &str) -> Option<Timestamp> {
        let (date, stated) = spelling::iso(text)?;
        stated.resolve(date, None).ok().map(Reading::timestamp)
    }

    /// Parses a text: a date with or without a time of day, or a number.
    ///
    /// # Errors
    /// Returns a [`TimeError`] if the text is not a time.
    pub fn text(&self, text: &str) -> Result<Reading, TimeError> {
        let text = text.trim();
        if text.len() > TEXT_BYTES_MAX {
            return Err(TimeError::Unknown);
        }

        if self.format.is_some() {
            return self.number(text);
        }
        if let Some((date, stated)) = spelling::iso(text) {
            return stated.resolve(date, self.zone.as_ref());
        }
        if let Some(ms) = spelling::dotnet(text) {
            return Ok(Reading::of_ms(ms));
        }
        match spelling::words(text) {
            Some((date, stated)) => stated.resolve(date, self.zone.as_ref()),
            None => self.number(text),
        }
    }

    /// Parses the text of a JSON number.
    ///
    /// # Errors
    /// Returns a [`TimeError`] if the number is not a time.
    pub fn number(&self, text: &str) -> Result<Reading, TimeError> {
        let number = || Number::parse(text);
        match &self.format {
            None => number::guess(number().ok_or(TimeError::Unknown)?, self.now),
            Some(Format(Written::Number(unit))) => {
                let number = number().ok_or_else(|| TimeError::Invalid("it is not a number".into()))?;
                unit.read(number, self.zone.as_ref())
            }
            Some(Format(Written::Pattern(pattern))) => pattern.read(text, self.zone.as_ref()),
        }
    }

    /// Parses a limit of a selection: a time, or an age such as `1h`.
    ///
    /// # Errors
    /// Returns a [`TimeError`] if the text is neither.
    pub fn time_or_age(&self, text: &str) -> Result<Reading, TimeError> {
        let age = text.trim().strip_suffix(" ago").unwrap_or(text);
        match parse_duration(age) {
            Ok(ms) => Ok(Reading {
                doubt: age.contains(':').then_some(Doubt::ClockAsAge),
                ..Reading::of_ms(self.now.as_millis().saturating_sub_unsigned(ms))
            }),
            Err(reason) if duration::counts_months(age) => Err(TimeError::Invalid(reason)),
            // A small number is more likely an age without its unit, or a sequence number.
            Err(_) => {
                let reading = self.text(text)?;
                if reading.doubt == Some(Doubt::Implausible) {
                    return Err(TimeError::Unknown);
                }
                Ok(reading)
            }
        }
    }
}
