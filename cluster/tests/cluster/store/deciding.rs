//! Decisions and states.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

use strandline::{Filter, OwnedDraft, OwnedEvent, Query, Seq, State, States, StoreError};

use super::places::Place;
use super::{Balances, BankError, numbers, posting, withdrawal};

pub(super) fn threads_and_tasks_never_overdraw_an_account(place: &Place) {
    place.handle().append(&[posting("a", 100)]).unwrap();
    let mut threads = Vec::new();
    let mut tasks = Vec::new();
    for _ in 0..3 {
        let store = place.handle();
        let balances = Balances::new();
        for _ in 0..4 {
            let (store, state) = (store.clone(), balances.of("a"));
            threads
                .push(thread::spawn(move || store.decide_on(state, |balance| withdrawal("a", 7, *balance))));
        }
        for _ in 0..4 {
            let (store, states) = (store.clone(), (balances.of("a"), balances.of("b")));
            let transfer = |(from, _): (&i64, &i64)| {
                let mut events = withdrawal("a", 7, *from)?;
                events.push(posting("b", 7));
                Ok::<_, BankError>(events)
            };
            tasks.push(place.runtime().spawn(async move { store.decide_on_async(states, transfer).await }));
        }
    }
    let of_threads = threads.into_iter().map(|thread| thread.join().unwrap());
    let of_tasks = tasks.into_iter().map(|task| place.runtime().block_on(task).unwrap());
    let refusals: Vec<_> = of_threads.chain(of_tasks).filter_map(Result::err).collect();
    assert_eq!(refusals.len(), 24 - 14);
    assert!(refusals.iter().all(|error| matches!(error, BankError::TooLittle(2))), "{refusals:?}");
    assert_eq!(place.handle().read_state(Balances::new().of("a")).unwrap().0, 2);
}

pub(super) fn a_fold_sees_the_stored_numbers_and_times(place: &Place) {
    let store = place.handle();
    let histories = States::new(10, Vec::new(), |events: &mut Vec<OwnedEvent>, event| {
        events.push(event.clone());
        Ok(())
    });
    for round in 0..3 {
        place.handle().append(&[posting("other", 1)]).unwrap();
        let stored = store.decide_on(histories.of(Query::tagged("a")), |_| {
            Ok::<_, StoreError>(vec![posting("a", 1), posting("a", 2)])
        });
        assert_eq!(stored.unwrap(), Seq::new(3 * round + 2)..Seq::new(3 * round + 4));
    }
    let (folded, position) = store.read_state(histories.of(Query::tagged("a"))).unwrap();
    let loaded = store.select(Query::tagged("a")).load().unwrap();
    assert_eq!(folded, loaded[..]);
    assert_eq!(position, loaded.position());
}

pub(super) fn every_answer_reflects_the_events_of_other_handles(place: &Place) {
    let [payer, spender, reader] = [(); 3].map(|()| place.handle());
    let [spent, read] = [Balances::new(), Balances::new()];
    for round in 1..=30 {
        payer.append(&[posting("a", round)]).unwrap();
        assert_eq!(reader.read_state(read.of("a")).unwrap().0, round);
        // Each answer would be wrong for the cached balance of 0.
        let stored = spender.decide_on(spent.of("a"), |balance| match round % 2 {
            0 if *balance == 0 => Ok(Vec::new()),
            _ => withdrawal("a", round, *balance),
        });
        let stored = stored.unwrap();
        assert_eq!(stored.start.until(stored.end), 1);
        assert_eq!(
            numbers(&payer.select(Filter::all()).backwards().limit(1).load().unwrap()),
            [stored.start.get()]
        );
    }
    let refused = spender.decide_on(spent.of("a"), |balance| withdrawal("a", 1, *balance));
    assert!(matches!(refused, Err(BankError::TooLittle(0))), "{refused:?}");
}

pub(super) fn a_decision_takes_any_number_of_states(place: &Place) {
    let store = place.handle();
    let balances = Balances::new();
    let none: Vec<State<i64>> = Vec::new();
    store.decide_on(none, |_| Ok::<_, StoreError>(vec![posting("7", 5), posting("8", -5)])).unwrap();
    // One state is cached from an earlier moment, and the rule must not see it beside newer ones.
    store.read_state(balances.of("7")).unwrap();
    place.handle().append(&[posting("7", 1), posting("999", -1)]).unwrap();
    let all: Vec<_> = (0..1_000).map(|account| balances.of(&account.to_string())).collect();
    let stored = store.decide_on(all, |values| {
        assert_eq!(values.iter().copied().sum::<i64>(), 0);
        assert_eq!(*values[7], 6);
        Ok::<_, StoreError>(vec![posting("7", 0)])
    });
    assert_eq!(stored.unwrap().start, Seq::new(5));
}

