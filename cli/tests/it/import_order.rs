//! `import` and its dry run refuse input that is newest first, and warn of less certain patterns.

use serde_json::json;
use strandline_testkit::wait_until;

use crate::program::{Place, Ran, Running, program};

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

#[track_caller]
fn assert_is_refused(second: fn(u64) -> u64, entity: fn(u64) -> u64, line: &str) {
    let place = Place::new();
    let [dry, real] = import(&place, second, entity);
    assert!(dry.code == 1 && dry.err.contains("newest event first"), "{dry:?}");
    real.fails(1, &[line, "newest event first", "nothing was imported"]);
    assert_eq!(count(&place), 0);
}

fn count(place: &Place) -> usize {
    place.run("cat", &[]).lines().len()
}

/// Returns a line for each of these seconds, with this many bytes of padding.
fn lines(seconds: impl IntoIterator<Item = u64>, padding: usize) -> String {
    let padding = " ".repeat(padding);
    seconds.into_iter().map(|second| format!("{{\"t\":{}{padding}}}\n", 1_700_000_000 + second)).collect()
}

#[test]
fn a_reversed_dump_is_refused_even_with_equal_times_or_different_clocks() {
    assert_is_refused(|n| EVENTS - n, |n| n, "line 2 ");
    assert_is_refused(|n| EVENTS - n / 12, |_| 0, "line 13 ");
    assert_is_refused(|n| EVENTS - n / 30, |n| n, "line 31 ");
    assert_is_refused(|n| EVENTS - n + n % 2 * 5, |n| n % 2, "line 3 ");
    assert_is_refused(|n| n / 20 * 20 + 19 - n % 20, |_| 0, "line 2 ");
}

#[test]
fn a_file_is_judged_by_more_than_its_first_commit() {
    let place = Place::new();
    let file = place.sibling("dump.jsonl");
    let flags = [file.to_str().unwrap(), "--time-field", "t"];
    std::fs::write(&file, lines([8, 9], 3 << 20) + &lines((0..8).rev(), 0)).unwrap();
    place.run("import", &flags).fails(1, &["nothing was imported"]);
    std::fs::write(&file, lines([9, 8], 3 << 20) + &lines(10..18, 0)).unwrap();
    place.run("import", &flags).succeeds();
    assert_eq!(count(&place), 10);
}

#[test]
fn a_reversed_pipe_stores_nothing_however_it_ends() {
    // The first two lines are short, so that the pipe cannot pause between them.
    let long = lines([67, 66], 0) + &lines((0..66).rev(), 1 << 20);
    let broken = lines([3, 2, 1], 0) + "{\n";
    for input in [lines([2, 1], 0), long, broken] {
        let place = Place::new();
        place.feed("import", &["--time-field", "t"], input.as_bytes()).fails(1, &["nothing was imported"]);
        assert_eq!(count(&place), 0);
    }
}

#[test]
fn a_slow_pipe_stores_its_first_line_at_once_and_no_reversed_ones() {
    let place = Place::new();
    let mut import = Running::start(program("import").arg(&place.journal).args(["--time-field", "t"]));
    import.write(&lines([9], 0));
    wait_until("the first line is stored", || count(&place) == 1);
    import.write(&lines([8, 7], 0));
    let (status, _, err) = import.wait();
    assert!(status.code() == Some(1) && err.contains("the events before line 2 are stored"), "{err}");
    assert_eq!(count(&place), 1);
}

#[test]
fn reversed_entities_get_a_warning_whether_adjacent_or_interleaved() {
    assert_warns(|n| n ^ 1, |n| n / 2, "line 2 ", "each entity");
    assert_warns(|n| n % 20 * 10 + 5 - n / 20, |n| n % 20, "line 21 ", "each entity");
}

#[test]
fn pages_in_reverse_order_get_a_warning() {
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
    for second in (0..5).rev() {
        place.feed("import", &["--time-field", "t"], lines([second], 0).as_bytes()).succeeds();
    }
    let exported = place.run("export", &[]);
    let mut lines = exported.lines();
    Place::new().feed("import", &[], (lines.join("\n") + "\n").as_bytes()).succeeds();
    lines.reverse();
    let ran = Place::new().feed("import", &["--renumber"], (lines.join("\n") + "\n").as_bytes());
    ran.fails(1, &["newest event first", "nothing was imported"]);
}
