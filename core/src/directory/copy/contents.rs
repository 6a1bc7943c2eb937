//! Decides which of several backups of a store is preferred. Their times play no part, because a clock can be
//! wrong, and an outdated machine can make a new backup.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::{String, ToString as _};
use alloc::vec::Vec;
use core::cmp::Ordering;

use crate::directory::{EVENT_JOURNAL, SUBSCRIPTIONS};
use crate::storage::HistoryId;
use crate::storage::manifest::Manifest;
use crate::{JournalName, Seq};

/// The first field of a [label](Contents::labels), with the version of its format.
const LABEL: &str = "strandline-v1";

/// The identity and the extent of each journal of a backup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Contents {
    journals: BTreeMap<JournalName, JournalContents>,
}

/// The log of a cluster that a backup's original has followed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FollowedLog {
    /// The id of the store that the log has.
    pub store: HistoryId,
    /// A number that is higher for each later log of that store.
    pub run: u64,
    /// The origin of the end of its events.
    pub writer: Writer,
}

/// The origin of the end of a journal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Writer {
    /// All events come from the log of a cluster.
    Log,
    /// The directory has written events without a cluster.
    Own,
    /// A restore has left out events of the log, so the directory can never follow that log again.
    Cut,
}

impl Writer {
    const fn word(self) -> &'static str {
        match self {
            Self::Log => "log",
            Self::Own => "own",
            Self::Cut => "cut",
        }
    }
}

/// Two backups of which neither continues or has replaced the other, as indexes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Unrelated(pub usize, pub usize);

#[derive(Clone, Debug, PartialEq, Eq)]
struct JournalContents {
    /// The id of the store. `None` if the journal has no history.
    store: Option<HistoryId>,
    /// All histories, oldest first.
    histories: Vec<HistoryId>,
    end: Seq,
    /// The run of its log. `None` without a cluster.
    run: Option<u64>,
    writer: Writer,
}

impl Contents {
    /// Describes a backup by its manifests. Returns `None` if it has none.
    ///
    /// Only the events of a cluster node count, because each node numbers its other records itself.
    /// Subscriptions never count, because they must not decide between two histories of events.
    pub fn new(
        manifests: impl Iterator<Item = (JournalName, Manifest)>,
        log: Option<FollowedLog>,
    ) -> Option<Self> {
        let mut journals = BTreeMap::new();
        for (name, manifest) in manifests {
            let journal = JournalContents {
                store: log.map(|log| log.store).or(manifest.history.first()),
                histories: manifest.history.branches.iter().map(|(id, _)| *id).collect(),
                end: manifest.end,
                run: log.map(|log| log.run),
                writer: log.map_or(Writer::Own, |log| log.writer),
            };
            if name.as_str() == EVENT_JOURNAL || log.is_none() && name.as_str() != SUBSCRIPTIONS {
                journals.insert(name, journal);
            }
        }
        (!journals.is_empty()).then_some(Self { journals })
    }

    /// Reads the [labels](Self::labels) among these strings. Returns `None` if there is no valid one.
    pub fn from_labels<'a>(labels: impl Iterator<Item = &'a str>) -> Option<Self> {
        let journals = BTreeMap::from_iter(labels.filter_map(JournalContents::parse));
        (!journals.is_empty()).then_some(Self { journals })
    }

    /// Returns one word for each journal. `core/FORMAT.md` describes them.
    pub fn labels(&self) -> impl Iterator<Item = String> {
        self.journals.iter().map(|(name, journal)| journal.label(name))
    }

    /// Whether a journal of each backup belongs to the same store.
    #[must_use]
    pub fn shares_store_with(&self, other: &Self) -> bool {
        self.pairs(other).any(|(ours, theirs)| ours.store.is_some() && ours.store == theirs.store)
    }

    /// Returns `Greater` if this backup is preferred, and `None` if the two are unrelated.
    ///
    /// A history that has replaced the other one wins, even if it is shorter. One such journal is enough, because
    /// a program need not open all of them after a restore. Otherwise, the backup with more records wins.
    #[must_use]
    pub fn compare(&self, other: &Self) -> Option<Ordering> {
        // Backups without a common journal are unrelated.
        self.pairs(other).next()?;
        let mut by_history = Ordering::Equal;
        let mut lead = 0_i128;
        for (ours, theirs) in self.pairs(other) {
            let order = ours.compare_histories(theirs)?;
            if order.is_ne() && order == by_history.reverse() {
                return None;
            }
            by_history = by_history.then(order);
            lead += i128::from(ours.end.get()) - i128::from(theirs.end.get());
        }
        let by_journals = self.journals.len().cmp(&other.journals.len());
        Some(by_history.then(lead.cmp(&0)).then(by_journals))
    }

    /// Returns the index of the first backup to which no other is preferred. `None` if there are none.
    ///
    /// # Errors
    /// Returns [`Unrelated`] unless that backup is also related to all others.
    pub fn preferred(backups: &[&Self]) -> Result<Option<usize>, Unrelated> {
        let best = backups.iter().enumerate().reduce(|best, next| {
            let is_better = next.1.compare(best.1) == Some(Ordering::Greater);
            if is_better { next } else { best }
        });
        let Some((index, best)) = best else { return Ok(None) };
        match backups.iter().position(|other| !best.compare(other).is_some_and(Ordering::is_ge)) {
            Some(rival) => Err(Unrelated(index, rival)),
            None => Ok(Some(index)),
        }
    }

    /// Returns the journals that both backups have.
    fn pairs<'a>(
        &'a self,
        other: &'a Self,
    ) -> impl Iterator<Item = (&'a JournalContents, &'a JournalContents)> {
        self.journals.iter().filter_map(|(name, ours)| Some((ours, other.journals.get(name)?)))
    }
}

