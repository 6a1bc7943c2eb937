//! Conditional appends of many writers to one account.

use std::future::Future;
use std::pin::pin;

use strandline_core::storage::{Condition, Filter, OwnedDraft};
use strandline_core::{Config, Seq};

use super::memory_disk::MemoryDisk;
use super::tasks::block_on;
use super::{explore, small, spawn};
use crate::raw::Ticket;
use crate::{AppendError, Directory, EventJournal};

const WRITERS: u8 = 8;

/// Reads the balance, and appends it increased by 1, until there is no conflict. The writers take turns in
/// using the blocking call, the ticket and the async call.
fn deposit(journal: &EventJournal, writer: u8) {
    // Each conflict means that another writer has succeeded since this one has read.
    for _ in 0..WRITERS {
        let newest = journal.events(..).last().transpose().unwrap();
        let (seen, balance) = newest.map_or((Seq::ZERO, 0), |event| (event.seq(), event.payload()[0]));
        let unchanged = Condition::unchanged(Filter::all().source("/account"), seen);
        let payload = [balance + 1];
        let events = [OwnedDraft::new("deposited", "/account", payload)];
        let appended = match writer % 3 {
            0 => journal.append_tagged(Some(&unchanged), &events).map(drop),
            1 => journal
                .append_if_nowait(Some(&unchanged), events.iter().map(OwnedDraft::as_draft))
                .and_then(Ticket::wait)
                .map(drop),
            _ => {
                let mut future = pin!(journal.append_tagged_async(Some(&unchanged), &events));
                block_on(|context| future.as_mut().poll(context)).map(drop)
            }
        };
        match appended {
            Ok(()) => return,
            Err(AppendError::Conflict { seq }) => assert!(seen < seq && seq < journal.durable_end()),
            Err(error) => panic!("{error}"),
        }
    }
    panic!("writer {writer} had more conflicts than there are other writers");
}

#[test]
fn eight_writers_on_one_account_never_append_on_stale_state() {
    explore("eight writers", 500, || {
        let directory = Directory::on(MemoryDisk::default());
        let (journal, _) =
            EventJournal::open_with(&directory, "a", Config { index_events: true, ..small() }).unwrap();
        let start = |writer| {
            let journal = journal.clone();
            spawn(move || deposit(&journal, writer))
        };
        for writer in (0..WRITERS).map(start).collect::<Vec<_>>() {
            assert_eq!(writer.join().unwrap(), Some(()));
        }
        let balances: Vec<_> = journal.events(..).map(|event| event.unwrap().payload()[0]).collect();
        assert_eq!(balances, (1..=WRITERS).collect::<Vec<_>>());
    });
}
