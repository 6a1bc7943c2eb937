//! A simple second parser for the times of RFC 3339.

/// Returns the nanoseconds since 1970. `None` if the text is not such a time, or has more than nine decimals.
/// A leap second counts as the second before it.
pub(super) fn nanoseconds(text: &str) -> Option<i128> {
    let shape = text.to_ascii_uppercase().replace(|c: char| c.is_ascii_digit(), "0");
    let rest = shape.strip_prefix("0000-00-00T00:00:00")?;
    let zone = rest.strip_prefix(".0").map_or(rest, |rest| rest.trim_start_matches('0'));
    let zone_at = text.len() - zone.len();
    let two = |at: usize, max: i128| text[at..at + 2].parse::<i128>().ok().filter(|number| *number <= max);
    let offset = match zone {
        "Z" => 0,
        "+00:00" => two(zone_at + 1, 23)? * 60 + two(zone_at + 4, 59)?,
        "-00:00" => -two(zone_at + 1, 23)? * 60 - two(zone_at + 4, 59)?,
        _ => return None,
    };
    let decimals = Some(text[19..zone_at].trim_start_matches('.')).filter(|digits| digits.len() <= 9)?;
    let year = two(0, 99)? * 100 + two(2, 99)?;
    let days_before = |year: i128| year * 365 + (year + 3) / 4 - (year + 99) / 100 + (year + 399) / 400;
    let february = days_before(year + 1) - days_before(year) - 337;
    let months = [31, february, 31, 30, 31, 30, 31, 31, 30, 31, 30, 31];
    let month = usize::try_from(two(5, 12)? - 1).ok()?;
    let day = two(8, months[month]).filter(|day| *day > 0)?;
    let days = days_before(year) - days_before(1970) + months[..month].iter().sum::<i128>() + day - 1;
    let seconds = ((days * 24 + two(11, 23)?) * 60 + two(14, 59)? - offset) * 60 + two(17, 60)?.min(59);
    Some(seconds * 1_000_000_000 + format!("{decimals:0<9}").parse::<i128>().ok()?)
}
