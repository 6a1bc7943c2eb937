//! Searches of the events that wait for their commit, with and without an index of them.

use std::collections::BTreeMap;

use strandline_core::base::{CommitId, EffectId};
use strandline_core::storage::decide::Seen;
use strandline_core::storage::{
    Condition, ConditionError, EventDraft, LOST_TYPE, OwnedDraft, Position, Query, Unmet,
};
use strandline_core::{Config, Effect, Output, Seq};

use crate::choices::{Choices, matches};
use crate::disk::{answer, at};
use crate::store::{Store, indexed, lost, numbers};

/// A condition or a sync indexes the unwritten events if there are more than this.
const UNINDEXED_MAX: usize = 64;

struct Accepted {
    event: OwnedDraft,
    commit: CommitId,
}

impl Accepted {
    fn is_lost(&self) -> bool {
        self.event.as_draft().event_type == LOST_TYPE
    }
}

/// A journal, and a list of its unwritten events.
struct Model {
    store: Store,
    choices: Choices,
    unwritten: BTreeMap<u64, Accepted>,
    /// The effect that has begun, and has no result yet.
    effect: Option<(EffectId, Effect)>,
    /// The written end at the last rollback.
    rolled_back_to: Option<Seq>,
}

impl Model {
    fn written_end(&self) -> Seq {
        self.store.view().written_end()
    }

    fn accept(&mut self) {
        for _ in 0..self.choices.below(30) {
            let event =
                if self.choices.below(150) == 0 { EventDraft::lost().into() } else { self.choices.event() };
            let accepted = self.store.journal.append(at(1), event.as_draft()).unwrap();
            self.unwritten.insert(accepted.seq.get(), Accepted { event, commit: accepted.commit });
        }
    }

    /// Completes one effect, and begins the next one.
    fn advance(&mut self) {
        if let Some(effect) = self.effect.take() {
            answer(&mut self.store.journal, &mut self.store.disk, effect);
        }
        while let Some(output) = self.store.journal.poll_output() {
            if let Output::Effect { id, effect } = output {
                assert!(self.effect.replace((id, effect)).is_none());
            }
        }
        self.unwritten = self.unwritten.split_off(&self.written_end().get());
    }

    fn roll_back(&mut self) {
        if let Some(effect) = self.effect.take() {
            answer(&mut self.store.journal, &mut self.store.disk, effect);
        }
        let accepted_end = self.store.journal.next_seq();
        self.store.roll_back();
        self.unwritten.clear();
        if self.written_end() < accepted_end {
            self.rolled_back_to = Some(self.written_end());
        }
    }

    fn check_state(&mut self, query: &Query) {
        let from = self.written_end().get() + self.choices.below(self.unwritten.len() + 1) as u64;
        let journal = &self.store.journal;
        let mut seen =
            journal.check_state(Seen::after(Position::START), &self.store.history).unwrap().unwrap();
        seen.note_read(None, Seq::new(from));
        let found = journal.unseen(query, seen).map(|unseen| numbers(&unseen.unwrap().0));
        if self.rolled_back_to == Some(self.written_end()) {
            assert_eq!(found, Ok(Vec::new()), "a state gets no unwritten event until a write has succeeded");
            return;
        }
        let expected = self.unwritten.range(from..).filter_map(|(seq, it)| match it.is_lost() {
            true => Some(Err(lost(*seq, *seq))),
            false => matches(query, &it.event).then_some(Ok(*seq)),
        });
        assert_eq!(found, expected.collect());
    }

    fn check_condition(&mut self, query: Query) {
        let first = self.unwritten.iter().find(|(_, it)| it.is_lost() || matches(&query, &it.event));
        let expected = first.map(|(seq, it)| match it.is_lost() {
            true => Unmet::Unknown { through: Seq::new(*seq) }.into(),
            false => ConditionError::Pending { seq: Seq::new(*seq), commit: it.commit },
        });
        let condition = Condition::unmatched(query, self.written_end().previous());
        let event = self.choices.event();
        let result = self.store.journal.append_if(at(1), &condition, [event.as_draft()].into_iter());
        assert_eq!(result.err(), expected);
        if let Ok(accepted) = result {
            self.unwritten.insert(accepted.seq.get(), Accepted { event, commit: accepted.commit });
        }
    }

    fn check_last_commit(&mut self, query: &Query) {
        let last = self.unwritten.values().rfind(|it| !it.is_lost() && matches(query, &it.event));
        assert_eq!(self.store.journal.last_unwritten_commit(query), last.map(|it| it.commit));
    }
}

#[test]
fn random_searches_of_unwritten_events_equal_a_full_scan() {
    let mut indexed_searches = 0;
    for seed in 0..24 {
        let mut choices = Choices::new(seed);
        let commit_bytes_max = [300, 2_000, 1 << 20][choices.below(3)];
        let store = Store::with(Config { commit_bytes_max, ..indexed() }, "x");
        let mut model =
            Model { store, choices, unwritten: BTreeMap::new(), effect: None, rolled_back_to: None };
        for _ in 0..200 {
            let query = model.choices.query();
            let step = model.choices.below(30);
            if (15..=21).contains(&step) && model.unwritten.len() > UNINDEXED_MAX {
                indexed_searches += 1;
            }
            match step {
                0 => model.roll_back(),
                1..=7 => model.accept(),
                8..=14 => model.advance(),
                15..=18 => model.check_condition(query),
                19..=21 => model.check_last_commit(&query),
                _ => model.check_state(&query),
            }
        }
    }
    assert!(indexed_searches >= 100, "only {indexed_searches} searches have built or extended an index");
}
