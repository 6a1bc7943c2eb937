//! Which positions a server gives out, and which ones it accepts.

use strandline_core::directory::Opening;
use strandline_core::storage::{CallId, OwnedDraft, Position};
use strandline_core::store::{
    Append, Place, Read, Source as _, position_beside, position_from_words, position_to_words,
};
use strandline_core::{Config, Seq};

use super::{Server, after, blank, resuming, stale, trimmed};
use crate::disk::at;
use crate::store::{Store, numbers, open_with, uncached};

#[test]
fn each_place_names_an_event_by_its_history_or_by_the_digest_of_the_format() {
    let event = OwnedDraft::new("booked", "/hotel", "night").tag("room:1").at(at(-7)).domain(9);
    let append = Append::new(CallId(1), vec![event]).unwrap();
    let history = "1@0000000000000001";
    let digest = "1@c0de557a989d897a";
    let both = "1@v2.0000000000000001.c0de557a989d897a";
    for (place, position, cursor) in
        [(Place::Directory, both, history), (Place::Server, both, digest), (Place::Node, digest, digest)]
    {
        let mut server = Server::new(place, "");
        server.write(append.events());
        let page = server.page(after(0)).unwrap();
        assert_eq!(page.position.to_string(), position);
        assert_eq!(page.cursor.to_string(), cursor);
    }
}

#[test]
fn a_position_is_three_words_unless_no_event_can_have_its_number() {
    for (text, words) in [
        ("7@0000000000000002", [7, 2, 0]),
        ("7@v2.0000000000000002.c0de557a989d897a", [7, 2, 0xc0de_557a_989d_897a]),
    ] {
        let position: Position = text.parse().unwrap();
        assert_eq!(position_to_words(position), words);
        assert_eq!(position_from_words(words), Some(position));
        assert_eq!(position_beside(position, Seq::new(5)).to_string(), "5@0000000000000002");
    }
    let last = Seq::LAST.get();
    assert_eq!([last, last + 1].map(|seq| position_from_words([seq, 2, 0]).is_some()), [true, false]);
}

#[test]
fn a_cursor_fits_every_place_that_has_its_event() {
    let cursor = Server::new(Place::Node, "a a").cursor(2);
    for place in [Place::Directory, Place::Server, Place::Node] {
        let page = Server::new(place, "a a a").page(resuming(cursor)).unwrap();
        assert_eq!(numbers(&page.frames), [3]);
        for events in ["", "a", "a b a"] {
            assert_eq!(Server::new(place, events).page(resuming(cursor)), Err(stale(cursor)));
        }
    }

    let mut directory = Server::new(Place::Directory, "a a");
    let page = directory.page(resuming(cursor)).unwrap();
    assert_eq!([page.position.with_digest(None), page.cursor], [directory.store.position(2); 2]);
}

/// Returns the position that a directory with these events gives out for the second one.
fn saved_second(events: &str) -> Position {
    Server::new(Place::Directory, events).page(Read { limit: Some(0), ..after(2) }).unwrap().position
}

#[test]
fn both_the_history_and_the_digest_of_a_position_must_fit() {
    let saved = saved_second("a a a");
    let of_other_history: Position = saved.to_string().replace("0001.", "0002.").parse().unwrap();
    for place in [Place::Directory, Place::Server, Place::Node] {
        let mut server = Server::new(place, "a a a");
        assert_eq!(numbers(&server.page(resuming(saved)).unwrap().frames), [3]);
        assert_eq!(server.page(resuming(of_other_history)), Err(stale(of_other_history)));

        let mut copy = Server::new(place, "a b a");
        assert_eq!(copy.page(resuming(saved)), Err(stale(saved)));
        assert_eq!(copy.page(state(2, saved)), Err(stale(saved)));
        assert!(copy.page(resuming(saved.with_digest(None))).is_ok(), "version 1 stays valid");
    }
}

#[test]
fn a_server_that_knows_the_digest_of_its_newest_event_refuses_another_one() {
    let saved = saved_second("a a");
    for place in [Place::Directory, Place::Server, Place::Node] {
        let mut copy = Server::new(place, "a b");
        copy.page(after(0)).unwrap();
        assert_eq!(copy.page(resuming(saved)), Err(stale(saved)));
    }
}

