//! Reads times that are numbers.

use jiff::SignedDuration;
use jiff::fmt::strtime::BrokenDownTime;
use jiff::tz::TimeZone;
use strandline_core::Timestamp;

use super::zone::StatedZone;
use super::{Doubt, EPOCH, NANOSECONDS_IN_MS, Reading, TimeError};

const DAY_MS: i128 = 86_400_000;
const DAY_NS: i128 = DAY_MS * NANOSECONDS_IN_MS;
/// The decimal places of a [`Number`].
const PLACES: u32 = 12;
const ONE: i128 = 10_i128.pow(PLACES);
/// The beginning of the year 2000. A guess that gives an earlier time is implausible.
const PLAUSIBLE_FROM_MS: i64 = 946_684_800_000;
/// A guess that gives a time this far after the present is implausible.
const FUTURE_MS_MAX: i64 = 366 * 86_400_000;
/// A guess takes the largest unit that gives a time before the year 5138.
const GUESSED_MS_MAX: u64 = 10_u64.pow(14);

/// A decimal number, multiplied by [`ONE`] and rounded down. A float would turn `.123` into `.12299`.
#[derive(Clone, Copy)]
pub(super) struct Number(i128);

impl Number {
    pub(super) fn parse(text: &str) -> Option<Self> {
        if !text.parse::<f64>().is_ok_and(f64::is_finite) {
            return None;
        }
        let (digits, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
        let whole = digits.split('.').next()?.trim_start_matches(['+', '-']);
        let exponent: i16 = exponent.parse().ok()?;
        let kept = (whole.len() + PLACES as usize).saturating_add_signed(exponent.into());

        let mut digits = digits.chars().filter_map(|digit| digit.to_digit(10));
        let mut size = 0_i128;
        for _ in 0..kept {
            let digit = digits.next().unwrap_or(0);
            size = size.saturating_mul(10).saturating_add(digit.into());
        }
        if !text.starts_with('-') {
            return Some(Self(size));
        }
        // Rounding down moves a negative number away from zero.
        let has_remainder = digits.any(|digit| digit > 0);
        Some(Self(-size - i128::from(has_remainder)))
    }
}

/// The unit of a number, and the time from which it counts.
#[derive(Clone, Copy, Debug)]
pub(super) struct Unit {
    name: &'static str,
    what: &'static str,
    nanoseconds: i128,
    /// The number that stands for the beginning of 1970, multiplied by [`ONE`].
    at_1970: i128,
    /// Whether programs count in local time.
    is_local: bool,
}

const fn since_1970(name: &'static str, nanoseconds: i128) -> Unit {
    Unit { name, what: "a time since 1970", nanoseconds, at_1970: 0, is_local: false }
}

const SINCE_1970: [Unit; 4] = [
    since_1970("s", 1_000_000_000),
    since_1970("ms", 1_000_000),
    since_1970("us", 1_000),
    since_1970("ns", 1),
];

const OTHERS: [Unit; 4] = [
    Unit {
        name: "julian",
        what: "a Julian day",
        nanoseconds: DAY_NS,
        at_1970: 2_440_587 * ONE + ONE / 2,
        is_local: false,
    },
    Unit {
        name: "excel",
        what: "a day of Excel",
        nanoseconds: DAY_NS,
        at_1970: 25_569 * ONE,
        is_local: true,
    },
    Unit {
        name: "ticks",
        what: "ticks of .NET",
        nanoseconds: 100,
        at_1970: 621_355_968_000_000_000 * ONE,
        is_local: true,
    },
    Unit {
        name: "filetime",
        what: "a file time of Windows",
        nanoseconds: 100,
        at_1970: 116_444_736_000_000_000 * ONE,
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

    /// Returns the whole milliseconds since 1970, if they are fewer than `max`.
    fn ms(self, number: Number, max: u64) -> Option<i64> {
        let ns = number.0.checked_sub(self.at_1970)?.checked_mul(self.nanoseconds)?.div_euclid(ONE);
        let mut ms = ns.div_euclid(NANOSECONDS_IN_MS);
        // A fraction of a day only approximates a time: 08:00 is 0.333333333. So round it, but within its day.
        if self.nanoseconds == DAY_NS && (ms + 1) % DAY_MS != 0 {
            ms = (ns + NANOSECONDS_IN_MS / 2).div_euclid(NANOSECONDS_IN_MS);
        }
        i64::try_from(ms).ok().filter(|ms| ms.unsigned_abs() < max)
    }

    pub(super) fn read(self, number: Number, zone: Option<&TimeZone>) -> Result<Reading, TimeError> {
        let ms = self.ms(number, 10 * GUESSED_MS_MAX);
        let date = ms.and_then(|ms| EPOCH.checked_add(SignedDuration::from_millis(ms)).ok());
        let too_far = || TimeError::Invalid(format!("with the unit {}, its year has five digits", self.name));
        let (ms, date) = ms.zip(date).ok_or_else(too_far)?;
        if self.is_local { StatedZone::default().resolve(date, zone) } else { Ok(Reading::of_ms(ms)) }
    }
}

/// Reads a number of seconds, ms, µs or ns since 1970. Refuses one that is plausible only in another format.
pub(super) fn guess(number: Number, now: Timestamp) -> Result<Reading, TimeError> {
    let plausible = PLAUSIBLE_FROM_MS..now.as_millis().saturating_add(FUTURE_MS_MAX);
    let ms = SINCE_1970.iter().find_map(|unit| unit.ms(number, GUESSED_MS_MAX)).ok_or(TimeError::Unknown)?;
    if plausible.contains(&ms) {
        return Ok(Reading::of_ms(ms));
    }

    let fits = |unit: &&Unit| unit.ms(number, GUESSED_MS_MAX).is_some_and(|ms| plausible.contains(&ms));
    if let Some(unit) = OTHERS.iter().find(fits) {
        return Err(TimeError::OtherFormat { what: unit.what, format: unit.name });
    }

    let digits = if number.0 % ONE == 0 { (number.0 / ONE).to_string() } else { String::new() };
    let is_date = |(len, pattern): &&(usize, &str)| {
        let date = || BrokenDownTime::parse(pattern, &digits).and_then(|parts| parts.to_date());
        digits.len() == *len && date().is_ok_and(|date| (1970..2100).contains(&date.year()))
    };
    match DIGITS.iter().find(is_date) {
        Some((_, format)) => Err(TimeError::OtherFormat { what: "a date without separators", format }),
        None => Ok(Reading { doubt: Some(Doubt::Implausible), ..Reading::of_ms(ms) }),
    }
}
