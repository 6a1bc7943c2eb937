//! Decides what a server does after each lookup of a request: answer, append, wait, or ask the cluster.

use alloc::vec::Vec;

use crate::Seq;
use crate::base::Monotonic;
use crate::storage::{Condition, Position, Query};
use crate::store::feed::PROGRESS_MS;
use crate::store::{Failure, LookedUp, Place, Request, StoreAnswer};

/// The progress of one request on a server.
#[derive(Debug)]
pub struct Serving {
    place: Place,
    began: Monotonic,
    /// Whether the journal has all events that any node had acknowledged when the request arrived.
    is_confirmed: bool,
    may_wait: bool,
    has_offered: bool,
    stored: Option<Seq>,
}

/// The next step of a server. Unless it answers or refuses, it then looks the request up again.
#[derive(Debug, PartialEq, Eq)]
pub enum Step {
    /// Send this answer.
    Answer(StoreAnswer),
    /// Send this refusal.
    Refuse(Failure),
    /// Wait until the journal has all events that any node has acknowledged.
    Confirm,
    /// Append the events under this condition. Report a success to [`Serving::note_stored`].
    Append(Condition),
    /// Wait for a new event.
    Wait {
        /// The event that ends the wait.
        wake: Wake,
        /// The latest end of the wait.
        until: Monotonic,
    },
}

/// The event for which a request waits.
#[derive(Debug, PartialEq, Eq)]
pub struct Wake {
    /// The last event that the request has searched.
    pub after: Seq,
    /// A match always ends the wait.
    pub query: Query,
    /// Whether other events end it too, at the pace at which a feed reports its progress.
    pub on_progress: bool,
}

impl Serving {
    /// Begins a request.
    #[must_use]
    pub fn new(place: Place, now: Monotonic) -> Self {
        let is_confirmed = place != Place::Node;
        Self { place, began: now, is_confirmed, may_wait: true, has_offered: false, stored: None }
    }

    /// Returns the step before the first lookup, if there is one. Only a fresh read that does not wait is
    /// confirmed at once. A stored append needs no confirmation, and a read that waits needs one only if it finds
    /// no events.
    pub fn first_step(&mut self, request: &Request) -> Option<Step> {
        let only_reads = request.append.is_none() && request.wait_ms == 0;
        if only_reads && request.is_fresh { self.confirm() } else { None }
    }

    /// The number of the first event of the append, for the next lookup.
    #[must_use]
    pub const fn stored(&self) -> Option<Seq> {
        self.stored
    }

    /// Notes that the events of the append are durable.
    ///
    /// # Panics
    /// Panics unless a [`Step::Append`] has asked for them, and they were not stored before.
    pub const fn note_stored(&mut self, first: Seq) {
        assert!(self.has_offered, "events are stored only under their condition");
        assert!(self.stored.is_none(), "a request stores its events once");
        self.stored = Some(first);
    }

    /// Lets the request wait no longer, because the server or its journal ends.
    pub const fn stop_waiting(&mut self) {
        self.may_wait = false;
    }

    /// Returns the step after a lookup.
    pub fn next_step(&mut self, request: &Request, found: Result<LookedUp, Failure>, now: Monotonic) -> Step {
        if let Ok(found) = &found {
            self.assert_reports_stored(found);
        }
        let mut answer = match (found, self.stored) {
            (Ok(LookedUp::Answer(StoreAnswer { stored: Some(_), conflict: Some(other), .. })), _) => {
                return Step::Refuse(Failure::id_in_use(other));
            }
            (Ok(LookedUp::Answer(answer)), _) => answer,
            (Ok(LookedUp::Unmatched(last)), _) => {
                self.has_offered = true;
                return Step::Append(condition(request, last));
            }
            // The failure of the reads must not hide that the append is stored.
            (Err(_), stored @ Some(_)) => {
                StoreAnswer { stored, ..StoreAnswer::new(Vec::new(), Position::START) }
            }
            // A node sends a record again if the log has not confirmed it. So an append that seemed to conflict may
            // have met its own first copy, and its events may be stored.
            (Err(failure), None) if self.has_offered && self.place == Place::Node => {
                return Step::Refuse(Failure::uncertain(failure.message));
            }
            // A node that is behind may lack the event of a position, or an earlier attempt.
            (Err(failure), None) => return self.confirm().unwrap_or(Step::Refuse(failure)),
        };

        let is_idle = answer.pages.iter().all(|page| page.frames.is_empty() && !page.has_more);
        if is_idle && request.wait_ms > 0 {
            if let Some(wait) = self.wait(request, &answer, now) {
                return wait;
            }
            if request.is_fresh
                && let Some(confirm) = self.confirm()
            {
                return confirm;
            }
        }

        // The log has accepted the append after the request was sent, and this node has all earlier events.
        answer.is_fresh = self.is_confirmed || answer.stored.is_some();
        Step::Answer(answer)
    }

    fn confirm(&mut self) -> Option<Step> {
        if self.is_confirmed {
            return None;
        }
        self.is_confirmed = true;
        Some(Step::Confirm)
    }

    /// Returns the wait of a request without matches, unless it is over. Progress alone is reported no sooner than a
    /// feed reports it, because the client asks again at once.
    fn wait(&self, request: &Request, answer: &StoreAnswer, now: Monotonic) -> Option<Step> {
        let last = answer.cursor.seq();
        let wait_end = self.began.after(request.wait_ms);
        let progress_due = self.began.after(PROGRESS_MS).min(wait_end);
        let on_progress = now >= progress_due;
        let has_progress = request.reads.iter().any(|read| read.after.seq() < last);
        if !self.may_wait || now >= wait_end || (on_progress && has_progress) {
            return None;
        }
        let wake = Wake { after: last, query: request.any_read()?, on_progress };
        Some(Step::Wait { wake, until: if on_progress { wait_end } else { progress_due } })
    }

    fn assert_reports_stored(&self, found: &LookedUp) {
        let Some(first) = self.stored else { return };
        let is_reported = matches!(found, LookedUp::Answer(answer) if answer.stored == Some(first));
        assert!(is_reported, "a stored append is neither offered again nor reported as a conflict");
    }
}

/// Returns the condition that neither a read nor another attempt has a match after the event `last`.
fn condition(request: &Request, last: Seq) -> Condition {
    let append = request.append.as_ref().expect("only a request with an append is unmatched");
    let own_tag = Query::tagged(&append.id().tag());
    let query = match request.any_read() {
        Some(reads) => own_tag.or(reads),
        None => own_tag,
    };
    Condition::unmatched(query, last)
}