#[test]
fn a_journal_without_an_index_adds_and_checks_digests() {
    let unindexed = |events| {
        Server::of(Place::Directory, Store::with(Config { index_events: false, ..uncached() }, events))
    };
    let (saved, last) = (saved_second("a a a"), Seq::new(3));
    let plain = saved.with_digest(None);
    assert_eq!(unindexed("a a a").add_digest(plain), Ok(saved));
    assert_eq!(unindexed("a a a").check_digest(saved, last), Ok(plain));
    assert_eq!(unindexed("a b a").check_digest(saved, last), Err(stale(saved)));
}

#[test]
fn an_event_that_is_trimmed_lost_or_not_durable_gives_no_digest() {
    let mut server = Server::new(Place::Directory, "a ?");
    server.trim_to(2);
    server.store.accept("a");
    for position in [1, 2, 3].map(|seq| server.store.position(seq)) {
        assert_eq!(server.add_digest(position), Ok(position));
    }
}

#[test]
fn a_position_of_another_history_gets_no_digest() {
    let foreign = "1@0000000000000002".parse().unwrap();
    assert_eq!(Server::new(Place::Directory, "a").add_digest(foreign), Ok(foreign));
}

#[test]
fn the_history_is_enough_if_the_event_of_a_position_is_trimmed_lost_or_erased() {
    let saved = saved_second("a a a");
    let mut trimmed = Server::new(Place::Server, "a a a");
    trimmed.trim_to(3);
    let mut erased = Server::new(Place::Server, "a");
    erased.write(&[OwnedDraft::new("t", "a", "").erased(None), OwnedDraft::new("t", "a", "")]);
    for mut server in [trimmed, erased, Server::new(Place::Server, "a ? a")] {
        assert_eq!(numbers(&server.page(resuming(saved)).unwrap().frames), [3]);
    }
}

#[test]
fn the_history_is_enough_if_the_file_has_a_lost_or_corrupt_event_at_a_position() {
    let saved = saved_second("a a a");
    let lost = Server::of(Place::Server, Store::with(uncached(), "a ? a"));
    let mut corrupt = Server::of(Place::Server, Store::with(uncached(), "a"));
    corrupt.write(&[OwnedDraft::new("t", "a", "payload")]);
    corrupt.store.write("a");
    let file = corrupt.store.disk.last_file();
    let offset = file.windows(7).position(|bytes| bytes == b"payload").unwrap();
    file[offset] ^= 1;
    for mut server in [lost, corrupt] {
        assert_eq!(numbers(&server.page(resuming(saved)).unwrap().frames), [3]);
    }
}

#[test]
fn any_digest_fits_the_newest_trimmed_event() {
    let mut server = Server::new(Place::Node, "a a a");
    let [older, newest] = [1, 2].map(|seq| server.cursor(seq));
    server.trim_to(3);
    for cursor in [newest, blank(2)] {
        let page = server.page(Read { limit: Some(0), ..resuming(cursor) }).unwrap();
        assert_eq!(page.cursor, cursor);
    }
    assert_eq!(server.page(resuming(older)), Err(trimmed(3)));
    let foreign = "2@c0df000000000000".parse().unwrap();
    assert_eq!(server.page(resuming(foreign)), Err(stale(foreign)));
}

#[test]
fn any_digest_fits_an_erased_event() {
    let mut original = Server::new(Place::Node, "a a");
    let [first, second] = [1, 2].map(|seq| original.cursor(seq));
    let mut server = Server::new(Place::Node, "b");
    assert_eq!(server.page(resuming(second)), Err(stale(second)));

    server.write(&[OwnedDraft::new("t", "b", "").erased(None)]);
    assert!(server.page(resuming(second)).is_ok());
    assert_eq!(server.page(resuming(first)), Err(stale(first)));
    let foreign = "2@c0df000000000000".parse().unwrap();
    assert_eq!(server.page(resuming(foreign)), Err(stale(foreign)));
}

#[test]
fn only_a_node_gives_out_a_blank_digest_for_a_trimmed_event() {
    let mut server = Server::new(Place::Node, "a a");
    server.trim_to(2);
    assert_eq!(server.cursor(1), blank(1));
    assert!(server.page(resuming(blank(1))).is_ok());
    server.place = Place::Server;
    assert_eq!(server.cursor(1), server.store.position(1));
}

