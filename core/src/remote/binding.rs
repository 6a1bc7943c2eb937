//! Keeps a handle on one store, and on one of its histories at a time.
//!
//! Each request names the server or cluster that has answered so far, and no other one executes it. After such a
//! refusal, the handle decides whether it moves:
//!
//! | from | to | result |
//! |---|---|---|
//! | anywhere | another store, or a history that the handle has left | refusal |
//! | a single server | a server or a cluster with its history, and with the last event that the handle has seen | move, with a warning if another address may lead to a copy |
//! | a single server | any other server or cluster of the store | move with a warning |
//! | a cluster | a later log of that cluster | move with a warning |
//! | a cluster | one of its directories that runs alone, or back, if the last event is there | move with a warning |
//! | a cluster | anything else | refusal |

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use super::identity::CURSORS_MAX;
use super::{Expectation, Statement, StoreHost, StoreIdentity};
use crate::Seq;
use crate::storage::{HistoryId, Position};
use crate::store::{Cause, Failure, StoreAnswer, StoreId};

/// What a handle knows about its store.
#[derive(Debug, Default)]
pub struct Binding {
    /// The store that the program has named, or that has answered first.
    store: Option<HistoryId>,
    current: Option<StoreIdentity>,
    /// The newest event that `current` is known to have.
    seen: Option<Position>,
    former_servers: Vec<FormerServer>,
    /// The member `store` of the answers.
    member: StoreId,
    has_several_addresses: bool,
}

/// A mark by which a handle recognises what it has left.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum FormerServer {
    /// One process of a server. If it answers after another one, then the two have separate copies.
    Run(u64),
    History(HistoryId),
    /// An event that the next server lacked, although it had this same history.
    Event(HistoryId, Position),
}

/// The result of one attempt.
#[derive(Debug)]
pub struct Reply {
    /// The answer, or the reason why there is none.
    pub answer: Result<StoreAnswer, Failure>,
    /// The identity of the server, if it has stated one.
    pub statement: Option<Statement>,
}

impl From<Failure> for Reply {
    fn from(failure: Failure) -> Self {
        Self { answer: Err(failure), statement: None }
    }
}

/// What a [`Reply`] means for its request.
#[derive(Debug, PartialEq, Eq)]
pub enum ReplyOutcome {
    /// The store of the handle has answered.
    Answer(StoreAnswer),
    /// The attempt has failed.
    Failure(Failure),
    /// The handle has a new expectation, with which it asks the same address again.
    Moved {
        /// A message for the log, unless the server has only restarted.
        warning: Option<String>,
        /// Whether the attempt may have stored its events.
        may_take_effect: bool,
    },
}

/// Checks that a place has the store that a program expects.
///
/// # Errors
/// Returns the refusal if it has another one, or none.
pub fn check_store(expected: HistoryId, found: Option<HistoryId>) -> Result<(), Failure> {
    let found = match found {
        Some(found) if found == expected => return Ok(()),
        Some(found) => format!("another store, {found}"),
        None => "no store".into(),
    };
    let message = format_args!(
        "expected the store {expected}, but found {found}; check the address, the path and the volume. If the store was replaced on purpose, open it again with its new id"
    );
    Err(Failure::new(Cause::Refused, message))
}

impl Binding {
    /// Creates the binding of a handle with this many addresses.
    #[must_use]
    pub fn new(addresses: usize) -> Self {
        Self { has_several_addresses: addresses > 1, ..Self::default() }
    }

    /// Lets only this store answer.
    ///
    /// # Errors
    /// Fails if the handle already has another one.
    pub fn expect(&mut self, store: HistoryId) -> Result<(), Failure> {
        let known = *self.store.get_or_insert(store);
        check_store(store, Some(known))
    }

    /// The server or cluster that has answered last.
    #[must_use]
    pub const fn current(&self) -> Option<StoreIdentity> {
        self.current
    }

    /// Whether a server that states this identity can answer without a move of the handle.
    pub(super) fn is_current(&self, stated: Option<StoreIdentity>) -> bool {
        match stated {
            Some(identity) => self.current.is_none_or(|current| current == identity),
            None => !matches!(self.member, StoreId::Directory(_)),
        }
    }

