use super::*;

/// 2024-03-05T12:30:45Z.
const MS: i64 = 1_709_641_845_000;
const HOUR: i64 = 3_600_000;

fn parser() -> TimeParser {
    TimeParser::new(Timestamp::from_millis(MS + 24 * HOUR))
}

/// The rules of Central Europe, which need no database.
fn berlin() -> Option<TimeZone> {
    TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").ok()
}

fn read(reading: Result<Reading, TimeError>) -> Result<(i64, Option<Doubt>), TimeError> {
    reading.map(|reading| (reading.timestamp().as_millis(), reading.doubt))
}

#[test]
fn the_spellings_of_databases_and_loggers_give_the_same_time() {
    for text in [
        "2024-03-05T12:30:45Z",
        "20240305T123045Z",
        "2024-03-05 13:30:45+01",
        "2024-03-05 12:30:45.000 UTC",
        "2024-03-05T12:30:45 UTC",
        "2024-03-05 13:30:45,000 CET",
        "2024-03-05 13:30:45 +0100",
        "2024-03-05 09:00:45.0000000 -03:30",
        "2024-03-05 13:30:45 +0100 CET m=+0.001",
        "2024-03-05 15:30:45 +0300 +03",
        "2024-03-05T13:30:45+01:00[Europe/Berlin]",
        "2024/03/05 12:30:45Z",
        "2024/03/05 12:30:45 (UTC)",
        "2024-03-05T14:30:45+02:00Z",
        "[05/Mar/2024:04:30:45 -0800]",
        "Tue, 05 Mar 2024 12:30:45 GMT",
        "Tue Mar  5 07:30:45 EST 2024",
        "Tue Mar 05 12:30:45 +0000 2024",
        "Tue Mar 05 2024 13:30:45 GMT+0100 (Central European Standard Time)",
        "05-MAR-2024 12:30:45 UTC",
        "March 5, 2024, 1:30:45 PM GMT+1",
        "/Date(1709641845000+0100)/",
        "1709641845",
        "1709641845000000",
    ] {
        assert_eq!(read(parser().text(text)), Ok((MS, None)), "{text}");
        assert_eq!(read(parser().in_zone(berlin()).time_or_age(text)), Ok((MS, None)), "{text}");
    }
    assert_eq!(read(parser().text("9999-12-31T23:59:59.999Z")), Ok((253_402_300_799_999, None)));
    assert_eq!(read(parser().text("1970-01-02Z")), Ok((24 * HOUR, None)));
}

#[test]
fn a_text_with_two_meanings_or_none_is_refused() {
    let long = format!("{}1", "0".repeat(300));
    for text in [
        "03/05/2024 12:30:45",
        "05/03/24",
        "24-03-05 12:30:45",
        "05.03.2024",
        "Mar  5 12:30:45",
        "2024-02-30",
        "2024-03-05 12:30:45 +0100 +0200",
        "2024-03-05 12:30:45 or so",
        "2024-03-05 13:30:45 PM",
        "",
        "NaN",
        "inf",
        &long,
    ] {
        assert_eq!(parser().text(text), Err(TimeError::Unknown), "{text}");
    }
    for zone in ["CST", "IST", "Europe/Atlantis"] {
        assert_eq!(parser().text(&format!("2024-03-05 12:30:45 {zone}")), Err(TimeError::Zone(zone.into())));
    }
}

#[test]
fn the_zone_of_the_user_settles_a_time_without_one() {
    assert_eq!(read(parser().text("2024-03-05 12:30:45")), Ok((MS, Some(Doubt::NoZone))));
    let local = |text| read(parser().in_zone(berlin()).text(text)).unwrap();
    assert_eq!(local("2024-03-05 13:30:45"), (MS, None));
    let (first, doubt) = local("2024-10-27 02:30:00");
    assert_eq!(doubt, Some(Doubt::ClockChange));
    assert_eq!(local("2024-10-27 02:30:00 CEST"), (first, None));
    assert_eq!(local("2024-10-27 02:30:00 CET"), (first + HOUR, None));
    assert_eq!(local("2024-03-31 02:30:00").1, Some(Doubt::ClockChange));
    let china = parser().in_zone(TimeZone::posix("CST-8").ok());
    assert_eq!(read(china.text("2024-03-05 20:30:45 CST")), Ok((MS, None)));
    assert_eq!(parse_zone("-03:30"), Ok(TimeZone::fixed(jiff::tz::Offset::from_seconds(-12_600).unwrap())));
    assert!(parse_zone("+25").is_err() && parse_zone("Atlantis").is_err());
}

