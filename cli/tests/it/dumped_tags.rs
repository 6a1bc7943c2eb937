//! Imports tags in the notations of dumps, and from our own lines after an edit.

use serde_json::{Value, json};

use crate::program::{Place, Ran};

fn import(place: &Place, values: &[Value]) -> Ran {
    let lines: Vec<_> = values.iter().map(|value| json!({"t": value}).to_string()).collect();
    place.feed("import", &["--tags-field", "t"], lines.join("\n").as_bytes())
}

fn stored(place: &Place) -> Vec<Value> {
    place.run("cat", &[]).json().iter().map(|line| line["tags"].clone()).collect()
}

fn assert_tags(values: &Value, tags: &Value) {
    let place = Place::new();
    let values = values.as_array().unwrap();
    import(&place, values).succeeds();
    assert_eq!(stored(&place), vec![tags.clone(); values.len()]);
}

#[test]
fn a_list_in_a_string_is_read_in_every_known_notation() {
    let python =
        json!([" ['a', '7'] ", "('a', 7,)", "{'a','7'}", "[u'a', None, 7]", "frozenset({'a', '7'})"]);
    assert_tags(&python, &json!(["a", "7"]));
    assert_tags(&json!([["a", null, 7], r#"["a",7]"#, "['a'\n '7']", "{a,NULL,7}"]), &json!(["a", "7"]));
    let escaped = json!([r#"["o'b", '\xe4, "\\']"#, r#"{o'b,"ä, \"\\"}"#]);
    assert_tags(&escaped, &json!(["o'b", "ä, \"\\"]));
}

#[test]
fn empty_values_are_events_without_tags() {
    assert_tags(&json!([null, "", [], [null], [""], "[]", "()", "{}", "{NULL}", "set()"]), &Value::Null);
}

#[test]
fn a_string_in_an_unknown_notation_stops_the_import() {
    for text in ["a,b", "[a, b]", "[draft]", "(1,2)", "NULL", "{3F2504E0-4F89-11D3-9A0C-0305E82C3301}"] {
        let place = Place::new();
        import(&place, &[json!([text]), json!(text)]).fails(1, &["line 2", "as a JSON list"]);
        assert_eq!(stored(&place), [json!([text])]);
    }
}

#[test]
fn a_name_in_braces_is_a_list_with_one_warning() {
    let place = Place::new();
    let ran = import(&place, &[json!("{a}"), json!("{a}")]);
    assert_eq!((ran.code, ran.err.matches("as a JSON list").count()), (0, 1));
    assert_eq!(stored(&place)[1], json!(["a"]));
    assert_tags(&json!([["{a}"]]), &json!(["{a}"]));
}

#[test]
fn nothing_is_stored_before_a_line_has_the_member() {
    // Each waiting event counts at least 256 bytes.
    let many = "{}\n".repeat(270_000);
    for (lines, words) in [(&*many, "at most 64 MiB"), ("{}\n{}\nbroken\n", "line 3")] {
        let place = Place::new();
        let file = place.sibling("input");
        std::fs::write(&file, lines).unwrap();
        let ran = place.run("import", &[file.to_str().unwrap(), "--tags-field", "t"]);
        ran.fails(1, &["no line so far has the member \"t\", so nothing was imported", words]);
        assert_eq!(stored(&place), [Value::Null; 0]);
    }
}

#[test]
fn a_broken_list_stops_the_import() {
    for text in ["['a', 'b", r#"["a","#, "['a' ... 'z']", "{'a': 1}", r"['\xä']", "['o''b']"] {
        import(&Place::new(), &[json!(text)]).fails(1, &["begins like a list"]);
    }
}

#[test]
fn a_missing_member_is_reported_only_if_no_line_has_it() {
    let lines = b"{}\n{\"t\":\"a\"}\n{}\n";
    let place = Place::new();
    place.feed("import", &["--tags-field", "t"], lines).succeeds();
    assert_eq!(stored(&place), [Value::Null, json!(["a"]), Value::Null]);
    assert!(place.feed("import", &["--tags-field", "x", "--dry-run"], lines).err.contains("--tags-field"));
    let misspelled = place.feed("import", &["--tags-field", "x"], lines);
    misspelled.fails(1, &["no line has the member \"x\"", "nothing was imported"]);
    assert_eq!(stored(&place).len(), 3);
}

#[test]
fn our_own_lines_do_not_lose_their_tags_in_silence_after_members_are_removed() {
    let original = Place::new();
    import(&original, &[json!("a")]).succeeds();
    let mut line = original.run("export", &[]).json().remove(0);
    for member in ["time", "sequence", "domain", "source", "type"] {
        line.as_object_mut().unwrap().remove(member);
        let text = line.to_string();
        let ran = Place::new().feed("record", &[], text.as_bytes());
        assert!(ran.err.contains("--tags-field tags"), "{text}: {}", ran.err);
        assert_ne!(Place::new().feed("import", &[], text.as_bytes()).err, "", "{text}");
        let copy = Place::new();
        copy.feed("import", &["--tags-field", "tags"], text.as_bytes()).succeeds();
        assert_eq!(stored(&copy), [json!(["a"])]);
    }
    Place::new().feed("record", &[], br#"{"title":"x","type":"post","tags":["a"]}"#).succeeds();
}
