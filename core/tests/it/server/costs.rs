//! The work that a lookup saves, and the work that its source can end.

use strandline_core::storage::Query;

use super::*;
use crate::store::{EVENT_BYTES, uncached};

#[test]
fn a_long_event_is_read_once_for_its_cursor_while_it_is_retained() {
    for (len, is_known) in [(4_096, true), (4_095, false)] {
        let mut server = Server::of(Place::Node, Store::with(uncached(), ""));
        for _ in 0..2 {
            server.write(&[OwnedDraft::new("t", "b", vec![0; len - EVENT_BYTES])]);
        }
        let cursors = [server.cursor(1), server.cursor(2)];
        server.reads_left = 0;
        let found = server.page(resuming(cursors[0])).map(|page| page.cursor);
        assert_eq!(found, if is_known { Ok(cursors[1]) } else { Err(Stop::NeedsDisk) });
        server.trim_to(3);
        assert_eq!(server.cursor(2), blank(2));
    }
}

#[test]
fn the_newest_event_is_read_once_for_its_digest() {
    for place in [Place::Directory, Place::Server, Place::Node] {
        let mut server = Server::of(place, Store::with(uncached(), ""));
        for last in 1..=2 {
            server.store.write("a");
            server.reads_left = usize::MAX;
            let position = server.page(after(0)).unwrap().position;
            server.reads_left = 0;
            assert_eq!(server.page(resuming(position)).map(|page| page.position), Ok(position));
            assert_eq!(position.seq(), Seq::new(last));
        }
    }
}

#[test]
fn with_an_index_a_digest_costs_only_the_read_of_its_event() {
    let mut server = Server::of(Place::Directory, Store::with(uncached(), "aaa"));
    assert!(server.add_digest(server.store.position(2)).unwrap().digest().is_some());
    assert_eq!(server.bytes_read, EVENT_BYTES);
}

#[test]
fn the_end_of_a_batch_that_does_not_match_is_read_once_and_only_for_a_follower() {
    for (read, may_follow) in [
        (after(0), true),
        (Read { limit: Some(9), ..after(0) }, false),
        (Read { start: Some(Seq::ZERO), ..after(0) }, false),
        (Read { is_backwards: true, ..after(0) }, false),
    ] {
        let [(_, plain_bytes), (positions, bytes)] = [false, true].map(|has_positions| {
            let mut server = Server::of(Place::Directory, Store::with(uncached(), "aaab bb"));
            let page = server.page(Read { has_positions, ..read.clone() }).unwrap();
            (page.positions, server.bytes_read)
        });
        let ends = positions.iter().map(|it| (it.batch_end.seq().get(), it.batch_end.digest().is_some()));
        assert_eq!(Vec::from_iter(ends), [(4, may_follow); 3], "{read:?}");
        assert_eq!(bytes > plain_bytes, may_follow, "{read:?}");
        assert!(bytes - plain_bytes < 3 * EVENT_BYTES, "{read:?}");
    }
}

#[test]
fn a_source_can_end_a_wide_lookup_that_reads_nothing() {
    let wide = (0..1_000).map(|n| source(&n.to_string())).reduce(Query::or).unwrap();
    for limit in [None, Some(5)] {
        let mut server = Server::new(Place::Server, "a a");
        server.steps_left = 2_000;
        assert_eq!(server.page(Read { limit, ..after(0) }).unwrap().frames.len(), 2);
        assert_eq!(server.page(Read { limit, query: wide.clone(), ..after(0) }), Err(Stop::NeedsDisk));
    }
}

#[test]
fn a_page_reads_no_event_beyond_its_limit() {
    // A read of the last event would include the marks after it, so that event does not match.
    let events = "a".repeat(200) + "b";
    let mut server = Server::of(Place::Directory, Store::with(uncached(), &events));
    let all = server.page(after(0)).unwrap().frames;
    for is_backwards in [false, true] {
        let mut expected = all.clone();
        if is_backwards {
            expected.reverse();
        }
        for limit in 0..=201 {
            server.bytes_read = 0;
            let page = server.page(Read { limit: Some(limit), is_backwards, ..after(0) }).unwrap();
            let count = limit.min(all.len());
            assert_eq!(page.frames, expected[..count]);
            assert_eq!(server.bytes_read, count * EVENT_BYTES, "limit {limit}, backwards: {is_backwards}");
        }
    }
}