impl JournalContents {
    fn compare_histories(&self, other: &Self) -> Option<Ordering> {
        let is_same_store = self.store == other.store;
        if is_same_store && self.run != other.run {
            return Some(self.run.cmp(&other.run));
        }
        if self.has_replaced(other) {
            return Some(Ordering::Greater);
        }
        if other.has_replaced(self) {
            return Some(Ordering::Less);
        }
        // The nodes of a cluster have the same events, but each has its own histories.
        let is_same_log = is_same_store && [self.writer, other.writer].contains(&Writer::Log);
        (is_same_log || self.histories == other.histories).then_some(Ordering::Equal)
    }

    fn has_replaced(&self, other: &Self) -> bool {
        match (self.writer, other.writer) {
            // A node that began as a copy of another node has a later history, but the same events.
            (Writer::Log, _) => false,
            (Writer::Cut, Writer::Log) => self.store == other.store,
            _ => self.histories != other.histories && self.histories.starts_with(&other.histories),
        }
    }

    fn label(&self, name: &JournalName) -> String {
        let store = self.store.map(|id| id.to_string()).unwrap_or_default();
        let histories = Vec::from_iter(self.histories.iter().map(HistoryId::to_string)).join(".");
        let run = self.run.map(|run| run.to_string()).unwrap_or_default();
        let writer = self.writer.word();
        format!("{LABEL}/{name}/{store}/{histories}/{}/{run}/{writer}", self.end)
    }

    fn parse(label: &str) -> Option<(JournalName, Self)> {
        let fields = Vec::from_iter(label.split('/'));
        let [LABEL, name, store, histories, end, run, writer] = fields[..] else { return None };
        let journal = Self {
            store: store.parse().ok(),
            histories: histories.split_terminator('.').map(|id| id.parse().ok()).collect::<Option<_>>()?,
            end: Seq::new(end.parse().ok()?),
            run: run.parse().ok(),
            writer: [Writer::Log, Writer::Own, Writer::Cut]
                .into_iter()
                .find(|known| known.word() == writer)?,
        };
        Some((JournalName::parse(name).ok()?, journal))
    }
}

#[cfg(test)]
mod tests {
    use Ordering::{Equal, Greater};

    use super::*;

    fn manifest(histories: &[u64], end: u64) -> Manifest {
        let mut manifest = Manifest { end: Seq::new(end), ..Manifest::default() };
        for id in histories {
            manifest.history.branch(*id, Seq::ZERO);
        }
        manifest
    }

    fn several(journals: &[(&str, &[u64], u64)]) -> Contents {
        let manifests = journals
            .iter()
            .map(|(name, histories, end)| (JournalName::parse(name).unwrap(), manifest(histories, *end)));
        Contents::new(manifests, None).unwrap()
    }

    fn single(histories: &[u64], end: u64) -> Contents {
        several(&[(EVENT_JOURNAL, histories, end)])
    }

    fn of_cluster(histories: &[u64], end: u64, log: FollowedLog) -> Contents {
        let events = (JournalName::own(EVENT_JOURNAL), manifest(histories, end));
        let subscriptions = (JournalName::own("subscriptions"), manifest(histories, 1_000 - 2 * end));
        Contents::new([events, subscriptions].into_iter(), Some(log)).unwrap()
    }

