//! Finds out which servers have the records of a stream.
//!
//! One report of the leader cannot show this. It calls a server current for some seconds after that server was
//! replaced by an empty one. And a small lag can be the newest records under load, or a whole stream.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use async_nats::jetstream::stream::PeerInfo;
use tokio::time::{Instant, sleep};

use super::api::{StreamApi, followers, is_running};
use super::checks::keeps_up;

/// The longest wait for a server. The leader of an idle stream hears each one every second.
const WAIT_MAX: Duration = Duration::from_millis(2_500);
/// The time between two questions to the leader.
const PAUSE: Duration = Duration::from_millis(100);
/// The most records in one unit of a lag, because NATS replicates an atomic append as a whole.
const RECORDS_PER_LAG: u64 = 4;

/// Returns the names of the servers that have all records from before this call.
pub(super) async fn complete_servers(api: &StreamApi) -> BTreeSet<String> {
    let began = Instant::now();
    let mut first_end = None;
    let mut copies = BTreeMap::<String, ServerCopy>::new();
    let mut complete = BTreeSet::new();
    loop {
        let waited = began.elapsed();
        let Ok(info) = api.info().await else { return complete };
        let end = info.state.last_sequence;
        let appended = end.saturating_sub(*first_end.get_or_insert(end));

        complete.clear();
        complete.extend(info.cluster.as_ref().and_then(|cluster| cluster.leader.clone()));
        let mut is_settled = true;
        for peer in followers(&info) {
            let copy = copies.entry(peer.name.clone()).or_default();
            if copy.confirm(peer, waited, appended) {
                complete.insert(peer.name.clone());
            } else if is_running(peer) {
                is_settled = false;
            }
        }
        if is_settled || waited > WAIT_MAX {
            return complete;
        }
        sleep(PAUSE).await;
    }
}

/// The earlier reports about one server.
#[derive(Default)]
struct ServerCopy {
    previous_lag: Option<u64>,
    seemed_complete: bool,
}

impl ServerCopy {
    /// Adds a report, and returns whether the copy is complete. `waited` and `appended` are the time and the
    /// number of records since the first question.
    fn confirm(&mut self, peer: &PeerInfo, waited: Duration, appended: u64) -> bool {
        let lag = peer.lag.unwrap_or_default();
        let was_heard = peer.active < waited;
        let lacks_old_records = lag.saturating_mul(RECORDS_PER_LAG) > appended;
        if !was_heard || !keeps_up(peer) || lacks_old_records {
            *self = Self::default();
            return false;
        }

        // It takes a second report, because a server is current for a moment before it asks for a snapshot.
        let is_complete = self.seemed_complete;
        // Under load, a distant server is never current. Its lag rises at times, unlike the rest of a snapshot.
        let follows_appends = self.previous_lag.is_some_and(|previous| lag > previous);
        self.seemed_complete |= peer.current || follows_appends;
        self.previous_lag = Some(lag);
        is_complete
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const IDLE: u64 = 0;
    const BUSY: u64 = 1_000;

    /// Returns whether a server ever counts, if the leader reports these lags a second after the first question.
    fn counts(lags: &[u64], silent_ms: u64, appended: u64) -> bool {
        let mut copy = ServerCopy::default();
        lags.iter().any(|&lag| {
            let active = silent_ms * 1_000_000;
            let peer = serde_json::json!({ "name": "n1", "current": lag == 0, "lag": lag, "active": active });
            copy.confirm(&serde_json::from_value(peer).unwrap(), Duration::from_secs(1), appended)
        })
    }

    #[test]
    fn a_current_server_counts_only_if_it_was_heard_after_the_first_question() {
        assert!(counts(&[0, 0], 900, IDLE));
        assert!(!counts(&[0, 0], 1_100, IDLE));
    }

    #[test]
    fn a_server_that_copies_old_records_does_not_count() {
        assert!(!counts(&[1, 1, 1], 1, IDLE));
        assert!(!counts(&[0, 21, 21], 1, IDLE));
        assert!(!counts(&[90, 60, 60, 1], 1, BUSY));
    }

    #[test]
    fn a_server_that_lacks_only_the_newest_records_counts() {
        assert!(counts(&[3, 2, 4, 3], 1, BUSY));
    }
}
