//! The contract of a shared log. It runs on the simulator's model, on the log of a single node, and on
//! JetStream.

use std::time::Duration;

use bytes::Bytes;
use strandline::Seq;
use strandline_cluster::LocalLog;
use strandline_cluster::core::{AppendFailure, LogReader, RecordId, SharedLog, checksum};
use strandline_sim::cluster::ModelLog;
use tokio::time::timeout;

fn id(number: u64, record: &Bytes) -> RecordId {
    RecordId { number: Seq::new(number), checksum: checksum(record) }
}

/// A read may fail at any time. The next one continues at the same record.
async fn next(reader: &mut impl LogReader) -> (Seq, Bytes) {
    for _ in 0..20 {
        if let Ok(record) = reader.next().await {
            return record;
        }
    }
    reader.next().await.unwrap()
}

/// Checks an empty log.
pub(crate) async fn check<L: SharedLog>(log: L) {
    assert_eq!(log.last().await.unwrap(), Seq::ZERO);
    let records: Vec<Bytes> = (0..10_u8).map(|n| vec![n; usize::from(n) * 1_000].into()).collect();
    log.append(RecordId::default(), vec![records[0].clone()]).await.unwrap();
    let mut last = id(1, &records[0]);
    for (record, number) in records[1..].iter().zip(2..) {
        log.append(last, vec![record.clone()]).await.unwrap();
        last = id(number, record);
    }
    assert_eq!(log.last().await.unwrap(), Seq::new(10));
    assert_eq!(log.state().await.unwrap().last, Seq::new(10));
    assert_eq!(log.fetch(Seq::new(1)).await.unwrap(), (Seq::new(1), records[0].clone()));

    // Only the record after the last one can be appended.
    let new = Bytes::from_static(b"new");
    for (wrong, count) in [RecordId::default(), id(9, &records[8]), id(11, &records[9]), id(10, &records[8])]
        .into_iter()
        .flat_map(|wrong| [(wrong, 1), (wrong, 3)])
    {
        let refused = log.append(wrong, vec![new.clone(); count]).await;
        assert!(matches!(refused, Err(AppendFailure::NotNext)), "{wrong:?}: {refused:?}");
    }

    // Of several appends at the same time, one succeeds. Its records follow each other.
    let attempts = (0..8_u8).map(|n| {
        let log = log.clone();
        tokio::spawn(async move {
            log.append(last, vec![vec![n; 10].into(), vec![n; 20].into()]).await.is_ok().then_some(n)
        })
    });
    let mut winners = Vec::new();
    for attempt in attempts.collect::<Vec<_>>() {
        winners.extend(attempt.await.unwrap());
    }
    assert_eq!(winners.len(), 1, "{winners:?}");

    let mut reader = log.read(Seq::new(1));
    for (expected, number) in records.iter().zip(1..) {
        assert_eq!(next(&mut reader).await, (Seq::new(number), expected.clone()));
    }
    let twelfth = Bytes::from(vec![winners[0]; 20]);
    assert_eq!(next(&mut reader).await, (Seq::new(11), Bytes::from(vec![winners[0]; 10])));
    assert_eq!(next(&mut reader).await, (Seq::new(12), twelfth.clone()));

    // The reader waits for new records. A dropped wait loses none.
    assert!(timeout(Duration::from_millis(50), next(&mut reader)).await.is_err());
    let longest: Vec<Bytes> = (0..4_u8).map(|n| vec![n; 1_000_000].into()).collect();
    log.append(id(12, &twelfth), longest.clone()).await.unwrap();
    for (record, number) in longest.into_iter().zip(13..) {
        assert_eq!(next(&mut reader).await, (Seq::new(number), record));
    }
}

#[tokio::test]
async fn the_model_of_the_simulator_fulfils_the_contract() {
    check(ModelLog::default()).await;
}

#[tokio::test]
async fn the_log_of_a_single_node_fulfils_the_contract() {
    check(LocalLog::default()).await;
}
