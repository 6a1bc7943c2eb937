//! Decisions of one handle that share a request. The first caller is alone, and the others arrive during its request.

use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, mpsc};
use std::thread;

use futures_util::future::{join_all, try_join_all};
use strandline::bus::EventBus;
use strandline::{Directory, EventStore, Filter, OwnedDraft, OwnedEvent, Query, States, StoreError};

use super::client::{FOREVER, sales, sell, stored, ticket};
use super::wire_tap::WireTap;
use super::*;

fn concert() -> Query {
    Query::tagged("concert")
}

/// Returns a server, and a handle that has a cached state and has counted no request.
async fn warm() -> (Running, WireTap, EventStore, States<u32>) {
    let server = keeping_all().await;
    let tap = WireTap::to(&server);
    let (store, sales) = (tap.store(FOREVER), sales());
    store.read_state_async(sales.of(concert())).await.unwrap();
    tap.take_requests();
    (server, tap, store, sales)
}

#[test]
fn each_rule_sees_the_earlier_events_and_refusals_share_the_request() {
    with_stopped_clock(async {
        let (server, tap, store, sales) = warm().await;
        let decide = async |number: u32| {
            let mut seen = 0;
            let numbers = store.decide_on_async(sales.of(concert()), |sold| {
                seen = u64::from(*sold);
                Ok::<_, StoreError>(vec![ticket(); number as usize % 3])
            });
            let numbers = numbers.await.unwrap();
            assert_eq!(numbers.start.until(numbers.end), u64::from(number % 3));
            assert!(numbers.is_empty() || numbers.start.get() == seen + 1);
        };
        join_all((1..=30).map(decide)).await;
        assert_eq!((tap.take_requests(), stored(&server)), (2, 30));
    });
}

#[test]
fn callers_that_decide_in_a_loop_stay_together() {
    with_stopped_clock(async {
        let (server, tap, store, sales) = warm().await;
        let decide = async |_| {
            for _ in 0..10 {
                assert_eq!(sell(&store, &sales, u32::MAX).await.unwrap(), (1, true));
            }
        };
        join_all((0..16).map(decide)).await;
        assert_eq!((tap.take_requests(), stored(&server)), (11, 160));
    });
}

#[test]
fn a_refusal_that_depends_on_unstored_events_does_not_count() {
    with_stopped_clock(async {
        let (server, _tap, store, sales) = warm().await;
        let first = sell(&store, &sales, 2);
        // Its group is defeated, and it then no longer wants the last seat.
        let undecided =
            store.decide_on_async(sales.of(Query::tagged("concert").or(Query::tagged("news"))), {
                let mut runs = 0;
                let other = server.bus.store();
                move |_| {
                    runs += 1;
                    if runs > 1 {
                        return Ok::<_, StoreError>(Vec::new());
                    }
                    other.append(&[OwnedDraft::new("told", "/shop", "").tag("news")])?;
                    Ok(vec![ticket()])
                }
            });
        let last = sell(&store, &sales, 2);
        let (first, undecided, last) = tokio::join!(biased; first, undecided, last);
        assert_eq!((first.unwrap(), last.unwrap()), ((1, true), (2, true)));
        assert!(undecided.unwrap().is_empty());
    });
}

#[test]
fn calls_with_their_own_request_ids_share_a_load_and_an_append() {
    with_stopped_clock(async {
        let (server, tap, store, sales) = warm().await;
        let decide = async |number: u32| {
            let id = format!("request:{}", number % 20);
            let states = (sales.of(concert()), sales.of(Query::tagged(&id)));
            let numbers = store.decide_on_async(states, |(_, repeats)| {
                Ok::<_, StoreError>(if *repeats == 0 { vec![ticket().tag(&id)] } else { Vec::new() })
            });
            numbers.await.unwrap()
        };
        join_all((0..30).map(decide)).await;
        assert_eq!(stored(&server), 20);
        assert!(tap.take_requests() <= 4);
    });
}

