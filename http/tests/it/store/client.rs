//! The requests that a store sends, and what it makes of failures.

use std::fs;
use std::path::Path;
use std::time::Duration;

use futures_util::future::{join_all, try_join_all};
use strandline::{EventStore, Filter, OwnedDraft, Query, Seq, States, StoreError};
use strandline_http::client::Client;
use strandline_http::{Guard, ServerSettings};
use strandline_testkit::{PATIENCE, ReservedPort};
use tempfile::TempDir;

use super::wire_tap::WireTap;
use super::*;
use crate::server::{until, with_threads};

/// No test lets so much time pass.
pub(super) const FOREVER: Duration = Duration::from_secs(1 << 40);

pub(super) fn ticket() -> OwnedDraft {
    OwnedDraft::new("sold", "/shop", "").tag("concert")
}

pub(super) fn sales() -> States<u32> {
    States::new(10, 0, |sold, _| {
        *sold += 1;
        Ok(())
    })
}

/// Sells a ticket unless `seats` are sold. Returns the number of attempts, and whether it has sold one.
pub(super) async fn sell(
    store: &EventStore,
    sales: &States<u32>,
    seats: u32,
) -> Result<(u32, bool), StoreError> {
    let mut attempts = 0;
    let stored = store.decide_on_async(sales.of(Query::tagged("concert")), |sold| {
        attempts += 1;
        Ok::<_, StoreError>(if *sold < seats { vec![ticket()] } else { Vec::new() })
    });
    let stored = stored.await?;
    Ok((attempts, !stored.is_empty()))
}

pub(super) fn stored(server: &Running) -> u64 {
    server.bus.events().durable_end().previous().get()
}

#[test]
fn a_quiet_decision_on_a_cached_state_is_one_request() {
    with_stopped_clock(async {
        let server = keeping_all().await;
        let tap = WireTap::to(&server);
        let (store, sales) = (tap.store(FOREVER), sales());
        sell(&store, &sales, 99).await.unwrap();
        assert_eq!(tap.take_requests(), 2);
        server.bus.store().append(&[OwnedDraft::new("other", "/shop", "")]).unwrap();
        sell(&store, &sales, 99).await.unwrap();
        store.append_async(&[OwnedDraft::new("other", "/shop", "")]).await.unwrap();
        assert_eq!(sell(&store, &sales, 0).await.unwrap(), (1, false));
        assert_eq!(tap.take_requests(), 3);

        // The first caller is alone. The others arrive during its request, and share the next one.
        try_join_all((0..16).map(|_| sell(&store, &sales, 99))).await.unwrap();
        assert_eq!(tap.take_requests(), 2);
        try_join_all((0..16).map(|_| sell(&store, &sales, 0))).await.unwrap();
        assert_eq!(tap.take_requests(), 2);
    });
}

#[test]
fn sixteen_clients_on_one_entity_need_two_attempts_even_beside_plain_appends() {
    with_stopped_clock(async {
        let server = keeping_all().await;
        let tap = WireTap::to(&server);
        let decide = async || {
            let (store, sales) = (tap.store(FOREVER), sales());
            let mut most = 0;
            for _ in 0..10 {
                most = most.max(sell(&store, &sales, u32::MAX).await.unwrap().0);
            }
            most
        };
        let most = join_all((0..16).map(|_| decide())).await.into_iter().max();
        assert_eq!(most, Some(2));
        assert_eq!(stored(&server), 160);

        let appender = tap.store(FOREVER);
        let append_forever = async {
            loop {
                appender.append_async(&[ticket()]).await.unwrap();
            }
        };
        let most = tokio::select! { most = decide() => most, never = append_forever => never };
        // One more attempt can lose to an append that was accepted before the turn began.
        assert!(most <= 3, "{most}");
    });
}

#[test]
fn a_caller_that_gives_up_after_a_conflict_ends_its_turn() {
    with_stopped_clock(async {
        let server = keeping_all().await;
        let tap = WireTap::to(&server);
        let [(late, late_sales), (early, early_sales)] = [(); 2].map(|()| (tap.store(FOREVER), sales()));
        sell(&late, &late_sales, 0).await.unwrap();
        sell(&early, &early_sales, 1).await.unwrap();
        assert_eq!(sell(&late, &late_sales, 1).await.unwrap(), (2, false));
        // No turn can expire, because the clock is stopped.
        assert_eq!(sell(&early, &early_sales, 2).await.unwrap(), (1, true));
    });
}

