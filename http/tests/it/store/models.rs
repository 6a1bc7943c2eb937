//! Read models and requests with ids, while the server cannot be reached.

use std::cell::Cell;
use std::future::ready;
use std::time::Duration;

use strandline::{EventStore, Filter, Loaded, Position, Query, StoreError};

use super::client::{FOREVER, sales, stored, ticket};
use super::wire_tap::WireTap;
use super::*;
use crate::server::until;

async fn run_model(store: &EventStore, position: &Cell<Position>) -> Result<(), StoreError> {
    let apply = |batch: Loaded, _| {
        position.set(batch.position());
        ready(Ok(()))
    };
    store.run_read_model_async(Filter::all(), || ready(Ok(position.get())), apply).await
}

#[test]
fn a_read_model_outlasts_an_outage() {
    with_stopped_clock(async {
        let server = keeping_all().await;
        server.bus.store().append(&[ticket()]).unwrap();
        let tap = WireTap::to(&server);
        tap.line().is_down = true;
        let store = tap.store(Duration::from_secs(5));
        let position = Cell::new(Position::START);
        let outage = async {
            tokio::time::sleep(Duration::from_secs(30)).await;
            tap.line().is_down = false;
            until("the model has the event", || position.get().seq() == Seq::new(1)).await;
        };
        tokio::select! {
            result = while_time_passes(run_model(&store, &position)) => panic!("{result:?}"),
            () = outage => {}
        }
    });
}

#[test]
fn a_close_ends_a_read_model_while_the_server_is_down() {
    with_stopped_clock(async {
        let server = keeping_all().await;
        let tap = WireTap::to(&server);
        tap.line().is_down = true;
        let store = tap.store(FOREVER);
        let position = Cell::new(Position::START);
        let calls = async { tokio::join!(biased; run_model(&store, &position), store.close_async()) };
        let (run, closed) = while_time_passes(calls).await;
        run.unwrap();
        closed.unwrap();
    });
}

#[test]
fn a_request_that_cannot_read_its_events_back_is_unconfirmed_and_its_retry_gets_them() {
    with_stopped_clock(async {
        let server = keeping_all().await;
        let store = WireTap::to(&server).store(FOREVER);
        let concert = sales().of(Query::tagged("concert"));
        let first = store.decide_once_async("a", "", concert.clone(), |_| {
            store.close()?;
            Ok::<_, StoreError>(vec![ticket()])
        });
        let error = first.await.unwrap_err();
        assert!(matches!(error, StoreError::Unconfirmed { .. }) && error.is_transient(), "{error:?}");

        let store = WireTap::to(&server).store(FOREVER);
        let retry = store.decide_once_async("a", "", concert, |_| Ok::<_, StoreError>(vec![ticket()]));
        assert_eq!((retry.await.unwrap().len(), stored(&server)), (1, 1));
    });
}
