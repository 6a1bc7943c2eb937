//! The programs offer all that the files in `interface/` list, and these files list all that they offer.

use std::fs;

use crate::clients::programs;
use crate::place::{Place, RELEASES, source};
use crate::probe::{Facts, probe};

fn pinned(name: &str) -> Facts {
    let text = fs::read_to_string(source(&format!("interface/{name}.txt"))).unwrap();
    text.lines().filter(|line| !line.starts_with('#')).map(str::to_string).collect()
}

fn assert_none(facts: &Facts, problem: &str) {
    assert!(facts.is_empty(), "{problem}:\n{}", Vec::from_iter(facts.iter().cloned()).join("\n"));
}

/// Returns whether a fact names a flag that the help hides, but the program accepts.
fn is_hidden_flag(place: &Place, fact: &str) -> bool {
    let command = fact.strip_prefix("flag ").filter(|command| !command.contains(':'));
    command.is_some_and(|command| place.output(&format!("{command} --help"), "").status.success())
}

#[test]
fn the_interface_is_the_pinned_one() {
    let place = Place::with_data("249e39d");
    let found = probe(&place);
    let mut promised = &pinned("249e39d") - &pinned("249e39d-changed");
    promised.extend(RELEASES.into_iter().skip(1).flat_map(pinned));
    promised.extend(pinned("added"));
    let mut missing = &promised - &found;
    // A media type stays the same if it states the charset that it always had.
    missing.retain(|fact| !found.contains(&format!("{fact}; charset=utf-8")));
    missing.retain(|fact| !is_hidden_flag(&place, fact));
    assert_none(&missing, "these parts of a release are gone; offer them again");
    assert_none(
        &(&found - &promised),
        "these parts are new; append them to tests/releases/interface/added.txt",
    );
}

#[test]
#[ignore = "needs the programs of the releases: .ci/release"]
fn the_pinned_interface_is_that_of_the_released_programs() {
    for release in RELEASES {
        let mut place = Place::with_data("249e39d");
        place.programs = programs(release);
        if release == "249e39d" {
            renew_events(&place);
        }
        let problem = format!("interface/{release}.txt and the release differ in these lines");
        assert_none(&(&probe(&place) ^ &pinned(release)), &problem);
    }
}

/// Records the events 11 to 24 of the bus again, because 249e39d drops events that are an hour old.
fn renew_events(place: &Place) {
    const SEGMENT: &str = "event-journal-00000000000000000011.seg";
    let events = place.run("strandline cat bus --journal event-journal -o payload");
    // Recovery completes an empty segment, and takes its first number from its name.
    fs::remove_file(place.path("bus/event-journal-00000000000000000001.seg")).unwrap();
    fs::write(place.path("bus").join(SEGMENT), "").unwrap();
    assert!(place.feed("strandline record bus", &events).contains(r#""first":11,"last":24"#));
}
