//! Reads that cover the acknowledged events of all nodes.

use futures_util::future::join_all;
use strandline_cluster::core::LogRecord;
use strandline_http::Backend;

use super::*;

#[tokio::test]
async fn a_barrier_covers_the_events_that_another_node_has_acknowledged() {
    let nodes = Nodes::new(3);
    let buses = [0, 1, 2].map(|node| nodes.open(node));
    for round in 0..60 {
        let [writer, repeater, reader] = [0, 1, 2].map(|offset| &buses[(round + offset) % 3]);
        let _racing = publish(writer, &round.to_string());
        let number = publish(repeater, &round.to_string()).await.unwrap();
        reader.confirm(Seq::LAST).await.unwrap();
        assert_eq!(reader.last(), number);
    }
}

#[tokio::test]
async fn reads_that_wait_together_share_a_change_and_leave_room_for_subscribers() {
    let nodes = Nodes::new(1);
    let a = nodes.open(0);
    let before = nodes.log.end();
    nodes.log.set_down(true);
    let mut reads: Vec<_> = (0..3_000).map(|_| Box::pin(a.confirm(Seq::LAST))).collect();
    for read in &mut reads {
        assert!(futures_util::FutureExt::now_or_never(read).is_none());
    }
    nodes.log.set_down(false);
    // Readers that give up do not cancel the change of the others.
    reads.drain(..1_000);
    // No read is polled meanwhile, so none could return a permit.
    a.subscribe(SubscribeRequest::durable("billing")).await.unwrap();
    assert!(join_all(reads).await.iter().all(Result::is_ok));
    let changes = (before.get() + 1..=nodes.log.end().get()).map(|position| {
        let (_, record) = nodes.log.get(Seq::new(position)).unwrap();
        let Ok(LogRecord::Events(block)) = LogRecord::decode(&record) else { panic!() };
        block.changes.len()
    });
    // The first read can get a record before the others arrive. The subscriber has the third change.
    assert!(changes.sum::<usize>() <= 3);
}
