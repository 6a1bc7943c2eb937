//! The replay check executes the recorded commands again. It returns a digest if the events are the same, and
//! the first difference otherwise.

use sha2::{Digest as _, Sha256};
use strandline_core::session::{CheckError, Checked, Difference, ExecutionError, Setup};
use strandline_core::{Engine, Seq};

use super::harness::{Adder, Disks};

const COMMANDS: [&[u8]; 4] = [b"2", b"0", b"3 abc", b"1"];
const EVENTS: [&[u8]; 6] =
    [b"8 after 1", b"9 after 1", b"14 after 3", b"19 after 3", b"24 after 3", b"25 after 4"];

fn check(setup: &[u8], log: &[&[u8]]) -> Result<Checked, CheckError<<Adder as Engine>::Error>> {
    let setup = Setup { engine: Adder::ID, setup }.encode();
    let input: Vec<&[u8]> = std::iter::once(&setup[..]).chain(COMMANDS).collect();
    Disks::of(&input, log).check()
}

fn difference(setup: &[u8], log: &[&[u8]]) -> Difference {
    match check(setup, log) {
        Err(CheckError::Execution(ExecutionError::Differs(difference))) => *difference,
        other => panic!("{other:?}"),
    }
}

#[test]
fn the_digest_covers_lengths_numbers_and_payloads() {
    let mut sha256 = Sha256::new();
    for (seq, event) in (1u64..).zip(EVENTS) {
        sha256.update(u32::try_from(event.len()).unwrap().to_le_bytes());
        sha256.update(seq.to_le_bytes());
        sha256.update(event);
    }
    let Checked { after, commands, events, sha256: digest, skipped, .. } = check(b"7", &EVENTS).unwrap();
    assert_eq!((after, commands, events, skipped), (Seq::ZERO, 4, 6, vec![]));
    assert_eq!(digest, <[u8; 32]>::from(sha256.finalize()));
}

/// The report of a difference contains the first event that differs and the command that causes it.
#[test]
fn the_first_difference_is_reported_with_its_command() {
    // Returns the number of the event, the number of its command, and whether the log and the engine have the
    // event.
    let with = |change: fn(&mut Vec<&'static [u8]>)| {
        let mut log = EVENTS.to_vec();
        change(&mut log);
        let found = difference(b"7", &log);
        (found.event.get(), found.command.unwrap().get(), found.recorded.is_some(), found.replayed.is_some())
    };
    assert_eq!(with(|log| log[4] = b"24 after 2"), (5, 3, true, true), "a flipped bit");
    assert_eq!(with(|log| _ = log.remove(2)), (3, 3, true, true), "a dropped event");
    assert_eq!(with(|log| _ = log.pop()), (6, 4, false, true), "a dropped last event");
    assert_eq!(with(|log| log.insert(1, b"9 after 1")), (3, 3, true, true), "an event twice");
    assert_eq!(with(|log| log.push(b"more")), (7, 4, true, false), "an extra event at the end");
    assert_eq!(with(|log| log.swap(0, 1)), (1, 1, true, true), "a swapped pair");
    assert_eq!(with(Vec::clear), (1, 1, false, true), "an empty log");
    let config = difference(b"8", &EVENTS);
    assert_eq!(config.event, Seq::new(1), "another setup");
    assert_eq!(
        config.to_string(),
        "event 1 differs at byte 0: the log has `8 after 1`, the engine emits `9 after 1`; caused by command 1, `2`"
    );
}

#[test]
fn a_session_needs_a_setup_but_no_commands() {
    let setup = Setup { engine: Adder::ID, setup: b"7" }.encode();
    let checked = Disks::of(&[&setup], &[]).check().unwrap();
    assert_eq!((checked.commands, checked.events), (0, 0));
    assert_eq!(checked.sha256[..4], [0xe3, 0xb0, 0xc4, 0x42], "the digest of no events");
    assert!(matches!(Disks::of(&[], &[]).check(), Err(CheckError::NoSession)));
    assert!(matches!(Disks::of(&[], &EVENTS).check(), Err(CheckError::NoSession)), "events without a setup");
    assert!(matches!(Disks::default().check(), Err(CheckError::NoSession)));
}
