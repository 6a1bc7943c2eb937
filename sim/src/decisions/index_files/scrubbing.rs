//! Corrupts bytes under a running journal, and checks F10.

use std::cell::RefCell;

use rand::RngExt as _;
use rand_chacha::ChaCha8Rng;
use strandline::tools::{RunningJournal, Unshared, resume_scrubber, scrub};
use strandline::{Disk as _, Performer};
use strandline_core::storage::names::FileName;
use strandline_core::storage::scrub::Scrubber;
use strandline_core::{Config, EventFraming, Journal, ReadError, SegmentFile, SegmentId, Seq};

use super::corruption::{Corrupter, replace};
use super::writer::Writer;
use crate::decisions::pick;
use crate::disk::{Detail, SimDisk};

/// Only the rest after a whole pass is longer.
const PAUSE_MAX_MS: u64 = 60_000;
/// The number of bytes that a run corrupts. At every step, it also corrupts a run of this many adjacent bytes.
const PLACES: u64 = 12;
const ADJACENT: u64 = 200;

/// A journal that keeps the segments which the scrubber reports.
struct Watched<'a> {
    journal: Unshared<'a>,
    reported: RefCell<Vec<SegmentId>>,
}

impl RunningJournal for Watched<'_> {
    fn performer(&self) -> &Performer {
        self.journal.performer()
    }

    fn with_core(&self, change: &mut dyn FnMut(&mut Journal<EventFraming>)) {
        self.journal.with_core(change);
    }

    fn note_read_error(&self, error: &ReadError) {
        let ReadError::Corrupt { segment, expected, .. } = *error else { panic!("F10: {error}") };
        self.with_core(&mut |core| {
            let retained = core.view().first()..core.view().durable_end();
            assert!(retained.contains(&expected), "F10: event {expected} is reported, but not retained");
        });
        self.reported.borrow_mut().push(segment);
    }
}

pub(super) fn check(disk: &SimDisk, config: &Config, random: &mut ChaCha8Rng, detail: Detail) {
    let mut writer = Writer::open(disk, config, random.random(), Corrupter::new(false));
    writer.adopt_side_files();
    writer.append(3, random.random());
    check_pass_beside_writer(&mut writer, random);

    let view = writer.view();
    let retained = view.segments().filter(|segment| segment.end() > view.first().max(segment.first()));
    let files: Vec<_> =
        retained.map(|segment| SegmentFile { id: segment.id(), len: segment.durable_bytes() }).collect();
    for round in 0..PLACES {
        let Some(file) = files.get(random.random_range(0..files.len().max(1))) else { return };
        let any = random.random_range(0..file.len);
        let start = pick(random, &[0, any, any, any, file.len - 1]);
        let count = if round == 0 && detail == Detail::EveryStep { ADJACENT } else { 1 };
        for offset in start..file.len.min(start + count) {
            let name = writer.opened.performer.journal().segment_file(file.id);
            let bit = random.random_range(0..8);
            assert!(disk.flip_bit(&name, offset, bit));
            let reported = pass_with_restart(&mut writer, disk, random);
            assert!(!reported.is_empty(), "F10: a pass has missed the corrupt byte {offset} of {name}");
            assert!(reported.iter().all(|segment| *segment == file.id), "F10: a sound segment is reported");
            assert!(disk.flip_bit(&name, offset, bit));
        }
    }
}

/// Appends and trims between the steps of a pass, which must still end and report nothing.
fn check_pass_beside_writer(writer: &mut Writer, random: &mut ChaCha8Rng) {
    let mut scrubber = resume_scrubber(&writer.opened.performer, 0);
    let segments = writer.view().segments().len();
    for _ in 0..=segments {
        let (has_ended, reported) = step(writer, &mut scrubber);
        assert!(reported.is_empty(), "F10: the sound segments {reported:?} are reported");
        if has_ended {
            return;
        }
        if random.random_ratio(1, 8) {
            let first = writer.view().first().get() + random.random_range(0..20);
            writer.opened.core.trim_to(Seq::new(first));
            writer.append(4, random.random());
        }
    }
    panic!("F10: a pass does not end");
}

/// Runs the scrubber until it rests. It restarts once, and may then find a bad place.
fn pass_with_restart(writer: &mut Writer, disk: &SimDisk, random: &mut ChaCha8Rng) -> Vec<SegmentId> {
    let place = FileName::ScrubPlace(writer.opened.performer.journal().clone()).to_string();
    let earlier = disk.state().file(&place).map(<[u8]>::to_vec).unwrap_or_default();
    let mut scrubber = resume_scrubber(&writer.opened.performer, 0);
    let segments = writer.view().segments().len();
    let restart = random.random_range(0..2 * segments);
    let mut all = Vec::new();
    for number in 0..4 * (segments + 1) {
        if number == restart {
            match random.random_range(0..6) {
                0 => _ = disk.remove(&place),
                1 => _ = disk.flip_bit(&place, random.random_range(0..20), 0),
                2 => _ = replace(disk, &place, &earlier),
                _ => {}
            }
            scrubber = resume_scrubber(&writer.opened.performer, 0);
        }
        let (has_ended, reported) = step(writer, &mut scrubber);
        all.extend(reported);
        if has_ended {
            return all;
        }
    }
    panic!("F10: a pass does not end");
}

/// Returns whether a whole pass has ended, and the reported segments.
fn step(writer: &mut Writer, scrubber: &mut Scrubber<EventFraming>) -> (bool, Vec<SegmentId>) {
    let watched = Watched { journal: writer.unshared(), reported: RefCell::default() };
    let pause = scrub(&watched, scrubber).expect("the journal runs");
    (pause > PAUSE_MAX_MS, watched.reported.take())
}
