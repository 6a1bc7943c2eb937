//! Callers that take turns on the same entities.

use std::pin::pin;
use std::task::{Context, Waker};

use strandline_core::Config;
use strandline_core::storage::{OwnedDraft, Query};

use super::memory_disk::{Fault, MemoryDisk};
use super::tasks::block_on;
use super::{explore, small, spawn};
use crate::disk::test_disk::{EIO, ENOSPC};
use crate::raw::DecideError;
use crate::{Directory, EventJournal, State, States};

const SEATS: usize = 4;

/// Sells numbered seats. Each event has the tags `a` and `b`.
#[derive(Clone)]
struct Shop {
    disk: MemoryDisk,
    journal: EventJournal,
    sales: States<usize>,
}

fn seat(number: usize) -> Vec<u8> {
    format!("<seat {number}>").into_bytes()
}

fn sell<E>(sold: usize) -> Result<Vec<OwnedDraft>, E> {
    Ok((sold < SEATS).then(|| OwnedDraft::new("t", "s", seat(sold)).tag("a").tag("b")).into_iter().collect())
}

impl Shop {
    /// Opens a shop that has sold one seat.
    fn open() -> Self {
        let (disk, config) =
            (MemoryDisk::default(), Config { index_events: true, preallocate_bytes: 0, ..small() });
        let (journal, _) = EventJournal::open_with(&Directory::on(disk.clone()), "a", config).unwrap();
        journal.append_tagged(None, &sell::<()>(0).unwrap()).unwrap();
        let sales = States::new(2, 0, |sold, _| {
            *sold += 1;
            Ok(())
        });
        Self { disk, journal, sales }
    }

    fn of(&self, tag: &str) -> State<usize> {
        self.sales.of(Query::tagged(tag))
    }

    /// The callers use all three calls, and name the entities in both orders.
    fn buy(&self, caller: usize) -> Result<(), DecideError> {
        let rule = |[one, other]: [&usize; 2]| {
            assert_eq!(one, other, "the states are from one moment");
            sell::<DecideError>(*one)
        };
        let stored = match caller % 3 {
            0 => self.journal.decide_on([self.of("a"), self.of("b")], rule)?,
            1 => {
                let mut call = pin!(self.journal.decide_on_async([self.of("b"), self.of("a")], rule));
                block_on(|context| call.as_mut().poll(context))?
            }
            _ => self.journal.decide(Query::tagged("a"), |events| sell::<DecideError>(events.len()))?,
        };
        let newest = if stored.is_empty() { SEATS } else { stored.start.get().try_into().unwrap() };
        assert!(self.disk.is_durable(&seat(newest - 1)), "the answer came before its events were durable");
        Ok(())
    }

    /// Runs callers, and `meanwhile` on this thread. Returns the number of errors.
    fn serve(&self, callers: usize, meanwhile: impl FnOnce()) -> usize {
        let start = |(caller, shop): (usize, Self)| spawn(move || shop.buy(caller));
        let callers: Vec<_> = vec![self.clone(); callers].into_iter().enumerate().map(start).collect();
        meanwhile();
        callers.into_iter().filter_map(|caller| caller.join().unwrap().unwrap().err()).count()
    }

    /// Returns the number of sold seats.
    fn audit(&self) -> usize {
        _ = self.journal.flush();
        let seats: Vec<_> = self.journal.events(..).map(|event| event.unwrap().payload().to_vec()).collect();
        assert_eq!(seats, (0..seats.len()).map(seat).collect::<Vec<_>>());
        seats.len()
    }
}

#[test]
fn competing_callers_sell_each_seat_once() {
    explore("turns", 500, || {
        let shop = Shop::open();
        assert_eq!((shop.serve(6, || ()), shop.audit()), (0, SEATS));
        assert!(shop.journal.shared().lock().deciders.turns.is_idle());
    });
}

#[test]
fn a_rule_can_wait_for_other_callers_on_its_entity() {
    explore("a blocked rule", 500, || {
        let shop = Shop::open();
        let stored = shop.journal.decide_on(shop.of("a"), |sold| {
            assert!(*sold > 1 || shop.serve(2, || ()) == 0);
            sell::<DecideError>(*sold)
        });
        assert_eq!((stored.unwrap().start.get(), shop.audit()), (4, SEATS));
    });
}

#[test]
fn cancelled_and_forgotten_tasks_block_no_caller() {
    explore("cancelled decisions", 500, || {
        let shop = Shop::open();
        let call =
            |tag| Box::pin(shop.journal.decide_on_async(shop.of(tag), |sold| sell::<DecideError>(*sold)));
        let (mut forgotten, mut context) = (call("a"), Context::from_waker(Waker::noop()));
        let errors = shop
            .serve(3, || _ = (forgotten.as_mut().poll(&mut context), call("b").as_mut().poll(&mut context)));
        drop(forgotten);
        assert_eq!((errors, shop.audit()), (0, SEATS));
        assert!(shop.journal.shared().lock().deciders.turns.is_idle());
    });
}

#[test]
fn every_caller_gets_an_answer_after_a_failure() {
    for (call, code) in [("write", ENOSPC), ("sync", EIO)] {
        explore("failed decisions", 300, move || {
            let shop = Shop::open();
            shop.disk.inject(call, 0, Fault::Error(code));
            let errors = shop.serve(5, || ());
            assert!(errors > 0 && shop.audit() == SEATS.min(1 + 5 - errors));
        });
    }
}

#[test]
fn a_close_ends_the_waits_for_a_turn() {
    explore("closing during a turn", 500, || {
        let (shop, mut errors) = (Shop::open(), 0);
        let decided = shop.journal.decide_on(shop.of("a"), |_| {
            errors = shop.serve(3, || shop.journal.close().unwrap());
            sell::<DecideError>(SEATS)
        });
        assert!(decided.unwrap().is_empty() && shop.audit() == SEATS - errors);
    });
}
