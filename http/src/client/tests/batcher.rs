//! Batches that fail are split, and the batcher knows which events may be stored.

use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use tokio::time::timeout;

use super::SEVEN;
use super::mock::Reply::{self, Close, Json, Kept, Problem, Silence, Status};
use super::mock::nodes;
use crate::client::batcher::Batcher;

const EVENTS: [&str; 6] = ["1", "2", "3", "4", "5", "6"];
const TWO: Reply = Json(r#"{"sequences":[8,9]}"#);

#[tokio::test(start_paused = true)]
async fn batches_stay_below_a_length_that_was_refused() {
    let (client, [a]) = nodes([&[&[Status(413), Json(SEVEN)][..], &vec![TWO; 20]].concat()]);
    let mut batcher = Batcher::new(client);
    assert_eq!(batcher.publish(&EVENTS).await.unwrap(), [7]);
    for _ in 0..20 {
        assert_eq!(batcher.publish(&EVENTS).await.unwrap(), [8, 9]);
    }
    assert_eq!(a.bodies()[..3], ["[1,2,3,4,5,6]", "1", "[1,2]"]);
    assert_eq!(a.count("atomic"), 0);
}

#[tokio::test(start_paused = true)]
async fn batches_grow_again_after_another_failure() {
    let three = Json(r#"{"sequences":[1,2,3]}"#);
    let (client, [a]) = nodes([&[Close, Json(SEVEN), three.clone(), three, Silence]]);
    let mut batcher = Batcher::new(client);
    for _ in 0..3 {
        batcher.publish(&EVENTS).await.unwrap();
    }
    timeout(Duration::from_secs(1), batcher.publish(&EVENTS)).await.unwrap_err();
    assert_eq!(a.bodies()[2..], ["[1,2,3]", "[1,2,3]", "[1,2,3,4]"]);
    assert_eq!(batcher.unconfirmed(), 4, "a cancelled batch may be stored");
}

#[tokio::test(start_paused = true)]
async fn only_the_refusal_of_an_event_proves_where_an_answered_batch_ended() {
    let own = |status| Problem(status, r#"{"detail":""}"#);
    for (batch, single, unconfirmed) in [
        (Status(507), Status(507), 0),
        (Status(413), Status(413), 0),
        (own(400), own(400), 0),
        (Status(400), Status(400), 6),
        (Status(401), Status(424), 1),
        (Status(401), Status(401), 0),
        (Status(507), Status(401), 6),
        (own(429), Status(401), 6),
        (Close, Status(507), 6),
        (Status(502), own(400), 6),
        (TWO, own(400), 6),
        (Status(401), Status(505), 1),
        (own(501), own(501), 0),
        (own(501), Status(401), 6),
        (Close, own(501), 6),
        (Status(404), Status(404), 6),
        (Status(302), Status(401), 6),
        (Status(401), Status(404), 1),
    ] {
        let mut batcher = Batcher::new(nodes([&[batch.clone(), single.clone()]]).0);
        batcher.publish(&EVENTS).await.unwrap_err();
        assert_eq!(batcher.unconfirmed(), unconfirmed, "{batch:?}, {single:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_doubt_about_a_lost_batch_lasts_until_all_its_events_are_confirmed() {
    let script = [Kept(0, 201, SEVEN), Close, Status(507), Json(SEVEN), Status(507), Status(507)];
    let mut batcher = Batcher::new(nodes([&script]).0);
    batcher.publish(&["0"]).await.unwrap();
    assert_eq!(batcher.publish(&EVENTS).await.unwrap(), [7]);
    batcher.publish(&EVENTS[1..]).await.unwrap_err();
    assert_eq!(batcher.unconfirmed(), 5);
}

#[tokio::test(start_paused = true)]
async fn nothing_is_in_doubt_if_no_server_runs() {
    let (client, [a]) = nodes([&[]]);
    a.is_down.store(true, SeqCst);
    let mut batcher = Batcher::new(client);
    batcher.publish(&EVENTS).await.unwrap_err();
    assert_eq!(batcher.unconfirmed(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_batch_leaves_a_silent_node_with_its_first_event() {
    let (client, [a, b]) = nodes([&[Silence], &[Json(SEVEN)]]);
    assert_eq!(Batcher::new(client).publish(&EVENTS).await.unwrap(), [7]);
    assert_eq!((a.bodies().len(), b.bodies()), (1, vec!["1".to_string()]));
}
