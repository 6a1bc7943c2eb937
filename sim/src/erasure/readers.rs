//! The readers that outlive an erasure: a follower without a lock, and a server's client with a cached state.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use strandline::disk::DiskLayer;
use strandline::maintenance::Target;
use strandline::{Disk, Follower, ReadStep};
use strandline_core::base::Verify;
use strandline_core::directory::EVENT_JOURNAL;
use strandline_core::storage::{Filter, Position};
use strandline_core::store::{After, LookedUp, Place, Read, Request, Stop, look_up};
use strandline_core::{Config, EventFraming, ReadError, ReadUpTo};

use super::commands;
use super::contents::{StoredEvent, events_of};
use crate::disk::{DiskState, SimDisk};
use crate::journal::driven::Driven;
use crate::operator::Checked;
use crate::operator::files::{name, text};

/// A state whose fold collects all events.
pub(super) struct CachedState {
    pub(super) events: Vec<StoredEvent>,
    cursor: Position,
}

impl CachedState {
    pub(super) fn of(state: &DiskState) -> Checked<Self> {
        Server::open(state)?.fold()
    }
}

/// The next writer of a directory. It trusts the side files that it finds.
pub(super) struct Server(Driven<EventFraming>);

impl Server {
    /// Opens a copy of the directory.
    pub(super) fn open(state: &DiskState) -> Checked<Self> {
        let disk = SimDisk::from_state(state.clone());
        let config = Config { verify: Verify::Quick, ..commands::config() };
        commands::open(&disk, config).map(Driven::new).map(Self)
    }

    pub(super) fn fold(&mut self) -> Checked<CachedState> {
        self.read_after(None).map_err(|stop| format!("{stop:?}"))
    }

    /// Returns the events of a state after its client has updated it. A refused client folds again.
    pub(super) fn update(&mut self, cached: &CachedState) -> Checked<Vec<StoredEvent>> {
        match self.read_after(Some(cached.cursor)) {
            Ok(news) => Ok([&cached.events[..], &news.events].concat()),
            Err(Stop::Refused(ReadError::OtherHistory { .. })) => Ok(self.fold()?.events),
            Err(stop) => Err(format!("{stop:?}")),
        }
    }

    fn read_after(&mut self, cursor: Option<Position>) -> Result<CachedState, Stop> {
        let start = self.0.journal.view().first().previous();
        let after = cursor.map_or(After::Number(start), After::Position);
        let read = Read { start: Some(start), ..Read::new(Filter::all().into(), after) };
        let request = Request::reading(vec![read]);
        let LookedUp::Answer(answer) = look_up(&mut self.0, Place::Server, &request, None)? else {
            unreachable!("the request has no append");
        };
        let page = &answer.pages[0];
        let events = page.frames.iter().filter_map(|frame| StoredEvent::decode(frame)).collect();
        Ok(CachedState { events, cursor: page.cursor })
    }
}

/// A state of the directory, and its retained events.
pub(super) struct Moment<'a> {
    pub(super) state: &'a DiskState,
    pub(super) events: &'a [StoredEvent],
}

/// A directory that moves from one moment to the next while a follower has it open.
struct ChangingDisk {
    moments: Vec<SimDisk>,
    current: AtomicUsize,
}

impl DiskLayer for ChangingDisk {
    fn below(&self) -> &dyn Disk {
        &self.moments[self.current.load(Ordering::Relaxed)]
    }
}

/// Lets one follower read at each moment. The seed decides whether it lags, and whether it waits for proofs.
pub(super) fn follow(moments: &[Moment<'_>], seed: u64) -> Checked {
    let lags = seed.is_multiple_of(3);
    let until = if seed.is_multiple_of(2) { ReadUpTo::Durable } else { ReadUpTo::Written };
    let disks = moments.iter().map(|moment| SimDisk::from_state(moment.state.clone()));
    let disk = Arc::new(ChangingDisk { moments: disks.collect(), current: AtomicUsize::new(0) });
    let target = Target::Journal(name(EVENT_JOURNAL));
    let first = moments[0].events[0].seq;
    let mut follower = Follower::on(Arc::clone(&disk) as _, target, first, until).map_err(text)?;

    let mut count = 0;
    for (index, moment) in moments.iter().enumerate() {
        disk.current.store(index, Ordering::Relaxed);
        let is_last = index + 1 == moments.len();
        while let Some(events) = next_events(&mut follower)? {
            if !moment.events[count..].starts_with(&events) {
                return Err(format!("after {count} events, it returns {events:?}"));
            }
            count += events.len();
            if lags && !is_last {
                break;
            }
        }
        if is_last && count < moment.events.len() {
            return Err(format!("it stalls before event {}", follower.next_seq()));
        }
    }
    Ok(())
}

fn next_events(follower: &mut Follower<EventFraming>) -> Checked<Option<Vec<StoredEvent>>> {
    match follower.next_batch(Some(Duration::ZERO)).map_err(text)? {
        ReadStep::Records(batch) => Ok(Some(events_of(batch).collect())),
        ReadStep::TimedOut => Ok(None),
        step => Err(format!("it reports {step:?}")),
    }
}
