//! A second engine makes snapshots from the recorded commands. A snapshot is recorded only if a restored
//! engine continues exactly like the original one.

use std::num::NonZeroU64;
use std::ops::Range;

use bytes::Bytes;
use strandline_core::session::{
    CheckStep, EventDigest, Execution, ExecutionError, ExecutionStep, Origin, ReplayCheck, Restorer,
    SavedState, Setup, SnapshotError, SnapshotMaker, SnapshotStep, StateRecord, StoredState,
};
use strandline_core::{Engine, Events, RecordFraming, Seq, View};

use super::harness::Disks;

/// No bug.
const NONE: u8 = 0;
/// `save` omits the sum, which the events show.
const OMITS_SUM: u8 = 1;
/// `restore` loses the number of commands, which no event shows.
const LOSES_COUNT: u8 = 2;

/// Adds the lengths of all commands, and also counts the commands.
#[derive(Debug, Default)]
struct Sum<const BUG: u8> {
    sum: u64,
    count: u64,
}

impl<const BUG: u8> Engine for Sum<BUG> {
    const ID: &'static str = "sum/1";
    type Error = std::num::ParseIntError;

    fn start(setup: &[u8]) -> Result<Self, Self::Error> {
        Ok(Self { sum: std::str::from_utf8(setup).unwrap().parse()?, count: 0 })
    }

    fn apply(&mut self, _: Seq, command: &[u8], events: &mut Events) {
        self.sum += command.len() as u64;
        self.count += 1;
        if command.len() > 2 {
            events.push(self.sum.to_string().as_bytes());
        }
    }

    fn save(&self, emit: &mut dyn FnMut(&[u8])) {
        emit(if BUG == OMITS_SUM { "0".into() } else { self.sum.to_string() }.as_bytes());
        emit(self.count.to_string().as_bytes());
    }

    fn restore(&mut self, piece: &[u8]) -> Result<(), Self::Error> {
        let number = std::str::from_utf8(piece).unwrap().parse()?;
        // The sum arrives first, while the engine still has the state of its start. The count arrives second.
        if self.count == 0 && self.sum == 7 {
            (self.sum, self.count) = (number, u64::MAX);
        } else {
            self.count = if BUG == LOSES_COUNT { 0 } else { number };
        }
        Ok(())
    }
}

/// A recorded session with 40 commands, of which every third one has an event.
struct Recorded {
    disks: Disks,
    events: Vec<Vec<u8>>,
    setup: Bytes,
}

fn record(skipped: &[u64]) -> Recorded {
    let setup = Setup { engine: "sum/1", setup: b"7" }.encode();
    let commands: Vec<_> = (1..=40_u64).map(|n| vec![b'x'; (n % 3) as usize + 1]).collect();
    let (mut engine, mut emitted) = (Sum::<NONE>::start(b"7").unwrap(), Events::default());
    for (seq, command) in (1..).zip(&commands).filter(|(seq, _)| !skipped.contains(seq)) {
        engine.apply(Seq::new(seq), command, &mut emitted);
    }
    let events: Vec<_> = emitted.iter().map(<[u8]>::to_vec).collect();
    let input: Vec<&[u8]> = std::iter::once(&setup[..]).chain(commands.iter().map(Vec::as_slice)).collect();
    let log: Vec<_> = events.iter().map(Vec::as_slice).collect();
    Recorded { disks: Disks::of(&input, &log), events, setup }
}

impl Recorded {
    fn views(&self) -> [View<RecordFraming>; 2] {
        self.disks.views()
    }

    /// Makes snapshots while the commands up to `answered` are answered one by one. Returns the records of
    /// the journal `state`, and the first one that is still needed.
    fn make<E: Engine>(
        &self,
        every: u64,
        answered: u64,
        skipped: &[u64],
    ) -> Result<(Vec<Bytes>, Seq), SnapshotError<E::Error>> {
        self.make_after::<E>(every, 0, answered, skipped)
    }

