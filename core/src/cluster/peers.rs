//! The newest report of each other node.
//!
//! A node must wait for one that has more data. Reports can arrive out of order, and a late one must not end that wait.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;

use super::record::Status;
use crate::base::Monotonic;

/// The time after its last message for which a node counts as running, in milliseconds.
pub(super) const RUNNING_FOR: u64 = 3_000;

#[derive(Debug, Default)]
pub(super) struct Peers {
    by_name: BTreeMap<Box<str>, Peer>,
}

#[derive(Debug)]
struct Peer {
    status: Status,
    heard: Monotonic,
    /// The highest instance in any report of the node.
    latest_instance: u64,
}

impl Peer {
    fn is_running(&self, now: Monotonic) -> bool {
        now < self.heard.after(RUNNING_FOR)
    }
}

impl Peers {
    /// Takes a report. Returns whether it is the first one that counts from its process.
    pub(super) fn hear(&mut self, now: Monotonic, status: &Status) -> bool {
        let Some(known) = self.by_name.get_mut(&status.node) else {
            let peer = Peer { status: status.clone(), heard: now, latest_instance: status.instance };
            self.by_name.insert(status.node.clone(), peer);
            return true;
        };
        known.heard = now;

        // A journal never gets shorter, unless the node starts again with another one. A longer journal counts even
        // with a lower instance, because an instance comes from a clock, which can be set back.
        let is_late =
            status.instance <= known.latest_instance && status.journal_end < known.status.journal_end;
        if is_late {
            return false;
        }
        known.latest_instance = known.latest_instance.max(status.instance);
        let is_new_process = status.instance != known.status.instance;
        known.status = status.clone();
        is_new_process
    }

    pub(super) fn running(&self, now: Monotonic) -> impl Iterator<Item = &Status> {
        self.by_name.values().filter(move |peer| peer.is_running(now)).map(|peer| &peer.status)
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;

    use super::*;
    use crate::cluster::{Checked, Role};

    fn report(instance: u64, journal_end: u64) -> Status {
        Status {
            node: "b".into(),
            instance,
            epoch: 0,
            role: Role::Peer,
            position: 1.into(),
            journal_end: journal_end.into(),
            checked: Checked::default(),
        }
    }

    fn ends(peers: &Peers, ms: u64) -> Vec<u64> {
        peers.running(Monotonic::from_millis(ms)).map(|status| status.journal_end.get()).collect()
    }

    #[test]
    fn only_a_later_process_can_report_a_shorter_journal() {
        for (instance, journal_end, expected) in
            [(4, 20, 30), (4, 40, 40), (5, 20, 30), (5, 40, 40), (6, 20, 20), (6, 30, 30)]
        {
            for ms in [100, 2 * RUNNING_FOR] {
                let mut peers = Peers::default();
                assert!(peers.hear(Monotonic::from_millis(0), &report(5, 30)));
                let is_new = peers.hear(Monotonic::from_millis(ms), &report(instance, journal_end));
                assert_eq!(is_new, instance != 5 && journal_end == expected);
                assert_eq!(ends(&peers, ms), [expected], "instance {instance}, end {journal_end}");
            }
        }
    }

    #[test]
    fn a_process_that_was_heard_before_never_shortens_the_journal() {
        let clock_set_back = [report(5, 20), report(4, 30), report(5, 25)];
        let two_late_reports = [report(6, 30), report(5, 30), report(6, 25)];
        for reports in [clock_set_back, two_late_reports] {
            let mut peers = Peers::default();
            peers.hear(Monotonic::from_millis(0), &report(3, 10));
            for status in &reports {
                peers.hear(Monotonic::from_millis(0), status);
            }
            assert_eq!(ends(&peers, 0), [30], "{reports:?}");
        }
    }

    #[test]
    fn a_late_report_shows_that_its_node_is_running() {
        let mut peers = Peers::default();
        peers.hear(Monotonic::from_millis(0), &report(5, 30));
        peers.hear(Monotonic::from_millis(100), &report(4, 20));
        assert_eq!(ends(&peers, RUNNING_FOR + 99), [30]);
        assert!(ends(&peers, RUNNING_FOR + 100).is_empty());
    }
}
