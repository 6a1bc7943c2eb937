//! Reads a journal without the lock of its directory, and creates no file.

use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use pyo3::prelude::*;
use strandline::core::directory::Fault;
use strandline::core::storage::{History, Verdict};
use strandline::core::store::{self, After, Cause, LookedUp};
use strandline::tools::{IndexedInspection, faults_after, faults_of, open_to_read, others_if_absent};
use strandline::{Disk, InspectError, JournalName, OpenError, Position, ReadError, Seq, Verify, random_seed};

use crate::answer::OwnerAnswer;
use crate::failure::{Failure, Kind};
use crate::journals::{check_first, locked, verify_of};
use crate::pages::{read, read_absent, without_events};
use crate::request::{Call, NEVER_ERASED, Request};

#[pyclass(frozen)]
pub struct Reader {
    path: PathBuf,
    name: JournalName,
    verify: Verify,
    /// `None` if the journal does not exist, and after a failure.
    scanned: Mutex<Option<Scanned>>,
}

struct Scanned {
    indexed: IndexedInspection,
    history: History,
    /// A random number that changes after anything but appends, so that no cached state survives a trim or a restore.
    opening: u64,
}

/// The end of a journal, as its files show it.
#[pyclass(frozen, get_all)]
#[derive(Default)]
pub struct Ends {
    /// Differs after a trim, a restore or an erasure.
    opening: u64,
    /// The last event that the files prove durable, and its position.
    proven: u64,
    position: String,
    /// The last event in the files.
    written: u64,
    /// The id of the newest erasure, or 0.
    erasure: u64,
}

#[pymethods]
impl Reader {
    #[new]
    fn new(path: PathBuf, name: &str, verify: &str) -> Result<Self, Failure> {
        let name = JournalName::parse(name).map_err(OpenError::from)?;
        Ok(Self { path, name, verify: verify_of(verify), scanned: Mutex::new(None) })
    }

    /// Catches up with the files.
    fn refresh(&self, py: Python<'_>) -> Result<Ends, Failure> {
        py.detach(|| {
            let mut scanned = locked(&self.scanned);
            *scanned = self.scan(scanned.take())?;
            let Some(scanned) = &mut *scanned else {
                return Ok(Ends { position: Position::START.to_string(), ..Ends::default() });
            };
            let last = scanned.indexed.inspection.view.durable_end().previous();
            Ok(Ends {
                opening: scanned.opening,
                proven: last.get(),
                written: scanned.indexed.inspection.view.written_end().previous().get(),
                position: scanned.position(last).to_string(),
                erasure: scanned.erasure(),
            })
        })
    }

    /// Performs a read on the events that the last refresh has found.
    fn read(&self, py: Python<'_>, request: &Request) -> Result<OwnerAnswer, Failure> {
        let Call::Read(call) = &request.call else {
            unreachable!("a read-only handle makes no other request")
        };
        py.detach(|| {
            let mut scanned = locked(&self.scanned);
            let attempt = |scanned: &mut Scanned| {
                request.check_erasure(scanned.erasure())?;
                read(request, call, &mut |reads| scanned.look_up(reads))
            };
            if let Some(scanned) = scanned.as_mut()
                && let Ok(answer) = attempt(scanned)
            {
                return Ok(answer);
            }
            // A trim or a restore may have removed a file since then.
            *scanned = self.scan(scanned.take())?;
            match scanned.as_mut() {
                Some(scanned) => attempt(scanned),
                None => read_absent(call),
            }
        })
    }

    /// Returns the other journals of the directory, if it never had this one.
    fn others(&self, py: Python<'_>) -> Option<Vec<String>> {
        let others = py.detach(|| {
            let disk = open_to_read(&self.path).ok()?;
            others_if_absent(&disk, self.name.as_str())
        })?;
        Some(others.iter().map(ToString::to_string).collect())
    }
}

impl Reader {
    fn scan(&self, earlier: Option<Scanned>) -> Result<Option<Scanned>, Failure> {
        // A restore can put another directory at the path.
        let disk = open_to_read(&self.path)?;
        let opening = earlier.as_ref().map(|earlier| earlier.opening);
        let first = earlier.as_ref().map(|earlier| earlier.indexed.inspection.view.first());
        let manifest = earlier.as_ref().and_then(|earlier| earlier.indexed.manifest().cloned());
        let indexed = match earlier {
            Some(earlier) => earlier.indexed.refresh(Arc::clone(&disk)),
            None => IndexedInspection::new(Arc::clone(&disk), self.name.clone(), self.verify, random_seed()),
        };
        let mut indexed = match indexed {
            Err(InspectError::NoJournal(_)) => {
                self.check_absent(&disk)?;
                return Ok(None);
            }
            indexed => indexed?,
        };

        if let Verdict::Refused(refusal) = &indexed.inspection.report.verdict {
            let kind = Kind::of_cause(Cause::of_refusal(refusal));
            return Err(kind.with(format!("{}: {refusal}", self.path.display())));
        }
        let has_only_grown = indexed.is_continued && first == Some(indexed.inspection.view.first());
        if !has_only_grown || indexed.manifest() != manifest.as_ref() {
            self.check_faults(faults_after(&indexed.inspection))?;
        }
        check_first(self.name.as_str(), indexed.inspection.view.first())?;

        let opening = if has_only_grown { opening.unwrap_or_else(random_seed) } else { random_seed() };
        let manifest = indexed.manifest().cloned().unwrap_or_default();
        indexed.inspection.view.add_manifest(&manifest);
        let mut history = manifest.history;
        if history.current().is_none() {
            // An old journal has no history, so its positions are valid only for this handle.
            history.branch(opening, Seq::ZERO);
        }
        Ok(Some(Scanned { indexed, history, opening }))
    }

    /// Fails if a journal without segments has lost them.
    fn check_absent(&self, disk: &Arc<dyn Disk>) -> Result<(), Failure> {
        if others_if_absent(disk, self.name.as_str()).is_some() {
            return Ok(());
        }
        self.check_faults(faults_of(disk)?)
    }

    fn check_faults(&self, faults: Vec<Fault>) -> Result<(), Failure> {
        match faults.into_iter().find(|fault| fault.stops_reader_of(&self.name)) {
            Some(fault) => Err(OpenError::from(fault).into()),
            None => Ok(()),
        }
    }
}

impl Scanned {
    fn erasure(&self) -> u64 {
        self.indexed.inspection.view.erasure_id().unwrap_or(NEVER_ERASED)
    }

    /// Returns the position of the last durable event.
    fn position(&mut self, last: Seq) -> Position {
        let request = store::Request::reading(vec![without_events(After::Number(last), None)]);
        match self.look_up(&request) {
            Ok(LookedUp::Answer(answer)) => answer.pages[0].position,
            // The read that needs this position meets the same error.
            _ => self.history.position(last, last),
        }
    }

    fn look_up(&mut self, request: &store::Request) -> Result<LookedUp, store::Failure> {
        let trimmed = self.indexed.inspection.view.trimmed();
        self.indexed.look_up(&self.history, request).map_err(|error| match error {
            // The oldest files are missing, and no trim explains that.
            ReadError::Trimmed { first } if trimmed < first => {
                ReadError::Lost { from: trimmed, to: first.previous() }.into()
            }
            error => error.into(),
        })
    }
}
