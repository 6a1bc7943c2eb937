//! Builds the directory and the backup that an erasure finds.

use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use strandline::tools::{
    Identities, LimitsFrom, Opened, Unshared, adopt_side_files, store_index, store_summary,
};
use strandline_core::base::Verify;
use strandline_core::bus::{BusConfig, SubscribeRequest};
use strandline_core::directory::EVENT_JOURNAL;
use strandline_core::storage::names::FileName;
use strandline_core::storage::{Filter, OwnedDraft};
use strandline_core::store::erase::Choice;
use strandline_core::{Config, EventFraming, Seq, Timestamp};

use super::SECTOR_BYTES;
use super::commands::{self, IDENTIFIED};
use super::scenario::{EARLIER_SUBJECT, PASSWORD, SUBJECT, Scenario};
use crate::bus::machine::Machine as Bus;
use crate::bus::scenario::Limits;
use crate::decisions::pick;
use crate::disk::{DiskState, SimDisk, Survivors};
use crate::journal::driven::{Stopped, stopped};
use crate::operator::Checked;
use crate::operator::files::{self, text};

const SEGMENT_BYTES: u64 = 450;

/// Both are durable.
pub(super) struct Directories {
    pub(super) live: DiskState,
    pub(super) backup: DiskState,
}

struct Builder<'a> {
    scenario: &'a Scenario,
    random: ChaCha8Rng,
    live: SimDisk,
    backup: SimDisk,
    /// The highest format version that the next events may need.
    version: u8,
    /// The wall clock, in milliseconds.
    clock: i64,
}

pub(super) fn build(scenario: &Scenario) -> Checked<Directories> {
    let empty = || SimDisk::from_state(DiskState::of_seed(scenario.seed, SECTOR_BYTES));
    let random = ChaCha8Rng::seed_from_u64(!scenario.seed);
    let mut builder = Builder { scenario, random, live: empty(), backup: empty(), version: 2, clock: 0 };
    builder.work()?;

    let mut live = builder.live.state();
    let mut backup = builder.backup.state();
    if scenario.deletes_old {
        live = files::without(&live, |name| name.ends_with(".old"));
    }
    if scenario.has_abandoned_files {
        live = with_abandoned_file(&live)?;
        backup = with_abandoned_file(&backup)?;
    }
    Ok(Directories { live: live.power_loss(Survivors::All), backup: backup.power_loss(Survivors::All) })
}

