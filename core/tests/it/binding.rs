//! Which servers a handle accepts after its first answer.

use strandline_core::Seq;
use strandline_core::remote::{
    Binding, Expectation, Reply, ReplyOutcome, Statement, StoreHost, StoreIdentity,
};
use strandline_core::storage::{HistoryId, Position};
use strandline_core::store::{Cause, Failure, StoreAnswer, StoreId};

use StoreHost::{Alone, Node, Single};

fn id(number: u64) -> HistoryId {
    format!("{number:016x}").parse().unwrap()
}

fn cursor(event: u64) -> Position {
    format!("{event}@c0de000000000001").parse().unwrap()
}

/// A server of the store 1, with the events that it has.
#[derive(Clone, Copy)]
struct Server {
    identity: StoreIdentity,
    events: &'static [u64],
}

fn server(host: StoreHost, history: u64, run: u64, events: &'static [u64]) -> Server {
    Server { identity: StoreIdentity { store: id(1), history: id(history), run, host }, events }
}

fn stored(event: u64, store: StoreId) -> StoreAnswer {
    let stored = Some(Seq::new(event));
    StoreAnswer {
        pages: Vec::new(),
        cursor: cursor(event),
        is_fresh: true,
        stored,
        conflict: None,
        has_turn: false,
        store,
    }
}

impl Server {
    fn reply(self, sent: Option<&Expectation>) -> Reply {
        let mut statement = Statement::from(self.identity);
        let answer = match sent.filter(|sent| !sent.is_met_by(&self.identity)) {
            None => Ok(stored(*self.events.last().unwrap(), StoreId::Unknown)),
            Some(unmet) => {
                let has = |cursor: &Position| self.events.contains(&cursor.seq().get());
                (statement.has, statement.lacks) = unmet.cursors().iter().copied().partition(has);
                Err(statement.refusal())
            }
        };
        Reply { answer, statement: Some(statement.to_string().parse().unwrap()) }
    }

    fn ask(self, binding: &mut Binding) -> &'static str {
        let mut result = "silent";
        for _ in 0..2 {
            let sent = binding.expectation().map(|sent| sent.to_string().parse().unwrap());
            match binding.hear(sent.as_ref(), self.reply(sent.as_ref())) {
                ReplyOutcome::Answer(_) => return result,
                ReplyOutcome::Moved { warning: Some(_), .. } => result = "warns",
                ReplyOutcome::Moved { warning: None, .. } => {}
                ReplyOutcome::Failure(failure) => {
                    assert_eq!((failure.cause, failure.may_take_effect), (Cause::Refused, false));
                    return "refuses";
                }
            }
        }
        panic!("one move does not reach the server");
    }
}

/// Returns what a handle does at each server after the first.
fn visit(servers: &[Server]) -> Vec<&'static str> {
    let mut binding = Binding::default();
    let results = Vec::from_iter(servers.iter().map(|server| server.ask(&mut binding)));
    results[1..].to_vec()
}

#[test]
fn a_handle_follows_a_restart_and_a_copy_but_never_returns() {
    let original = server(Single, 1, 1, &[4, 5]);
    let restarted = server(Single, 1, 2, &[4, 5]);
    assert_eq!(visit(&[original, restarted, original]), ["silent", "refuses"]);
    for copy in [server(Single, 2, 3, &[4, 5]), server(Single, 1, 3, &[4]), server(Node(7), 2, 3, &[4, 5])] {
        assert_eq!(
            visit(&[original, copy, original, restarted, copy]),
            ["warns", "refuses", "refuses", "silent"]
        );
    }
}

#[test]
fn a_handle_stays_with_its_cluster() {
    let single = server(Single, 1, 1, &[5]);
    let cluster = server(Node(7), 1, 10, &[5]);
    let second_cluster = server(Node(8), 1, 11, &[5]);
    let copy = server(Single, 2, 2, &[5]);
    assert_eq!(visit(&[single, cluster, second_cluster, copy]), ["silent", "refuses", "refuses"]);
    let restored = server(Node(7), 3, 11, &[4]);
    assert_eq!(visit(&[cluster, restored, cluster]), ["warns", "refuses"]);
}

