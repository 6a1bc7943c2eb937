//! An application whose plain journals refer to each other: each event has its cause in any journal. It writes and
//! creates journals between the reads of a backup.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::io;
use std::sync::{Arc, Mutex};

use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use strandline::disk::{DiskLayer, Entry};
use strandline::tools::{CopyKind, CopyRequest, Destination, known_journals, open_journal};
use strandline::{Disk, OpenError};
use strandline_core::directory::Intent;
use strandline_core::directory::copy::Clocks;
use strandline_core::storage::OwnedDraft;
use strandline_core::{Config, EventFraming, Timestamp};

use super::files::{self, name, shared, text};
use super::{Checked, SECTOR_BYTES, copies};
use crate::disk::{DiskState, SimDisk};
use crate::journal::driven::Driven;

/// The names of a bus must not matter.
const JOURNALS: [&str; 3] = ["subscriptions", "event-journal", "late"];

thread_local! {
    static CLOCKS: Cell<Clocks> = Cell::default();
}

fn tick() -> Clocks {
    let Clocks { wall, monotonic } = CLOCKS.get();
    CLOCKS.replace(Clocks { wall: wall + 300, monotonic: monotonic + 300 })
}

struct ApplicationWriter {
    disk: SimDisk,
    random: ChaCha8Rng,
    journals: Vec<Driven<EventFraming>>,
    /// The time of each atomic batch. Its index is its source, and the batch before it is its cause.
    times: Vec<Timestamp>,
    /// The number of batches after which the writer pauses.
    until: usize,
    seed: u64,
}

fn open(disk: &SimDisk, journal: &str) -> Result<Driven<EventFraming>, OpenError> {
    let config =
        Config { preallocate_bytes: 0, segment_bytes: 2_500, ..Config::new(1, Timestamp::default()) };
    open_journal(&shared(disk), &name(journal), config, Intent::default()).map(Driven::new)
}

impl ApplicationWriter {
    fn write(&mut self) {
        if let Some(new) = JOURNALS
            .get(self.journals.len())
            .filter(|_| self.journals.is_empty() || self.random.random_ratio(1, 5))
        {
            self.journals.push(open(&self.disk, new).expect("D10: a journal cannot be created"));
        }
        if self.seed % 4 == 1 && self.random.random_ratio(1, 4) {
            CLOCKS.set(Clocks { wall: CLOCKS.get().wall - 1_700, ..CLOCKS.get() });
        }
        // An import has its own times.
        let time = Timestamp::from_millis(if self.seed % 4 == 2 { 7 } else { tick().wall / 1_000 });
        let batch = vec![OwnedDraft::new("t", self.times.len().to_string(), ""); 2];
        let chosen = self.random.random_range(0..self.journals.len());
        let journal = &mut self.journals[chosen];
        journal.journal.append_atomic(time, batch.iter().map(OwnedDraft::as_draft)).expect("D10: no append");
        while journal.step().expect("D10: no commit").is_some() {}
        self.times.push(time);
    }
}

struct DiskWithWriter(SimDisk, Arc<Mutex<ApplicationWriter>>);

impl DiskLayer for DiskWithWriter {
    fn below(&self) -> &dyn Disk {
        &self.0
    }

    fn list(&self) -> io::Result<Vec<Entry>> {
        let mut writer = self.1.lock().expect("a panic ends the run");
        while writer.times.len() < writer.until && writer.random.random_ratio(1, 2) {
            writer.write();
        }
        Disk::list(&self.0)
    }
}

/// A backup, and the number of its batches.
type Backup = (DiskState, usize);