#[test]
fn calls_of_decide_once_share_their_appends() {
    with_stopped_clock(async {
        let (server, tap, store, sales) = warm().await;
        let decide = async |number: u32| {
            let id = (number % 20).to_string();
            let sale = |_: &u32| Ok::<_, StoreError>(vec![ticket()]);
            store.decide_once_async(&id, "a ticket", sales.of(concert()), sale).await.unwrap()
        };
        let answers = join_all((0..30).map(decide)).await;
        assert_eq!(answers[..10], answers[20..]);
        assert_eq!(stored(&server), 20);
        // Each call reads its events back.
        assert!(tap.take_requests() <= 4 + 30);
    });
}

#[test]
fn transfers_between_few_accounts_never_defeat_each_other() {
    with_stopped_clock(async {
        let (server, _tap, store, sales) = warm().await;
        let transfer = async |task: u32| {
            for round in 0..10 {
                let from = (task + round) % 5;
                let tags = [from, (from + 1 + task % 4) % 5].map(|account| format!("account:{account}"));
                let states: Vec<_> = tags.iter().map(|tag| sales.of(Query::tagged(tag))).collect();
                let mut runs = 0;
                let stored = store.decide_on_async(states, |_| {
                    runs += 1;
                    Ok::<_, StoreError>(vec![OwnedDraft::new("moved", "/bank", "").tagged(&tags)])
                });
                stored.await.unwrap();
                assert_eq!(runs, 1);
            }
        };
        join_all((0..8).map(transfer)).await;
        assert_eq!(stored(&server), 80);
    });
}

#[test]
fn a_call_that_nobody_polls_delays_only_one_group() {
    with_stopped_clock(async {
        let (_server, _tap, store, sales) = warm().await;
        let mut absent = Box::pin(sell(&store, &sales, 99));
        let mut first = Box::pin(sell(&store, &sales, 99));
        assert!((&mut first).now_or_never().is_none());
        assert!((&mut absent).now_or_never().is_none());
        first.await.unwrap();
        while_time_passes(sell(&store, &sales, 99)).await.unwrap();
        let before = tokio::time::Instant::now();
        for _ in 0..3 {
            sell(&store, &sales, 99).await.unwrap();
        }
        assert_eq!(tokio::time::Instant::now(), before);
    });
}

#[test]
fn a_fold_that_depends_on_an_estimate_gets_only_stored_events_into_a_rule() {
    type Reading = (Option<OwnedEvent>, String);
    type Kept = Vec<Reading>;
    let folds: [fn(&OwnedEvent) -> Reading; 5] = [
        |event| (None, event.seq().to_string()),
        |event| (None, event.timestamp().as_millis().to_string()),
        |event| (None, event.continues_batch().to_string()),
        |event| (None, format!("{event:?}")),
        |event| (Some(event.clone()), String::new()),
    ];
    for fold in folds {
        with_stopped_clock(async move {
            let (server, tap, store, _) = warm().await;
            let states = States::new(1, Kept::new(), move |kept, event| {
                kept.push(fold(event));
                Ok(())
            });
            let decide = async |_| {
                let mut seen = Kept::new();
                let numbers = store.decide_on_async(states.of(concert()), |kept| {
                    seen.clone_from(kept);
                    Ok::<_, StoreError>(vec![ticket(), ticket()])
                });
                numbers.await.unwrap();
                seen
            };
            let all_seen = join_all((0..6).map(decide)).await;
            assert_eq!(tap.take_requests(), 1 + 6);
            let events = server.bus.store().select(concert()).load().unwrap();
            let expected: Kept = events.iter().map(fold).collect();
            assert!(all_seen.iter().all(|seen| expected.starts_with(seen)));
        });
    }
}

#[test]
fn a_group_that_the_server_refuses_fails_only_the_call_with_the_cause() {
    with_stopped_clock(async {
        let (server, _tap, store, sales) = warm().await;
        let foreign = "1@0123456789abcdef".parse().unwrap();
        let decide = async |number| {
            let state = sales.of(concert());
            let state = if number == 2 { state.start_from(7, foreign) } else { state };
            let event = if number == 4 { OwnedDraft::new("", "/shop", "") } else { ticket() };
            store.decide_on_async(state, |_| Ok::<_, StoreError>(vec![event.clone()])).await
        };
        // The first caller needs a load, which then includes the foreign position.
        let cold = self::sales();
        let (first, results) = tokio::join!(biased; sell(&store, &cold, 99), join_all((0..6).map(decide)));
        first.unwrap();
        assert!(matches!(results[2], Err(StoreError::StalePosition { .. })), "{results:?}");
        assert!(matches!(results[4], Err(StoreError::Invalid { .. })), "{results:?}");
        assert_eq!(stored(&server), 5);
    });
}