    /// Works like [`make`](Self::make), but the commands up to `already` are answered before it starts.
    fn make_after<E: Engine>(
        &self,
        every: u64,
        already: u64,
        answered: u64,
        skipped: &[u64],
    ) -> Result<(Vec<Bytes>, Seq), SnapshotError<E::Error>> {
        let skipped = skipped.iter().copied().map(Seq::new).collect();
        let origin = Origin::<E> { restored: None, skipped };
        let mut maker = SnapshotMaker::new(NonZeroU64::new(every).unwrap(), self.setup.clone(), origin);
        let ([input, log], mut state, mut needed) = (self.views(), Vec::new(), Seq::ZERO);
        let append = |state: &mut Vec<Bytes>, record: &[u8]| {
            state.push(Bytes::copy_from_slice(record));
            Seq::new(state.len() as u64 - 1)
        };
        let mut now = Seq::new(already);
        loop {
            match maker.poll(&input, &log, now)? {
                SnapshotStep::Wait(command) if command > Seq::new(answered) => return Ok((state, needed)),
                SnapshotStep::Wait(command) => {
                    assert!(command > now);
                    now = command;
                }
                SnapshotStep::Read(side, read) => {
                    maker.handle_read(side, Ok(self.disks.slice(side, read))).unwrap();
                }
                SnapshotStep::Save => {
                    maker.save(|record| Ok::<_, ()>(append(&mut state, record))).unwrap();
                }
                SnapshotStep::Restore(records) => {
                    for record in slice(&state, &records) {
                        maker.restore(record)?;
                    }
                }
                SnapshotStep::Record => {
                    append(&mut state, &maker.snapshot().unwrap().encode());
                    needed = maker.handle_recorded().unwrap();
                }
                SnapshotStep::Unsupported => panic!("the engine has a state"),
            }
        }
    }
}

fn slice<'a>(state: &'a [Bytes], records: &Range<Seq>) -> &'a [Bytes] {
    let index = |seq: Seq| usize::try_from(seq.get()).unwrap();
    &state[index(records.start)..index(records.end)]
}

fn saved_in(state: &[Bytes]) -> SavedState {
    let mut stored = StoredState::default();
    for (record, seq) in state.iter().zip(0..) {
        stored.add::<()>(Seq::new(seq), record).unwrap();
    }
    stored.saved
}

/// Restores the engine of the newest snapshot.
fn restore(state: &[Bytes]) -> Origin<Sum<NONE>> {
    let saved = saved_in(state);
    let mut restorer = Restorer::new(saved.snapshot.unwrap()).unwrap();
    for record in slice(state, &restorer.missing()) {
        restorer.add(record).unwrap();
    }
    Origin { restored: Some(restorer.finish().unwrap()), skipped: saved.skipped }
}

#[test]
fn a_check_from_a_snapshot_has_the_digest_of_the_whole_session() {
    let recorded = record(&[]);
    let mut whole = EventDigest::default();
    for (seq, event) in (1..).zip(&recorded.events) {
        whole.update(Seq::new(seq), event);
    }
    let whole = whole.finish();
    for every in [1, 3, 7, 13] {
        let (state, needed) = recorded.make::<Sum<NONE>>(every, 40, &[]).unwrap();
        let origin = restore(&state);
        let (_, position) = origin.restored.as_ref().unwrap();
        let after = position.command;
        assert_eq!(after.get(), (40 / every - 1) * every, "the newest state waits for its test");
        assert!(needed.get() > 0 || every == 13);
        let digest = position.digest.clone();
        let mut check = ReplayCheck::<Sum<NONE>, _>::start_from(origin, digest);
        let [input, log] = recorded.views();
        let checked = loop {
            match check.poll(&input, &log).unwrap() {
                CheckStep::Read(side, read) => {
                    check.handle_read(side, Ok(recorded.disks.slice(side, read))).unwrap();
                }
                CheckStep::Same(checked) => break checked,
            }
        };
        assert_eq!((checked.after, checked.commands, checked.sha256), (after, 40 - after.get(), whole));
    }
}

#[test]
fn snapshots_do_not_fall_behind_the_answers() {
    let recorded = record(&[]);
    let (state, _) = recorded.make_after::<Sum<NONE>>(2, 40, 40, &[]).unwrap();
    assert_eq!(restore(&state).restored.unwrap().1.command, Seq::new(38));
    assert_eq!(state.len(), 3, "two states were saved, and one snapshot was recorded");
}

#[test]
fn the_first_test_after_a_withdrawal_reaches_the_command_that_caused_it() {
    let recorded = record(&[]);
    let (every, [input, log]) = (NonZeroU64::new(10).unwrap(), recorded.views());
    let maker = SnapshotMaker::<Sum<NONE>>::new(every, recorded.setup.clone(), Origin::default());
    let mut maker = maker.with_test_until(Seq::new(35));
    loop {
        match maker.poll(&input, &log, Seq::new(10)).unwrap() {
            SnapshotStep::Read(side, read) => {
                maker.handle_read(side, Ok(recorded.disks.slice(side, read))).unwrap();
            }
            SnapshotStep::Save => maker.save(|_| Ok::<_, ()>(Seq::ZERO)).unwrap(),
            step => break assert_eq!(step, SnapshotStep::Wait(Seq::new(35))),
        }
    }
    assert_eq!(maker.snapshot().unwrap().position.command, Seq::new(10));
}

