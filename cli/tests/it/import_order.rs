//! `import` and its dry run warn about input that lists newer events first.

use serde_json::json;

use crate::program::{Place, Ran};

const EVENTS: u64 = 60;

/// Runs a dry run and an import. The functions return the second and the entity of each line.
fn import(place: &Place, second: fn(u64) -> u64, entity: fn(u64) -> u64) -> [Ran; 2] {
    let line = |n| format!("{}\n", json!({ "t": 1_700_000_000 + second(n), "of": entity(n) }));
    let file = place.sibling("dump.jsonl");
    std::fs::write(&file, (0..EVENTS).map(line).collect::<String>()).unwrap();
    let flags = ["--dry-run", file.to_str().unwrap(), "--time-field", "t", "--tags-field", "of"];
    [place.run("import", &flags), place.run("import", &flags[1..])]
}

#[track_caller]
fn assert_warns(second: fn(u64) -> u64, entity: fn(u64) -> u64, line: &str, pattern: &str) {
    for ran in import(&Place::new(), second, entity) {
        assert_eq!(ran.code, 0);
        assert!(ran.err.contains(line) && ran.err.contains(pattern), "{ran:?}");
        assert_eq!(ran.err.matches("oldest first").count(), 1);
    }
}

#[track_caller]
fn assert_is_quiet(second: fn(u64) -> u64, entity: fn(u64) -> u64) {
    let [dry, real] = import(&Place::new(), second, entity);
    assert!(!dry.err.contains("oldest first"), "{dry:?}");
    real.succeeds();
}

#[test]
fn a_reversed_dump_gets_one_warning_even_with_equal_times() {
    assert_warns(|n| EVENTS - n, |n| n, "line 2 ", "newest event first");
    assert_warns(|n| EVENTS - n / 12, |_| 0, "line 13 ", "newest event first");
}

#[test]
fn reversed_entities_get_a_warning_whether_adjacent_or_interleaved() {
    assert_warns(|n| n ^ 1, |n| n / 2, "line 2 ", "each entity");
    assert_warns(|n| n % 20 * 10 + 5 - n / 20, |n| n % 20, "line 21 ", "each entity");
}

#[test]
fn reversed_pages_and_pages_in_reverse_order_get_a_warning() {
    assert_warns(|n| n / 20 * 20 + 19 - n % 20, |_| 0, "line 2 ", "newest event first");
    assert_warns(|n| EVENTS - n / 20 * 20 + n % 20, |_| 0, "line 21 ", "newest page");
}

#[test]
fn slight_disorder_gets_no_warning() {
    assert_is_quiet(|n| n ^ 1, |_| 0);
    assert_is_quiet(|n| if n == 0 { 999 } else { n }, |_| 0);
    assert_is_quiet(|n| if n % 10 == 9 { 0 } else { n }, |n| n % 3);
    assert_is_quiet(|_| 0, |_| 0);
}

#[test]
fn whole_entities_in_any_order_get_no_warning() {
    assert_is_quiet(|n| EVENTS - n / 4 * 4 + n % 4, |n| n / 4);
}

#[test]
fn an_export_is_judged_by_its_numbers() {
    let place = Place::new();
    import(&place, |n| EVENTS - n, |_| 0);
    let exported = place.run("export", &[]);
    let mut lines = exported.lines();
    Place::new().feed("import", &[], (lines.join("\n") + "\n").as_bytes()).succeeds();
    lines.reverse();
    let ran = Place::new().feed("import", &["--renumber"], (lines.join("\n") + "\n").as_bytes());
    ran.fails(0, &["newest event first"]);
}
