//! Lets the writers of one commit join the next.
//!
//! Writers that append in a loop would otherwise split into two halves that take turns, because the next commit starts
//! while the writers of the last one are still waking up. Each append would then wait for two syncs.
//!
//! A thread or task is *eager* if it came back to the journal within half the time of a commit. The next commit waits
//! until as many writers have arrived as the last one had eager ones, but no longer than that commit took. Any writer
//! counts as an arrival, so a single writer never waits.
//!
//! Writers that do real work between their appends, such as a load, are faster if that work overlaps with a commit. So
//! commits wait only while most eager writers are *prompt*, which means back within an eighth of a commit. A majority
//! decides, because one late writer may only have waited for a core.

use std::cell::Cell;
use std::task::Waker;
use std::time::Duration;

use strandline_core::Framing;

use crate::journal::commit::SharedOutcome;
use crate::journal::shared::JournalState;
use crate::sync::Instant;

/// A shorter commit costs less than putting a thread to sleep.
const COMMIT_MIN: Duration = Duration::from_micros(40);
/// No commit waits longer, even after a disk has stalled.
const WAIT_MAX: Duration = Duration::from_millis(10);
/// After repeated waits in vain, this many commits start at once.
const SKIPS_MAX: u32 = 64;
/// After a change of the workload, about this many eager writers outvote the earlier ones.
const VOTES_MAX: i32 = 64;

crate::sync::thread_local! {
    /// The writer whose wait has ended last on this thread, and when.
    static LAST_RETURN: Cell<Option<(Writer, Instant)>> = Cell::default();
}

/// A thread or a task that waits for the commits of one journal.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Writer {
    journal: u64,
    /// The address in the waker of a task, or 0 for a thread.
    task: usize,
}

impl Writer {
    pub(crate) const fn thread(journal: u64) -> Self {
        Self { journal, task: 0 }
    }

    pub(crate) fn task(journal: u64, waker: &Waker) -> Self {
        Self { journal, task: waker.data().addr() }
    }

    /// Notes that its wait has ended.
    pub(crate) fn note_return(self) {
        let now = Instant::now();
        LAST_RETURN.with(|last| last.set(Some((self, now))));
    }

    /// Returns the time since its last wait, unless another writer has used this thread since.
    fn time_away(self) -> Option<Duration> {
        let (last, returned) = LAST_RETURN.with(Cell::take)?;
        (last == self).then(|| returned.elapsed())
    }
}

/// Decides how long the next commit waits.
#[derive(Default)]
pub(crate) struct Gathering {
    /// The time that the last commit took, up to [`WAIT_MAX`].
    took: Duration,
    /// The number of writers that the next commit still waits for.
    away: usize,
    due: Option<Instant>,
    /// Whether the next commit could have started already.
    has_waited: bool,
    /// Whether a writer sleeps until `due`. The others sleep without a timer, which would wake them during the commit.
    pub(crate) has_timer: bool,
    /// The number of commits that the last wait in vain has let start at once.
    penalty: u32,
    skips: u32,
    /// The recent eager writers that were prompt, less those that were not.
    promptness: i32,
    #[cfg(test)]
    pub(crate) waits: u64,
}

impl Gathering {
    /// Whether commits take long enough to wait for writers.
    pub(crate) fn is_active(&self) -> bool {
        self.took >= COMMIT_MIN
    }

    /// Notes that a writer begins to wait for a commit.
    pub(crate) fn arrive(&mut self, writer: Writer, commit: &SharedOutcome) {
        self.away = self.away.saturating_sub(1);
        if let Some(time) = writer.time_away().filter(|time| *time < self.took / 2) {
            commit.add_eager();
            self.vote(time);
        }
    }

    fn vote(&mut self, time_away: Duration) {
        let vote = if time_away < self.took / 8 { 1 } else { -1 };
        self.promptness = (self.promptness + vote).clamp(-VOTES_MAX, VOTES_MAX);
    }

    /// Returns how much longer the next commit waits.
    fn time_left(&mut self, now: Instant) -> Option<Duration> {
        let left = self.due?.saturating_duration_since(now);
        if self.away == 0 || left.is_zero() {
            return None;
        }
        self.has_waited = true;
        Some(left)
    }

    pub(crate) fn commit_begins(&mut self) {
        if self.has_waited && self.away > 0 {
            self.penalty = (2 * self.penalty + 1).min(SKIPS_MAX);
            self.skips = self.penalty;
        } else if self.has_waited {
            self.penalty /= 2;
        }
        #[cfg(test)]
        {
            self.waits += u64::from(self.has_waited);
        }
        self.away = 0;
        self.has_waited = false;
        self.has_timer = false;
    }

