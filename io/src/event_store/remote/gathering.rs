//! The guesses and the request of a [`Group`], which its members share.
//!
//! No member works on the group outside its lock. A caller takes the guesses of its own states away, and returns them
//! when it joins. So a slow or panicking rule cannot keep the others from sending their events.

use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::task::Poll;

use bytes::{Bytes, BytesMut};
use strandline_core::base::Monotonic;
use strandline_core::remote::{
    DecisionProgress, Group, GroupEnd, MemberOutcome, Proposal, Share, Unanswered,
};
use strandline_core::storage::decide::Seen;
use strandline_core::storage::{CallId, OwnedDraft};
use strandline_core::store::{Append, Read, Request};
use strandline_core::{EventFraming, Framing as _, Seq};

use super::Remote;
use super::lines::News;
use super::link::Timer;
use super::shared_request::SharedRequest;
use crate::journal::decide::member::Member;
use crate::journal::decide::running::Waits;
use crate::sync::{Locked as _, Mutex};

/// The longest wait of a member for a call that neither joins nor ends, for example because nobody polls it.
const PATIENCE_MS: u64 = 10;
/// After that, a member looks at the request this often, in case the caller that was continuing it has stopped.
const NAP_MS: u64 = 500;
/// A guess clones its state. That pays only if it takes fewer ticks of the clock than this.
const SLOW_GUESS_MS: u64 = 2;
/// After a guess that has not paid, the state is not guessed for this many times as long.
const PAUSE_FACTOR: u64 = 20;

pub(super) struct Gathering {
    /// The line whose calls the group waits for.
    pub(super) entity: u64,
    /// The moment of all stored states.
    moment: Seen,
    contents: Mutex<Contents>,
    /// The members that have not returned.
    waiting: AtomicUsize,
    is_sent: AtomicBool,
    request: SharedRequest<Ended>,
}

struct Contents {
    rules: Group,
    drafts: Vec<OwnedDraft>,
    /// The distinct states of all members. Together, they are the condition of the append.
    reads: Vec<Read>,
    /// Their stored values, which the answer continues. Other calls can move the cached ones past the reads.
    states: Vec<Member>,
    guesses: Vec<Guess>,
    /// The turn that the server keeps for a member.
    kept_turn: Option<CallId>,
    /// When the last member has joined. The timeout begins there, so it ends early for none of them.
    joined_at: Monotonic,
    /// A request may block its caller only if all members are threads.
    waits: Waits,
}

/// A state with the first events of the group.
struct Guess {
    member: Member,
    events: usize,
}

/// The answer of a rule, on its way into a group.
pub(super) struct Joining<'a> {
    pub(super) proposal: Proposal,
    pub(super) drafts: Vec<OwnedDraft>,
    /// The guesses on which the rule has run. The group takes their values.
    pub(super) members: &'a mut [Member],
    pub(super) kept_turn: Option<CallId>,
    pub(super) waits: Waits,
}

/// A member of a group, until its call continues.
pub(super) struct Seat {
    pub(super) gathering: Arc<Gathering>,
    share: Share,
    caller: u64,
}

/// The result of a group's request.
pub(super) struct Ended {
    pub(super) end: GroupEnd,
    /// Whether the answer is fresh, or the failure.
    pub(super) answer: Result<bool, Unanswered>,
    /// Whether a page of the answer has ended early.
    pub(super) has_more: bool,
    /// The turn that the server keeps after a conflict, until the next caller takes it.
    pub(super) kept_turn: Mutex<Option<CallId>>,
}

impl Gathering {
    pub(super) fn new(entity: u64, moment: Seen, now: Monotonic) -> Arc<Self> {
        let contents = Mutex::new(Contents {
            rules: Group::new(true),
            drafts: Vec::new(),
            reads: Vec::new(),
            states: Vec::new(),
            guesses: Vec::new(),
            kept_turn: None,
            joined_at: now,
            waits: Waits::AsThread,
        });
        Arc::new(Self {
            entity,
            moment,
            contents,
            waiting: AtomicUsize::new(0),
            is_sent: AtomicBool::new(false),
            request: SharedRequest::new(),
        })
    }

    pub(super) fn waiting(&self) -> usize {
        self.waiting.load(Ordering::SeqCst)
    }

    pub(super) fn is_sent(&self) -> bool {
        self.is_sent.load(Ordering::SeqCst)
    }

    pub(super) fn is_open(&self) -> bool {
        self.contents.locked().rules.is_open()
    }

