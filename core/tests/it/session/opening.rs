//! The rules of opening and checking a session that was copied or salvaged, or whose snapshot proved wrong.

use std::num::ParseIntError;
use std::ops::Range;

use bytes::Bytes;
use strandline_core::Seq;
use strandline_core::session::{
    CheckError, CheckScope, CheckStep, Checked, EventDigest, ExecutionError, OpenRefusal, OpenRequest,
    Opening, Origin, Position, Provenance, ReplayCheck, Setup, Snapshot, StateRecord, StoredState, TrimLimit,
};

use super::harness::{Adder, Disks};

const PIECES: Bytes = Bytes::from_static(b"\0\0\x02\0\x86\x1c\x01\0\0\0\0\0");
const LOST: Bytes = Bytes::new();

fn seqs(numbers: Range<u64>) -> Range<Seq> {
    Seq::new(numbers.start)..Seq::new(numbers.end)
}

/// Returns a snapshot of a session in which each command has one event.
fn snapshot(piece: u64, command: u64) -> Snapshot {
    let position = Position {
        command: Seq::new(command),
        next_event: Seq::new(command + 1),
        digest: EventDigest::default(),
    };
    Snapshot { pieces: seqs(piece..piece + 1), position, skipped: Vec::new(), setup: Bytes::new(), format: 0 }
}

fn stored(first: u64, records: &[Bytes]) -> StoredState {
    let mut stored = StoredState::default();
    (first..).zip(records).for_each(|(seq, record)| stored.add::<()>(Seq::new(seq), record).unwrap());
    stored
}

fn snapshot_after_50() -> StoredState {
    stored(0, &[PIECES, snapshot(0, 50).encode()])
}

fn salvaged(lost: &[(u64, u64)], skip: Option<u64>) -> OpenRequest {
    let lost_commands = lost.iter().map(|(start, end)| seqs(*start..*end)).collect();
    let provenance = Provenance { lost_commands, is_copy: true, is_salvaged: true };
    OpenRequest {
        has_input: true,
        has_events: true,
        provenance,
        skip: skip.map(Seq::new),
        ..OpenRequest::default()
    }
}

/// Opens an untrimmed session with 99 commands.
fn open(request: OpenRequest, events_end: u64) -> Opening {
    Opening::new::<()>(request, snapshot_after_50(), seqs(0..100), seqs(1..events_end)).unwrap()
}

