//! Threads and tasks that follow a query while others append.

use std::pin::pin;

use strandline_core::Config;
use strandline_core::storage::{OwnedDraft, Query};

use super::memory_disk::MemoryDisk;
use super::tasks::block_on;
use super::{explore, small, spawn};
use crate::raw::Feed;
use crate::{Directory, EventJournal, Loaded};

fn next(feed: &mut Feed, is_task: bool) -> Option<Loaded> {
    if !is_task {
        return feed.next_batch(None).unwrap();
    }
    let mut call = pin!(feed.next_batch_async());
    block_on(|context| call.as_mut().poll(context)).unwrap()
}

#[test]
fn a_feed_is_woken_for_matches_for_progress_and_for_the_close() {
    for is_task in [false, true] {
        explore("feeds", 500, move || {
            let config = Config { tail_bytes_max: 150, ..small() };
            let (journal, _) =
                EventJournal::open_with(&Directory::on(MemoryDisk::default()), "a", config).unwrap();
            let (mut feed, writer) = (journal.follow(Query::tagged("a")), journal.clone());
            let append =
                move |tag| writer.append_tagged(None, &[OwnedDraft::new("t", "s", "").tag(tag)]).unwrap();
            let writer = spawn(move || ["a", "b", "a", "b"].map(append));
            let (mut found, mut last) = (Vec::new(), 0);
            while last < 4 {
                let batch = next(&mut feed, is_task).unwrap();
                found.extend(batch.iter().map(|event| event.seq().get()));
                last = batch.position().seq().get();
            }
            writer.join().unwrap();
            let closer = spawn(move || journal.close().unwrap());
            assert_eq!((found, next(&mut feed, is_task).is_none()), (vec![1, 3], true));
            closer.join().unwrap();
        });
    }
}
