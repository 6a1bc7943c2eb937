//! Counts the feeds that search the index after a commit.

use alloc::format;

use bytes::BytesMut;

use super::*;
use crate::storage::index::{EventIndex, Tail, TailCommit};
use crate::storage::{Links, OwnedDraft, SegmentView};
use crate::{Framing as _, SegmentId, Timestamp};

/// Adds 100 idle feeds, and commits an event for each user. Returns how many feeds have to search the index.
fn searches(users: &[u32], tail_bytes_max: usize) -> usize {
    let first = EventFraming::FIRST_SEQ;
    let layout = EventFraming::layout(EventFraming::VERSION_MAX);
    let mut view = View::empty(first);
    view.tail = Tail::new(tail_bytes_max);
    view.push(SegmentView::new(SegmentId(first), layout, first, 0).with_events(Some(EventIndex::new(7))));
    let mut feeds = Feeds::<()>::default();
    for user in 0..100 {
        let query = Query::tagged("tenant:1").tag(&format!("user:{user}"));
        feeds.add((query, Position::START), &view, &History::default()).unwrap();
    }
    let mut frames = BytesMut::new();
    let mut end = first;
    for user in users {
        let event = OwnedDraft::new("t", "s", "").tag("tenant:1").tag(&format!("user:{user}"));
        let time = Timestamp::from_millis(1);
        EventFraming::encode_linked((layout, Links::at(0, 1)), end, time, event.as_draft(), &mut frames);
        end = end.next();
    }
    let segment = view.last_mut().unwrap();
    segment.note_events::<EventFraming>(&frames, 0);
    segment.extend(end, frames.len() as u64);
    view.set_written_end(end);
    view.set_durable_end(end);
    view.tail.push(TailCommit { first, end, frames: frames.freeze() });
    feeds.candidates(&view, &(feeds.searched..end)).len()
}

#[test]
fn only_the_feeds_that_a_commit_matches_search_the_index() {
    for tail_bytes_max in [0, usize::MAX] {
        assert_eq!(searches(&[100], tail_bytes_max), 0);
        assert_eq!(searches(&[3, 100, 7, 3], tail_bytes_max), 2);
    }
}

#[test]
fn a_commit_with_more_events_than_feeds_is_not_decoded() {
    assert_eq!(searches(&[100; 99], usize::MAX), 0);
    assert_eq!(searches(&[100; 101], usize::MAX), 100);
}