#[test]
fn large_events_make_several_batches() {
    with_stopped_clock(async {
        let (server, tap, store, sales) = warm().await;
        let large = OwnedDraft::new("sold", "/shop", vec![b'x'; 400_000]).tag("concert");
        let decide =
            |_| store.decide_on_async(sales.of(concert()), |_| Ok::<_, StoreError>(vec![large.clone()]));
        try_join_all((0..5).map(decide)).await.unwrap();
        assert_eq!(stored(&server), 5);
        assert!(tap.take_requests() >= 3);
    });
}

#[test]
fn a_sender_that_is_cancelled_or_no_longer_polled_strands_nobody() {
    for is_dropped in [true, false] {
        with_stopped_clock(async move {
            let (server, _tap, store, sales) = warm().await;
            let mut calls: Vec<_> = (0..4).map(|_| Box::pin(sell(&store, &sales, 99))).collect();
            for call in &mut calls {
                assert!(call.now_or_never().is_none());
            }
            calls.remove(0).await.unwrap();
            // The last of them sends the group.
            for call in &mut calls {
                assert!(call.now_or_never().is_none());
            }
            let _sender = calls.pop().filter(|_| !is_dropped);
            assert_eq!(try_join_all(calls).await.unwrap(), [(1, true); 2]);
            assert_eq!(stored(&server), 4);
        });
    }
}

#[test]
fn a_lost_answer_stores_a_group_once_and_an_outage_leaves_all_its_members_in_doubt() {
    for is_down in [false, true] {
        with_stopped_clock(async move {
            let server = keeping_all().await;
            let tap = WireTap::to(&server);
            let (store, sales) = (tap.store(std::time::Duration::from_secs(60)), sales());
            let lose_next_answer = |_: &u32| {
                let mut line = tap.line();
                line.answers_to_lose = 1;
                line.is_down = is_down;
                Ok::<_, StoreError>(vec![ticket()])
            };
            let calls = (0..4).map(|_| store.decide_on_async(sales.of(concert()), lose_next_answer));
            let results = while_time_passes(join_all(calls)).await;
            let is_expected = |result: &Result<_, _>| match result {
                Ok(_) => !is_down,
                Err(error) => is_down && matches!(error, StoreError::Unconfirmed { .. }),
            };
            assert!(results.iter().all(is_expected), "{results:?}");
            assert_eq!(stored(&server), 4);
        });
    }
}

#[test]
fn a_rule_that_blocks_or_panics_only_delays_the_other_members() {
    let (bus, _) = EventBus::open_with(&Directory::in_memory(), BusSettings::keep_all()).unwrap();
    let store = strandline_http::tools::store_of(bus.clone()).unwrap();
    let sales = sales();
    let is_over = Arc::new(AtomicBool::new(false));
    let mishaps = AtomicU32::new(0);
    let (progress, progressed) = mpsc::sync_channel(0);

    let sell_after = |pause: &dyn Fn()| {
        store.decide_on(sales.of(concert()), |sold| {
            pause();
            Ok::<_, StoreError>(vec![OwnedDraft::new("sold", "/shop", sold.to_string()).tag("concert")])
        })
    };
    thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| {
                while !is_over.load(Ordering::SeqCst) {
                    sell_after(&|| ()).unwrap();
                    _ = progress.try_send(());
                }
            });
        }
        for _ in 0..3 {
            let panicking = scope.spawn(|| sell_after(&|| std::panic::resume_unwind(Box::new(()))));
            assert!(panicking.join().is_err());
            // Its first run ends only after the others have made more decisions than one group has.
            let earlier = mishaps.load(Ordering::SeqCst);
            let block = || {
                if mishaps.fetch_add(1, Ordering::SeqCst) == earlier {
                    (0..10).for_each(|_| progressed.recv().unwrap());
                }
            };
            sell_after(&block).unwrap();
        }
        is_over.store(true, Ordering::SeqCst);
    });

    for (index, event) in bus.store().select(Filter::all()).load().unwrap().iter().enumerate() {
        assert_eq!(event.payload(), index.to_string().as_bytes());
    }
}
