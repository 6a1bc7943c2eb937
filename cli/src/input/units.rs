//! Parses sizes such as `64KiB`, durations such as `50ms` and `30d`, and times.

use strandline_http::tools::time::{Reading, TimeError, TimeParser};

pub use strandline_http::tools::time::parse_duration;

/// Parses a size into bytes. A plain number is a number of bytes.
///
/// # Errors
/// Returns a message for the user if the text is not a valid size.
pub fn parse_size(text: &str) -> Result<u64, String> {
    let (number, factor) =
        parse(text).ok_or("write a size as a whole number and a unit, such as 64KiB, 50MiB or 1GB")?;
    number.checked_mul(factor).ok_or_else(|| "the size is larger than 16 EiB".to_string())
}

/// Parses a time, or an age such as `1h`.
pub(crate) fn read_time(parser: &TimeParser, text: &str) -> Result<Reading, String> {
    parser.time_or_age(text).map_err(|error| match error {
        TimeError::Invalid(reason) => reason,
        TimeError::Zone(_) => format!("{error}; write an offset, or name the zone with --time-zone"),
        _ => "write a time as 2026-12-31T12:00:00Z or 2026-12-31, or as an age such as 1h or 30d".into(),
    })
}

/// Parses a whole number and the unit after it. Returns the number and the factor of the unit.
fn parse(text: &str) -> Option<(u64, u64)> {
    let text = text.trim();
    let digits = text.bytes().take_while(u8::is_ascii_digit).count();
    let (number, unit) = text.split_at(digits);
    // A single letter means a power of two, as in the command `split`.
    let factor = match unit.trim_start().to_ascii_lowercase().as_str() {
        "" | "b" => 1,
        "k" | "kib" => 1 << 10,
        "m" | "mib" => 1 << 20,
        "g" | "gib" => 1 << 30,
        "t" | "tib" => 1 << 40,
        "kb" => 1_000,
        "mb" => 1_000_000,
        "gb" => 1_000_000_000,
        "tb" => 1_000_000_000_000,
        _ => return None,
    };
    Some((number.parse().ok()?, factor))
}

#[cfg(test)]
mod tests {
    use strandline_core::Timestamp;

    use super::*;

    fn parse_time(text: &str) -> Result<Timestamp, String> {
        read_time(&TimeParser::new(strandline::timestamp()), text).map(Reading::timestamp)
    }

    #[test]
    fn sizes_with_and_without_a_unit_are_parsed() {
        for (text, bytes) in [
            ("0", 0),
            ("65536", 65_536),
            ("64KiB", 65_536),
            ("64 kib", 65_536),
            ("64k", 65_536),
            ("64KB", 64_000),
            ("50MiB", 52_428_800),
            ("1GB", 1_000_000_000),
            ("2g", 2_147_483_648),
            ("1TiB", 1_099_511_627_776),
            ("2TB", 2_000_000_000_000),
            ("7B", 7),
        ] {
            assert_eq!(parse_size(text), Ok(bytes), "{text}");
        }
    }

    #[test]
    fn invalid_sizes_are_refused() {
        for text in
            ["", "KiB", "-1", "1.5MiB", "1 000", "10TiBs", "+5", "99999999999999999999", "20000000000GiB"]
        {
            assert!(parse_size(text).is_err(), "{text}");
        }
    }

    #[test]
    fn durations_with_a_unit_are_parsed() {
        for (text, ms) in [
            ("50ms", 50),
            ("2s", 2_000),
            ("5m", 300_000),
            ("5 min", 300_000),
            ("1h", 3_600_000),
            ("30d", 2_592_000_000),
            ("0ms", 0),
            ("1.5s", 1_500),
            ("1w", 604_800_000),
        ] {
            assert_eq!(parse_duration(text), Ok(ms), "{text}");
        }
    }

    #[test]
    fn times_are_dates_or_ages() {
        for (text, ms) in [
            ("1970-01-02T00:00:00Z", 86_400_000),
            ("1970-01-01T01:00:00.005+01:00", 5),
            ("1970-01-02", 86_400_000),
            ("1970-01-01 00:00:01", 1_000),
            ("9999-12-31T23:59:59.999Z", 253_402_300_799_999),
            ("9999-12-31T23:59:59.999+01:00", 253_402_297_199_999),
        ] {
            assert_eq!(parse_time(text).map(Timestamp::as_millis), Ok(ms), "{text}");
        }
        assert!(parse_time("1h").unwrap() < parse_time("1m").unwrap());
        assert!(parse_time("yesterday").is_err() && parse_time("").is_err());
    }

    #[test]
    fn a_capital_m_is_refused_as_ambiguous_in_durations_and_ages() {
        for text in ["6M", "6 M", " 6M "] {
            assert!(parse_duration(text).unwrap_err().contains("ambiguous; write 6m"), "{text}");
            assert!(parse_time(text).unwrap_err().contains("180d"), "{text}");
        }
        assert_eq!(["6MIN", "6MS"].map(parse_duration), [Ok(360_000), Ok(6)]);
        assert_eq!(parse_size("6M"), Ok(6 << 20));
    }

    #[test]
    fn invalid_durations_are_refused() {
        for text in ["", "50", "ms", "-1s", "1mo", "18446744073709551615h"] {
            assert!(parse_duration(text).is_err(), "{text}");
        }
    }
}
