//! The programs offer all that the files in `interface/` list, and these files list all that they offer.

use std::fs;

use crate::place::source;
use crate::probe::{Facts, probe};

fn listed(name: &str) -> Facts {
    let text = fs::read_to_string(source(&format!("interface/{name}.txt"))).unwrap();
    text.lines().filter(|line| !line.starts_with('#')).map(str::to_string).collect()
}

fn lines(facts: &Facts) -> String {
    facts.iter().flat_map(|fact| [fact, "\n"]).collect()
}

#[test]
fn the_interface_is_the_pinned_one() {
    let kept = &listed("d448f9c3") - &listed("changed");
    let promised = &kept | &listed("added");
    let found = probe();
    assert!(
        found == promised,
        "these parts are gone; offer them again, or list them with their upgrade step in interface/changed.txt:\n{}\n\
         these parts are new; append them to interface/added.txt:\n{}",
        lines(&(&promised - &found)),
        lines(&(&found - &promised)),
    );
}
