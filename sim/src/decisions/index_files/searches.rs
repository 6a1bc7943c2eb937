//! Compares selections, feeds and conditions with a full scan. The journal changes between their steps.

use std::ops::Range;
use std::sync::Arc;

use rand::RngExt as _;
use strandline_core::base::Monotonic;
use strandline_core::storage::SelectionEnd::{self, Newest, Oldest};
use strandline_core::storage::side::IndexNeed;
use strandline_core::storage::{Condition, OPEN_END, Query, SelectionCursor, SelectionStep, Unmet};
use strandline_core::store::feed::{FeedStep, Feeds, Part, PartStep};
use strandline_core::{EventFraming, Framing as _, ReadError, Seq};

use super::scan::Expected;
use super::writer::{Writer, query};
use crate::decisions::pick;

/// A search that takes more steps for one result counts as endless.
const STEPS_MAX: usize = 10_000;

impl Writer {
    /// Checks one search of each kind. Their order varies, because only the first one may meet a bad block.
    pub(super) fn check_searches(&mut self) {
        let mut checks = [Self::check_selection, Self::check_condition, Self::check_feed];
        checks.rotate_left(self.random.random_range(0..3));
        for check in checks {
            let query = query(&mut self.random);
            let any = Seq::new(self.random.random_range(0..self.view().durable_end().get()));
            let trimmed = self.view().first().previous();
            let after = pick(&mut self.random, &[any, trimmed]);
            check(self, &query, after);
        }
    }

    fn expected(&mut self, query: &Query) -> Expected {
        let first = self.view().first();
        self.scan().search(query, first)
    }

    /// Works like [`serve`](Self::serve), but sometimes lets the file change first.
    fn serve_late(&mut self, need: IndexNeed) -> bytes::Bytes {
        if self.random.random_ratio(1, 8) {
            self.disturb();
        }
        self.serve(need)
    }

    fn check_selection(&mut self, query: &Query, after: Seq) {
        let expected = self.expected(query);
        let mut left = after.next()..self.view().durable_end();
        if self.random.random_ratio(1, 4) {
            left.end = Seq::new(self.random.random_range(left.start.get()..=left.end.get()));
        }
        let mut cursor = SelectionCursor::new(query.clone(), self.view());
        cursor.after(after);
        cursor.before(left.end);
        let skips_trimmed = self.random.random();
        if skips_trimmed {
            cursor.skip_trimmed();
        }
        let ends = pick(&mut self.random, &[[Oldest, Oldest], [Newest, Newest], [Oldest, Newest]]);
        let whole = left.clone();
        self.check_position(&cursor, after);
        loop {
            let end = pick(&mut self.random, &ends);
            let next = self.next_event(&mut cursor, end);
            let start = if skips_trimmed { left.start.max(self.view().first()) } else { left.start };
            let seq = match next {
                Ok(Some(seq)) => seq,
                Ok(None) => {
                    self.check_position(&cursor, whole.end.previous());
                    return expected.check_passed(start..left.end);
                }
                Err(error) => return self.check_error(&error, &expected, &(start..left.end)),
            };
            expected.check_match(seq, &left);
            if end == Oldest {
                expected.check_passed(start..seq);
                left.start = seq.next();
            } else {
                expected.check_passed(seq.next().max(start)..left.end);
                left.end = seq;
            }
            let is_backwards = left.start == whole.start;
            self.check_position(&cursor, if is_backwards { whole.end } else { left.start }.previous());
        }
    }

    fn check_position(&self, cursor: &SelectionCursor, taken: Seq) {
        let covered = cursor.taken_position(&self.opened.history).seq();
        assert!(covered == taken, "F9: a reader has taken the events up to {taken}, but is at {covered}");
    }