    /// Returns the header of the next attempt.
    #[must_use]
    pub fn expectation(&self) -> Option<Expectation> {
        let Some(identity) = self.current else { return self.store.map(Expectation::Store) };
        let left_events = self.former_servers.iter().rev().filter_map(|former| match former {
            FormerServer::Event(_, cursor) => Some(*cursor),
            FormerServer::Run(_) | FormerServer::History(_) => None,
        });
        let cursors = self.seen.into_iter().chain(left_events).take(CURSORS_MAX).collect();
        Some(Expectation::Exactly { identity, cursors })
    }

    /// Returns the member `store` of the next request. It keeps a former node from executing the request of a handle
    /// that has several addresses, or whose cluster has no identity.
    #[must_use]
    pub fn member(&self) -> Option<StoreId> {
        let has_unnamed_cluster = self.member == StoreId::Cluster && self.current.is_none();
        (self.has_several_addresses || has_unnamed_cluster).then_some(self.member)
    }

    /// Takes the reply to an attempt that had the header `sent`.
    pub fn hear(&mut self, sent: Option<&Expectation>, reply: Reply) -> ReplyOutcome {
        let failure = match reply.answer {
            Ok(answer) => {
                let stated = reply.statement.map(|statement| statement.identity);
                return self.hear_answer(stated, answer);
            }
            Err(failure) => failure,
        };
        let Some((sent, statement)) = sent.zip(reply.statement) else {
            return ReplyOutcome::Failure(failure);
        };
        if sent.is_met_by(&statement.identity) {
            return ReplyOutcome::Failure(failure);
        }

        let may_take_effect = failure.may_take_effect;
        match self.move_to(sent, &statement) {
            Ok(warning) => ReplyOutcome::Moved { warning, may_take_effect },
            Err(refusal) => ReplyOutcome::Failure(Failure { may_take_effect, ..refusal }),
        }
    }

    fn hear_answer(&mut self, stated: Option<StoreIdentity>, answer: StoreAnswer) -> ReplyOutcome {
        let checked = match stated {
            Some(identity) => self.check_stated(identity),
            None if self.has_identity(answer.store) => Err(Failure::new(Cause::Refused, NO_HEADER)),
            None => Ok(()),
        };
        if let Err(failure) = checked {
            return ReplyOutcome::Failure(Failure { may_take_effect: answer.stored.is_some(), ..failure });
        }

        // A late answer of a single server must not replace the cluster that it has become.
        if self.member == StoreId::Unknown || answer.store == StoreId::Cluster {
            self.member = answer.store;
        }
        let is_newest = answer.cursor.seq() > self.seen.map_or(Seq::ZERO, Position::seq);
        if is_newest && stated.is_some() {
            self.seen = Some(answer.cursor);
        }
        ReplyOutcome::Answer(answer)
    }

    /// Checks a server that has executed a request. The first one becomes the current one.
    fn check_stated(&mut self, stated: StoreIdentity) -> Result<(), Failure> {
        check_store(*self.store.get_or_insert(stated.store), Some(stated.store))?;
        // The handle may have moved since it sent the request. A repetition shows whether its events are there too.
        if stated == *self.current.get_or_insert(stated) {
            return Ok(());
        }
        let message = "another server of the store has answered than before; if this lasts, let your proxy pass the header `Strandline-Store`";
        Err(Failure::new(Cause::Temporary, message))
    }

    /// Whether the server that has answered with this member must have stated an identity. A cluster has none if its
    /// log is not on NATS.
    fn has_identity(&self, member: StoreId) -> bool {
        let has_named_cluster =
            self.current.is_some_and(|current| matches!(current.host, StoreHost::Node(_)));
        has_named_cluster || matches!(member, StoreId::Directory(_))
    }

