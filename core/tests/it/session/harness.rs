//! A test session with two journals in memory: one for commands, and a log of the events that they cause.

use bytes::Bytes;
use strandline_core::session::{
    Answered, CheckError, CheckStep, Checked, EventDigest, ExecutionError, Origin, ReplayCheck,
    ScanningCheck, Session, SessionJournal, SessionStep, Setup,
};
use strandline_core::storage::Verdict;
use strandline_core::{Config, Engine, Events, Journal, ReadRequest, RecordFraming, Seq, View};

use crate::disk::{Disk, at, drain, open, scan_all, small};

/// An engine with a sum that starts at the number in its setup. The first digit of a command is the number of
/// events that the engine emits for it. Before each event, the engine adds the command's length to the sum.
/// The event contains the new sum and the command's number.
#[derive(Debug)]
pub(crate) struct Adder(pub(super) u64);

impl Engine for Adder {
    const ID: &'static str = "adder/1";
    type Error = std::num::ParseIntError;

    fn start(setup: &[u8]) -> Result<Self, Self::Error> {
        std::str::from_utf8(setup).unwrap_or_default().parse().map(Self)
    }

    fn apply(&mut self, seq: Seq, command: &[u8], events: &mut Events) {
        for _ in 0..command.first().map_or(0, |digit| digit - b'0') {
            self.0 += command.len() as u64;
            events.push(format!("{} after {seq}", self.0).as_bytes());
        }
    }
}

/// The disks of a session's two journals.
#[derive(Default)]
pub(crate) struct Disks {
    pub(crate) input: Disk,
    pub(crate) log: Disk,
}

/// A running session with its journals.
pub(crate) struct Harness {
    pub(crate) disks: Disks,
    pub(crate) input: Box<Journal<RecordFraming>>,
    pub(crate) log: Box<Journal<RecordFraming>>,
    pub(crate) session: Session<Adder>,
    /// The number of events that the session may still append.
    pub(crate) events_left: u64,
}

pub(crate) fn config() -> Config {
    Config { segment_bytes: 400, tail_bytes_max: 300, ..small(2) }
}

impl Disks {
    pub(crate) fn slice(&self, side: SessionJournal, read: ReadRequest) -> Bytes {
        let disk = match side {
            SessionJournal::Input => &self.input,
            SessionJournal::Events => &self.log,
        };
        Bytes::copy_from_slice(disk.slice(read.segment, read.offset, read.len))
    }

    /// Creates closed journals with exactly these records.
    pub(crate) fn of(input: &[&[u8]], log: &[&[u8]]) -> Self {
        let mut disks = Self::default();
        for (disk, first, records) in [(&mut disks.input, 0, input), (&mut disks.log, 1, log)] {
            let config = Config { first_seq: Some(Seq::new(first)), ..config() };
            let (mut journal, _) = open::<RecordFraming>(disk, config).unwrap();
            for record in records {
                journal.append(at(1), record).unwrap();
                drain(&mut journal, disk);
            }
            crate::disk::close(journal, disk);
        }
        disks
    }

    /// Returns views of both journals.
    pub(crate) fn views(&self) -> [View<RecordFraming>; 2] {
        [&self.input, &self.log].map(|disk| scan_all::<RecordFraming>(disk).0.as_recovered())
    }

    /// Runs the replay check twice: on journals that were scanned before, and while it scans them. Both runs
    /// must have the same result.
    pub(crate) fn check(&self) -> Result<Checked, CheckError<<Adder as Engine>::Error>> {
        let [over_views, over_scans] = [self.check_over_views(), self.check_over_scans()];
        assert_eq!(format!("{over_views:?}"), format!("{over_scans:?}"));
        over_scans
    }

    fn check_over_scans(&self) -> Result<Checked, CheckError<<Adder as Engine>::Error>> {
        let (input, log) = (self.input.listing(), self.log.listing());
        let mut check = ScanningCheck::<Adder, _>::new(Origin::default(), input, log, EventDigest::default());
        while let Some((side, read)) = check.poll() {
            check.handle_read(side, Ok(self.slice(side, read)));
        }
        let found = check.finish().unwrap();
        assert_eq!((found.input.1.verdict, found.events.1.verdict), (Verdict::Sound, Verdict::Sound));
        found.checked.unwrap()
    }

    fn check_over_views(&self) -> Result<Checked, CheckError<<Adder as Engine>::Error>> {
        let [input, log] = self.views();
        let mut check = ReplayCheck::<Adder>::start_from(Origin::default(), EventDigest::default());
        loop {
            match check.poll(&input, &log)? {
                CheckStep::Read(side, read) => check.handle_read(side, Ok(self.slice(side, read))).unwrap(),
                CheckStep::Same(checked) => return Ok(checked),
            }
        }
    }
}

impl Harness {
    /// Starts a new session with this setup.
    pub(crate) fn begin(setup: &str) -> Self {
        let mut harness = Self::open(Disks::default());
        harness.submit(&Setup { engine: Adder::ID, setup: setup.as_bytes() }.encode());
        harness
    }

    pub(crate) fn open(mut disks: Disks) -> Self {
        let log = Config { first_seq: Some(Seq::new(1)), ..config() };
        let (input, _) = open::<RecordFraming>(&mut disks.input, config()).unwrap();
        let (log, _) = open::<RecordFraming>(&mut disks.log, log).unwrap();
        Self {
            disks,
            input,
            log,
            session: Session::start_from(Origin::default(), None),
            events_left: u64::MAX,
        }
    }

    /// Kills the process and opens the session again.
    pub(crate) fn restart(self) -> Self {
        Self::open(self.disks)
    }

    pub(crate) fn submit(&mut self, record: &[u8]) {
        self.input.append(at(1), record).unwrap();
        drain(&mut self.input, &mut self.disks.input);
    }

    /// Runs until all work is done or no more events may be appended. Returns the answered commands.
    pub(crate) fn run(&mut self) -> Result<Vec<Answered>, ExecutionError<<Adder as Engine>::Error>> {
        loop {
            match self.session.poll(self.input.view(), self.log.view())? {
                SessionStep::Read(side, read) => {
                    let bytes = self.disks.slice(side, read);
                    self.session.handle_read(side, Ok(bytes)).unwrap();
                }
                SessionStep::Apply => _ = self.session.apply(),
                SessionStep::Skip(_) => self.session.handle_skipped(),
                SessionStep::Append if self.events_left == 0 => break,
                SessionStep::Append => {
                    let (seq, event) = self.session.event().unwrap();
                    assert_eq!(self.log.append(at(1), event).unwrap().seq, seq);
                    self.session.handle_appended();
                    self.events_left -= 1;
                }
                SessionStep::CaughtUp => break,
            }
        }
        drain(&mut self.log, &mut self.disks.log);
        Ok(self.answered())
    }

    pub(crate) fn answered(&mut self) -> Vec<Answered> {
        let end = self.log.view().durable_end();
        std::iter::from_fn(|| self.session.poll_answered(end)).collect()
    }

    /// Returns the recorded events.
    pub(crate) fn events(&self) -> Vec<String> {
        let payloads = crate::disk::payloads(&self.disks.log);
        payloads.into_iter().map(|(_, payload)| String::from_utf8(payload).unwrap()).collect()
    }
}