#[test]
fn a_lost_event_and_the_number_before_the_first_event_have_no_digest() {
    let mut server = Server::beginning_at(7, "a ?");
    for seq in [6, 8] {
        assert_eq!(server.cursor(seq), server.store.position(seq));
    }
    assert_eq!(server.page(resuming(blank(6))), Err(stale(blank(6))));
}

#[test]
fn the_position_after_the_event_0_is_not_taken_for_the_start() {
    let mut server = Server::beginning_at(0, "a");
    let cursor = server.page(after(0)).unwrap().cursor;
    assert_eq!(server.page(resuming(cursor)), Err(stale(cursor)));
}

fn after_accepted_loss(place: Place, events: &str) -> Server {
    let mut server = Server::new(place, events);
    server.store.journal = open_with(&mut server.store.disk, Opening::accept_lost);
    server
}

/// Returns the read of a state that began after the event `start`.
fn state(start: u64, cursor: Position) -> Read {
    Read { start: Some(Seq::new(start)), ..resuming(cursor) }
}

#[test]
fn the_cursor_of_a_cached_state_fits_only_while_the_same_events_are_lost() {
    let stores = ["a a a", "? a a", "a ? a"];
    for folded in stores {
        let page = after_accepted_loss(Place::Server, folded).page(state(0, Position::START)).unwrap();
        for current in stores {
            let next = after_accepted_loss(Place::Server, current).page(state(0, page.cursor));
            assert_eq!(next.is_ok(), folded == current, "{folded}, then {current}");
        }
    }
}

#[test]
fn the_cursor_of_a_cached_state_fits_only_until_the_next_erasure() {
    let after_erasure = |events: &str, id: Option<u64>| {
        let mut server = Server::new(Place::Server, events);
        let erasure = id.map(crate::manifest::erasure);
        server.store.journal =
            open_with(&mut server.store.disk, |opening, _| opening.manifest.erasure = erasure);
        server
    };
    let ids = [None, Some(7), Some(8)];
    for events in ["a", "a a"] {
        for folded in ids {
            let page = after_erasure(events, folded).page(state(0, Position::START)).unwrap();
            for current in ids {
                let next = after_erasure(events, current).page(state(0, page.cursor));
                assert_eq!(next.is_ok(), folded == current, "{events}: {folded:?}, then {current:?}");
            }
        }
    }
}

#[test]
fn an_erasure_does_not_change_the_cursor_of_a_state_at_a_trimmed_event() {
    let mut server = Server::new(Place::Node, "a a");
    let saved = server.cursor(2);
    let erasure = Some(crate::manifest::erasure(7));
    server.store.journal = open_with(&mut server.store.disk, |opening, _| opening.manifest.erasure = erasure);
    server.trim_to(3);

    let page = server.page(state(2, saved)).unwrap();
    assert_eq!(page.position, saved);
    assert_eq!(page.cursor, saved);
}

#[test]
fn a_loss_changes_neither_a_saved_position_nor_the_cursor_of_a_directory() {
    let mut intact = Server::new(Place::Node, "a a a");
    let saved = intact.cursor(3);
    assert_eq!(intact.page(state(0, Position::START)).unwrap().cursor, saved);

    let mut server = after_accepted_loss(Place::Node, "a ? a");
    let page = server.page(state(3, saved)).unwrap();
    assert_eq!(page.position, saved);
    // A client runs a rule only if all its states have the same cursor.
    assert_eq!(page.cursor, server.page(state(0, Position::START)).unwrap().cursor);
    assert_eq!(server.page(state(3, page.cursor)).unwrap(), page);
    server.place = Place::Directory;
    assert_eq!(server.page(state(0, Position::START)).unwrap().cursor, server.store.position(3));
}

#[test]
fn the_check_of_a_position_reads_no_later_event() {
    let mut server = Server::new(Place::Server, "a a a");
    let position = server.cursor(1);
    let page = server.page(Read::checking(position)).unwrap();
    assert!(page.frames.is_empty());
    assert_eq!(page.cursor, position);
}