    pub(super) fn wake_sender(&self) {
        self.request.wake_one();
    }

    pub(super) fn ended(&self) -> Option<&Ended> {
        self.request.result()
    }

    /// Turns fetched states into guesses, and returns how many events of the group they have. After `None`, the caller
    /// cannot join, and must fetch its states again.
    pub(super) fn guess(&self, members: &mut [Member], timer: &dyn Timer) -> Option<usize> {
        // Declared before the lock, so that the values are dropped without it.
        let mut replaced = Vec::new();
        let mut unseen = Vec::with_capacity(members.len());
        let mut contents = self.contents.locked();
        if !contents.rules.is_open() {
            return None;
        }
        for member in members.iter_mut() {
            let mut folded = 0;
            if let Some(guess) = contents.take_guess(member) {
                replaced.push(std::mem::replace(member, guess.member));
                folded = guess.events;
            }
            if !DecisionProgress::are_aligned([self.moment, member.seen].into_iter()) {
                return None;
            }
            unseen.push(contents.estimates(member, folded));
        }
        let basis = contents.drafts.len();
        drop(contents);

        let are_right = members.iter_mut().zip(unseen).all(|(member, frames)| guess(member, frames, timer));
        are_right.then_some(basis)
    }

    /// Adds the answer of a rule, or returns the outcome of a call that does not become a member.
    pub(super) fn join(
        self: &Arc<Self>,
        caller: u64,
        joining: Joining<'_>,
        now: Monotonic,
    ) -> Result<Seat, MemberOutcome> {
        let Joining { proposal, drafts, members, kept_turn, waits } = joining;
        let mut contents = self.contents.locked();
        let share = contents.rules.join(proposal)?;
        contents.drafts.extend(drafts);
        for member in members {
            let read = member.seen.next_read(member.state.query().clone());
            if !contents.reads.contains(&read) {
                contents.reads.push(read);
            }
            let address = member.state.slot_address();
            if !contents.states.iter().any(|known| known.state.slot_address() == address) {
                let mut stored = member.unfetched();
                stored.fetch_served(|_| true);
                contents.states.push(stored);
            }
            let member = std::mem::replace(member, member.unfetched());
            contents.guesses.push(Guess { member, events: proposal.basis });
        }

        contents.kept_turn = contents.kept_turn.or(kept_turn);
        contents.joined_at = now;
        if waits == Waits::AsTask {
            contents.waits = waits;
        }
        self.waiting.fetch_add(1, Ordering::SeqCst);
        Ok(Seat { gathering: Arc::clone(self), share, caller })
    }

    /// Closes the group, and starts its request, unless another caller has done that.
    pub(super) fn start(&self, remote: &Arc<Remote>, own_turn: Option<CallId>, waits: Waits) {
        // Declared before the lock, so that the values are dropped without it.
        let _guesses;
        let mut contents = self.contents.locked();
        if self.is_sent.swap(true, Ordering::SeqCst) {
            return;
        }
        contents.rules.close();
        _guesses = std::mem::take(&mut contents.guesses);

        let drafts = std::mem::take(&mut contents.drafts);
        let append = (!drafts.is_empty()).then(|| Append::new(remote.new_id(), drafts));
        let append = append.transpose().expect("the events of each member are checked");
        let turn = contents.kept_turn.or(own_turn);
        let is_fresh = append.is_none();
        let request =
            Request { append, turn, is_fresh, ..Request::reading(std::mem::take(&mut contents.reads)) };
        let waits = if waits == Waits::AsTask { waits } else { contents.waits };
        let states = std::mem::take(&mut contents.states);
        let sending = send(Arc::clone(remote), request, states, contents.joined_at, waits);
        self.request.start(Box::pin(sending), waits);
    }

    /// Waits for the end of the request, and continues it meanwhile. Returns `None` if `other` is ready first.
    pub(super) async fn end_or(
        &self,
        caller: u64,
        waits: Waits,
        timer: &dyn Timer,
        mut other: Pin<&mut impl Future<Output = ()>>,
    ) -> Option<&Ended> {
        let mut nap = None;
        let mut nap_ms = PATIENCE_MS;
        poll_fn(|context| {
            loop {
                if let Poll::Ready(ended) = self.request.poll(caller, waits, context) {
                    return Poll::Ready(Some(ended));
                }
                if other.as_mut().poll(context).is_ready() {
                    return Poll::Ready(None);
                }
                if nap.get_or_insert_with(|| timer.sleep(nap_ms)).as_mut().poll(context).is_pending() {
                    return Poll::Pending;
                }
                nap = None;
                nap_ms = NAP_MS;
            }
        })
        .await
    }

