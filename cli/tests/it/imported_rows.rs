//! `import --data-field` stores one member of a row as the payload.

use serde_json::json;

use crate::program::{Place, Ran};

/// Imports a row with this JSON as its member `row.data`. Returns the result and the stored payloads.
fn import(data: &str) -> (Ran, String) {
    let place = Place::new();
    let line = format!(r#"{{"kind":"sold","row":{{"data":{data}}}}}"#);
    let ran = place.feed("import", &["--type-field", "kind", "--data-field", "row.data"], line.as_bytes());
    (ran, place.run("cat", &["-o", "payload"]).text().to_string())
}

#[test]
fn the_payload_keeps_every_byte_whether_it_is_json_or_inside_a_string() {
    for payload in [
        r#"{"price": 0.10, "id": 123456789012345678901234567890, "e": 1E400, "zero": -0.0}"#,
        r#"{"z":"a \"b\" \\ \n \u00e4 ä","a":"\ud83d","a":"{}"}"#,
        "[1.000000000000000000001]",
    ] {
        for data in [payload.to_string(), json!(payload).to_string()] {
            let (ran, stored) = import(&data);
            ran.succeeds();
            assert_eq!(stored, format!("{payload}\n"));
        }
    }
}

#[test]
fn a_row_without_a_certain_payload_is_refused() {
    for (data, words) in [
        ("null", "needs {} there"),
        (r#""""#, "does not contain a JSON object"),
        (r#""42""#, "does not contain a JSON object"),
        (r#""\\x7b7d""#, "does not contain a JSON object"),
        (r#""\"{}\"""#, "does not contain a JSON object"),
        (r#""{'seats': 4}""#, "not one JSON value"),
        (r#""{\"seats\":4""#, "not one JSON value"),
        (r#""{\"seats\":NaN}""#, "not one JSON value"),
        (r#"{"specversion":"1.0"}"#, "CloudEvents 1.0 object needs"),
    ] {
        let (ran, stored) = import(data);
        ran.fails(1, &["line 1", "--data-field", words]);
        assert_eq!(stored, "");
    }
    Place::new().feed("import", &["--data-field", "dat"], br#"{"data":{}}"#).fails(1, &["no member \"dat\""]);
}