pub(super) fn a_long_entity_is_folded_once_for_all_callers(place: &Place) {
    let store = place.handle();
    let long = [OwnedDraft::new("t", "/s", vec![b'x'; 300 << 10]).tag("a")];
    for _ in 0..9 {
        store.append(&long).unwrap();
    }
    let folds = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&folds);
    let counts = States::new(10, 0, move |count, _| {
        counted.fetch_add(1, Ordering::Relaxed);
        *count += 1;
        Ok(())
    });
    // One task polls all calls, so no fold is interrupted by another one.
    let reads = (0..16).map(|_| store.read_state_async(counts.of(Query::tagged("a"))));
    let values = place.runtime().block_on(futures_util::future::try_join_all(reads)).unwrap();
    assert!(values.iter().all(|(count, _)| *count == 9));
    // A turn can expire on a slow machine, but not for every caller.
    assert!(folds.load(Ordering::Relaxed) < 9 * 16);
}

pub(super) fn a_trim_fails_a_cached_state_but_not_a_saved_one(place: &Place) {
    let [store, idle] = [place.handle(), place.handle()];
    let balances = Balances::new();
    idle.append(&[posting("a", 5)]).unwrap();
    store.append(&[posting("a", 5)]).unwrap();
    let (value, position) = store.read_state(balances.of("a")).unwrap();
    place.trim_to(position.seq().next());

    let deposit = |_: &i64| Ok::<_, StoreError>(vec![posting("a", 1)]);
    let errors = [
        store.read_state(balances.of("a")).unwrap_err(),
        store.decide_on(balances.of("a"), deposit).unwrap_err(),
        store.select(Query::tagged("a")).load().unwrap_err(),
        store.follow(Query::tagged("a")).next_batch(None).unwrap_err(),
        store.append_if(Query::tagged("new"), &[posting("new", 1)]).unwrap_err(),
    ];
    assert!(errors.iter().all(|error| matches!(error, StoreError::MissingEvents { .. })), "{errors:?}");

    // A new entity starts at the position of the last trimmed event, whichever node has named it.
    let trimmed = place.handle().position(position.seq()).unwrap();
    for _ in 0..3 {
        assert_eq!(place.handle().read_state(Balances::new().of("new").start_from(0, trimmed)).unwrap().0, 0);
    }
    let saved = balances.of("a").start_from(value, position);
    assert_eq!(place.handle().decide_on(saved.clone(), deposit).unwrap().start, Seq::new(3));
    assert_eq!(idle.append(&[posting("a", 1)]).unwrap().start, Seq::new(4));
    assert_eq!(place.handle().append(&[posting("a", 1)]).unwrap().start, Seq::new(5));
    assert_eq!(store.read_state(saved).unwrap().0, 13);
    let mut newest = store.select(Query::tagged("a")).backwards();
    assert_eq!(numbers(&newest.by_ref().take(3).collect::<Result<Vec<_>, _>>().unwrap()), [5, 4, 3]);
    assert!(matches!(newest.next(), Some(Err(StoreError::MissingEvents { .. }))));
    assert!(newest.next().is_none());
}

pub(super) fn the_error_of_a_fold_names_its_event(place: &Place) {
    let store = place.handle();
    let balances = Balances::new();
    let unreadable = vec![posting("a", 1), OwnedDraft::new("posted", "/bank", "many").tag("a")];
    let stored = store.decide_on(balances.of("a"), |_| Ok::<_, StoreError>(unreadable.clone()));
    assert_eq!(stored.unwrap().end, Seq::new(3));
    let decided = store.decide_on(balances.of("a"), |_| Ok::<_, StoreError>(vec![posting("a", 1)]));
    for error in [decided.unwrap_err(), store.read_state(balances.of("a")).unwrap_err()] {
        assert!(matches!(error, StoreError::Fold { seq, .. } if seq == Seq::new(2)), "{error:?}");
    }
    assert_eq!(store.select(Filter::all()).count(), 2);
}

pub(super) fn a_rule_can_call_the_store(place: &Place) {
    let store = place.handle();
    let balances = Balances::new();
    let mut seen = Vec::new();
    let stored = store.decide_on(balances.of("a"), |balance| {
        seen.push(*balance);
        if store.read_state(balances.of("a"))?.0 == 0 {
            store.decide_on(balances.of("a"), |_| Ok::<_, StoreError>(vec![posting("a", 9)]))?;
        }
        Ok::<_, StoreError>(vec![posting("a", -1)])
    });
    assert_eq!(stored.unwrap().start, Seq::new(2));
    assert_eq!(seen, [0, 9]);
}

pub(super) fn a_blocking_call_works_inside_a_task(place: &Place) {
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    let store = place.handle();
    let balances = Balances::new();
    runtime.block_on(async move {
        // These are more calls than a task may make before it has to yield.
        for _ in 0..100 {
            store.decide_on(balances.of("a"), |_| Ok::<_, StoreError>(vec![posting("a", 1)])).unwrap();
        }
        // The runtime has neither sockets nor timers.
        assert_eq!(store.read_state_async(balances.of("a")).await.unwrap().0, 100);
    });
}
