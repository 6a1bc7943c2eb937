//! The accidents of a directory, and the ways out.

use bytes::BytesMut;
use rand::RngExt as _;
use rand::seq::IndexedRandom as _;
use strandline::tools::accept_faults;
use strandline_core::directory::{EVENT_JOURNAL, EVENTS, Fault, FaultKind, INPUT, STATE, SUBSCRIPTIONS};
use strandline_core::storage::{EventDraft, Mark, names};
use strandline_core::{EventFraming, FileKind, Framing as _, RecordFraming, SegmentId, Seq, Timestamp};

use super::files::{self, Records, name, shared};
use super::scenario::{Accident, WayOut};
use super::work::SEGMENT_BYTES;
use super::{Checked, SECTOR_BYTES, World, first_lost};
use crate::disk::{DiskState, SimDisk, Survivors};

impl World<'_> {
    /// Returns a directory after an accident of one of its journals. `None` if it has no suitable file.
    fn damage(&mut self, state: &DiskState, accident: Accident) -> Option<DiskState> {
        let journals =
            if self.scenario.session.is_some() { [INPUT, EVENTS, STATE] } else { [EVENT_JOURNAL; 3] };
        let (chosen, state) = (*journals.choose(&mut self.choice)?, state.power_loss(Survivors::All));
        let is_own = |file| matches!(FileKind::of(file), FileKind::Segment { journal, .. } if journal.as_str() == chosen);
        let segments: Vec<_> = state.files().filter(|(file, _)| is_own(file)).collect();
        let count = self.choice.random_range(1..3).min(segments.len());
        let without = |lost: &[(&str, &[u8])]| {
            files::without(&state, |file| lost.iter().any(|(lost, _)| *lost == file))
        };
        Some(match accident {
            Accident::LoseOldest => without(&segments[..count]),
            Accident::LoseNewest => without(&segments[segments.len() - count..]),
            Accident::EmptyNewest => files::with_file(&state, segments.last()?.0, &[]),
            Accident::ShortenNewest => {
                let (file, bytes) = segments.last().filter(|(_, bytes)| bytes.len() > 200)?;
                files::with_file(&state, file, &bytes[..bytes.len() - self.choice.random_range(60..120)])
            }
            Accident::Corrupt | Accident::Replace => {
                // Version 1 does not notice all changes.
                let (file, bytes) =
                    segments.choose(&mut self.choice).filter(|(_, bytes)| bytes.get(4) == Some(&2))?;
                let (mut bytes, at) = (bytes.to_vec(), self.choice.random_range(0..bytes.len()));
                bytes[at] ^= self.choice.random_range(1..=255);
                files::with_file(&state, file, &bytes)
            }
        })
    }

    pub(super) fn damage_backup(&mut self, accident: Accident) {
        let is_at_rest = self.is_backup_sound
            && self.saved.is_some()
            && self.backup.is_durable()
            && self.backup.file(names::SWITCH).is_none();
        if let Some(damaged) = self.damage(&self.backup.clone(), accident).filter(|_| is_at_rest) {
            (self.backup, self.is_backup_sound) = (damaged, false);
        }
    }

    pub(super) fn suffer(&mut self, accident: Accident, way: WayOut) -> Checked {
        if accident == Accident::Replace {
            self.begin_again()?;
            return self.back_up(None);
        }
        // Only a directory that this release has opened knows its files, and only proven records count.
        let disk = SimDisk::from_state(self.live.clone());
        (0..2).try_for_each(|_| super::work::start(&disk, self.scenario))?;
        let before = self.records(&disk.state())?;
        let Some(damaged) = self.damage(&disk.state(), accident) else { return Ok(()) };
        (self.live, self.backup_fits) = (damaged, false);
        let (faults, found) = (files::faults(&self.live)?, self.records(&self.live));
        if let Some(seq) = found
            .as_ref()
            .ok()
            .filter(|_| faults.is_empty())
            .and_then(|found| first_lost(&before, found, |_, _| false))
        {
            return Err(format!("D1: record {seq} is gone, but the directory is called sound"));
        }
        self.back_up(None)?;
        let is_corrupt = found.is_err()
            || [EVENTS, STATE]
                .iter()
                .any(|journal| files::scan::<RecordFraming>(&self.live, journal, |_| {}).is_err());
        let continues = match way {
            WayOut::Restore => self.restore(false)?,
            WayOut::Accept if !is_corrupt && faults.iter().all(|fault| fault.kind.can_be_accepted()) => {
                self.accept(&before, &faults)?
            }
            WayOut::Ignore if !is_corrupt => self.carry_on(&before)?,
            _ => false,
        };
        if !continues && !self.salvage(&before)? && !self.restore(false)? {
            self.begin_again()?;
        }
        self.backup_fits = false;
        Ok(())
    }

    /// Starts the program despite an accident. Returns whether it runs. The operator accepts the loss only later.
    fn carry_on(&mut self, before: &Records) -> Checked<bool> {
        let disk = SimDisk::from_state(self.live.clone());
        let is_bus = self.live.files().any(|(file, _)| file.starts_with(SUBSCRIPTIONS));
        let started = if is_bus {
            self.new_run(&disk).serve(None, None, 0)
        } else {
            super::work::start(&disk, self.scenario)
        };
        if started.is_err() {
            return Ok(false);
        }
        self.live = disk.state();
        let lost = first_lost(before, &self.records(&self.live)?, |_, _| false);
        if let Some(seq) = lost.filter(|_| files::faults(&self.live).is_ok_and(|faults| faults.is_empty())) {
            return Err(format!("D1: the program continues without record {seq}, and nothing states that"));
        }
        self.back_up(None)?;
        let (disk, config) =
            (SimDisk::from_state(self.live.clone()), self.new_run(&disk).config(SEGMENT_BYTES));
        accept_faults(&shared(&disk), &config)
            .map_err(|why| format!("D6: the loss cannot be accepted: {why}"))?;
        self.live = disk.state();
        Ok(true)
    }

    fn accept(&mut self, before: &Records, faults: &[Fault]) -> Checked<bool> {
        self.free = None;
        let (disk, _) = self.recording(self.live.clone());
        let config = self.new_run(&disk).config(SEGMENT_BYTES);
        let rebuilds = self.scenario.session.filter(|_| faults.iter().any(Fault::outdates_events));
        let accept = |disk: &SimDisk| {
            let accepted = accept_faults(&shared(disk), &config).map_err(files::text);
            let accepted = accepted.and_then(|_| {
                rebuilds.map_or(Ok(disk.state()), |limits| super::work::rebuild(&disk.state(), limits))
            });
            accepted.map_err(|why| format!("D6: the loss cannot be accepted: {why}"))
        };
        let accepted = accept(&disk)?;
        let is_stated = |seq, _: &[u8]| {
            faults.iter().any(|fault| match &fault.kind {
                FaultKind::NewestMissing(lost) => lost.start.get() <= seq,
                kind => kind.lost().is_some_and(|lost| lost.contains(&Seq::new(seq))),
            })
        };
        self.crash(&disk, |world, state, _| {
            let again = accept(&SimDisk::from_state(state.clone()))?;
            let found = world.start(&again).map_err(|why| {
                format!("D6: the directory does not open after its loss was accepted: {why}")
            })?;
            first_lost(before, &found, is_stated)
                .map_or(Ok(()), |seq| Err(format!("D6: record {seq} is lost, although no fault states it")))
        })?;
        self.live = accepted;
        Ok(true)
    }

    /// Lets the program start in an empty directory, and run until it may have passed the old numbers.
    fn begin_again(&mut self) -> Checked {
        let disk = SimDisk::from_state(self.empty());
        let (count, trims) = (self.choice.random_range(1..80), self.choice.random());
        self.new_run(&disk).write(count, false, trims)?;
        self.replace_live(disk.state());
        self.is_same_history = false;
        Ok(())
    }

    /// Writes the files of an older release: `event-journal.bin`, or segments whose marks have the time of a
    /// clock that was set back.
    pub(super) fn inherit(&mut self, is_single_file: bool) -> Checked {
        let mut run = self.new_run(&SimDisk::new(SECTOR_BYTES));
        let (version, files, count) = if is_single_file { (1, 1, 40) } else { (2, 3, 5) };
        for first in (0..files).map(|file| 1 + file * count) {
            let (mut bytes, salt) = (BytesMut::new(), self.choice.random());
            for seq in (first..first + count).map(Seq::new) {
                let (payload, time) = run.next_event();
                let time = Timestamp::from_millis(time.as_millis() - if seq.get() > 7 { 5_000 } else { 0 });
                if !is_single_file {
                    let mut mark = [0; EventFraming::MARK_LEN];
                    EventFraming::encode_mark(
                        &Mark { durable_end: seq, salt, offset: bytes.len() as u64, first: Seq::new(1) },
                        time,
                        &mut mark,
                    );
                    bytes.extend_from_slice(&mark);
                }
                EventFraming::encode(
                    EventFraming::layout(version),
                    seq,
                    time,
                    EventDraft::new("t", "s", &payload),
                    &mut bytes,
                );
            }
            let segment = name(EVENT_JOURNAL).segment_file(SegmentId(Seq::new(first)));
            self.live = files::with_file(
                &self.live,
                if is_single_file { "event-journal.bin" } else { &segment },
                &bytes,
            );
        }
        if self.choice.random() {
            // That release has made the backup too.
            self.back_up(None)?;
            if self.saved.is_some() && self.backup.file(names::SWITCH).is_none() {
                self.backup = files::without(&self.backup, |file| file.ends_with(".manifest"));
            }
        }
        Ok(())
    }
}
