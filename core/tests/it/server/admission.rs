//! Whether a server executes a request, and what it states otherwise.

use strandline_core::remote::{Expectation, ServedStore, Statement, StoreHost, StoreIdentity};
use strandline_core::storage::DraftError;
use strandline_core::store::{Cause, Failure, Place, Stop, StoreId};

use super::{Server, blank};
use crate::identities::{history, identity};

#[test]
fn a_server_answers_for_its_directory_and_a_node_for_its_cluster() {
    let served = ServedStore { first_history: Some(history(5)), ..ServedStore::default() };
    assert_eq!(served.id(Place::Server), StoreId::Directory(history(5)));
    assert_eq!(served.id(Place::Node), StoreId::Cluster);
    assert_eq!(ServedStore::default().id(Place::Server), StoreId::Unknown);
}

#[test]
fn a_server_with_an_identity_meets_only_the_expectations_that_name_it() {
    let own = identity(StoreHost::Single);
    let served = ServedStore { identity: Some(own), ..ServedStore::default() };
    let exactly = |identity| Expectation::Exactly { identity, cursors: Vec::new() };
    for (expectation, is_met) in [
        (Expectation::Store(own.store), true),
        (Expectation::Store(own.history), false),
        (exactly(own), true),
        (exactly(StoreIdentity { run: 9, ..own }), false),
    ] {
        assert_eq!(served.meets(&expectation), is_met, "{expectation}");
        assert!(ServedStore::default().meets(&expectation));
    }
}

#[test]
fn a_handle_that_has_used_another_server_does_not_move_to_a_backup() {
    let other = identity(StoreHost::Single);
    let used = Expectation::Exactly { identity: other, cursors: Vec::new() };
    let backup = ServedStore { is_backup: true, ..ServedStore::default() };
    assert_eq!(backup.check_move(&used), Err(Failure::new(Cause::Refused, DraftError::Backup)));
    assert_eq!(backup.check_move(&Expectation::Store(other.store)), Ok(()));
    assert_eq!(ServedStore::default().check_move(&used), Ok(()));
}

#[test]
fn only_a_node_serves_a_directory_that_needs_its_cluster() {
    let served = ServedStore { refusal: Some("join the cluster".into()), ..ServedStore::default() };
    assert_eq!(served.check(Place::Server, None), Err(Failure::new(Cause::Refused, "join the cluster")));
    assert_eq!(served.check(Place::Node, None), Ok(()));
}

#[test]
fn a_node_accepts_the_clients_of_the_server_that_founded_its_cluster() {
    let own = identity(StoreHost::Node(4));
    let served =
        ServedStore { identity: Some(own), first_history: Some(history(5)), ..ServedStore::default() };
    assert_eq!(served.check(Place::Node, Some(StoreId::Directory(own.store))), Ok(()));
}

#[test]
fn a_statement_lists_a_cursor_only_if_the_server_can_check_it() {
    // The lost event does not matter, because the search reads nothing after a cursor.
    let mut server = Server::new(Place::Server, "a a a ?");
    let [trimmed, present] = [1, 3].map(|seq| server.cursor(seq));
    server.trim_to(3);
    let mut statement = Statement::from(identity(StoreHost::Single));
    for cursor in [trimmed, present, blank(3)] {
        let found = server.find(&Statement::search(cursor)).map_err(|stop| match stop {
            Stop::Refused(error) => error.into(),
            Stop::NeedsDisk => panic!("the server performs each read"),
        });
        statement.note_search(cursor, found).unwrap();
    }
    statement.note_search(blank(5), Err(Failure::new(Cause::Corrupt, ""))).unwrap();
    assert_eq!(statement.has, [present]);
    assert_eq!(statement.lacks, [blank(3)]);

    let unreadable = Failure::new(Cause::Storage, "");
    assert_eq!(statement.note_search(present, Err(unreadable.clone())), Err(unreadable));
}
