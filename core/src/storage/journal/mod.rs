//! The running journal.

mod accept;
mod close;
mod commit;
mod indexing;
mod invariants;
mod output;
mod queue;
mod rollback;
mod rotate;
mod segments;
mod side_files;
mod states;
mod unwritten;

use alloc::collections::VecDeque;

pub use accept::Admits;
use commit::Phase;
pub use output::{Accepted, AppendError, BackupPlan, Output, Poison};
use queue::Queue;
use segments::Preallocation;
pub(crate) use segments::{Active, NewSegment, closing_mark, in_proportion, push_mark};

use crate::base::config::Salts;
use crate::base::{CommitId, EffectId, IoFailure, Monotonic, SyncPolicy};
use crate::storage::Layout;
use crate::storage::index::{IndexHome, Tail};
use crate::{Completion, Config, Effect, Framing, SegmentId, Seq, Timestamp, View};

/// A journal that is open for writing.
///
/// Its methods have four forms:
///
/// - Getters, such as [`view`](Self::view) and [`poison`](Self::poison).
/// - Verbs for requests of the application: [`append`](Self::append), [`trim_to`](Self::trim_to),
///   [`request_sync`](Self::request_sync), [`close`](Self::close), [`tick`](Self::tick).
/// - [`handle_completion`](Self::handle_completion), which takes the results of effects.
/// - [`poll_output`](Self::poll_output), which returns effects to perform and changes to report.
///
/// A commit starts when output is polled, not when a record is appended. Records that are appended between
/// two polls share a commit, up to its maximum size. If the caller polls late, records are delayed, but
/// nothing is lost.
///
/// [`Recovery`](crate::Recovery) opens a journal. Its documentation has an example.
pub struct Journal<F: Framing> {
    config: Config,
    view: View<F>,
    index_home: IndexHome,
    /// How new records are encoded. The first atomic batch and the first tag change it.
    layout: Layout,
    active: Active,
    queue: Queue,
    phase: Phase,
    /// The outstanding effect of the phase.
    awaited: Option<EffectId>,
    /// The outstanding removal of a segment.
    removal: Option<(EffectId, SegmentId)>,
    timers: Timers,
    outputs: VecDeque<Output>,
    next_effect: u64,
    /// The sequence number of the next record.
    next: Seq,
    /// The newest written commit.
    written_commit: CommitId,
    /// A moving average of the size of about eight commits, in bytes.
    usual_commit: u64,
    /// The number of commits that must still start before zeros pay off.
    commits_until_zeros: u8,
    /// The newest commit that a requested sync must cover. The sync starts once this commit is written.
    sync_after: Option<CommitId>,
    /// Whether the last segment contains only trimmed records, but cannot be removed yet: there was no space
    /// or no file descriptor for the next segment, which must exist first. The journal tries again after the
    /// next commit or removal.
    rotation_refused: bool,
    /// The number of rollbacks since the journal was opened.
    rollbacks: u64,
    /// The written end at the last rollback.
    rolled_back_to: Option<Seq>,
    /// The value of `rollbacks` at the last pause for receipts.
    paused_after: Option<u64>,
    closing: bool,
    /// The number of nodes of a cluster that use the journal. While there is one, only its log may append.
    nodes: usize,
    admits: Admits,
    poison: Option<Poison>,
    /// A time that no written event exceeds. `None` before the first event. Marks state this time, so that
    /// readers can find events by time.
    latest: Option<Timestamp>,
    salts: Salts,
}

impl<F: Framing> Journal<F> {
    /// Creates a journal over recovered files, which are durable.
    pub(crate) fn new(
        config: Config,
        mut view: View<F>,
        active: Active,
        salts: Salts,
        latest: Option<Timestamp>,
    ) -> Self {
        view.tail = Tail::new(config.tail_bytes_max);
        view.set_durable_end(view.written_end());

        let wanted = F::layout(config.version);
        let is_empty = view.last().is_none_or(crate::storage::SegmentView::is_empty);
        let keeps_layout = is_empty || active.layout.serves(wanted.version);
        let layout = if keeps_layout { active.layout } else { wanted };
        Self {
            layout,
            index_home: IndexHome::of_journal(config.verify),
            commits_until_zeros: segments::commits_until_zeros(&config, &active),
            active,
            queue: Queue::default(),
            phase: Phase::Idle,
            awaited: None,
            removal: None,
            timers: Timers::default(),
            outputs: VecDeque::new(),
            next_effect: 0,
            next: view.written_end(),
            written_commit: CommitId::default(),
            usual_commit: 0,
            sync_after: None,
            rotation_refused: false,
            rollbacks: 0,
            rolled_back_to: None,
            paused_after: None,
            closing: false,
            nodes: 0,
            admits: Admits::Everything,
            poison: None,
            latest,
            salts,
            config,
            view,
        }
    }