#[test]
fn a_number_of_another_format_is_refused_with_the_format_that_reads_it() {
    for (text, ms) in [
        ("20240305", MS - 45_045_000),
        ("2024030512", MS - 1_845_000),
        ("202403051230", MS - 45_000),
        ("20240305123045", MS),
        ("2460375.021354167", MS),
        ("45356.521354167", MS),
        ("638452386450000000", MS),
        ("133541154450000000", MS),
    ] {
        let Err(TimeError::OtherFormat { format, .. }) = parser().number(text) else { panic!("{text}") };
        let settled = parser().in_format(format.parse().ok()).in_zone(Some(TimeZone::UTC));
        assert_eq!(read(settled.number(text)), Ok((ms, None)), "{text}");
    }
}

#[test]
fn an_implausible_number_is_doubted_until_its_unit_is_stated() {
    let seconds = parser().in_format("s".parse().ok());
    for number in [0, -5, 315_532_800, 4_102_444_800_i64] {
        let text = number.to_string();
        assert_eq!(read(parser().number(&text)), Ok((number * 1_000, Some(Doubt::Implausible))));
        assert_eq!(read(seconds.text(&text)), Ok((number * 1_000, None)));
        assert!(parser().time_or_age(&text).is_err(), "{text}");
    }
    assert!(seconds.number("1709641845000").is_err() && seconds.text("2024-03-05").is_err());
    assert!("seconds since".parse::<Format>().is_err());
}

#[test]
fn a_pattern_reads_any_order() {
    let by = |pattern: &str, text| read(parser().in_format(pattern.parse().ok()).text(text));
    assert_eq!(by("%m/%d/%Y %H:%M:%S", "03/05/2024 12:30:45"), Ok((MS, Some(Doubt::NoZone))));
    assert_eq!(by("%d.%m.%y %H:%M:%S %z", "05.03.24 13:30:45 +0100"), Ok((MS, None)));
    assert_eq!(by("%s.%f", "1709641845.678"), Ok((MS + 678, None)));
    assert_eq!(by("@%s", "@1709641845"), Ok((MS, None)));
    assert!(by("%b %d %H:%M:%S", "Mar 5 12:30:45").is_err(), "the year is missing");
    assert_eq!(by("%s.%f", "-0.5"), Ok((-500, None)));
    assert_eq!(by("%s.%f", "-1.5"), Ok((-1_500, None)));
    assert!(by("%m/%d/%Y %T%.f", "03/05/24 12:00:00.100245").is_err());
    assert!(["%Y-%m-%d %H:%m", "%F %H:%m", "%Y-%M-%d %T"].iter().all(|it| it.parse::<Format>().is_err()));
    assert!(by("%m/%d/%Y", "03/05/24").is_err() && by("%m/%d/%Y", "01/01/0001").is_ok());
}

#[test]
fn every_duration_is_also_an_age() {
    for (text, ms) in [
        ("50ms", 50),
        ("5 MIN", 300_000),
        ("1.5s", 1_500),
        ("1h30m", 5_400_000),
        ("1w", 604_800_000),
        ("2 days", 172_800_000),
        ("PT6M", 360_000),
    ] {
        assert_eq!(parse_duration(text), Ok(ms.try_into().unwrap()), "{text}");
        for age in [text, &format!("{text} ago")] {
            assert_eq!(read(parser().time_or_age(age)), Ok((MS + 24 * HOUR - ms, None)), "{age}");
        }
    }
    assert_eq!(read(parser().time_or_age("24:00:00")), Ok((MS, Some(Doubt::ClockAsAge))));
    for (text, words) in [("6M", "ambiguous"), ("6mo", "no fixed length"), ("1y", "no fixed length")] {
        assert!(parse_duration(text).unwrap_err().contains(words), "{text}");
        assert!(parser().time_or_age(text).unwrap_err().to_string().contains(words), "{text}");
    }
    for text in ["", "50", "ms", "-1s", "1h30M", "1h ago", "18446744073709551615h"] {
        assert!(parse_duration(text).is_err(), "{text}");
    }
}

