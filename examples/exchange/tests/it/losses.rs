//! The ways out for a session that has lost commands or events.

use std::fs;
use std::ops::Range;

use strandline::maintenance::BackupError;
use strandline::session::EVENTS;
use strandline::tools::{
    Destination, SalvageNote, SalvageSource, accept_faults, known_journals, open_to_read,
};
use strandline::{Config, Directory, Seq, backup_directory};

use crate::program::{Place, finish_trim, trimmed};
use crate::recorded::records;

const WORKLOAD: &[&str] = &["--deterministic", "--commands", "200"];

fn shortened() -> Place {
    let place = Place::new();
    place.run("run", WORKLOAD).succeeds();
    let path = place.session.join("input-00000000000000000000.seg");
    let bytes = fs::read(&path).unwrap();
    fs::write(path, &bytes[..bytes.len() / 2]).unwrap();
    place
}

/// Salvages a session. Returns the lost records, each with the first record of its new journal.
fn salvage(old: &Place, new: &Place) -> Vec<(Range<Seq>, Seq)> {
    salvage_with(old, new, &Config::default())
}

fn salvage_with(old: &Place, new: &Place, config: &Config) -> Vec<(Range<Seq>, Seq)> {
    let disk = open_to_read(&old.session).unwrap();
    let source = SalvageSource::new(disk.clone(), known_journals(&*disk).unwrap()).unwrap();
    let (to, mut lost) = (Destination::open(&new.session, None).unwrap(), Vec::new());
    let copied = source.copy(&to, config, &mut |_, note| {
        if let SalvageNote::Done(summary) = note {
            lost.extend(summary.lost.iter().map(|lost| (lost.clone(), summary.range.start)));
        }
    });
    copied.unwrap();
    lost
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
    salvage(&old, &place);
    place.run("run", WORKLOAD).fails(1, &["lost before a salvage", "skip` to 200"]);
    place.run("run", &["--skip", "200"]).fails(1, &["`rebuild_events`"]);
    rebuild(&place);
    assert!(place.run("run", &["--skip", "200"]).succeeds().contains("commands  200"));
}

#[test]
#[cfg_attr(not(feature = "slow"), ignore = "needs the feature `slow`")]
fn a_check_with_the_archive_names_a_trimmed_record_that_a_salvage_has_lost() {
    for (journal, record) in [("input-", "command"), ("events-", "event")] {
        // These commands are too few for another snapshot, so the trim always ends inside the same segments.
        let (old, new) = (trimmed("1000"), Place::new());
        let names = fs::read_dir(&old.session)
            .unwrap()
            .map(|entry| entry.unwrap().file_name().into_string().unwrap());
        let oldest = names
            .filter(|name| name.starts_with(journal) && name.contains(".seg") && !name.contains(".old"))
            .min();
        let path = old.session.join(oldest.unwrap());
        let mut bytes = fs::read(&path).unwrap();
        // The first record follows the header and a mark, and has its number here.
        bytes[66..68].iter_mut().for_each(|byte| *byte ^= 0x55);
        fs::write(path, bytes).unwrap();

        let lost = salvage(&old, &new);
        assert!(matches!(&lost[..], [(lost, first)] if lost.end <= *first), "{lost:?}");
        let named = format!("{record} {} was lost before a salvage", lost[0].0.start);
        new.run("replay-check", &["--archive", new.session.to_str().unwrap()]).fails(2, &[&named]);
        new.run("replay-check", &[]).succeeds();
        new.run("run", &["--deterministic", "--commands", "1000"]).succeeds();
    }
}

#[test]
#[cfg_attr(not(feature = "slow"), ignore = "needs the feature `slow`")]
fn a_salvage_keeps_the_events_that_a_session_cannot_make_again() {
    let (old, new) = (trimmed("1000"), Place::new());
    for entry in fs::read_dir(&old.session).unwrap().map(Result::unwrap) {
        let name = entry.file_name().into_string().unwrap();
        if name.contains(".old") {
            fs::remove_file(entry.path()).unwrap();
        } else if name.starts_with("state-") {
            let mut bytes = fs::read(entry.path()).unwrap();
            bytes[60..].iter_mut().step_by(20).for_each(|byte| *byte ^= 0x55);
            fs::write(entry.path(), bytes).unwrap();
        }
    }
    salvage(&old, &new);
    let events = |place: &Place| records(&place.session, EVENTS);
    assert!(!events(&old).is_empty() && events(&new) == events(&old));
}

#[test]
#[cfg_attr(not(feature = "slow"), ignore = "needs the feature `slow`")]
fn a_backup_keeps_no_segments_that_overlap_after_a_salvage() {
    let (old, new, copy) = (trimmed("1000"), Place::new(), Place::new());
    backup_directory(&old.session, &copy.session).unwrap();
    assert_eq!(salvage_with(&old, &new, &Config { segment_bytes: 5 << 10, ..Config::default() }), []);
    finish_trim(&new, 50, 900);
    let refused = backup_directory(&new.session, &copy.session);
    assert!(matches!(refused, Err(BackupError::Occupied { .. })), "{refused:?}");
    copy.run("replay-check", &["--archive", copy.session.to_str().unwrap()]).succeeds();
}