    /// Handles the result of an effect. A poisoned journal ignores every result.
    ///
    /// # Panics
    /// Panics if the effect is not outstanding.
    pub fn handle_completion(&mut self, completion: Completion) {
        let Completion { id, result } = completion;
        if self.poison.is_some() {
            return;
        }
        if self.removal.is_some_and(|(outstanding, _)| outstanding == id) {
            return self.handle_removal(result);
        }
        if matches!(self.active.preallocation, Preallocation::Running { id: running, .. } if running == id) {
            return self.handle_preallocation(result);
        }
        assert_eq!(self.awaited.take(), Some(id), "a completion must answer an outstanding effect");
        self.handle_phase(result);
        self.assert_invariants();
    }

    /// Returns the next output. `None` if the journal can continue only after a call of another method.
    pub fn poll_output(&mut self) -> Option<Output> {
        if self.outputs.is_empty() {
            self.advance();
        }
        self.assert_invariants();
        self.outputs.pop_front()
    }

    /// Passes the current time to the journal. Call it before each round of polling, and when the
    /// [`next_deadline`](Self::next_deadline) has passed. A time before the previous one is ignored.
    pub fn tick(&mut self, now: Monotonic) {
        self.timers.tick(now);
    }

    /// Returns when the next [`tick`](Self::tick) is needed: for an idle mark, an interval sync or the retry
    /// of a removal.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Monotonic> {
        if self.poison.is_some() || matches!(self.phase, Phase::Closed) {
            return None;
        }
        let mark = if self.wants_idle_mark() { self.timers.mark_due(self.config.idle_mark_ms) } else { None };
        let sync = match self.config.sync {
            SyncPolicy::Interval { ms } if self.has_unsynced_records() => Some(self.timers.sync_due(ms)),
            _ => None,
        };
        [mark, sync, self.timers.removal_retry].into_iter().flatten().min()
    }

    /// Requests that all records accepted so far become durable, under any sync policy. The request is
    /// complete when an [`Output::Durable`] covers the newest commit that was not rolled back.
    pub fn request_sync(&mut self) {
        // The newest commit may have been rolled back, and will then never be written.
        let has_unwritten = self.next > self.view.written_end();
        self.sync_after = Some(if has_unwritten { self.queue.last_id() } else { self.written_commit });
    }

    /// Trims every durable record before `seq`. Readers see the new start at once. Segment files that contain
    /// only trimmed records are removed, oldest first. The next mark stores the new start. After a crash
    /// before that mark, trimmed records reappear if their segment still exists. Version 1 has no marks, so
    /// these records reappear whenever the journal is opened.
    ///
    /// If `seq` is inside an atomic batch, the [whole batch](View::batch_start) stays.
    pub fn trim_to(&mut self, seq: Seq) {
        let first = self.view.batch_start(seq.min(self.view.durable_end()));
        if first <= self.view.first() || self.poison.is_some() || self.closing || self.is_backup() {
            return;
        }
        assert!(
            first <= seq && first <= self.view.durable_end(),
            "a trim drops only requested, durable records"
        );
        self.view.set_first(first);
        self.timers.activity();
        self.outputs.push_back(Output::Trimmed { first });
    }

    /// Starts to close the journal. Accepted records become durable, a mark states the end, and the file is
    /// truncated to its exact length. Poll until [`Output::Closed`] or [`Output::Poisoned`].
    pub fn close(&mut self) {
        self.closing = true;
    }

    /// The segments and watermarks that readers need.
    #[must_use]
    pub const fn view(&self) -> &View<F> {
        &self.view
    }

    /// The reason why the journal stopped. `None` while it runs.
    #[must_use]
    pub const fn poison(&self) -> Option<&Poison> {
        self.poison.as_ref()
    }

    /// The commit of the newest accepted record.
    #[must_use]
    pub const fn last_commit(&self) -> CommitId {
        self.queue.last_id()
    }

    /// The sequence number of the next record.
    #[must_use]
    pub const fn next_seq(&self) -> Seq {
        self.next
    }

    /// Bytes of accepted records that are not written yet.
    #[must_use]
    pub const fn pending_bytes(&self) -> usize {
        self.queue.pending()
    }

    /// Returns the parts of a consistent copy: the durable bytes of each segment, and a mark that states
    /// their end.
    #[must_use]
    pub fn backup_plan(&self) -> BackupPlan {
        let segments = self.view.segments().map(|segment| (segment.id(), segment.durable_bytes())).collect();
        let first = self.view.trimmed();
        let end = self.view.durable_end();
        let mark = self
            .view
            .last()
            .and_then(|last| closing_mark::<F>(last, last.durable_bytes(), first..end, self.latest()));
        BackupPlan { segments, mark, end }
    }

    /// Poisons the journal. Call this if the result of an effect was lost, so that its outcome is unknown.
    pub fn poison_now(&mut self, failure: IoFailure) {
        self.stop(self.active.id, failure);
    }

    /// Returns the time to store in new marks. No event so far is later.
    fn latest(&self) -> Timestamp {
        self.latest.unwrap_or(self.config.opened_at)
    }

    fn emit(&mut self, effect: Effect) -> EffectId {
        self.assert_harmless(&effect);
        let id = EffectId(self.next_effect);
        self.next_effect += 1;
        self.outputs.push_back(Output::Effect { id, effect });
        id
    }

    /// Poisons the journal. The first failure is stored, reported once, and returned by every later append.
    /// Effects that the caller has not polled yet are withdrawn, because a poisoned journal writes and syncs
    /// nothing.
    fn stop(&mut self, segment: SegmentId, failure: IoFailure) {
        if self.poison.is_some() {
            return;
        }
        let poison = Poison { segment, failure };
        self.poison = Some(poison);
        self.queue.clear();
        self.phase = Phase::Idle;
        self.active.preallocation = Preallocation::Disabled;
        self.removal = None;
        self.outputs.retain(|output| !matches!(output, Output::Effect { .. }));
        self.outputs.push_back(Output::Poisoned(poison));
    }

    fn has_unsynced_records(&self) -> bool {
        self.view.durable_end() < self.view.written_end()
    }

    /// The maximum size of a commit. It fits into one segment, unless a record or batch is larger.
    fn commit_bytes_max(&self) -> usize {
        let overhead = (F::HEADER_LEN + 3 * F::MARK_LEN) as u64;
        let room = self.config.segment_bytes.saturating_sub(overhead);
        self.config.commit_bytes_max.min(usize::try_from(room).unwrap_or(usize::MAX))
    }
}

