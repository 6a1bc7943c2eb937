//! Opens one directory in every way, and checks that only a chosen limit drops the events of a store (D12), and that
//! a backup accepts no append (D13).

use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use strandline::tools::{CopyKind, LimitsFrom, accept_faults, manifest_of, open_journal};
use strandline_core::bus::{BusConfig, Retention, TrimLimits};
use strandline_core::directory::{EVENT_JOURNAL, Intent};
use strandline_core::storage::manifest::BusLimits;
use strandline_core::storage::{Condition, OwnedDraft, Query};
use strandline_core::{Config, EventFraming, Journal, Timestamp};

use super::copies::copy;
use super::files::{self, Records, name, shared, text};
use super::work::{DEFAULT_LIMIT, SEGMENT_BYTES};
use super::{Checked, SECTOR_BYTES, first_lost};
use crate::bus::machine::Machine as Bus;
use crate::bus::scenario::Limits as BusSizes;
use crate::disk::{DiskState, SimDisk, Survivors};
use crate::journal::driven::Stopped;

const STEPS: usize = 6;
/// The events of one run, which exceed the default limit.
const EVENTS: usize = 40;

#[derive(Clone, Copy, Debug)]
enum Step {
    DefaultBus,
    Server,
    Store,
    Compact,
    LoseManifests,
    Restore,
}

/// The feature on which an append relies.
#[derive(Clone, Copy)]
enum Append {
    Plain,
    Tagged,
    Conditional,
}

/// A directory that no caller gives a size limit.
struct Directory {
    seed: u64,
    choice: ChaCha8Rng,
    disk: SimDisk,
    /// The acknowledged events that must stay: those of a server, and those with a tag or a condition.
    promised: Records,
    has_tags: bool,
}

pub(super) fn check_limits(seed: u64) -> Checked {
    use Step::{Compact, DefaultBus, LoseManifests, Restore, Server, Store};

    let mut directory = Directory {
        seed,
        choice: ChaCha8Rng::seed_from_u64(seed.rotate_left(32)),
        disk: SimDisk::from_state(DiskState::of_seed(seed, SECTOR_BYTES)),
        promised: Records::new(),
        has_tags: false,
    };
    for index in 0..STEPS {
        let all = [DefaultBus, Server, Store, DefaultBus, Compact, LoseManifests, Restore];
        // The other steps need a directory with events.
        let possible = if index == 0 { &all[..4] } else { &all[..] };
        let step = *possible.choose(&mut directory.choice).expect("there is a step");
        directory.take(step).map_err(|why| format!("{why}; in step {index} without limits, {step:?}"))?;
    }
    Ok(())
}

fn why(Stopped(why): Stopped) -> String {
    why
}

impl Directory {
    fn take(&mut self, step: Step) -> Checked {
        match step {
            Step::DefaultBus => self.publish(LimitsFrom::Given(BusLimits::default()))?,
            Step::Server => self.publish(LimitsFrom::Server(BusLimits::default()))?,
            Step::Store => self.append_to_store()?,
            Step::Compact => self.compact()?,
            Step::LoseManifests => self.lose_manifests()?,
            Step::Restore => self.restore()?,
        }

        let state = self.disk.state().power_loss(Survivors::None);
        if let Some(seq) = first_lost(&self.promised, &files::records(&state, false)?, |_, _| false) {
            return Err(format!("D12: event {seq} is gone, although no caller has chosen a limit"));
        }
        self.disk = SimDisk::from_state(state);
        Ok(())
    }

    fn config(&mut self) -> Config {
        let config = Config::new(self.choice.random(), Timestamp::from_millis(0));
        Config { segment_bytes: SEGMENT_BYTES, preallocate_bytes: 0, index_events: true, ..config }
    }

    fn open_bus(&mut self, disk: &SimDisk, from: LimitsFrom) -> Checked<Bus> {
        let bytes_max = if matches!(from, LimitsFrom::Maintenance) { u64::MAX } else { DEFAULT_LIMIT };
        let retention = Retention { age_ms_max: None, compact_above: bytes_max, bytes_max };
        let sizes = BusSizes {
            sector_bytes: SECTOR_BYTES as u64,
            event_segment: SEGMENT_BYTES,
            record_segment: 700,
            preallocates: false,
            has_side_files: false,
            commit_bytes: 400,
            turns: self.choice.random(),
            salt: self.choice.random(),
            bus: BusConfig { retention, subscriptions_bytes_max: 600, ..BusConfig::default() },
        };
        Bus::open_with(disk.clone(), (sizes, from), 0, 0).map_err(why)
    }