#[test]
fn a_zone_that_a_pattern_spells_out_counts() {
    for (pattern, text) in [
        ("%Y-%m-%dT%H:%M:%SZ", "2024-03-05T12:30:45Z"),
        ("%FT%T%.fZ", "2024-03-05T12:30:45.000Z"),
        ("%b %d %T UTC %Y", "Mar 05 12:30:45 UTC 2024"),
        ("%F %T+01:00", "2024-03-05 13:30:45+01:00"),
        ("%F %T (GMT-0500)", "2024-03-05 07:30:45 (GMT-0500)"),
        ("%F %T GMT +0100", "2024-03-05 13:30:45 GMT +0100"),
        ("%F %-I:%M:%S %p UTC, x", "2024-03-05 12:30:45 PM UTC, x"),
        ("%F %k:%M:%S EST", "2024-03-05 7:30:45 EST"),
        ("%FT%T.000Z", "2024-03-05T12:30:45.000Z"),
        ("%FT%T.000+0100", "2024-03-05T13:30:45.000+0100"),
        ("%F %T_UTC", "2024-03-05 12:30:45_UTC"),
        ("%FT%T-05", "2024-03-05T07:30:45-05"),
        ("%F-01 %T", "2024-03-05-01 21:30:45"),
        ("%F %T -05", "2024-03-05 07:30:45 -05"),
        ("%F-%H-%M-%S-0001", "2024-03-05-21-30-45-0001"),
        ("%F-%H-%M-%S-01", "2024-03-05-21-30-45-01"),
    ] {
        let in_tokyo = parser().in_zone(parse_zone("+09:00").ok()).in_format(pattern.parse().ok());
        assert_eq!(read(in_tokyo.text(text)), Ok((MS, None)), "{pattern}");
    }
}

#[test]
fn numbers_and_texts_lose_their_fraction_of_a_millisecond() {
    const LAST_OF_2024: i64 = 1_735_689_599_999;
    let by = |unit: &str, text: &str| read(parser().in_format(unit.parse().ok()).text(text)).map(|it| it.0);
    for (unit, text, ms) in [
        ("", "2024-12-31T23:59:59.9996Z", LAST_OF_2024),
        ("", "1735689599.99999999999999999999999999999999999999999", LAST_OF_2024),
        ("", "+1.7356895999996E+9", LAST_OF_2024),
        ("", "17356895999996e-1", LAST_OF_2024),
        ("", "1735689599999600", LAST_OF_2024),
        ("", "1735689599999999999", LAST_OF_2024),
        ("ticks", "638712863999999999", LAST_OF_2024),
        ("filetime", "133801631999999999", LAST_OF_2024),
        ("excel", "45657.999999999", LAST_OF_2024),
        ("julian", "2460676.499999999", LAST_OF_2024),
        ("excel", "25569.333333333", 8 * HOUR),
        ("", "1969-12-31T23:59:59.9996Z", -1),
        ("s", "-.0004", -1),
        ("s", "-1e-99", -1),
        ("s", "-0.0010", -1),
    ] {
        assert_eq!(by(unit, text), Ok(ms), "{text}");
    }
    for ms in 0..1_000 {
        assert_eq!(by("", &format!("1709641845.{ms:03}")), Ok(MS + ms));
    }
    for unit in ["", "ns", "julian"] {
        assert!(by(unit, "1e300").is_err() && by(unit, "-1e300").is_err(), "{unit}");
    }
}