#[test]
fn a_handle_moves_between_a_cluster_and_its_lone_node_only_with_its_last_event() {
    let cluster = server(Node(7), 1, 10, &[5]);
    let behind = server(Alone(7), 2, 1, &[4]);
    let foreign = server(Alone(8), 2, 1, &[5]);
    assert_eq!(visit(&[cluster, behind, foreign]), ["refuses", "refuses"]);
    let alone = server(Alone(7), 2, 1, &[5, 6]);
    let rejoined = Server { events: &[5, 6], ..cluster };
    assert_eq!(visit(&[cluster, alone, cluster, rejoined]), ["warns", "refuses", "warns"]);
}

#[test]
fn another_store_is_refused_after_an_answer_or_by_its_id() {
    let own = server(Single, 1, 1, &[5]);
    let mut other = own;
    other.identity.store = id(2);
    assert_eq!(visit(&[own, other, own]), ["refuses", "silent"]);

    let mut named = Binding::default();
    named.expect(id(1)).unwrap();
    assert_eq!([other, own].map(|server| server.ask(&mut named)), ["refuses", "silent"]);
    assert!(named.expect(id(2)).is_err());
}

#[test]
fn a_late_reply_of_an_ended_process_does_not_lead_the_handle_back() {
    let [first, ended, running] = [1, 2, 3].map(|run| server(Single, 1, run, &[5]));
    let mut binding = Binding::default();
    first.ask(&mut binding);
    let sent = binding.expectation();
    running.ask(&mut binding);

    binding.hear(sent.as_ref(), ended.reply(sent.as_ref()));
    // The running server may be a copy that lacks the events of a late answer.
    for (sent, server) in [(sent.as_ref(), first), (None, ended)] {
        let ReplyOutcome::Failure(late) = binding.hear(sent, server.reply(sent)) else {
            panic!("it is believed")
        };
        assert_eq!((late.cause, late.may_take_effect), (Cause::Temporary, true));
    }
    assert_eq!(binding.current(), Some(running.identity));
}

#[test]
fn an_answer_is_refused_if_a_proxy_has_removed_its_identity() {
    let directory = StoreId::Directory(id(1));
    for (mut binding, member) in [
        (Binding::new(1), directory),
        (bound_to(server(Single, 1, 1, &[5])), directory),
        (bound_to(server(Node(7), 1, 10, &[5])), StoreId::Cluster),
    ] {
        let before = binding.expectation();
        for event in [None, Some(Seq::new(6))] {
            let answer = StoreAnswer { stored: event, ..stored(6, member) };
            let ReplyOutcome::Failure(failure) = hear_unstated(&mut binding, answer) else {
                panic!("it is believed")
            };
            assert_eq!((failure.cause, failure.may_take_effect), (Cause::Refused, event.is_some()));
            assert!(failure.message.contains("lacks the header `Strandline-Store`"), "{}", failure.message);
        }
        assert_eq!(binding.expectation(), before);
    }
}

#[test]
fn a_cluster_with_another_log_than_nats_needs_no_identity() {
    for mut binding in [Binding::new(1), bound_to(server(Single, 1, 1, &[5]))] {
        assert!(matches!(hear_unstated(&mut binding, stored(6, StoreId::Cluster)), ReplyOutcome::Answer(_)));
    }
}

/// Returns a binding with one address, after an answer of this server.
fn bound_to(server: Server) -> Binding {
    let mut binding = Binding::new(1);
    server.ask(&mut binding);
    binding
}

/// Makes one attempt.
fn attempt(binding: &mut Binding, server: Server) -> ReplyOutcome {
    let sent = binding.expectation();
    binding.hear(sent.as_ref(), server.reply(sent.as_ref()))
}

/// Takes an answer without the header.
fn hear_unstated(binding: &mut Binding, answer: StoreAnswer) -> ReplyOutcome {
    binding.hear(binding.expectation().as_ref(), Reply { answer: Ok(answer), statement: None })
}

#[test]
fn a_warning_or_a_refusal_says_what_has_changed() {
    let single = server(Single, 1, 1, &[5]);
    let cluster = server(Node(7), 1, 10, &[5]);
    let alone = server(Alone(7), 2, 1, &[5]);
    for (from, to, expected) in [
        (single, server(Single, 1, 2, &[4]), "was restored, or replaced by a copy, and lacks event 5"),
        (cluster, server(Node(7), 2, 11, &[5]), "has a new stream"),
        (cluster, server(Node(7), 2, 10, &[5]), "that this handle has left"),
        (cluster, server(Node(8), 1, 11, &[5]), "belongs to another cluster"),
        (cluster, single, "is not a node"),
        (cluster, alone, "runs without its cluster"),
        (alone, cluster, "runs in its cluster again"),
        (alone, Server { events: &[4], ..cluster }, "has stored alone"),
    ] {
        let message = match attempt(&mut bound_to(from), to) {
            ReplyOutcome::Moved { warning, .. } => warning.unwrap(),
            ReplyOutcome::Failure(failure) => failure.message,
            ReplyOutcome::Answer(_) => panic!("another server has executed the request"),
        };
        assert!(message.contains(expected), "{message}");
    }
}