    pub(crate) fn commit_ended(&mut self, began: Instant, now: Instant, eager: usize) {
        self.took = now.saturating_duration_since(began).min(WAIT_MAX);
        self.due = now.checked_add(self.took);
        let waits = self.skips == 0 && self.promptness >= 0 && self.is_active();
        self.away = if waits { eager } else { 0 };
        self.skips = self.skips.saturating_sub(1);
    }
}

impl<F: Framing> JournalState<F> {
    /// Returns how much longer the next commit waits for writers. `None` if it should start now.
    pub(crate) fn time_to_gather(&mut self) -> Option<Duration> {
        if self.gathering.away == 0 || !self.can_gather() {
            return None;
        }
        self.gathering.time_left(Instant::now())
    }
}

#[cfg(all(test, not(strandline_shuttle)))]
mod tests {
    use std::pin::pin;
    use std::task::{Context, Poll};

    use super::*;
    use crate::disk::test_disk::TestDisk;
    use crate::{Config, Directory, RecordJournal};

    const MS: Duration = Duration::from_millis(1);

    /// Runs a commit of this length, and returns its end.
    fn commit(gathering: &mut Gathering, took: Duration, eager: usize) -> Instant {
        let began = Instant::now();
        gathering.commit_begins();
        gathering.commit_ended(began, began + took, eager);
        began + took
    }

    fn arrive(gathering: &mut Gathering) {
        gathering.arrive(Writer::thread(0), &SharedOutcome::new());
    }

    #[test]
    fn a_commit_waits_until_the_eager_writers_are_back() {
        let mut gathering = Gathering::default();
        let end = commit(&mut gathering, 4 * MS, 2);
        arrive(&mut gathering);
        assert_eq!(gathering.time_left(end + MS), Some(3 * MS));
        assert_eq!(gathering.time_left(end + 4 * MS), None);
        arrive(&mut gathering);
        assert_eq!(gathering.time_left(end + MS), None);
    }

    #[test]
    fn a_fast_commit_causes_no_wait_and_a_stalled_one_only_a_short_wait() {
        let mut gathering = Gathering::default();
        let end = commit(&mut gathering, COMMIT_MIN / 2, 9);
        assert_eq!(gathering.time_left(end), None);
        let end = commit(&mut gathering, 5_000 * MS, 9);
        assert_eq!(gathering.time_left(end), Some(WAIT_MAX));
    }

    #[test]
    fn writers_that_never_come_back_delay_few_commits() {
        let mut gathering = Gathering::default();
        for _ in 0..1_000 {
            let end = commit(&mut gathering, MS, 1);
            gathering.time_left(end);
        }
        assert!((10..25).contains(&gathering.waits), "{}", gathering.waits);
    }

    #[test]
    fn a_commit_waits_only_while_most_eager_writers_are_prompt() {
        let mut gathering = Gathering::default();
        commit(&mut gathering, 8 * MS, 0);
        let mut waits_after = |times_away: &[Duration]| {
            for time in times_away {
                gathering.vote(*time);
            }
            commit(&mut gathering, 8 * MS, 3);
            gathering.away > 0
        };
        assert!(waits_after(&[MS / 2, 3 * MS, MS / 2]));
        assert!(!waits_after(&[MS; 1_000]));
        assert!(waits_after(&[MS / 2; 64]));
    }

    #[test]
    fn only_the_writer_that_has_just_returned_is_known_to_its_thread() {
        let [first, second] = [1, 2].map(Writer::thread);
        first.note_return();
        assert!(first.time_away().is_some());
        assert!(first.time_away().is_none(), "one return makes one arrival eager");
        first.note_return();
        assert!(second.time_away().is_none());
    }

    #[test]
    fn a_single_thread_never_waits() {
        let directory = Directory::on(TestDisk::new());
        // Only a writer commits, so that no pause of this thread lets the housekeeping ask for the time.
        let config = Config { preallocate_bytes: 0, idle_mark_ms: u64::MAX, ..Config::default() };
        let (journal, _) = RecordJournal::open_with(&directory, "a", config).unwrap();
        for number in 0..200 {
            journal.append(b"record").unwrap();
            std::thread::sleep(Duration::from_micros(number % 7 * 20));
        }
        assert_eq!(journal.shared().lock().gathering.waits, 0);
    }

    #[test]
    fn a_task_is_counted_once_however_often_it_is_polled() {
        let disk = TestDisk::new();
        let (journal, _) =
            RecordJournal::open_with(&Directory::on(disk.clone()), "a", Config::default()).unwrap();
        disk.hold_syncs();
        let mut ticket = pin!(journal.append_nowait(b"record").unwrap());
        disk.wait_for_held_sync();
        journal.shared().lock().gathering.away = 5;
        for _ in 0..3 {
            assert_eq!(ticket.as_mut().poll(&mut Context::from_waker(Waker::noop())), Poll::Pending);
        }
        let away = journal.shared().lock().gathering.away;
        disk.release_syncs();
        assert_eq!(away, 4);
    }
}