#[test]
fn an_answer_is_refused_while_a_proxy_removes_its_identity() {
    with_stopped_clock(async {
        let server = keeping_all().await;
        let tap = WireTap::to(&server);
        let (store, sales) = (tap.store(FOREVER), sales());
        tap.line().hides_identity = true;
        let refused = sell(&store, &sales, 1).await.unwrap_err();
        assert!(matches!(refused, StoreError::Refused { .. }), "{refused:?}");
        assert!(refused.to_string().contains("lacks the header `Strandline-Store`"), "{refused}");
        tap.line().hides_identity = false;
        assert_eq!(sell(&store, &sales, 1).await.unwrap(), (1, true));
    });
}

#[test]
fn lost_answers_neither_fail_nor_double_a_call() {
    with_stopped_clock(async {
        let server = keeping_all().await;
        let tap = WireTap::to(&server);
        let (store, sales) = (tap.store(FOREVER), sales());
        while_time_passes(async {
            sell(&store, &sales, 99).await.unwrap();
            tap.line().answers_to_lose = 3;
            assert_eq!(sell(&store, &sales, 2).await.unwrap(), (1, true));
            tap.line().answers_to_lose = 3;
            assert_eq!(store.append_async(&[ticket()]).await.unwrap().start, Seq::new(3));
            tap.line().answers_to_lose = 3;
            let claimed = store.append_if_async(Query::tagged("name"), &[ticket().tag("name")]).await;
            assert_eq!(claimed.unwrap().start, Seq::new(4));
        })
        .await;
        assert_eq!(stored(&server), 4);
    });
}

#[test]
fn only_an_append_without_any_answer_is_unconfirmed() {
    with_stopped_clock(async {
        let server = keeping_all().await;
        let tap = WireTap::to(&server);
        let store = tap.store(Duration::from_secs(60));
        store.append_async(&[ticket()]).await.unwrap();
        tap.line().answers_to_lose = 1;
        tap.line().is_down = true;
        let events = [ticket()];
        let mut append = Box::pin(store.append_async(&events));
        tokio::select! {
            result = &mut append => panic!("{result:?}"),
            () = until("the answer is lost", || tap.line().answers_to_lose == 0) => {}
        }
        let unconfirmed = while_time_passes(append).await.unwrap_err();
        assert!(matches!(unconfirmed, StoreError::Unconfirmed { .. }), "{unconfirmed:?}");

        // Each caller spends only its own timeout, although all wait for the same turn.
        let start = tokio::time::Instant::now();
        let sales = sales();
        let errors = while_time_passes(join_all((0..8).map(|_| sell(&store, &sales, 9)))).await;
        assert!(start.elapsed() < Duration::from_secs(70));
        for error in errors.into_iter().map(Result::unwrap_err) {
            assert!(matches!(error, StoreError::Unavailable { .. }), "{error:?}");
            assert!(error.to_string().contains("no server could answer"), "{error}");
        }
        assert_eq!(stored(&server), 2);
    });
}

#[test]
fn a_lost_answer_is_unconfirmed_if_its_events_were_trimmed() {
    with_stopped_clock(async {
        let server = keeping_all().await;
        let tap = WireTap::to(&server);
        let store = tap.store(FOREVER);
        store.append_async(&[ticket()]).await.unwrap();
        tap.line().answers_to_lose = 1;
        tap.line().is_down = true;
        let trim = async {
            until("the answer is lost", || tap.line().answers_to_lose == 0).await;
            server.bus.trim_to(Seq::new(3)).unwrap();
            tap.line().is_down = false;
        };
        let events = [ticket()];
        let (appended, ()) =
            while_time_passes(async { tokio::join!(store.append_async(&events), trim) }).await;
        assert!(matches!(appended, Err(StoreError::Unconfirmed { .. })), "{appended:?}");
        assert_eq!(stored(&server), 2);
    });
}

fn copy_files(from: &Path, to: &Path) {
    for file in fs::read_dir(from).unwrap().map(Result::unwrap) {
        fs::copy(file.path(), to.join(file.file_name())).unwrap();
    }
}

