//! Times in flags and in imported lines: nothing is guessed without a report.

use serde_json::{Value, json};

use crate::program::{Place, Ran, feed, program};

/// Imports lines with these values as their member `t`. Returns the result and the stored times.
fn import(values: &[Value], flags: &[&str]) -> (Ran, Vec<String>) {
    let place = Place::new();
    let lines: String = values.iter().map(|value| format!("{}\n", json!({ "t": value }))).collect();
    let ran = place.feed("import", &[&["--time-field", "t"], flags].concat(), lines.as_bytes());
    (ran, place.run("cat", &[]).json().iter().map(|event| event["time"].as_str().unwrap().into()).collect())
}

#[test]
fn a_missing_zone_is_refused_and_a_named_one_has_summer_time() {
    let values = [json!("2024-03-05 13:30:45"), json!("2024-07-05 14:30:45")];
    let (ran, times) = import(&values, &[]);
    ran.fails(1, &["line 1", "states no zone", "--time-zone UTC"]);
    assert_eq!(times, [""; 0]);
    assert_eq!(import(&values, &["--time-zone", "UTC"]).1[1], "2024-07-05T14:30:45.000Z");
    let named = [json!("2024-03-05 13:30:45 Europe/Berlin"), json!("2024-07-05T08:30:45[America/New_York]")];
    for (ran, times) in
        [import(&values, &["--time-zone", "Europe/Berlin"]), import(&named, &["--time-zone", "-03:00"])]
    {
        ran.succeeds();
        assert_eq!(times, ["2024-03-05T12:30:45.000Z", "2024-07-05T12:30:45.000Z"]);
    }
    import(&[json!("2024-10-27 02:30")], &["--time-zone", "Europe/Berlin"])
        .0
        .fails(0, &["change of the clocks"]);
    import(&[json!("2024-03-05 06:30 CST")], &[]).0.fails(1, &["CST", "--time-zone"]);
    assert_eq!(import(&values, &["--time-zone", "Berlin"]).0.code, 2);
}

#[test]
fn every_format_of_a_local_time_needs_a_zone() {
    import(&[json!("2024-03-05")], &[]).0.fails(1, &["states no zone"]);
    import(&[json!("05.03.2024")], &["--time-format", "%d.%m.%Y"]).0.fails(1, &["states no zone"]);
    import(&[json!(45_356.5)], &["--time-format", "excel"]).0.fails(1, &["states no zone"]);
    let cloud_event =
        br#"{"specversion":"1.0","id":"1","type":"t","source":"s","time":"2024-03-05T12:30:45"}"#;
    Place::new().feed("import", &[], cloud_event).fails(1, &["states no zone"]);
    Place::new().feed("import", &["--time-zone", "UTC"], cloud_event).succeeds();
}

#[test]
fn an_implausible_number_is_reported_once_with_the_flag_that_settles_it() {
    let days = [json!(20_240_305), json!(20_240_306)];
    let (ran, times) = import(&days, &[]);
    ran.fails(1, &["line 1", "`20240305`", "--time-format %Y%m%d,"]);
    assert_eq!(times, [""; 0]);
    let (ran, times) = import(&days, &["--time-format", "%Y%m%d", "--time-zone", "UTC"]);
    assert_eq!((ran.succeeds().code, &*times[0]), (0, "2024-03-05T00:00:00.000Z"));
    let early = [json!(1), json!(2)];
    import(&early, &[]).0.fails(0, &["1970-01-01T00:00:01.000Z", "--time-format"]);
    let (ran, times) = import(&early, &["--time-format", "ms"]);
    assert_eq!((ran.succeeds().code, &*times[1]), (0, "1970-01-01T00:00:00.002Z"));
}

#[test]
fn a_dry_run_shows_the_first_events_and_creates_nothing() {
    let place = Place::new();
    let rest = place.sibling("rest");
    let lines = format!(
        "{{\"t\":\"soon\"}}\n{}",
        "{\"t\":{\"$date\":1709641845000},\"log\":{\"k\":\"a\"}}\n".repeat(20)
    );
    let flags = ["--dry-run", "--time-field", "t", "--type-field", "log.k", "--type", "other"];
    let ran = place.feed(
        "import",
        &[&flags[..], &["--salvage", rest.to_str().unwrap()]].concat(),
        lines.as_bytes(),
    );
    assert_eq!((ran.code, ran.json().len()), (1, 9), "{ran:?}");
    let shown =
        json!({"line": 2, "time": "2024-03-05T12:30:45.000Z", "type": "a", "source": "import", "bytes": 45});
    assert_eq!(ran.json()[0], shown);
    assert!(
        ran.err.contains("line 1: the member \"t\" is not a time") && ran.err.contains("JSON Lines"),
        "{ran:?}"
    );
    assert!(!place.journal.exists() && !rest.exists());
}

#[test]
fn a_flag_without_a_zone_is_reported_where_local_time_differs() {
    let place = Place::new();
    place.feed("import", &["--time-field", "t"], b"{\"t\":\"2024-03-05T12:00:00Z\"}").succeeds();
    let cat = |flags: &[&str]| {
        let mut cat = program("cat");
        cat.env("TZ", "Asia/Tokyo").arg(&place.journal).args([
            "--since",
            "2024-03-05 20:00",
            "--until",
            "2024-03-07",
        ]);
        feed(cat.args(flags), b"")
    };
    let guessed = cat(&[]);
    guessed.fails(0, &["--since 2024-03-05 20:00", "UTC", "--time-zone local"]);
    assert_eq!(guessed.lines().len(), 0);
    for zone in ["local", "+09:00"] {
        assert_eq!(cat(&["--time-zone", zone]).succeeds().lines().len(), 1);
    }
    place.run("cat", &["--since", "12:30:00"]).fails(0, &["read as an age"]);
}

#[test]
fn a_line_without_a_time_gets_the_previous_one_only_on_request() {
    let [early, late] = ["2024-03-05T12:30:45.000Z", "2024-07-05T12:30:45.000Z"];
    let values = [Value::Null, Value::Null, json!(early), Value::Null, json!(late), Value::Null];
    import(&values, &[]).0.fails(1, &["line 1", "--fill-times"]);
    let (ran, times) = import(&values, &["--fill-times"]);
    ran.fails(0, &["line 1", "the time of the import"]);
    assert_eq!(times[2..], [early, early, late, late]);
    import(&values[2..], &["--fill-times"]).0.succeeds();
    assert_eq!(import(&values, &["--fill-times", "--dry-run"]).0.json()[3]["time"], early);
    import(&[json!("soon")], &["--fill-times"]).0.fails(1, &["is not a time"]);
}
