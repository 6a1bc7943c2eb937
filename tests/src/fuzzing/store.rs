//! Fuzzes `POST /v1/store`: the parsers of both sides, and the lookup of each request that the server accepts.

use std::sync::LazyLock;

use bytes::Bytes;
use strandline::core::remote::{Expectation, Statement};
use strandline::core::store::{LookedUp, Page, Place, Read, Request, StoreAnswer};
use strandline::raw::Framing as _;
use strandline::{
    Config, Directory, EventFraming, EventStore, Filter, OwnedDraft, OwnedEvent, Seq, Timestamp,
};
use strandline_wire as wire;

use super::answer_frames::check_both_forms;

/// A store with batches of two events, of which the first batch is trimmed, and its retained events.
static STORE: LazyLock<(EventStore, Vec<OwnedEvent>)> = LazyLock::new(|| {
    let store = EventStore::open_with(&Directory::in_memory(), Config::default()).expect("the store opens");
    for batch in 0..8_u8 {
        let event = OwnedDraft::new("t", "s", [batch; 3]).at(Timestamp::from_millis(batch.into()));
        let events = [event.clone().tag("a"), event.domain(batch + 1).tag("b").tag(&batch.to_string())];
        store.append(&events).expect("the events are valid");
    }
    store.journal().expect("the store is local").trim_to(Seq::new(3)).expect("the journal works");
    let events = store.select(Filter::all()).after(Seq::new(2)).load().expect("the events are retained");
    (store, events.to_vec())
});

pub(super) fn run(bytes: &[u8]) {
    wire::refusal::parse(500, bytes, |detail| detail.unwrap_or_default().into());
    check_header(&String::from_utf8_lossy(bytes));
    if let Ok(answer) = wire::answer::parse(Bytes::copy_from_slice(bytes)) {
        check_round_trip(&answer);
    }
    let Ok(Ok(request)) = str::from_utf8(bytes).map(wire::request::parse) else { return };
    let encoded = String::from_utf8(wire::request::encode(&request)).expect("JSON is UTF-8");
    assert_eq!(wire::request::parse(&encoded).as_ref(), Ok(&request));
    check_lookup(&request);
}

/// Parses the header with the identity, in both directions. A fuzzer would rarely find its first three numbers.
fn check_header(text: &str) {
    let id = "0123456789abcdef";
    for header in [text, &format!("{id}/{id}/{id}{text}")] {
        if let Ok(expectation) = header.parse::<Expectation>() {
            assert_eq!(expectation.to_string().parse(), Ok(expectation));
        }
        if let Ok(statement) = header.parse::<Statement>() {
            assert_eq!(statement.to_string().parse(), Ok(statement));
        }
    }
}

/// An answer loses only the tags of requests when it is sent again.
fn check_round_trip(answer: &StoreAnswer) {
    let json = wire::answer::encode(answer);
    let again = wire::answer::parse(json.clone().into()).expect("the client parses each answer of a server");
    let has_call_tag = json.windows(16).any(|part| part == b"strandline.call:");
    assert!(has_call_tag || wire::answer::encode(&again) == json);
}

/// Compares the result of a request with a scan of all events.
fn check_lookup(request: &Request) {
    let (store, events) = &*STORE;
    let journal = store.journal().expect("the store is local");
    let matches_of = |read: &Read| -> Vec<&OwnedEvent> {
        let is_in_range = |seq: Seq| seq > read.after.seq() && read.before.is_none_or(|before| seq < before);
        let is_match = |event: &&OwnedEvent| read.query.matches(&event.as_event());
        events.iter().filter(|event| is_in_range(event.seq())).filter(is_match).collect()
    };
    let has_match = request.reads.iter().any(|read| !matches_of(read).is_empty());
    let answer = match journal.look_up(Place::Server, request, None) {
        Ok(LookedUp::Answer(answer)) => answer,
        Ok(LookedUp::Unmatched(_)) => {
            assert!(!has_match, "an append passes a matching event");
            assert!(
                request.reads.iter().all(|read| read.after.seq() >= Seq::new(2)),
                "an append passes a trim"
            );
            return;
        }
        Err(_) => return,
    };
    assert!(answer.fits(request));
    assert_eq!(answer.conflict.is_some(), request.append.is_some());
    check_round_trip(&answer);
    check_both_forms(&answer);
    for (read, page) in request.reads.iter().zip(&answer.pages) {
        let mut expected: Vec<_> = matches_of(read).iter().map(|event| event.seq()).collect();
        if read.is_backwards {
            expected.reverse();
        }
        expected.truncate(read.limit.unwrap_or(usize::MAX));
        if page.has_more {
            expected.truncate(page.frames.len());
        }
        assert_eq!(numbers(page), expected);
        for (positions, seq) in page.positions.iter().zip(expected) {
            assert_eq!(positions.own.seq(), seq);
            assert_eq!(positions.batch_end.seq().get(), seq.get().next_multiple_of(2));
        }
    }
}

fn numbers(page: &Page) -> Vec<Seq> {
    page.frames.iter().filter_map(|frame| EventFraming::stated_seq(frame)).collect()
}