    /// Moves to a server that has refused an expectation, if that is allowed. Returns the warning.
    fn move_to(&mut self, sent: &Expectation, statement: &Statement) -> Result<Option<String>, Failure> {
        let new = statement.identity;
        let old = match sent {
            Expectation::Store(store) => return check_store(*store, Some(new.store)).map(|()| None),
            Expectation::Exactly { identity, .. } => *identity,
        };
        check_store(old.store, Some(new.store))?;
        // The statement may be older than the last move, and would then lead back to a process that has ended.
        if self.current != Some(old) {
            return Ok(None);
        }
        if self.has_left(statement) {
            return Err(refusal(LEFT));
        }
        // A late answer has reported a newer event than the one that the server has looked for.
        if self.seen.is_some_and(|seen| !sent.cursors().contains(&seen)) {
            let message = "another server of the store has answered than before";
            return Err(Failure::new(Cause::Temporary, message));
        }

        let lost = self.seen.filter(|seen| statement.lacks.contains(seen));
        let may_be_copy = self.has_several_addresses && new.host == StoreHost::Single;
        let doubt = may_be_copy.then_some("has restarted, or has a copy at another of these addresses");
        let change = describe_move(old, new, lost)?.or(doubt);
        self.leave(old, new, lost);
        let loss = lost.map(|lost| format!(", and lacks event {}, which this handle has seen", lost.seq()));
        let loss = loss.unwrap_or_default();
        Ok(change.map(|change| format!("the store {} {change}{loss}; continuing there", new.store)))
    }

    fn has_left(&self, Statement { identity, has, .. }: &Statement) -> bool {
        self.former_servers.iter().any(|former| match former {
            FormerServer::Run(run) => *run == identity.run,
            FormerServer::History(history) => *history == identity.history,
            FormerServer::Event(history, cursor) => *history == identity.history && has.contains(cursor),
        })
    }

    fn leave(&mut self, old: StoreIdentity, new: StoreIdentity, lost: Option<Position>) {
        assert!(old != new && old.store == new.store, "a handle moves only within its store");
        self.current = Some(new);
        if lost.is_some() {
            self.seen = None;
        }
        // The logs of a cluster have an order, so they need no marks.
        if matches!(old.host, StoreHost::Node(_)) {
            return;
        }

        self.former_servers.push(FormerServer::Run(old.run));
        if old.history != new.history && old.host == StoreHost::Single {
            self.former_servers.push(FormerServer::History(old.history));
        } else if let Some(lost) = lost {
            self.former_servers.push(FormerServer::Event(old.history, lost));
        }
    }
}

const LEFT: &str = "this server has a history of the store that this handle has left, so two copies may be running; stop one of them";
const NO_HEADER: &str = "the answer lacks the header `Strandline-Store`, so it may come from another store; let your proxy pass this header in both directions";
const NO_NODE: &str =
    "this server is not a node of the cluster that this handle has used; start it with `--servers`";
const OTHER_CLUSTER: &str = "this node belongs to another cluster than the one that this handle has used; check its `--cluster` and `--servers`";
const LACKS_LONE_EVENTS: &str = "this cluster lacks events that one of its nodes has stored alone; start that node with `--servers`, or rescue its events";

fn refusal(why: &str) -> Failure {
    Failure::new(Cause::Refused, format_args!("{why}. To continue here on purpose, open the store again"))
}

/// Returns the change that needs a warning, if there is one. `lost` is an event of `old` that `new` lacks.
fn describe_move(
    old: StoreIdentity,
    new: StoreIdentity,
    lost: Option<Position>,
) -> Result<Option<&'static str>, Failure> {
    use StoreHost::{Alone, Node};

    let change = match (old.host, new.host) {
        (Node(ours) | Alone(ours), Node(theirs)) if ours != theirs => return Err(refusal(OTHER_CLUSTER)),
        (Node(_), Node(_)) if new.run <= old.run => return Err(refusal(LEFT)),
        (Node(_), Node(_)) => "has a new stream, as after a restore of its cluster",
        (Node(ours), Alone(theirs)) if ours == theirs && lost.is_none() => "runs without its cluster now",
        (Node(_), _) => return Err(refusal(NO_NODE)),
        (Alone(_), Node(_)) if lost.is_some() => return Err(refusal(LACKS_LONE_EVENTS)),
        (Alone(_), Node(_)) => "runs in its cluster again",
        _ if old.history == new.history && lost.is_none() => return Ok(None),
        _ => "was restored, or replaced by a copy",
    };
    Ok(Some(change))
}