/// Makes and checks two backups. Also returns the times of all batches.
fn back_up_twice(seed: u64) -> Checked<(Vec<Backup>, Vec<Timestamp>)> {
    CLOCKS.set(Clocks { wall: 1 << 40, monotonic: 0 });
    let [live, backup] = [(); 2].map(|()| SimDisk::new(SECTOR_BYTES));
    let random = ChaCha8Rng::seed_from_u64(seed);
    let writer = Arc::new(Mutex::new(ApplicationWriter {
        disk: live.clone(),
        random,
        journals: Vec::new(),
        times: Vec::new(),
        until: 0,
        seed,
    }));
    let (lock, mut request) =
        (|| writer.lock().expect("a panic ends the run"), CopyRequest::new(CopyKind::Backup));
    (request.waits_for_writer, request.clocks) = (false, tick);
    let (busy, mut backups): (Arc<dyn Disk>, _) =
        (Arc::new(DiskWithWriter(live, Arc::clone(&writer))), Vec::new());
    for _ in 0..2 {
        (0..3).for_each(|_| lock().write());
        let before = lock().times.len();
        lock().until = before + 18;
        request
            .run(&busy, &Destination::on(shared(&backup), "live"))
            .map_err(|error| format!("D10: {error}"))?;
        let count = batches(&backup.state())?.filter(|count| *count >= before);
        backups.push((backup.state(), count.ok_or("D10: the backup is no moment since its start")?));
    }
    Ok((backups, lock().times.clone()))
}

pub(super) fn check_application(seed: u64) -> Checked {
    let (backups, times) = back_up_twice(seed)?;
    let [(old, _), (new, count)] = [&backups[0], &backups[1]];
    for time in times[..*count].iter().step_by(5).filter(|time| times.is_sorted() && **time > times[0]) {
        let cut = restored(new, CopyKind::RestoreBefore(*time)).ok_or("D10: no restore up to a time")?;
        if batches(&cut)? != Some(times.partition_point(|it| it < time)) {
            return Err(format!("D10: the restore does not end at {time:?}"));
        }
    }
    check_transfers(&DiskState::new(SECTOR_BYTES), old).and_then(|()| check_transfers(old, new))
}

/// Lets every subset of the files of a backup arrive in a directory.
fn check_transfers(there: &DiskState, backup: &DiskState) -> Checked {
    let all: Vec<_> = backup.files().filter(|(file, bytes)| there.file(file) != Some(bytes)).collect();
    for subset in 1..1_u32 << all.len() {
        let arrived: Vec<_> =
            (0..).zip(&all).filter(|(bit, _)| subset >> bit & 1 == 1).map(|(_, file)| *file).collect();
        let half =
            arrived.iter().fold(there.clone(), |half, (file, bytes)| files::with_file(&half, file, bytes));
        // A program can also read the transferred directory itself, but cannot add a journal to it.
        let used = SimDisk::from_state(half.clone());
        let opens = JOURNALS
            .iter()
            .rev()
            .all(|journal| matches!(open(&used, journal), Ok(_) | Err(OpenError::Backup(_))));
        let results = [restored(&half, CopyKind::Restore(None)), opens.then(|| used.state())];
        for result in &results {
            let is_right = match result {
                Some(state) => batches(state)?.is_some(),
                None => arrived.len() < all.len(),
            };
            if !is_right {
                let names = Vec::from_iter(arrived.iter().map(|(file, _)| file));
                return Err(format!("D11: after the arrival of {names:?}, accepted: {}", result.is_some()));
            }
        }
    }
    Ok(())
}

fn restored(backup: &DiskState, kind: CopyKind) -> Option<DiskState> {
    let to = SimDisk::new(SECTOR_BYTES);
    let outcome = copies::copy(kind, &shared(&SimDisk::from_state(backup.clone())), shared(&to));
    outcome.is_ok_and(|outcome| outcome.faults.is_empty()).then(|| to.state())
}

/// Returns the number of batches, if each is whole and has its cause.
fn batches(state: &DiskState) -> Checked<Option<usize>> {
    let (mut found, mut events) = (BTreeSet::new(), 0);
    for journal in known_journals(&SimDisk::from_state(state.clone())).map_err(text)? {
        files::scan::<EventFraming>(state, journal.as_str(), |event| {
            found.extend(event.source.parse::<usize>());
            events += 1;
        })?;
    }
    Ok((events == 2 * found.len() && found.iter().copied().eq(0..found.len())).then_some(found.len()))
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_backup_is_one_moment_although_the_clock_is_set_back() {
        for seed in (1..).step_by(4).take(if cfg!(feature = "slow") { 600 } else { 40 }) {
            assert_eq!(super::back_up_twice(seed).err(), None, "seed {seed}");
        }
    }
}
