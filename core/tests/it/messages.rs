//! Which requests a server accepts, and which answers a client believes.

use strandline_core::storage::{CallId, DraftError, Filter, OwnedDraft, Position, Query, TAGS_MAX};
use strandline_core::store::{
    After, Append, EventPositions, InvalidRequest, Page, Read, Request, StoreAnswer, StoreId,
};
use strandline_core::{EventFraming, Framing as _, Seq};

use crate::store::{numbers, source};

pub(crate) fn with_tags(count: usize) -> OwnedDraft {
    OwnedDraft::new("t", "s", "").tagged((0..count).map(|tag| tag.to_string()))
}

/// Returns an append of one event with the source `s`.
pub(crate) fn append() -> Append {
    Append::new(CallId(1), vec![with_tags(0)]).unwrap()
}

pub(crate) fn appending(reads: Vec<Read>) -> Request {
    Request { append: Some(append()), ..Request::reading(reads) }
}

pub(crate) const fn empty_page() -> Page {
    let position = Position::START;
    Page { frames: Vec::new(), position, cursor: position, has_more: false, positions: Vec::new() }
}

pub(crate) const fn answer(pages: Vec<Page>) -> StoreAnswer {
    StoreAnswer {
        pages,
        cursor: Position::START,
        is_fresh: true,
        stored: None,
        conflict: None,
        has_turn: false,
        store: StoreId::Unknown,
    }
}

fn read() -> Read {
    Read::new(source("a"), After::START)
}

#[test]
fn the_limits_of_items_and_values_apply_to_all_reads_together() {
    let two_items = source("a").or(source("b"));
    let labels = Filter::all().source("a").source("b").event_type("t").event_type("u").event_type("v");
    let eight_values = Query::of(labels).tag("x").tag("y").tag("z");
    for (query, count, error) in [
        (two_items, Request::ITEMS_MAX / 2, InvalidRequest::TooManyItems),
        (eight_values, Request::VALUES_MAX / 8, InvalidRequest::TooManyValues),
    ] {
        let mut request = Request::reading(vec![Read::new(query, After::START); count]);
        assert_eq!(request.check(), Ok(()));
        request.reads.push(read());
        assert_eq!(request.check(), Err(error));
    }
}

#[test]
fn a_wait_is_limited_and_needs_a_read_without_an_append() {
    let check = |wait_ms, request| Request { wait_ms, ..request }.check();
    assert_eq!(check(60_000, Request::reading(vec![read()])), Ok(()));
    assert_eq!(check(60_001, Request::reading(vec![read()])), Err(InvalidRequest::WaitTooLong));
    for request in [Request::reading(Vec::new()), appending(vec![read()])] {
        assert_eq!(request.check(), Ok(()));
        assert_eq!(check(1, request), Err(InvalidRequest::CannotWait));
    }
}

#[test]
fn a_bounded_read_excludes_an_append_and_a_wait() {
    for bounded in [Read { before: Some(Seq::new(9)), ..read() }, Read { is_backwards: true, ..read() }] {
        let request = Request::reading(vec![read(), bounded]);
        assert_eq!(request.check(), Ok(()));
        assert_eq!(appending(request.reads.clone()).check(), Err(InvalidRequest::Bounded));
        assert_eq!(Request { wait_ms: 1, ..request }.check(), Err(InvalidRequest::Bounded));
    }
}

#[test]
fn a_request_hides_bookkeeping_if_any_read_does_and_can_let_all_do_so() {
    let hiding = Read { query: source("a").hiding_bookkeeping(), ..read() };
    assert!(!Request::reading(vec![read()]).hides_bookkeeping());
    let mixed = appending(vec![read(), hiding.clone()]);
    assert!(mixed.hides_bookkeeping());
    assert_eq!(mixed.hiding_bookkeeping(), appending(vec![hiding; 2]));
}

#[test]
fn the_first_event_with_room_gets_the_tag_of_the_call() {
    let id = CallId(7);
    let append = Append::new(id, [TAGS_MAX, TAGS_MAX - 1, 0].map(with_tags).into()).unwrap();
    assert_eq!(append.events(), [with_tags(TAGS_MAX), with_tags(TAGS_MAX - 1).tag(&id.tag()), with_tags(0)]);
}

#[test]
fn an_append_needs_valid_events_and_room_for_its_tag() {
    let too_many = DraftError::TooManyTags { count: TAGS_MAX + 1, max: TAGS_MAX };
    for (events, error) in [
        (Vec::new(), DraftError::EmptyBatch.into()),
        (vec![with_tags(0), with_tags(TAGS_MAX + 1)], too_many.into()),
        (vec![with_tags(TAGS_MAX)], InvalidRequest::NoRoomForTag),
        (vec![with_tags(0), with_tags(1).tag(&CallId(2).tag())], DraftError::TagReserved.into()),
    ] {
        assert_eq!(Append::new(CallId(1), events), Err(error));
    }
}

#[test]
fn a_received_event_keeps_its_number_its_tags_and_its_batch() {
    let mut page = empty_page();
    page.push(Seq::new(4), &with_tags(2), true).unwrap();
    page.push(Seq::new(5), &with_tags(0), false).unwrap();
    assert!(page.push(Seq::new(6), &with_tags(TAGS_MAX + 1), false).is_err());
    assert_eq!(numbers(&page.frames), [4, 5]);
    assert!(EventFraming::decode(&page.frames[0]).unwrap().tags.iter().eq(["0", "1"]));
    assert!(page.frames.iter().map(|frame| EventFraming::continues(frame)).eq([true, false]));
}

#[test]
fn the_answer_to_a_read_has_no_outcome_of_an_append() {
    let request = Request::reading(Vec::new());
    let seq = Some(Seq::new(1));
    assert!(answer(Vec::new()).fits(&request));
    assert!(!StoreAnswer { stored: seq, ..answer(Vec::new()) }.fits(&request));
    assert!(!StoreAnswer { conflict: seq, ..answer(Vec::new()) }.fits(&request));
}

#[test]
fn the_answer_to_a_stored_append_has_all_pages_or_none() {
    let request = appending(vec![read(); 2]);
    let stored = |pages| StoreAnswer { stored: Some(Seq::new(1)), ..answer(vec![empty_page(); pages]) };
    assert_eq!([0, 1, 2, 3].map(|pages| stored(pages).fits(&request)), [true, false, true, false]);
}

#[test]
fn a_page_has_the_positions_that_its_read_asks_for() {
    let request = Request::reading(vec![Read { has_positions: true, ..read() }]);
    let mut page = empty_page();
    page.push(Seq::new(1), &with_tags(0), false).unwrap();
    assert!(!answer(vec![page.clone()]).fits(&request));
    page.positions.push(EventPositions { own: Position::START, batch_end: Position::START });
    assert!(answer(vec![page]).fits(&request));
}