    /// Returns a future that is ready when a member should send the group. Only [`end_or`](Self::end_or) wakes it.
    pub(super) fn due<'a>(&'a self, remote: &'a Remote) -> impl Future<Output = ()> + 'a {
        let deadline = remote.link.now().after(PATIENCE_MS - 1);
        poll_fn(move |_| {
            if self.is_sent() {
                return Poll::Pending;
            }
            if remote.link.now() >= deadline {
                remote.lines.give_up(self);
            }
            if remote.lines.is_complete(self) { Poll::Ready(()) } else { Poll::Pending }
        })
    }
}

impl Contents {
    fn take_guess(&mut self, member: &Member) -> Option<Guess> {
        let address = member.state.slot_address();
        let index = self.guesses.iter().rposition(|guess| guess.member.state.slot_address() == address)?;
        Some(self.guesses.swap_remove(index))
    }

    /// Returns the events after the first `folded` ones that match a state, with their likely numbers and times.
    fn estimates(&self, member: &Member, folded: usize) -> Vec<Bytes> {
        let layout = EventFraming::layout(EventFraming::VERSION_MAX);
        let first = member.seen.served_position().seq().next();
        let mut frames = Vec::new();
        for (index, draft) in self.drafts.iter().map(OwnedDraft::as_draft).enumerate().skip(folded) {
            if member.state.query().selects(draft.domain, draft.source, draft.event_type, draft.tags) {
                let seq = Seq::new(first.get().saturating_add(index as u64));
                let mut frame = BytesMut::new();
                EventFraming::encode(layout, seq, crate::clock::timestamp(), draft, &mut frame);
                frames.push(frame.freeze());
            }
        }
        frames
    }
}

impl Seat {
    pub(super) fn outcome(&self, end: GroupEnd) -> MemberOutcome {
        self.gathering.contents.locked().rules.outcome(self.share, end)
    }
}

impl Drop for Seat {
    fn drop(&mut self) {
        self.gathering.request.forget(self.caller);
        self.gathering.waiting.fetch_sub(1, Ordering::SeqCst);
    }
}

/// Applies estimated events to a state. Returns whether a rule may see the result.
fn guess(member: &mut Member, frames: Vec<Bytes>, timer: &dyn Timer) -> bool {
    if frames.is_empty() {
        return true;
    }
    let began = timer.now();
    if began.as_millis() < member.state.guesses_from_ms().load(Ordering::Relaxed) {
        return false;
    }
    let needs_clone = member.state.is_value_shared();
    let is_right = member.state.guess(frames);

    let now = timer.now();
    let took_ms = now.since(began);
    if !is_right || (needs_clone && took_ms >= SLOW_GUESS_MS) {
        let from = now.after(PAUSE_FACTOR * took_ms);
        member.state.guesses_from_ms().store(from.as_millis(), Ordering::Relaxed);
    }
    is_right
}

/// Sends the request of a group, and folds its answer into the cached states. The next rules then start from these.
async fn send(
    remote: Arc<Remote>,
    request: Request,
    states: Vec<Member>,
    joined_at: Monotonic,
    waits: Waits,
) -> Ended {
    let reads = request.reads.clone();
    let turn = request.turn;
    let number = remote.new_number();
    let waited_ms = remote.link.now().since(joined_at);
    let answer = match remote.send_after(waited_ms, request, waits).await {
        Ok(answer) => answer,
        Err(unanswered) => {
            let end = GroupEnd::of_failure(unanswered.certain_cause());
            return Ended { end, answer: Err(unanswered), has_more: false, kept_turn: Mutex::new(None) };
        }
    };

    let end = GroupEnd::of_answer(&answer);
    let has_more = answer.pages.iter().any(|page| page.has_more);
    let kept_turn = Mutex::new(turn.filter(|_| answer.has_turn));
    let news =
        &News { pages: reads.into_iter().zip(answer.pages).collect(), is_fresh: answer.is_fresh, number };
    for mut member in states {
        // A fold that fails or panics must not hide the result of any member. The next call on its state meets it again.
        _ = catch_unwind(AssertUnwindSafe(move || news.fold_into(&mut member, || ())));
    }
    Ended { end, answer: Ok(news.is_fresh), has_more, kept_turn }
}