#[test]
fn commands_that_are_not_answered_are_not_executed() {
    let recorded = record(&[]);
    let (state, _) = recorded.make::<Sum<NONE>>(10, 19, &[]).unwrap();
    assert_eq!(state.len(), 1, "one state was saved, and none was tested");
    let (state, _) = recorded.make::<Sum<NONE>>(10, 20, &[]).unwrap();
    assert!(matches!(StateRecord::decode(&state[2]), Ok(StateRecord::Snapshot(_))));
}

#[test]
fn an_engine_that_forgets_a_part_of_its_state_gets_no_snapshot() {
    let recorded = record(&[]);
    let error = recorded.make::<Sum<OMITS_SUM>>(10, 40, &[]).unwrap_err();
    assert!(matches!(error, SnapshotError::Execution(ExecutionError::Differs(_))), "{error}");
    let error = recorded.make::<Sum<LOSES_COUNT>>(10, 40, &[]).unwrap_err();
    let SnapshotError::Differs { restored, command, record } = error else { panic!("{error}") };
    assert_eq!((restored.get(), command.get(), record), (10, 20, 0));
}

#[test]
fn a_skipped_command_is_in_no_snapshot_and_no_execution() {
    let skipped = [5, 20, 21, 40];
    let recorded = record(&skipped);
    let (state, _) = recorded.make::<Sum<NONE>>(10, 40, &skipped).unwrap();
    let origin = restore(&state);
    assert_eq!(origin.skipped, skipped.map(Seq::new));
    let mut execution = Execution::start_from(origin);
    let [input, log] = recorded.views();
    loop {
        match execution.poll(&input, &log).unwrap() {
            ExecutionStep::Read(side, read) => {
                execution.handle_read(side, Ok(recorded.disks.slice(side, read))).unwrap();
            }
            ExecutionStep::Command => assert!(!skipped.contains(&execution.apply().0.get())),
            ExecutionStep::Event { is_recorded } => {
                assert!(is_recorded);
                execution.take_event();
            }
            ExecutionStep::Started => panic!("the engine was restored"),
            ExecutionStep::CaughtUp => break,
        }
    }
    assert_eq!(execution.engine().unwrap().count, 36);
}

/// An engine whose state needs several records of the journal `state`.
#[derive(Debug, PartialEq)]
struct Large(Vec<u8>);

impl Engine for Large {
    const ID: &'static str = "sum/1";
    type Error = std::convert::Infallible;

    fn start(_: &[u8]) -> Result<Self, Self::Error> {
        Ok(Self(Vec::new()))
    }

    fn apply(&mut self, seq: Seq, _: &[u8], _: &mut Events) {
        self.0.resize(2_500_000, b'0');
        let at = usize::try_from(seq.get()).unwrap() * 60_000;
        self.0[at] = b'1';
    }

    fn save(&self, emit: &mut dyn FnMut(&[u8])) {
        self.0.chunks(700_000).for_each(emit);
    }

    fn restore(&mut self, piece: &[u8]) -> Result<(), Self::Error> {
        self.0.extend_from_slice(piece);
        Ok(())
    }
}

#[test]
fn a_state_of_several_records_is_restored_completely_or_not_at_all() {
    let setup = Setup { engine: "sum/1", setup: b"" }.encode();
    let input: Vec<&[u8]> = std::iter::once(&setup[..]).chain([&b"x"[..]; 40]).collect();
    let recorded = Recorded { disks: Disks::of(&input, &[]), events: Vec::new(), setup };
    let (state, _) = recorded.make::<Large>(20, 40, &[]).unwrap();
    let snapshot = saved_in(&state).snapshot.unwrap();
    let pieces = slice(&state, &snapshot.pieces);
    assert_eq!(pieces.len(), 4);
    for count in 0..=pieces.len() {
        let mut restorer = Restorer::<Large>::new(snapshot.clone()).unwrap();
        pieces[..count].iter().for_each(|record| restorer.add(record).unwrap());
        match restorer.finish() {
            Ok((engine, _)) => assert_eq!((count, engine.0.len()), (4, 2_500_000)),
            Err(error) => assert!(count < 4 && matches!(error, ExecutionError::State { .. }), "{error}"),
        }
    }
}