#[test]
fn with_several_addresses_a_restarted_server_may_be_a_copy() {
    for (addresses, host, expected) in [(1, Single, "silent"), (2, Single, "warns"), (2, Node(7), "silent")] {
        let mut binding = Binding::new(addresses);
        server(Single, 1, 1, &[5]).ask(&mut binding);
        assert_eq!(server(host, 1, 2, &[5]).ask(&mut binding), expected);
    }
}

#[test]
fn a_handle_stays_free_to_follow_the_history_that_it_has_chosen() {
    let original = server(Single, 1, 1, &[4, 5]);
    let [older_copy, restarted] = [2, 3].map(|run| server(Single, 1, run, &[4]));
    let restored = server(Single, 2, 4, &[4, 5]);
    assert_eq!(visit(&[original, older_copy, restarted, restored]), ["warns", "silent", "warns"]);

    let [alone, alone_again] = [1, 2].map(|run| server(Alone(7), 2, run, &[5]));
    assert_eq!(visit(&[alone, server(Node(7), 1, 10, &[5]), alone_again]), ["warns", "warns"]);
}

#[test]
fn a_handle_asks_for_the_newest_event_that_its_server_has_reported() {
    let empty = server(Single, 1, 1, &[0]);
    let mut binding = bound_to(empty);
    assert_eq!(binding.expectation().unwrap().cursors(), []);
    for events in [&[5], &[4]] {
        Server { events, ..empty }.ask(&mut binding);
    }
    hear_unstated(&mut binding, stored(6, StoreId::Unknown));
    assert_eq!(binding.expectation().unwrap().cursors(), [cursor(5)]);
}

#[test]
fn a_handle_moves_only_to_a_server_that_has_looked_for_its_newest_event() {
    let first = server(Single, 1, 1, &[5]);
    let mut binding = bound_to(first);
    let sent = binding.expectation();
    Server { events: &[5, 6], ..first }.ask(&mut binding);
    let outcome = binding.hear(sent.as_ref(), server(Single, 1, 2, &[5]).reply(sent.as_ref()));
    assert!(matches!(outcome, ReplyOutcome::Failure(failure) if failure.cause == Cause::Temporary));
    assert_eq!(binding.current(), Some(first.identity));
}

#[test]
fn an_unknown_outcome_stays_unknown_whichever_server_reports_it() {
    let own = server(Single, 1, 1, &[5]);
    let hear = |stated: StoreIdentity| {
        let mut binding = bound_to(own);
        let reply = Reply { statement: Some(stated.into()), ..Failure::uncertain("").into() };
        binding.hear(binding.expectation().as_ref(), reply)
    };
    assert_eq!(hear(own.identity), ReplyOutcome::Failure(Failure::uncertain("")));
    let restarted = hear(StoreIdentity { run: 2, ..own.identity });
    assert!(matches!(restarted, ReplyOutcome::Moved { may_take_effect: true, .. }));
    let foreign = hear(StoreIdentity { store: id(2), ..own.identity });
    assert!(matches!(
        foreign,
        ReplyOutcome::Failure(Failure { cause: Cause::Refused, may_take_effect: true, .. })
    ));
}

#[test]
fn a_request_names_its_store_in_the_body_only_if_the_header_may_not_suffice() {
    let directory = StoreId::Directory(id(1));
    let mut several = Binding::new(2);
    assert_eq!(several.member(), Some(StoreId::Unknown));
    for (answered, named) in
        [(directory, directory), (StoreId::Cluster, StoreId::Cluster), (directory, StoreId::Cluster)]
    {
        let statement = Some(server(Single, 1, 1, &[5]).identity.into());
        several.hear(None, Reply { answer: Ok(stored(5, answered)), statement });
        assert_eq!(several.member(), Some(named));
    }

    let mut one = Binding::new(1);
    hear_unstated(&mut one, stored(5, StoreId::Cluster));
    assert_eq!(one.member(), Some(StoreId::Cluster));
    server(Node(7), 1, 10, &[5]).ask(&mut one);
    assert_eq!(one.member(), None);
}