#[test]
fn no_cache_survives_a_restore_or_an_older_copy_of_the_files() {
    let restore =
        |copy: &Path, path: &Path| _ = strandline::maintenance::restore_directory(copy, path, None).unwrap();
    let ways: [fn(&Path, &Path); 2] = [restore, copy_files];
    for go_back in ways {
        with_stopped_clock(async {
            let copy = TempDir::new().unwrap();
            let server = keeping_all().await;
            server.bus.store().append(&[ticket()]).unwrap();
            let server = server.restart_after(|path| copy_files(path, copy.path())).await;
            let tap = WireTap::to(&server);
            let (store, sales) = (tap.store(FOREVER), sales());
            assert_eq!(sell(&store, &sales, 2).await.unwrap(), (1, true));
            let mut feed = store.follow(Filter::all());
            assert_eq!(feed.next_batch_async().await.unwrap().unwrap().len(), 2);

            let replace = |path: &Path| {
                fs::remove_dir_all(path).unwrap();
                fs::create_dir(path).unwrap();
                go_back(copy.path(), path);
            };
            let server = server.restart_after(replace).await;
            tap.line().address = server.address;
            server.bus.store().append(&vec![OwnedDraft::new("other", "/shop", ""); 3]).unwrap();
            while_time_passes(async {
                assert_eq!(
                    store.append_async(&[OwnedDraft::new("other", "/shop", "")]).await.unwrap().start,
                    Seq::new(5)
                );
                tap.take_requests();
                assert_eq!(sell(&store, &sales, 2).await.unwrap(), (2, true));
                assert_eq!(tap.take_requests(), 3, "the refused state is not sent again");
                assert_eq!(store.read_state_async(sales.of(Query::tagged("concert"))).await.unwrap().0, 2);
                assert!(matches!(feed.next_batch_async().await, Err(StoreError::StalePosition { .. })));
            })
            .await;
        });
    }
}

#[test]
fn a_store_sends_its_token_and_leaves_a_dead_node() {
    with_threads(|_| async move {
        let unguarded = Running::with_bus(BusSettings::default(), ServerSettings::default()).await;
        let guard = Guard { token: Some("0123456789abcdef".into()), ..Guard::default() };
        let settings = ServerSettings { guard, ..ServerSettings::default() };
        let server = Running::with_bus(BusSettings::keep_all(), settings).await;
        let dead = ReservedPort::take();
        let client = Client::new(&format!("http://{dead},http://{}", server.address)).unwrap();
        let store = strandline_http::connect_with(client.with_token("0123456789abcdef"), PATIENCE).unwrap();
        assert_eq!(store.append_async(&[ticket()]).await.unwrap().start, Seq::new(1));
        assert!(store.journal().is_none());

        let cases = [
            (format!("http://{}", server.address), "token"),
            (format!("http://{}", unguarded.address), "--max-size none"),
            (format!("http://{}/wrong", unguarded.address), "there is nothing at /wrong/v1/store"),
        ];
        for (address, words) in cases {
            let refused =
                strandline_http::connect(&address).unwrap().append_async(&[ticket()]).await.unwrap_err();
            assert!(matches!(refused, StoreError::Refused { .. }), "{refused:?}");
            assert!(refused.to_string().contains(words), "{refused}");
        }
        assert!(matches!(strandline_http::connect("./hotel"), Err(StoreError::Invalid { .. })));

        let untrimmed = server.client().with_token("0123456789abcdef\n");
        assert!(
            strandline_http::connect_with(untrimmed, PATIENCE).unwrap_err().to_string().contains("trim it")
        );

        // Escapes would make the body longer than the server's limit.
        store.append_async(&[OwnedDraft::new("t", "/s", vec![b'"'; 9 << 20])]).await.unwrap();
        // Base64 makes the body longer than the server's limit.
        let long = store.append_async(&[OwnedDraft::new("t", "/s", vec![0; 14 << 20])]).await.unwrap_err();
        assert!(matches!(long, StoreError::Invalid { .. }), "{long:?}");
        assert!(long.to_string().contains("the body is longer than"), "{long}");
        unguarded.end().await;
    });
}

#[test]
fn a_failover_never_leads_to_another_store() {
    with_stopped_clock(async {
        let [first, other] = [keeping_all().await, keeping_all().await];
        let client = Client::new(&format!("http://{},http://{}", first.address, other.address)).unwrap();
        let store = client.store_on_this_runtime(FOREVER, 1);
        let sales = sales();
        assert_eq!(sell(&store, &sales, 1).await.unwrap(), (1, true));
        first.bus.close().unwrap();
        let refused = while_time_passes(store.read_state_async(sales.of(Query::tagged("concert")))).await;
        assert!(
            refused.as_ref().is_err_and(|error| error.to_string().contains("another store")),
            "{refused:?}"
        );
    });
}

#[test]
fn a_close_ends_the_calls_that_wait_for_a_dead_server() {
    with_stopped_clock(async {
        let server = keeping_all().await;
        let tap = WireTap::to(&server);
        tap.line().is_down = true;
        let store = tap.store(FOREVER);
        let mut feed = store.follow(Filter::all());
        let events = [ticket()];
        let calls =
            async { tokio::join!(feed.next_batch_async(), store.append_async(&events), store.close_async()) };
        let (followed, appended, closed) = while_time_passes(calls).await;
        closed.unwrap();
        assert!(matches!(followed, Err(StoreError::Closed)), "{followed:?}");
        assert!(matches!(appended, Err(StoreError::Unavailable { .. })), "{appended:?}");
    });
}
