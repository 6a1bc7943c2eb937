//! Decides which messages of a stream a relay must compare with its journal before it continues the stream.

use core::ops::Range;

use crate::Seq;
use crate::storage::{History, HistoryId};

/// The number of the newest messages that are compared, if the stream names no history of the journal.
const NEWEST: u64 = 1_000;

/// The messages to compare, up to the end of the stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Comparison {
    /// The first message that must equal its event, if both still exist.
    pub from: Seq,
    /// The first message that may be another event. From here on, both must still exist.
    pub doubted: Seq,
    /// Whether the stream names only histories that the journal never had.
    pub is_foreign: bool,
}

impl Comparison {
    /// `copied` has the numbers that the stream has got. `names` are the histories in its last message and in its
    /// metadata. If the journal belongs to a node, `replicated_end` is the end of the events that all nodes share.
    #[must_use]
    pub fn plan(
        history: &History,
        copied: Range<Seq>,
        names: [Option<HistoryId>; 2],
        replicated_end: Option<Seq>,
    ) -> Self {
        let next = copied.end;
        let last = copied.end.previous();
        let shared = names.into_iter().filter_map(|id| history.shared_end(id?)).max();
        let is_foreign = shared.is_none() && names != [None, None];
        let branch = shared.or_else(|| history.branch_points().min()).unwrap_or(next);
        let doubted = match replicated_end {
            _ if !is_foreign => branch,
            // The nodes of a cluster have the same events, each in its own history.
            Some(end) => branch.min(end).min(last),
            None => Seq::ZERO,
        };
        let newest = if shared.is_some() { last } else { Seq::new(next.get().saturating_sub(NEWEST)) };
        Self {
            from: doubted.min(newest).max(copied.start),
            doubted: doubted.max(copied.start).min(next),
            is_foreign,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The stream has the events 5 to 2,999. The journal began in history 1, and a restore may have started history 2.
    #[test]
    fn a_relay_compares_all_that_no_history_proves_equal() {
        for (restored_at, names, replicated_end, expected) in [
            (None, [Some(1), None], None, (2_999, 3_000, false)),
            (None, [Some(9), Some(1)], None, (2_999, 3_000, false)),
            (None, [None, None], None, (2_000, 3_000, false)),
            (None, [Some(9), None], None, (5, 5, true)),
            (None, [None, Some(9)], Some(3_000), (2_000, 2_999, true)),
            (None, [None, Some(9)], Some(70), (70, 70, true)),
            (Some(40), [None, Some(9)], Some(70), (40, 40, true)),
            (Some(40), [Some(1), Some(1)], None, (40, 40, false)),
            (Some(40), [Some(1), Some(2)], None, (2_999, 3_000, false)),
            (Some(40), [None, None], None, (40, 40, false)),
            (Some(2), [Some(1), None], None, (5, 5, false)),
        ] {
            let mut history = History::default();
            history.branch(1, Seq::ZERO);
            restored_at.into_iter().for_each(|at| history.branch(2, Seq::new(at)));
            let (copied, ids) = (Seq::new(5)..Seq::new(3_000), names.map(|name| name.map(HistoryId)));
            let plan = Comparison::plan(&history, copied, ids, replicated_end.map(Seq::new));
            assert_eq!(
                (plan.from.get(), plan.doubted.get(), plan.is_foreign),
                expected,
                "{restored_at:?} {names:?}"
            );
        }
    }
}
