//! Whether an append may follow, has lost, or is already stored.

use strandline_core::Seq;
use strandline_core::storage::{CallId, OwnedDraft, TAGS_MAX};
use strandline_core::store::{After, Append, LookedUp, Place, Read, Request, Stop, look_up};

use super::{Server, after, blank, past_end, stale, trimmed};
use crate::messages::{append, appending, with_tags};
use crate::store::{Store, numbers, uncached};

fn searched_after(after: After, reads: Vec<Read>) -> Request {
    Request { append: Some(append().searched_after(after)), ..Request::reading(reads) }
}

const fn unmatched(last: u64) -> LookedUp {
    LookedUp::Unmatched(Seq::new(last))
}

#[test]
fn an_append_follows_only_if_no_read_has_a_match() {
    let mut server = Server::new(Place::Server, "a a a b");
    assert_eq!(server.find(&appending(vec![after(3), after(4)])), Ok(unmatched(4)));

    let answer = server.answer(&appending(vec![after(3), after(1), after(4)])).unwrap();
    assert_eq!(answer.conflict, Some(Seq::new(2)));
    assert_eq!(numbers(&answer.pages[1].frames), [2, 3]);
    assert_eq!(answer.cursor, server.cursor(4));
}

#[test]
fn a_repeated_append_finds_its_first_event_instead_of_a_conflict() {
    let events = vec![with_tags(TAGS_MAX), OwnedDraft::new("t", "a", "")];
    let append = Append::new(CallId(7), events).unwrap();
    let mut server = Server::new(Place::Server, "a b");
    server.write(append.events());
    let answer =
        server.answer(&Request { append: Some(append), ..Request::reading(vec![after(2)]) }).unwrap();
    assert_eq!(answer.stored, Some(Seq::new(3)));
    assert_eq!(numbers(&answer.pages[0].frames), [4]);
}

#[test]
fn an_append_with_the_id_of_other_events_is_a_conflict_and_no_repetition() {
    let append_of = |payloads: &[&'static str]| {
        let events = payloads.iter().map(|payload| OwnedDraft::new("t", "a", *payload));
        Append::new(CallId(7), events.collect()).unwrap()
    };
    let mut server = Server::new(Place::Server, "b");
    server.write(append_of(&["1", "2"]).events());
    let first = Some(Seq::new(2));
    for (payloads, conflict) in [
        (&["1", "2"][..], None),
        (&["0", "2"], first),
        (&["1", "0"], first),
        (&["1"], first),
        (&["1", "2", "3"], first),
    ] {
        let request = Request { append: Some(append_of(payloads)), ..Request::reading(Vec::new()) };
        let Ok(LookedUp::Answer(answer)) = server.find(&request) else { panic!("the id is not found") };
        assert_eq!((answer.stored, answer.conflict), (first, conflict), "{payloads:?}");
    }
}

#[test]
fn a_stored_append_is_reported_although_its_reads_fail() {
    let mut server = Server::new(Place::Server, "a a");
    server.write(append().events());
    server.trim_to(2);
    let answer = server.answer(&appending(vec![after(0)])).unwrap();
    assert_eq!(answer.stored, Some(Seq::new(3)));
    assert_eq!(answer.pages, []);
}

#[test]
fn an_append_that_was_just_stored_needs_the_disk_only_for_its_pages() {
    let mut server = Server::of(Place::Directory, Store::with(uncached(), "a"));
    server.write(append().events());
    server.reads_left = 0;
    let stored = Some(Seq::new(2));
    let mut find = |reads| look_up(&mut server, Place::Directory, &appending(reads), stored);
    assert!(matches!(find(Vec::new()), Ok(LookedUp::Answer(answer)) if answer.stored == stored));
    assert_eq!(find(vec![after(0)]), Err(Stop::NeedsDisk));
}

#[test]
fn an_append_is_refused_if_an_earlier_attempt_may_be_trimmed() {
    let mut server = Server::new(Place::Server, "b b b");
    server.trim_to(3);
    let number = |seq| After::Number(Seq::new(seq));
    for (request, expected) in [
        (appending(Vec::new()), Err(trimmed(3))),
        (appending(vec![after(2)]), Ok(unmatched(3))),
        (searched_after(number(1), vec![after(2)]), Err(trimmed(3))),
        (searched_after(number(2), Vec::new()), Ok(unmatched(3))),
    ] {
        assert_eq!(server.find(&request), expected);
    }
}

#[test]
fn the_position_of_an_append_must_fit_but_a_blank_digest_needs_only_its_number() {
    let mut server = Server::new(Place::Node, "a a");
    let foreign = Server::new(Place::Node, "a b").cursor(2);
    for (position, expected) in [
        (server.cursor(2), Ok(unmatched(2))),
        (foreign, Err(stale(foreign))),
        (blank(2), Ok(unmatched(2))),
        (blank(3), Err(past_end(3, 2))),
    ] {
        assert_eq!(server.find(&searched_after(After::Position(position), Vec::new())), expected);
    }
}