    #[track_caller]
    fn assert_order(first: &Contents, second: &Contents, order: Option<Ordering>) {
        assert_eq!(first.compare(second), order);
        assert_eq!(second.compare(first), order.map(Ordering::reverse));
        let labels = Vec::from_iter(first.labels());
        assert_eq!(Contents::from_labels(labels.iter().map(String::as_str)).as_ref(), Some(first));
    }

    #[test]
    fn the_replacing_history_wins_and_then_the_highest_number() {
        assert_order(&single(&[1], 9), &single(&[1], 9), Some(Equal));
        assert_order(&single(&[1], 10), &single(&[1], 9), Some(Greater));
        assert_order(&single(&[1, 2, 3], 4), &single(&[1], 9), Some(Greater));
        assert_order(&single(&[], 4), &single(&[], 3), Some(Greater));
    }

    #[test]
    fn another_store_a_separate_copy_and_a_second_restore_are_unrelated() {
        for other in [&[7][..], &[7, 1, 2], &[1, 3], &[1, 3, 4]] {
            assert_order(&single(other, 20), &single(&[1, 2], 9), None);
        }
        assert_order(&several(&[("a", &[1], 9)]), &several(&[("b", &[1], 9)]), None);
        assert!(single(&[1, 2], 9).shares_store_with(&single(&[1, 3], 9)));
        assert!(!single(&[1], 9).shares_store_with(&single(&[7, 1], 9)));
    }

    #[test]
    fn one_replaced_journal_decides_for_all_unless_another_contradicts_it() {
        let original = several(&[("a", &[1], 9), ("b", &[2], 9)]);
        let restored = several(&[("a", &[1, 3], 4), ("b", &[2], 4)]);
        assert_order(&restored, &original, Some(Greater));
        assert_order(&restored, &several(&[("a", &[1], 9), ("b", &[2, 4], 9)]), None);
        assert_order(&several(&[("a", &[1], 9), ("b", &[2], 10)]), &original, Some(Greater));
        assert_order(&original, &several(&[("a", &[1], 9)]), Some(Greater));
    }

    #[test]
    fn subscriptions_play_no_part() {
        let replaced = several(&[(EVENT_JOURNAL, &[1], 9), (SUBSCRIPTIONS, &[2, 3], 9)]);
        let successor = several(&[(EVENT_JOURNAL, &[1, 4], 9), (SUBSCRIPTIONS, &[2, 5], 1)]);
        assert_order(&successor, &replaced, Some(Greater));
    }

    #[test]
    fn nodes_of_one_log_differ_only_by_their_ends_until_one_leaves_it() {
        let log = FollowedLog { store: HistoryId(1), run: 5, writer: Writer::Log };
        let node = of_cluster(&[1], 9, log);
        assert_order(&of_cluster(&[7], 10, log), &node, Some(Greater));
        assert_order(&node, &of_cluster(&[1, 2], 8, log), Some(Greater));
        assert_order(
            &of_cluster(&[1, 2], 4, FollowedLog { writer: Writer::Own, ..log }),
            &node,
            Some(Greater),
        );
        assert_order(&of_cluster(&[7], 4, FollowedLog { run: 6, ..log }), &node, Some(Greater));
        assert_order(&of_cluster(&[7], 10, FollowedLog { store: HistoryId(7), ..log }), &node, None);
        assert_order(&node, &single(&[1], 8), Some(Greater));
        assert_order(&of_cluster(&[7], 4, FollowedLog { writer: Writer::Cut, ..log }), &node, Some(Greater));
        let left = FollowedLog { writer: Writer::Own, ..log };
        assert_order(&of_cluster(&[1, 2], 12, left), &of_cluster(&[1, 3], 11, left), None);
    }

    #[test]
    fn the_first_of_the_best_backups_is_preferred_unless_one_is_unrelated() {
        let [old, new, rival] = [single(&[1], 9), single(&[1, 2], 4), single(&[1, 3], 4)];
        assert_eq!(Contents::preferred(&[]), Ok(None));
        assert_eq!(Contents::preferred(&[&old, &new, &new, &old]), Ok(Some(1)));
        assert_eq!(Contents::preferred(&[&new, &old, &rival]), Err(Unrelated(0, 2)));
    }

    #[test]
    fn labels_keep_their_format_and_other_strings_are_ignored() {
        let label = "strandline-v1/event-journal/0000000000000001/0000000000000001.00000000000000ff/104//own";
        assert_eq!(Vec::from_iter(single(&[1, 255], 104).labels()), [label]);
        assert_eq!(Contents::from_labels(["quick", "strandline-v1/a", ""].into_iter()), None);
    }
}
