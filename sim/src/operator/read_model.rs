//! A read model that follows the events from its saved position after each step of the operator.

use strandline::tools::{Opened, accept_lost_events, manifest_of, open_journal};
use strandline_core::base::Monotonic;
use strandline_core::directory::{Accepts, EVENT_JOURNAL, Intent};
use strandline_core::storage::{Filter, History, LOST_TYPE, Position};
use strandline_core::store::feed::{FeedStep, Feeds, PartStep};
use strandline_core::{Config, EventFraming, Framing as _, ReadError, Seq, Timestamp};

use super::Checked;
use super::files::{self, PAIR, Records, name, shared, text};
use crate::disk::{DiskState, SimDisk};

/// The events that were followed since the last error.
pub(super) struct ReadModel {
    events: Records,
    /// The model began after this event, because earlier ones were gone.
    start: Seq,
    position: Position,
    runs: u64,
}

impl ReadModel {
    pub(super) const fn new() -> Self {
        Self { events: Records::new(), start: Seq::ZERO, position: Position::START, runs: 0 }
    }

    /// Continues on a copy of the directory, so that the operator's script is not affected.
    pub(super) fn resume(&mut self, state: &DiskState) -> Checked {
        let (disk, journal) = (SimDisk::from_state(state.clone()), name(EVENT_JOURNAL));
        self.runs += 1;
        // Only events and histories that no later crash of the original can change may be followed.
        let stored =
            manifest_of(&SimDisk::from_state(state.power_loss(crate::disk::Survivors::None)), &journal)
                .unwrap_or_default();
        let config = Config {
            preallocate_bytes: 0,
            index_events: true,
            ..Config::new(self.runs, Timestamp::from_millis(0))
        };
        let is_accepted = self.runs.is_multiple_of(2);
        if is_accepted {
            accept_lost_events(&shared(&disk), &journal, &config).map_err(text)?;
        }
        let mut opened =
            open_journal(&shared(&disk), &journal, config, Intent::new(Accepts::LostEvents)).map_err(text)?;
        let history = manifest_of(&disk, &journal).unwrap_or_default().history;
        let (mut all, mut lost, before) = (Records::new(), Vec::new(), self.position.seq());
        files::scan::<EventFraming>(&disk.state(), EVENT_JOURNAL, |event| match event.event_type {
            LOST_TYPE => lost.push(event.seq),
            _ => _ = all.insert(event.seq.get(), event.payload.into()),
        })?;
        let (first, kept) = (opened.core.view().first(), (self.events.clone(), self.position));
        let skips = before.next() < first || !is_accepted && lost.iter().any(|lost| *lost > before);
        match self.follow(&mut opened, &history) {
            Ok(()) if skips => {
                return Err(format!("D9: the read model has skipped missing events after {before}"));
            }
            Ok(()) => self.compare(&all, first, &lost)?,
            Err(error @ (ReadError::Trimmed { .. } | ReadError::Lost { .. })) if !skips => {
                return Err(format!("D9: no event after {before} is missing, but {error}"));
            }
            Err(_) => {
                self.start = lost.last().copied().unwrap_or(first.previous());
                (self.events, self.position) = (Records::new(), history.position(self.start, Seq::LAST));
                return Ok(());
            }
        }
        if stored.history.current() != history.current() || stored.end <= self.position.seq() {
            // The model crashes before it saves its progress.
            (self.events, self.position) = kept;
        }
        Ok(())
    }

    /// The model also has the events that were trimmed or lost after it had seen them.
    fn compare(&self, all: &Records, first: Seq, lost: &[Seq]) -> Checked {
        let own = self.events.range(first.get()..).filter(|(seq, _)| !lost.contains(&Seq::new(**seq)));
        let is_equal = own.eq(all.range(self.start.next().get()..));
        is_equal
            .then_some(())
            .ok_or_else(|| format!("D9: the read model at {} differs from a full scan", self.position))
    }

    fn follow(&mut self, opened: &mut Opened<EventFraming>, history: &History) -> Result<(), ReadError> {
        let (view, mut feeds) = (opened.core.view_to_search(), Feeds::<()>::default());
        let id = feeds.add((Filter::all().into(), self.position), view, history)?;
        while let FeedStep::Read(mut part) = feeds.poll(id, view, None) {
            loop {
                match part.poll(200) {
                    PartStep::Plan => part.plan(view)?,
                    PartStep::Read(request) => {
                        let mut bytes = vec![0; request.len];
                        let read = opened.performer.read(request, &mut bytes);
                        part.handle_read(read.map(|len| bytes[..len].to_vec().into()));
                    }
                    PartStep::Index(_) => unreachable!("the index is in memory"),
                    PartStep::Done => break,
                }
            }
            for event in feeds.finish(id, part, view).iter().filter_map(|frame| EventFraming::decode(frame)) {
                assert!(
                    self.events.insert(event.seq.get(), event.payload.into()).is_none(),
                    "D9: an event came twice"
                );
            }
            let is_half = self.events.values().next_back().is_some_and(|last| last.starts_with(PAIR[0]));
            assert!(!is_half, "D9: the read model has half an atomic batch");
            self.position = feeds.report(id, (view, history), Monotonic::default());
        }
        Ok(())
    }
}
