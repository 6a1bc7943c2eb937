//! Searches a journal that reads only the needed blocks of its index files.

use std::ops::Range;

use strandline::core::storage::{Condition, Query, SelectionCursor, SelectionEnd, SelectionStep, Unmet};
use strandline::core::{Framing as _, ReadError};
use strandline::tools::{Opened, Unshared, adopt_side_files, load_tier, serve_index, store_last_index};
use strandline::{EventFraming, Seq, Timestamp};

use super::{event, queries, scan};

/// A search with more steps counts as endless.
const STEPS_MAX: usize = 10_000;

/// Searches with none, some and all of the index in memory. Then extends the index of the last segment.
pub(super) fn check(mut journal: Opened<EventFraming>, is_sound: bool) {
    adopt_side_files(&mut journal, 0);
    let end = journal.core.next_seq();
    for (bytes_max, start) in [(0, 1), (1_000, 100), (usize::MAX, 250)] {
        while load_tier(&unshared(&mut journal), bytes_max).expect("each block is valid") {}
        for query in queries() {
            check_query(&mut journal, &query, &(Seq::new(start)..end), is_sound);
        }
    }
    let time = Timestamp::from_millis(9_000);
    journal.core.append(time, event(0).as_draft()).expect("the event is valid");
    journal.close().expect("the disk works");
    assert!(store_last_index(&unshared(&mut journal), 0), "a close has stored no index");
}

pub(super) fn check_query(
    journal: &mut Opened<EventFraming>,
    query: &Query,
    range: &Range<Seq>,
    is_sound: bool,
) {
    let mut wanted = scan(query);
    wanted.retain(|seq| range.contains(seq));
    let after = range.start.previous();
    let result = judge(journal, &Condition::unmatched(query.clone(), after));
    let conflict = wanted.last().map(|&seq| Unmet::Conflict { seq });
    assert!(!is_sound || result.err() == conflict, "{query:?}");
    for end in [SelectionEnd::Oldest, SelectionEnd::Newest] {
        let mut cursor = SelectionCursor::new(query.clone(), journal.core.view());
        cursor.after(after);
        match select(journal, cursor, end) {
            Ok(mut found) => {
                if end == SelectionEnd::Newest {
                    found.reverse();
                }
                assert!(found.is_sorted_by(|a, b| a < b) && found.iter().all(|seq| range.contains(seq)));
                assert!(!is_sound || found == wanted, "{query:?}");
            }
            Err(error) => assert!(!is_sound, "{error}"),
        }
    }
}

fn select(
    journal: &mut Opened<EventFraming>,
    mut cursor: SelectionCursor,
    end: SelectionEnd,
) -> Result<Vec<Seq>, ReadError> {
    let mut found = Vec::new();
    for _ in 0..STEPS_MAX {
        match cursor.poll(end) {
            SelectionStep::Event(frame) => {
                found.push(EventFraming::decode(&frame).expect("it is verified").seq);
            }
            SelectionStep::Plan => cursor.plan(end, journal.core.view_to_search())?,
            SelectionStep::Read(request) => {
                let mut bytes = vec![0; request.len];
                let read = journal.performer.read(request, &mut bytes);
                cursor.handle_read(end, read.map(|len| bytes[..len].to_vec().into()));
            }
            SelectionStep::Index(need) => cursor.handle_index(&serve_index(&unshared(journal), need)?),
            SelectionStep::End => return Ok(found),
        }
    }
    panic!("a selection does not end");
}

fn judge(journal: &mut Opened<EventFraming>, condition: &Condition) -> Result<(), Unmet> {
    let mut steps = 0;
    loop {
        let sealed = journal.core.view_to_search().shared_sealed().cloned().expect("it is shared");
        let mut serve = |need| {
            steps += 1;
            assert!(steps < STEPS_MAX, "the search of a condition does not end");
            serve_index(&unshared(journal), need).expect("the disk works")
        };
        match condition.searched_in(&sealed, |need| Some(serve(need))) {
            Ok(searched) => return searched.as_ref().unwrap_or(condition).check(journal.core.view()),
            Err(need) => _ = serve(need),
        }
    }
}

pub(super) const fn unshared(journal: &mut Opened<EventFraming>) -> Unshared<'_> {
    Unshared::new(&journal.performer, &mut journal.core)
}
