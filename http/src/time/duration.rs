//! Parses durations such as `50ms`, `1h30m`, `2 weeks` and `PT5M`.

use jiff::{Span, SpanRelativeTo};

/// The units after a whole number, in milliseconds. Unlike `jiff`, these ignore case and allow any number.
const UNITS: [(&str, u64); 6] =
    [("ms", 1), ("s", 1_000), ("m", 60_000), ("min", 60_000), ("h", 3_600_000), ("d", 86_400_000)];

/// Parses a duration into milliseconds. The unit is required, and a day has 24 hours.
///
/// # Errors
/// Returns a message for the user if the text is not a valid duration.
pub fn parse_duration(text: &str) -> Result<u64, String> {
    const TOO_LONG: &str = "the duration is too long";
    let text = text.trim();
    let (number, unit) = number_and_unit(text);
    if counts_months(text) {
        return Err(match number {
            Some(number) if unit == "M" => format!(
                "the unit M is ambiguous; write {number}m for minutes, or days such as {}d for months",
                number.saturating_mul(30)
            ),
            _ => "months and years have no fixed length; write days such as 30d".into(),
        });
    }

    let factor = UNITS.iter().find(|(name, _)| unit.eq_ignore_ascii_case(name));
    if let Some((number, (_, factor))) = number.zip(factor) {
        return number.checked_mul(*factor).ok_or_else(|| TOO_LONG.into());
    }

    let span = text.parse::<Span>().ok().filter(|span| !span.is_negative());
    let span = span.ok_or("write a duration as numbers with units, such as 50ms, 2s, 1h30m or 30d")?;
    let duration = span.to_duration(SpanRelativeTo::days_are_24_hours()).map_err(|_| TOO_LONG)?;
    duration.as_millis().try_into().map_err(|_| TOO_LONG.into())
}

/// Whether the text has months or years, or the unit `M`, which means months in some programs.
pub(super) fn counts_months(text: &str) -> bool {
    let has_months = |span: Span| span.get_months() != 0 || span.get_years() != 0;
    matches!(number_and_unit(text.trim()), (Some(_), "M")) || text.trim().parse().is_ok_and(has_months)
}

fn number_and_unit(text: &str) -> (Option<u64>, &str) {
    let (number, unit) = text.split_at(text.bytes().take_while(u8::is_ascii_digit).count());
    (number.parse().ok(), unit.trim_start())
}