    /// Offers an event to a journal. Returns its number and its payload, unless it is refused.
    fn offer(&mut self, journal: &mut Journal<EventFraming>, append: Append) -> Option<(u64, Vec<u8>)> {
        let payload = self.choice.random::<[u8; 32]>().repeat(5);
        let draft = OwnedDraft::new("t", "s", payload.clone());
        let now = Timestamp::from_millis(0);
        let accepted = match append {
            Append::Plain => journal.append(now, draft.as_draft()).ok()?,
            Append::Tagged => journal.append(now, draft.tag("a").as_draft()).ok()?,
            Append::Conditional => {
                let condition = Condition::unmatched(Query::tagged("b"), journal.next_seq().previous());
                journal.append_if(now, &condition, [draft.as_draft()].into_iter()).ok()?
            }
        };
        self.has_tags |= matches!(append, Append::Tagged);
        Some((accepted.seq.get(), payload))
    }

    /// Chooses the first append of a run. The others are plain.
    fn first_append(&mut self) -> Append {
        *[Append::Plain, Append::Tagged, Append::Conditional].choose(&mut self.choice).expect("there is one")
    }

    fn publish(&mut self, from: LimitsFrom) -> Checked {
        let is_server = matches!(from, LimitsFrom::Server(_));
        let mut bus = self.open_bus(&self.disk.clone(), from)?;
        let mut append = self.first_append();
        for _ in 0..EVENTS {
            let event = self.offer(&mut bus.events.journal, append);
            bus.run().map_err(why)?;
            let is_plain = matches!(append, Append::Plain);
            if event.is_none() && (is_server || is_plain) {
                return Err("D12: an append is refused, although no default limit forbids it".into());
            }
            if is_server || !is_plain {
                self.promised.extend(event);
            }
            append = Append::Plain;
        }
        bus.close().map_err(why)
    }

    fn append_to_store(&mut self) -> Checked {
        let config = self.config();
        let mut journal = open_journal::<EventFraming>(
            &shared(&self.disk),
            &name(EVENT_JOURNAL),
            config,
            Intent::default(),
        )
        .map_err(text)?;
        let append = self.first_append();
        let event = self.offer(&mut journal.core, append);
        if !matches!(append, Append::Plain) {
            self.promised.extend(event);
        }
        journal.close().map_err(text)
    }

    /// Requests a size for a journal with tags. Without tags, the request would be the operator's choice.
    fn compact(&mut self) -> Checked {
        if !self.has_tags {
            return Ok(());
        }
        let stored = manifest_of(&self.disk, &name(EVENT_JOURNAL)).unwrap_or_default().limits;
        let mut bus = self.open_bus(&self.disk.clone(), LimitsFrom::Maintenance)?;
        let plan = bus.plan_trim(TrimLimits { bytes_max: Some(4_000), age_ms_max: None });
        if stored.check_compaction(bus.events.journal.view(), plan.to).is_ok() {
            let wall = bus.wall();
            bus.bus.trim_to(plan.to, wall, bus.events.journal.view());
            bus.run().map_err(why)?;
        }
        bus.close().map_err(why)
    }

    fn lose_manifests(&mut self) -> Checked {
        let state = files::without(&self.disk.state(), |file| file.ends_with(".manifest"));
        // A single segment looks like one of a release without manifests.
        if files::faults(&state)?.is_empty() {
            return Ok(());
        }
        self.disk = SimDisk::from_state(state);
        let config = self.config();
        accept_faults(&shared(&self.disk), &config).map(drop).map_err(text)
    }

    /// Makes a backup, tries to write to it, and continues with a restored directory.
    fn restore(&mut self) -> Checked {
        let [backup, restored] =
            [(); 2].map(|()| SimDisk::from_state(DiskState::of_seed(self.seed, SECTOR_BYTES)));
        copy(CopyKind::Backup, &shared(&self.disk), shared(&backup))?;
        for _ in 0..2 {
            let mut bus = self.open_bus(&backup, LimitsFrom::Server(BusLimits::default()))?;
            if self.offer(&mut bus.events.journal, Append::Plain).is_some() {
                return Err("D13: a backup accepts an append".into());
            }
            bus.close().map_err(why)?;
        }

        copy(CopyKind::Backup, &shared(&self.disk), shared(&backup))
            .map_err(|why| format!("D13: a backup that was read cannot be updated: {why}"))?;
        copy(CopyKind::Restore(None), &shared(&backup), shared(&restored))?;
        self.disk = restored;
        Ok(())
    }
}