fn lost(opening: &Opening) -> Option<(u64, u64)> {
    match opening.check_lost::<()>().err()? {
        ExecutionError::CommandsLost { first, last } => Some((first.get(), last.get())),
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_snapshot_that_lost_a_piece_is_replaced_by_an_older_one_or_the_setup() {
    let [older, newer] = [snapshot(0, 10), snapshot(1, 20)];
    let records = [PIECES, LOST, older.encode(), LOST, newer.encode()];
    assert_eq!(stored(0, &records).saved.snapshot, Some(older));
    let open = |first| {
        Opening::new::<()>(salvaged(&[], None), stored(1, &records[1..]), seqs(first..100), seqs(1..100))
    };
    assert_eq!(open(0).unwrap().snapshot(), None, "the pieces of the older snapshot were trimmed");
    assert!(matches!(open(21), Err(ExecutionError::SnapshotLost)));
}

#[test]
fn a_withdrawal_ends_all_trims_until_the_next_snapshot() {
    let mut limit = TrimLimit::of(Some(&snapshot(0, 50)));
    assert_eq!(limit.first_kept(Seq::new(7)), Some((Seq::new(51), Seq::new(7))));
    let withdrawal = limit.withdraw(Seq::new(70)).unwrap();
    assert_eq!(limit.first_kept(Seq::LAST), None);
    let records =
        [PIECES, snapshot(0, 50).encode(), LOST, withdrawal.clone(), PIECES, snapshot(4, 80).encode()];
    let usable = [1, 2, 3, 4, 5, 6].map(|len| stored(0, &records[..len]).saved.snapshot.is_some());
    assert_eq!(usable, [false, true, true, false, false, true]);
    let finish = |first| {
        let opening = Opening::new::<()>(
            OpenRequest::default(),
            stored(0, &records[..5]),
            seqs(first..100),
            seqs(1..100),
        );
        let opened = opening.unwrap().finish(seqs(0..5));
        assert_eq!((opened.limit, opened.test_until), (limit, Seq::new(70)));
        (opened.records, opened.state_first.get())
    };
    assert_eq!(finish(0), (vec![withdrawal], 5));
    assert_eq!(finish(51), (vec![], 0), "a trimmed session keeps its only start");
}

#[test]
fn only_a_salvaged_session_rebuilds_the_events_before_its_snapshot_unasked() {
    assert!(open(salvaged(&[], None), 50).snapshot().is_none());
    assert!(open(salvaged(&[], None), 51).snapshot().is_some());
    assert!(open(OpenRequest::default(), 50).snapshot().is_some());
    let trimmed = Opening::new::<()>(salvaged(&[], None), snapshot_after_50(), seqs(51..100), seqs(1..50));
    assert!(matches!(trimmed, Err(ExecutionError::EventsLost { .. })));
}

#[test]
fn lost_commands_after_the_start_stop_the_opening_until_they_are_skipped() {
    for (skip, recorded, rest) in [
        (None, &[][..], Some((60, 70))),
        (Some(65), &[], Some((60, 70))),
        (Some(60), &[60], Some((61, 70))),
        (Some(70), &[60, 61, 70], None),
    ] {
        let mut opening = open(salvaged(&[(5, 6), (60, 62), (70, 71)], skip), 100);
        let recorded: Vec<_> =
            recorded.iter().map(|seq| StateRecord::encode_skipped(Seq::new(*seq))).collect();
        assert_eq!((opening.check_skip().unwrap(), lost(&opening)), (recorded, rest));
        assert!(!opening.handle_difference(), "only the snapshot contains command 5");
    }
    assert!(matches!(open(salvaged(&[(0, 2)], None), 9).check_lost::<()>(), Err(ExecutionError::SetupLost)));
}

#[test]
fn skipping_a_command_in_an_unused_snapshot_withdraws_the_snapshot_first() {
    let mut opening = open(salvaged(&[(5, 6), (60, 61)], Some(60)), 9);
    assert_eq!(lost(&opening), Some((5, 60)));
    let mut stored = snapshot_after_50();
    stored.add::<()>(Seq::new(2), &opening.check_skip().unwrap()[0]).unwrap();
    assert_eq!((stored.saved.snapshot, lost(&opening)), (None, None));
}

#[test]
fn more_lost_commands_than_a_snapshot_can_list_are_not_skipped() {
    let request = salvaged(&[(1, u64::MAX)], Some(u64::MAX - 1));
    let mut opening =
        Opening::new::<()>(request, StoredState::default(), seqs(0..u64::MAX), seqs(1..1)).unwrap();
    assert!(matches!(opening.check_skip(), Err(OpenRefusal::Skip { .. })));
}

#[test]
fn missing_events_are_rebuilt_from_the_snapshot_if_an_earlier_command_is_gone() {
    for (lost, input_first, expected) in [(60, 0, 1), (50, 0, 51), (60, 9, 51)] {
        let request = OpenRequest { has_events: false, ..salvaged(&[(lost, lost + 1)], None) };
        assert_eq!(request.first_event(&snapshot_after_50(), Seq::new(input_first)).get(), expected);
    }
}

/// Checks a session with three commands, of which only the first has its event recorded.
fn check(provenance: Provenance, skipped: Vec<Seq>) -> Result<Checked, CheckError<ParseIntError>> {
    let setup = Setup { engine: "adder/1", setup: b"0" }.encode();
    let disks = Disks::of(&[&setup, b"1", b"2", b"1"], &[b"1 after 1"]);
    let check = ReplayCheck::<Adder>::start_from(Origin { restored: None, skipped }, EventDigest::default());
    let (mut check, [input, log]) =
        (check.with_scope(CheckScope { provenance, ..CheckScope::default() }), disks.views());
    loop {
        match check.poll(&input, &log)? {
            CheckStep::Read(side, read) => check.handle_read(side, Ok(disks.slice(side, read))).unwrap(),
            CheckStep::Same(checked) => return Ok(checked),
        }
    }
}

#[test]
fn only_the_events_of_a_copy_may_be_behind_its_commands() {
    let checked = check(Provenance { is_copy: true, ..Provenance::default() }, vec![]).unwrap();
    assert_eq!((checked.commands, checked.events), (1, 1));
    assert_eq!((checked.uncompared_from, checked.uncompared_events), (Some(Seq::new(2)), 3));
    assert!(check(Provenance::default(), vec![]).is_err());
}

#[test]
fn a_check_stops_at_a_lost_command_until_it_is_skipped() {
    let provenance = salvaged(&[(3, 4)], None).provenance;
    let error = check(provenance.clone(), vec![]).unwrap_err();
    assert!(error.to_string().contains("command 3 was lost"), "{error}");
    check(provenance, vec![Seq::new(3)]).unwrap();
}