impl<F: Framing> core::fmt::Debug for Journal<F> {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.debug_struct("Journal")
            .field("framing", &F::LABEL)
            .field("first", &self.view.first())
            .field("durable_end", &self.view.durable_end())
            .field("next", &self.next)
            .field("poison", &self.poison)
            .finish_non_exhaustive()
    }
}

/// The journal's deadlines. The caller passes the time to [`tick`](Self::tick), because the core reads no
/// clock.
#[derive(Debug, Default)]
struct Timers {
    now: Monotonic,
    idle_since: Monotonic,
    /// Whether the journal was used since the last tick.
    active: bool,
    /// Whether the idle mark of this idle period was written or failed.
    mark_done: bool,
    synced_at: Monotonic,
    /// When to retry a failed removal.
    removal_retry: Option<Monotonic>,
}

impl Timers {
    fn tick(&mut self, now: Monotonic) {
        self.now = self.now.max(now);
        if self.active {
            self.active = false;
            self.idle_since = self.now;
        }
        if self.removal_retry.is_some_and(|at| self.now >= at) {
            self.removal_retry = None;
        }
    }

    /// Ends the idle period. The next tick starts a new one.
    fn activity(&mut self) {
        self.active = true;
        self.mark_done = false;
    }

    /// Returns when the idle mark is due. `None` if this idle period already had its mark.
    fn mark_due(&self, idle_mark_ms: u64) -> Option<Monotonic> {
        let since = if self.active { self.now } else { self.idle_since };
        (!self.mark_done).then_some(since.after(idle_mark_ms))
    }

    fn is_mark_due(&self, idle_mark_ms: u64) -> bool {
        !self.active && self.mark_due(idle_mark_ms).is_some_and(|at| self.now >= at)
    }

    fn sync_due(&self, interval_ms: u64) -> Monotonic {
        self.synced_at.after(interval_ms)
    }

    fn removal_failed(&mut self, retry_ms: u64) {
        self.removal_retry = Some(self.now.after(retry_ms));
    }
}
