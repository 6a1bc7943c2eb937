//! Waiting for the snapshots of a session.

use strandline::session::Session;
use strandline::{Engine, Seq};
use strandline_testkit::wait_until;

/// Waits for the last snapshot that is due after command `answered`. It is less than two intervals behind.
///
/// A session lengthens its intervals if the snapshots fall behind. So they are at the same commands on every
/// machine only if this is called at least once in each interval.
pub(crate) fn wait_for_snapshots<E: Engine>(session: &Session<E>, every: u64, answered: u64) {
    wait_until("the snapshots have caught up", || {
        let snapshots = session.snapshots();
        assert_eq!(snapshots.failed, None);
        snapshots.newest.map_or(0, Seq::get) + 2 * every > answered
    });
}
