//! Reads times that are numbers.

use jiff::SignedDuration;
use jiff::fmt::strtime::BrokenDownTime;
use jiff::tz::TimeZone;
use strandline_core::Timestamp;

use super::zone::StatedZone;
use super::{Doubt, EPOCH, Reading, TimeError};

const DAY_MS: f64 = 86_400_000.0;
/// The beginning of the year 2000. A guess that gives an earlier time is implausible.
const PLAUSIBLE_FROM_MS: i64 = 946_684_800_000;
/// A guess that gives a time this far after the present is implausible.
const FUTURE_MS_MAX: i64 = 366 * 86_400_000;
/// A guess takes the largest unit that gives a time before the year 5138.
const GUESSED_MS_MAX: f64 = 1e14;

/// The unit of a number, and the time from which it counts.
#[derive(Clone, Copy, Debug)]
pub(super) struct Unit {
    name: &'static str,
    what: &'static str,
    per_ms: f64,
    /// The number that stands for the beginning of 1970.
    at_1970: f64,
    /// Whether programs count in local time.
    is_local: bool,
}

const fn since_1970(name: &'static str, per_ms: f64) -> Unit {
    Unit { name, what: "a time since 1970", per_ms, at_1970: 0.0, is_local: false }
}

const SINCE_1970: [Unit; 4] =
    [since_1970("s", 1e-3), since_1970("ms", 1.0), since_1970("us", 1e3), since_1970("ns", 1e6)];

const OTHERS: [Unit; 4] = [
    Unit {
        name: "julian",
        what: "a Julian day",
        per_ms: 1.0 / DAY_MS,
        at_1970: 2_440_587.5,
        is_local: false,
    },
    Unit { name: "excel", what: "a day of Excel", per_ms: 1.0 / DAY_MS, at_1970: 25_569.0, is_local: true },
    Unit { name: "ticks", what: "ticks of .NET", per_ms: 1e4, at_1970: 621_355_968e9, is_local: true },
    Unit {
        name: "filetime",
        what: "a file time of Windows",
        per_ms: 1e4,
        at_1970: 116_444_736e9,
        is_local: false,
    },
];

/// The patterns of dates without separators, by their number of digits.
const DIGITS: [(usize, &str); 4] =
    [(8, "%Y%m%d"), (10, "%Y%m%d%H"), (12, "%Y%m%d%H%M"), (14, "%Y%m%d%H%M%S")];

impl Unit {
    pub(super) fn named(name: &str) -> Option<Self> {
        SINCE_1970.into_iter().chain(OTHERS).find(|unit| unit.name == name)
    }

    pub(super) fn names() -> String {
        SINCE_1970.iter().chain(&OTHERS).map(|unit| unit.name).collect::<Vec<_>>().join(", ")
    }

    /// Returns the milliseconds since 1970, if they are fewer than `max`.
    #[allow(clippy::cast_possible_truncation, reason = "every limit is far below that of an i64")]
    fn ms(self, number: f64, max: f64) -> Option<i64> {
        Some((number - self.at_1970) / self.per_ms).filter(|ms| ms.abs() < max).map(|ms| ms.round() as i64)
    }

    pub(super) fn read(self, number: f64, zone: Option<&TimeZone>) -> Result<Reading, TimeError> {
        let ms = self.ms(number, 1e15);
        let date = ms.and_then(|ms| EPOCH.checked_add(SignedDuration::from_millis(ms)).ok());
        let too_far = || TimeError::Invalid(format!("with the unit {}, its year has five digits", self.name));
        let (ms, date) = ms.zip(date).ok_or_else(too_far)?;
        if self.is_local { StatedZone::default().resolve(date, zone) } else { Ok(Reading::of_ms(ms)) }
    }
}

/// Reads a number of seconds, ms, µs or ns since 1970. Refuses one that is plausible only in another format.
pub(super) fn guess(number: f64, now: Timestamp) -> Result<Reading, TimeError> {
    let plausible = PLAUSIBLE_FROM_MS..now.as_millis().saturating_add(FUTURE_MS_MAX);
    let ms = SINCE_1970.iter().find_map(|unit| unit.ms(number, GUESSED_MS_MAX)).ok_or(TimeError::Unknown)?;
    if plausible.contains(&ms) {
        return Ok(Reading::of_ms(ms));
    }
    let fits = |unit: &&Unit| unit.ms(number, GUESSED_MS_MAX).is_some_and(|ms| plausible.contains(&ms));
    if let Some(unit) = OTHERS.iter().find(fits) {
        return Err(TimeError::OtherFormat { what: unit.what, format: unit.name });
    }
    let digits = number.to_string();
    let is_date = |(len, pattern): &&(usize, &str)| {
        let date = || BrokenDownTime::parse(pattern, &digits).and_then(|parts| parts.to_date());
        digits.len() == *len && date().is_ok_and(|date| (1970..2100).contains(&date.year()))
    };
    match DIGITS.iter().find(is_date) {
        Some((_, format)) => Err(TimeError::OtherFormat { what: "a date without separators", format }),
        None => Ok(Reading { doubt: Some(Doubt::Implausible), ..Reading::of_ms(ms) }),
    }
}