    fn next_event(
        &mut self,
        cursor: &mut SelectionCursor,
        end: SelectionEnd,
    ) -> Result<Option<Seq>, ReadError> {
        for _ in 0..STEPS_MAX {
            match cursor.poll(end) {
                SelectionStep::Event(frame) => return Ok(Some(seq_of(&frame))),
                SelectionStep::Plan => cursor.plan(end, self.opened.core.view_to_search())?,
                SelectionStep::Read(request) => {
                    if !cursor.take_cached(end, &self.cache) {
                        cursor.handle_read(end, self.read(request));
                        cursor.offer_read(end, &mut self.cache);
                    }
                }
                SelectionStep::Index(need) => cursor.handle_index(&self.serve_late(need)),
                SelectionStep::End => return Ok(None),
            }
        }
        panic!("F8: a selection does not end");
    }

    /// Checks that the events which an error reports are missing among those that are left.
    fn check_error(&self, error: &ReadError, expected: &Expected, left: &Range<Seq>) {
        let is_right = match error {
            ReadError::Trimmed { .. } => left.start < self.view().first(),
            ReadError::Lost { from, .. } => left.contains(from) && expected.lost.contains(from),
            _ => false,
        };
        assert!(is_right, "F6: a search of {left:?} has failed without a reason: {error}");
    }

    /// Reads the first parts of a feed.
    fn check_feed(&mut self, query: &Query, after: Seq) {
        let mut feeds = Feeds::<()>::default();
        let history = self.opened.history.clone();
        let position = history.position(after, self.view().durable_end().previous());
        let id = feeds.add((query.clone(), position), self.view(), &history).expect("F6: a feed is refused");
        let mut next = after.next();
        for _ in 0..2 {
            let expected = self.expected(query);
            let FeedStep::Read(mut part) = feeds.poll(id, self.view(), None) else {
                return expected.check_passed(next..self.view().durable_end());
            };
            if let Err(error) = self.fill(&mut part) {
                return self.check_error(&error, &expected, &(next..OPEN_END));
            }
            let frames = feeds.finish(id, part, self.view());
            let end = feeds.report(id, (self.view(), &history), Monotonic::default()).seq().next();
            for seq in frames.iter().map(|frame| seq_of(frame)) {
                expected.check_match(seq, &(next..end));
                expected.check_passed(next..seq);
                next = seq.next();
            }
            expected.check_passed(next..end);
            let is_trimmed = end < self.view().first();
            assert!(is_trimmed || self.scan().view().batch_start(end) == end, "F6: a part divides a batch");
            next = end;
        }
    }

    fn fill(&mut self, part: &mut Part) -> Result<(), ReadError> {
        let bytes_max = pick(&mut self.random, &[1, 500, 1 << 20]);
        for _ in 0..STEPS_MAX {
            match part.poll(bytes_max) {
                PartStep::Plan => part.plan(self.opened.core.view_to_search())?,
                PartStep::Read(request) => part.handle_read(self.read(request)),
                PartStep::Index(need) => part.handle_index(&self.serve_late(need)),
                PartStep::Done => return Ok(()),
            }
        }
        panic!("F8: a part does not end");
    }

    fn check_condition(&mut self, query: &Query, after: Seq) {
        let result = self.judge(&Condition::unmatched(query.clone(), after));
        let expected = self.expected(query);
        let through = expected.lost.last().copied().unwrap_or(self.view().first().previous());
        let right = match expected.matches.last() {
            Some(&seq) if seq > after => Err(Unmet::Conflict { seq }),
            _ if through > after => Err(Unmet::Unknown { through }),
            _ => Ok(()),
        };
        assert!(result == right, "F6: a condition after {after} gives {result:?} instead of {right:?}");
    }

    /// Takes the steps of an append: it searches a copy of the sealed segments, and later checks the rest.
    fn judge(&mut self, condition: &Condition) -> Result<(), Unmet> {
        for _ in 0..STEPS_MAX {
            let sealed = Arc::clone(self.opened.core.view_to_search().shared_sealed().expect("it is shared"));
            match condition.searched_in(&sealed, |need| Some(self.serve_late(need))) {
                Ok(searched) => {
                    self.disturb();
                    return searched.as_ref().unwrap_or(condition).check(self.view());
                }
                Err(need) => _ = self.serve_late(need),
            }
        }
        panic!("F8: the search of a condition does not end");
    }
}

fn seq_of(frame: &[u8]) -> Seq {
    EventFraming::decode(frame).expect("F6: a search has returned an invalid frame").seq
}
