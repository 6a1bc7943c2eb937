//! Decides whether a server executes a request, or has another store than its client expects.

use alloc::string::String;
use alloc::vec;

use super::{Expectation, Statement, StoreIdentity};
use crate::storage::{Filter, HistoryId, Position};
use crate::store::{After, Cause, EventIds, Failure, LookedUp, Place, Read, Request, StoreId};

/// What a server knows about its store.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ServedStore {
    /// `None` for a node whose log is not on NATS.
    pub identity: Option<StoreIdentity>,
    /// The reason why only a node may serve the directory.
    pub refusal: Option<String>,
    /// The first history of its directory.
    pub first_history: Option<HistoryId>,
    /// Whether the directory has ever belonged to a node, or is a copy of one.
    pub was_node: bool,
    /// The ids of its events that are not CloudEvents.
    pub event_ids: EventIds,
    /// Whether the directory is a backup.
    pub is_backup: bool,
}

impl ServedStore {
    /// Returns the id for the answers of a server.
    #[must_use]
    pub fn id(&self, place: Place) -> StoreId {
        if place == Place::Node { StoreId::Cluster } else { self.of_directory() }
    }

    /// Whether the server has the identity that a request expects. Otherwise, it only sends a [`Statement`].
    #[must_use]
    pub fn meets(&self, expectation: &Expectation) -> bool {
        self.identity.is_none_or(|identity| expectation.is_met_by(&identity))
    }

    /// Checks that a handle whose expectation is unmet may move here.
    ///
    /// # Errors
    /// Fails if the directory is a backup, which may lack events that the handle has seen.
    pub fn check_move(&self, unmet: &Expectation) -> Result<(), Failure> {
        if self.is_backup && matches!(unmet, Expectation::Exactly { .. }) {
            return Err(Failure::new(Cause::Refused, crate::storage::DraftError::Backup));
        }
        Ok(())
    }

    /// Checks the directory, and the member `store` of a request.
    ///
    /// # Errors
    /// Fails if other servers of the client may have other events.
    pub fn check(&self, place: Place, expected: Option<StoreId>) -> Result<(), Failure> {
        if place != Place::Node
            && let Some(refusal) = &self.refusal
        {
            return Err(Failure::new(Cause::Refused, refusal));
        }
        let Some(expected) = expected else { return Ok(()) };
        if place != Place::Node && (self.was_node || expected == StoreId::Cluster) {
            let message = "this server is not a node of the cluster; start it with `--servers`, or, if it replaces the cluster, connect only to its address";
            return Err(Failure::new(Cause::Refused, message));
        }
        // A server can become a node while its clients run.
        let founder = self.identity.map_or(StoreId::Unknown, |identity| StoreId::Directory(identity.store));
        if [StoreId::Unknown, self.id(place), self.of_directory(), founder].contains(&expected) {
            return Ok(());
        }
        let message = "this server has another store than the one that has answered this client before; list only the addresses of one store";
        Err(Failure::new(Cause::Refused, message))
    }

    fn of_directory(&self) -> StoreId {
        self.first_history.map_or(StoreId::Unknown, StoreId::Directory)
    }
}

impl Statement {
    /// Returns the request that looks for the event of a cursor.
    #[must_use]
    pub fn search(cursor: Position) -> Request {
        let read = Read::new(Filter::all().into(), After::Position(cursor));
        Request::reading(vec![Read { limit: Some(0), ..read }])
    }

    /// Takes the result of that request.
    ///
    /// # Errors
    /// Fails if the journal is closed or unreadable. No client may move to such a server.
    pub fn note_search(&mut self, cursor: Position, found: Result<LookedUp, Failure>) -> Result<(), Failure> {
        match found {
            Ok(_) => self.has.push(cursor),
            Err(failure) => match failure.cause {
                Cause::StalePosition => self.lacks.push(cursor),
                Cause::MissingEvents | Cause::Corrupt => {}
                _ => return Err(failure),
            },
        }
        Ok(())
    }

    /// Returns the refusal of a request that has expected another identity.
    #[must_use]
    pub fn refusal(&self) -> Failure {
        let message = format_args!(
            "this server has the identity {}, which the header `Strandline-Store` does not name; check the address",
            self.identity
        );
        Failure::new(Cause::Refused, message)
    }
}
