//! `decide` and `decide_on` on the same cases, each as a thread and as a task.

use std::ops::Range;

use super::*;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Call {
    Decide,
    DecideAsync,
    DecideOn,
    DecideOnAsync,
}

const CALLS: [Call; 4] = [Call::Decide, Call::DecideAsync, Call::DecideOn, Call::DecideOnAsync];

impl Call {
    /// Runs a rule on the number of events with the tag `a`.
    fn run(
        self,
        journal: &EventJournal,
        mut rule: impl FnMut(u32) -> Ruling,
    ) -> Result<Range<u64>, DecideError> {
        let query = Query::tagged("a");
        let state = Counts::new(9).of("a");
        let count = |events: &[crate::OwnedEvent]| u32::try_from(events.len()).unwrap();
        let stored = match self {
            Self::Decide => journal.decide(query, |events| rule(count(events))),
            Self::DecideAsync => complete(pin!(journal.decide_async(query, |events| rule(count(events))))),
            Self::DecideOn => journal.decide_on(state, |count| rule(*count)),
            Self::DecideOnAsync => complete(pin!(journal.decide_on_async(state, |count| rule(*count)))),
        };
        assert!(journal.shared().lock().deciders.turns.is_idle(), "{self:?}");
        stored.map(|numbers| numbers.start.get()..numbers.end.get())
    }
}

#[test]
fn each_call_stores_or_refuses_the_same_events() {
    for call in CALLS {
        let (disk, journal) = open(Config { index_events: false, ..config() });
        assert_eq!(call.run(&journal, |_| event("a")).unwrap(), 2..3);
        assert_eq!(call.run(&journal, |_| Ok(vec![])).unwrap(), 3..3);

        let invalid = call.run(&journal, |_| event(""));
        assert!(matches!(invalid, Err(DecideError::Append(AppendError::Draft(_)))), "{call:?}: {invalid:?}");
        disk.inject("write j-0", Fault::Error(ENOSPC), 1);
        let full = call.run(&journal, |_| event("a"));
        assert!(matches!(full, Err(DecideError::Append(AppendError::NoSpace))), "{call:?}: {full:?}");
        journal.close().unwrap();
        let closed = call.run(&journal, |_| event("a"));
        assert!(matches!(closed, Err(DecideError::Append(AppendError::Closed))), "{call:?}: {closed:?}");
    }
}

#[test]
fn each_call_gives_up_after_too_many_defeats() {
    for call in CALLS {
        let (_disk, journal) = open(Config { sync: SyncPolicy::Never, ..config() });
        let stored = call.run(&journal, |count| {
            if count < 100 {
                add(&journal, "a");
            }
            event("b")
        });
        assert!(matches!(stored, Err(DecideError::Contended)), "{call:?}: {stored:?}");
    }
}

#[test]
fn each_call_shows_its_rule_events_that_are_not_durable() {
    for call in CALLS {
        let (_disk, journal) = open(Config { sync: SyncPolicy::Never, ..config() });
        let decided = call.run(&journal, |count| {
            let is_durable = journal.durable_end() == Seq::new(2);
            assert_eq!((count, is_durable), (1, false));
            Ok(vec![])
        });
        assert_eq!(decided.unwrap(), 2..2);
    }
}

#[test]
fn each_call_waits_for_room() {
    for call in CALLS {
        let (_disk, journal) = open(Config { pending_bytes_max: 1_000, ..config() });
        let stored = call.run(&journal, |_| {
            drop(journal.append_nowait(EventDraft::new("t", "/s", &[0; 700])).unwrap());
            Ok(vec![OwnedDraft::new("t", "/s", [0; 700]).tag("a")])
        });
        assert_eq!(stored.unwrap(), 3..4, "{call:?}");
    }
}
