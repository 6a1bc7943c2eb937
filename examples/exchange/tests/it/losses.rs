//! The ways out for a session that has lost its newest commands.

use std::fs;

use strandline::tools::{Destination, SalvageSource, accept_faults, known_journals};
use strandline::{Config, Directory, open_to_read};

use crate::program::Place;

const WORKLOAD: &[&str] = &["--deterministic", "--commands", "200"];

fn shortened() -> Place {
    let place = Place::new();
    place.run("run", WORKLOAD).succeeds();
    let path = place.session.join("input-00000000000000000000.seg");
    let bytes = fs::read(&path).unwrap();
    fs::write(path, &bytes[..bytes.len() / 2]).unwrap();
    place
}

fn rebuild(place: &Place) {
    fs::remove_file(place.session.join("events-00000000000000000001.seg")).unwrap();
    place.run("run", &["--rebuild-events"]).succeeds();
    place.run("replay-check", &[]).succeeds();
}

#[test]
fn a_session_continues_with_rebuilt_events_after_an_accepted_loss() {
    let place = shortened();
    accept_faults(Directory::open(&place.session).unwrap().disk(), &Config::default()).unwrap();
    place.run("run", WORKLOAD).fails(1, &["no command causes it", "`rebuild_events`"]);
    rebuild(&place);
    assert!(place.run("run", WORKLOAD).succeeds().contains("commands  200"));
}

#[test]
fn a_salvaged_session_opens_once_its_lost_commands_are_skipped() {
    let (old, place) = (shortened(), Place::new());
    let disk = open_to_read(&old.session).unwrap();
    let names = known_journals(&*disk).unwrap();
    let to = Destination::open(&place.session, None).unwrap();
    SalvageSource::new(disk, names).unwrap().copy(&to, &Config::default(), &mut |_, _| {}).unwrap();
    drop(to);
    place.run("run", WORKLOAD).fails(1, &["lost before a salvage", "skip` to 200"]);
    place.run("run", &["--skip", "200"]).fails(1, &["`rebuild_events`"]);
    rebuild(&place);
    assert!(place.run("run", &["--skip", "200"]).succeeds().contains("commands  200"));
}