impl Builder<'_> {
    fn work(&mut self) -> Checked {
        let scenario = self.scenario;
        let payload = self.payload();
        self.write(EARLIER_SUBJECT, payload)?;
        self.version = scenario.version.min(3);
        let payload = self.payload();
        let end = self.write(SUBJECT, payload)?;
        self.back_up()?;

        if scenario.has_earlier_erasure {
            let query = Filter::all().source(EARLIER_SUBJECT).into();
            let choice = Choice::new(query, []).map_err(text)?;
            commands::erase(&self.live, &choice).map_err(text)?;
        }
        if scenario.has_torn_copy {
            // The next writer moves the tail to a file of its own.
            self.tear_tail()?;
        }
        self.version = scenario.version;
        self.write(SUBJECT, PASSWORD.into())?;
        if scenario.trims {
            self.trim_before(end)?;
        }
        if scenario.is_bus {
            self.serve().map_err(|Stopped(why)| why)?;
        }
        if self.random.random_ratio(2, 3) {
            self.back_up()?;
        }
        if scenario.has_torn_tail {
            self.tear_tail()?;
        }
        Ok(())
    }

    fn back_up(&self) -> Checked {
        commands::back_up(&self.live.state(), &self.backup, Verify::All).map(drop)
    }

    fn open(&mut self) -> Checked<Opened<EventFraming>> {
        let config = Config {
            segment_bytes: SEGMENT_BYTES,
            preallocate_bytes: pick(&mut self.random, &[0, SEGMENT_BYTES]),
            keeps_old: self.scenario.keeps_old,
            index_events: true,
            ..Config::new(self.random.random(), Timestamp::from_millis(self.clock))
        };
        commands::open(&self.live, config)
    }

    fn payload(&mut self) -> Vec<u8> {
        let bytes: [u8; 24] = self.random.random();
        if self.scenario.keeps_lengths {
            return [IDENTIFIED, &bytes].concat()[..PASSWORD.len()].into();
        }
        match self.random.random_range(0..6) {
            0 => Vec::new(),
            1 => bytes[..1].into(),
            2 => [IDENTIFIED, &bytes[..8]].concat(),
            3 => [IDENTIFIED, &bytes].concat(),
            _ => bytes.into(),
        }
    }

    fn draft(&mut self, subject: &str, payload: Vec<u8>) -> OwnedDraft {
        let event_type = pick(&mut self.random, &["joined", "paid"]);
        let domain = self.random.random_range(1..=2);
        let draft = OwnedDraft::new(event_type, subject, payload).domain(domain);
        if self.version == 4 { draft.tag(subject).tag("shop") } else { draft }
    }

    fn append(&mut self, journal: &mut Opened<EventFraming>, batch: &[OwnedDraft]) -> Checked {
        self.clock += 1;
        let time = Timestamp::from_millis(self.clock);
        journal.core.append_atomic(time, batch.iter().map(OwnedDraft::as_draft)).map_err(text)?;
        journal.drain().map_err(text)
    }

    /// Runs a writer that appends this event, and then random ones. Returns the end of the journal.
    fn write(&mut self, subject: &str, payload: Vec<u8>) -> Checked<Seq> {
        let mut journal = self.open()?;
        let first = self.draft(subject, payload);
        self.append(&mut journal, &[first])?;
        for _ in 0..self.random.random_range(0..5) {
            let len = if self.version == 2 { 1 } else { self.random.random_range(1..=3) };
            let mut batch = Vec::new();
            for _ in 0..len {
                let subject = pick(&mut self.random, &[SUBJECT, EARLIER_SUBJECT, "cy", "di"]);
                let payload = self.payload();
                batch.push(self.draft(subject, payload));
            }
            self.append(&mut journal, &batch)?;
        }

        if self.scenario.has_side_files {
            adopt_side_files(&mut journal, 0);
            let running = Unshared::new(&journal.performer, &mut journal.core);
            while store_index(&running, 0) {}
            while store_summary(&running, 2) {}
            let identities = Identities::new(&running, commands::identify, 0);
            while identities.prepare(&running).map_err(text)? {}
        }
        // Some writers are killed instead, so that no mark proves their last events.
        if self.random.random_ratio(2, 3) {
            journal.close().map_err(text)?;
        }
        Ok(journal.core.next_seq())
    }

    fn trim_before(&mut self, end: Seq) -> Checked {
        let mut journal = self.open()?;
        let first = self.random.random_range(2..=end.get());
        journal.core.trim_to(Seq::new(first));
        journal.close().map_err(text)
    }

    /// Leaves an incomplete frame that has the password.
    fn tear_tail(&mut self) -> Checked {
        let mut journal = self.open()?;
        let draft = self.draft(SUBJECT, [PASSWORD, b" and the rest"].concat());
        self.append(&mut journal, &[draft])?;
        drop(journal);

        let state = self.live.state();
        let (name, bytes) = newest_segment(&state)?;
        let start = bytes.windows(PASSWORD.len()).rposition(|window| window == PASSWORD);
        let end = start.ok_or("the newest segment lacks the last event")? + PASSWORD.len();
        self.live = SimDisk::from_state(files::with_file(&state, name, &bytes[..end]));
        Ok(())
    }

    /// Runs a bus whose durable subscriber acknowledges one event.
    fn serve(&mut self) -> Result<(), Stopped> {
        let mut bus = open_bus(&self.live, self.scenario)?;
        let wall = bus.wall();
        let request = SubscribeRequest::durable("mailer").after(0);
        let connection = bus.bus.subscribe(wall, request, bus.events.journal.view()).map_err(stopped)?;
        bus.run()?;
        bus.next(connection)?;
        bus.acknowledge(connection, bus.first())?;
        bus.close()
    }
}

pub(super) fn open_bus(disk: &SimDisk, scenario: &Scenario) -> Result<Bus, Stopped> {
    let limits = Limits {
        sector_bytes: SECTOR_BYTES as u64,
        event_segment: SEGMENT_BYTES,
        record_segment: 700,
        preallocates: false,
        has_side_files: scenario.has_side_files,
        commit_bytes: 400,
        turns: scenario.seed,
        salt: scenario.seed,
        bus: BusConfig::default(),
    };
    Bus::open_with(disk.clone(), (limits, LimitsFrom::Maintenance), 0, 0)
}

fn newest_segment(state: &DiskState) -> Checked<(&str, &[u8])> {
    let segments =
        state.files().filter(|(name, _)| name.starts_with(EVENT_JOURNAL) && name.ends_with(".seg"));
    segments.last().ok_or_else(|| "the journal has no segment".into())
}

/// Adds the file of a copy that was interrupted before its switch.
fn with_abandoned_file(state: &DiskState) -> Checked<DiskState> {
    let (name, bytes) = newest_segment(state)?;
    let staged = FileName::Staged(name).to_string();
    Ok(files::with_file(state, &staged, &[bytes, PASSWORD].concat()))
}
