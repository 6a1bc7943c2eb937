//! Tests of the appends for tasks.

use crate::event_store::remote::link::block_on;
use crate::{AppendError, Condition, Config, Directory, EventJournal, OwnedDraft, Query, Seq};

#[test]
fn a_task_appends_tagged_events_only_while_its_condition_holds() {
    let (journal, _) = EventJournal::open_with(&Directory::in_memory(), "j", Config::default()).unwrap();
    let batch = |tags: [&str; 2]| tags.map(|tag| OwnedDraft::new("t", "/s", "").tag(tag));
    let is_free = Condition::unmatched(Query::tagged("c"), Seq::ZERO);

    let unconditional = block_on(journal.append_tagged_async(None, &batch(["a", "b"])));
    assert_eq!(unconditional, Ok(Seq::new(1)..Seq::new(3)));

    let first = block_on(journal.append_tagged_async(Some(&is_free), &batch(["a", "c"])));
    assert_eq!(first, Ok(Seq::new(3)..Seq::new(5)));
    assert_eq!(journal.durable_end(), Seq::new(5));

    let second = block_on(journal.append_tagged_async(Some(&is_free), &batch(["a", "c"])));
    assert_eq!(second, Err(AppendError::Conflict { seq: Seq::new(4) }));

    let tagged: Vec<_> = journal.matching(Query::tagged("a")).map(|event| event.unwrap().seq()).collect();
    assert_eq!(tagged, [Seq::new(1), Seq::new(3)]);
}
