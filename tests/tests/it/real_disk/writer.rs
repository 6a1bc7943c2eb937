//! Starts the writer process, and reads its journal. The program in `tests/writer` appends records and prints
//! a line for each acknowledged record.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Child, ChildStdout, Command, Stdio};

use strandline::disk::StdDisk;
use strandline::tools::journals;
use strandline::{
    Config, Directory, Journal, JournalName, ReadStep, ReadUpTo, RecordFraming, Report, ScanOptions, Seq,
    inspect,
};

/// The path of the writer program.
pub(super) const PROGRAM: &str = env!("CARGO_BIN_EXE_strandline-writer");

/// Payloads by sequence number.
pub(super) type Records = BTreeMap<u64, Vec<u8>>;

/// A writer that executes commands from a test.
pub(super) struct WriterProcess {
    child: Child,
    answers: BufReader<ChildStdout>,
}

impl WriterProcess {
    /// Starts a command that runs the writer.
    pub(super) fn start(command: &mut Command) -> Self {
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let answers = BufReader::new(child.stdout.take().unwrap());
        Self { child, answers }
    }

    pub(super) fn id(&self) -> u32 {
        self.child.id()
    }

    /// Sends a command. Returns the sequence number and the marker of each acknowledged record, and the last
    /// line of the answer. A marker is the unique text at the start of a payload.
    pub(super) fn send(&mut self, command: &str) -> (Vec<(u64, String)>, String) {
        writeln!(self.child.stdin.as_ref().unwrap(), "{command}").unwrap();
        let mut acknowledged = Vec::new();
        loop {
            let mut line = String::new();
            assert_ne!(self.answers.read_line(&mut line).unwrap(), 0, "the writer ended: {command}");
            match acknowledgement(line.trim_end()) {
                Some(record) => acknowledged.push(record),
                None => return (acknowledged, line.trim_end().to_string()),
            }
        }
    }

    /// Waits until the process has ended.
    pub(super) fn end(mut self) {
        drop(self.child.stdin.take());
        assert!(self.child.wait().unwrap().success());
    }
}

/// Parses a line that reports an acknowledged record.
pub(super) fn acknowledgement(line: &str) -> Option<(u64, String)> {
    let (seq, marker) = line.split_once(' ')?;
    marker.starts_with('<').then_some(())?;
    Some((seq.parse().ok()?, marker.to_string()))
}

/// Reads the journal without opening it for writing, as `verify` and `cat` do.
pub(super) fn read_offline(directory: &Path) -> (Report, Records) {
    let name = journal_name();
    let found = inspect::<RecordFraming>(directory, &name, ScanOptions::default()).unwrap();
    let mut reader = found.reader(Seq::ZERO, ReadUpTo::Written);
    let mut records = Records::new();
    loop {
        match reader.next_batch().unwrap() {
            ReadStep::Records(batch) => {
                records.extend(batch.records().map(|record| (record.seq.get(), record.payload.to_vec())));
            }
            ReadStep::Trimmed { .. } => {}
            ReadStep::Closed => return (found.report, records),
            step => panic!("an offline reader returned {step:?}"),
        }
    }
}

/// Returns whether the journal has a segment.
pub(super) fn exists(directory: &Path) -> bool {
    !journals(&StdDisk::open(directory).unwrap()).unwrap().is_empty()
}

fn journal_name() -> JournalName {
    JournalName::parse("a").unwrap()
}

pub(super) fn reopen(directory: &Path) -> (Journal<RecordFraming>, Report) {
    Journal::open_with(&Directory::open(directory).unwrap(), "a", Config::default()).unwrap()
}

/// Parses the numbers of the process, the thread and the record in a payload or marker. Returns `None` if the
/// text is not from the writer.
pub(super) fn numbers(payload: &[u8]) -> Option<(u64, u64, u64)> {
    let text = std::str::from_utf8(payload).ok()?;
    let (marker, _) = text.strip_prefix('<')?.split_once('>')?;
    let mut numbers = marker.split('.').map(|number| number.parse().ok());
    Some((numbers.next()??, numbers.next()??, numbers.next()??))
}
