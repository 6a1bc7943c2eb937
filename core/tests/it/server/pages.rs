//! Which events a page has, and where it ends.

use strandline_core::storage::OwnedDraft;
use strandline_core::storage::side::IndexNeed;
use strandline_core::store::{Page, Place, Read, Request, Source as _, Stop};
use strandline_core::{ReadError, ReadRequest, SegmentId, Seq};

use super::{Server, after, past_end, trimmed};
use crate::store::{Store, indexed, lost, numbers, open_after_loss, uncached};

fn describe(page: &Page) -> String {
    let more = if page.has_more { " and more" } else { "" };
    format!("{:?} up to {}{more}", numbers(&page.frames), page.position.seq())
}

fn limited(limit: usize) -> Read {
    Read { limit: Some(limit), ..after(0) }
}

fn backwards(read: Read) -> Read {
    Read { is_backwards: true, ..read }
}

fn before(seq: u64, read: Read) -> Read {
    Read { before: Some(Seq::new(seq)), ..read }
}

#[test]
fn a_page_has_the_durable_matches_within_the_bounds_of_its_read() {
    for config in [indexed(), uncached()] {
        let mut server = Server::of(Place::Server, Store::with(config, "a b aa b"));
        server.store.accept("a");
        for (read, expected) in [
            (after(0), "[1, 3, 4] up to 5"),
            (after(1), "[3, 4] up to 5"),
            (after(5), "[] up to 5"),
            (before(3, after(0)), "[1] up to 2"),
            (before(9, after(3)), "[4] up to 5"),
            (before(2, after(3)), "[] up to 3"),
            (limited(0), "[] up to 0"),
            (limited(2), "[1, 3] up to 3"),
            (limited(4), "[1, 3, 4] up to 5"),
            (backwards(after(0)), "[4, 3, 1] up to 5"),
            (backwards(limited(1)), "[4] up to 5"),
        ] {
            assert_eq!(describe(&server.page(read).unwrap()), expected);
        }
        assert_eq!(server.page(after(6)), Err(past_end(6, 5)));
    }
}

#[test]
fn a_read_from_the_start_begins_with_the_first_event_whatever_its_number() {
    for first in [0, 1, 7] {
        let mut server = Server::beginning_at(first, "a a");
        assert_eq!(numbers(&server.page(after(0)).unwrap().frames), [first, first + 1]);
    }
}

#[test]
fn the_pages_of_a_request_share_one_mebibyte() {
    let mut server = Server::new(Place::Directory, "");
    let short = OwnedDraft::new("t", "a", "");
    let half = OwnedDraft::new("t", "a", vec![0; 1 << 19]);
    server.write(&[short.clone(), half.clone()]);
    server.write(&[half, short.clone()]);
    server.write(&[short]);

    // Only a read with a limit may end inside a batch.
    for (first, expected) in
        [(after(0), "[1, 2, 3, 4] up to 4 and more"), (limited(9), "[1, 2, 3] up to 3 and more")]
    {
        let answer = server.answer(&Request::reading(vec![first, after(4), limited(1), after(5)])).unwrap();
        let pages = Vec::from_iter(answer.pages.iter().map(describe));
        assert_eq!(pages, [expected, "[] up to 4 and more", "[] up to 0 and more", "[] up to 5"]);
    }
}

#[test]
fn a_page_ends_before_a_lost_event_and_the_next_one_fails() {
    let mut server = Server::new(Place::Server, "a ? a");
    for limit in [None, Some(9)] {
        let first = server.page(Read { limit, ..after(0) }).unwrap();
        assert_eq!(describe(&first), "[1] up to 1 and more");
        assert_eq!(server.page(Read { limit, ..after(1) }), Err(lost(2, 2).into()));
    }
}

#[test]
fn a_cached_state_continues_only_if_it_could_be_computed_again() {
    let state = |start| Read { start: Some(Seq::new(start)), ..after(3) };
    let mut server = Server::new(Place::Server, "a a a a");
    server.trim_to(3);
    assert_eq!(server.page(state(1)), Err(trimmed(3)));
    assert!(server.page(state(2)).is_ok());

    let mut server = Server::new(Place::Server, "a a a a");
    server.store.journal = open_after_loss(&mut server.store.disk, 2);
    let unaccepted = Err(ReadError::Unaccepted { from: Seq::new(2) }.into());
    assert_eq!(server.page(state(3)), unaccepted);
    assert_eq!(server.page(after(1)), unaccepted);
    assert!(server.page(after(3)).is_ok());
}

#[test]
fn each_event_has_its_position_and_that_of_the_end_of_its_batch() {
    for place in [Place::Directory, Place::Node] {
        let mut server = Server::new(place, "aab a aa aa");
        let page = server.page(Read { has_positions: true, ..after(0) }).unwrap();
        let mut found = Vec::new();
        for (event, frame) in page.positions.iter().zip(&page.frames) {
            // A directory leaves the digest of each event to its caller.
            let own = if place == Place::Directory { event.own.with_event(frame) } else { event.own };
            let ends_batch = event.batch_end.seq() == own.seq();
            assert_eq!(event.batch_end == event.own, ends_batch);
            found.push([own, if ends_batch { own } else { event.batch_end }]);
        }
        let expected = [[1, 3], [2, 3], [4, 4], [5, 6], [6, 6], [7, 8], [8, 8]];
        let mut position = |seq| server.page(Read { limit: Some(0), ..after(seq) }).unwrap().position;
        assert_eq!(found, expected.map(|pair| pair.map(&mut position)));
        assert_eq!(server.page(after(0)).unwrap().positions, []);
    }
}

#[test]
fn a_node_reads_no_event_again_for_its_position() {
    let [plain, with_positions] = [false, true].map(|has_positions| {
        let mut server = Server::of(Place::Node, Store::with(uncached(), "a a a"));
        server.page(Read { has_positions, ..after(0) }).unwrap();
        server.reads_left
    });
    assert_eq!(with_positions, plain);
}

#[test]
fn a_lookup_stops_if_its_thread_must_not_wait_for_the_disk() {
    let mut server = Server::of(Place::Server, Store::with(uncached(), "a a a"));
    // The last read finds no event, but needs one for its cursor.
    for (read, reads_left) in [(after(0), 0), (limited(9), 1), (after(3), 0)] {
        server.reads_left = reads_left;
        assert_eq!(server.page(read), Err(Stop::NeedsDisk));
    }
}

#[test]
fn a_source_without_index_files_refuses_to_read_one() {
    let need = IndexNeed::Read(ReadRequest { segment: SegmentId(Seq::new(1)), offset: 0, len: 1 });
    assert_eq!(Server::new(Place::Server, "a").serve_index(need), Err(ReadError::NotIndexed.into()));
}
