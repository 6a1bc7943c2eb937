//! Compares the answers of callers with a scan of the journal.

use std::ops::RangeInclusive;

use strandline_core::base::Verify;
use strandline_core::storage::OwnedDraft;
use strandline_core::{Config, EventFraming, Seq};

use super::machine::JOURNAL;
use crate::disk::SimDisk;
use crate::journal::driven::Driven;

pub(super) const TAGS: [&str; 3] = ["busy", "b", "c"];

/// The index of a tag, and the state that a caller has seen for it.
pub(super) type Sighting = (usize, u64);

#[derive(Clone, Debug)]
pub(super) enum Answer {
    /// The event with this id is acknowledged.
    Stored { id: u64, seq: Seq },
    /// The call with this id has reported that it has stored nothing.
    Unstored { id: u64 },
    /// A refusal, an empty decision or a read has seen these states after one of these events.
    Seen { states: Vec<Sighting>, after: RangeInclusive<u64>, is_saved: bool },
}

impl Answer {
    pub(super) const fn is_always_durable(&self) -> bool {
        matches!(self, Self::Seen { is_saved: true, .. })
    }
}

/// Returns an event whose payload has its id, and the states on which it was decided.
pub(super) fn draft(id: u64, states: &[Sighting], tag: usize) -> OwnedDraft {
    let states: String = states.iter().map(|(tag, state)| format!(" {tag} {state}")).collect();
    OwnedDraft::new("t", "s", format!("{id}{states}")).tag(TAGS[tag])
}

fn numbers(payload: &[u8]) -> Vec<u64> {
    String::from_utf8_lossy(payload).split(' ').flat_map(str::parse).collect()
}

pub(super) fn apply(state: &mut u64, payload: &[u8]) {
    *state = (*state * 1_000_003 + numbers(payload)[0]) % 999_999_937;
}

pub(super) fn check_answers(disk: &SimDisk, config: &Config, answers: &[Answer]) -> Result<(), String> {
    let config = Config { index_events: false, verify: Verify::All, preallocate_bytes: 0, ..config.clone() };
    let journal =
        Driven::<EventFraming>::open(disk, JOURNAL, config).map_err(|error| format!("F3: {error}"))?;
    // The states before the first event, and after each one.
    let (mut states, mut events) = ([0; TAGS.len()], Vec::new());
    let mut moments = vec![states];
    let scanned = journal.each(Seq::new(1), |event| {
        let changed = states.iter_mut().zip(TAGS).filter(|(_, tag)| event.tags.contains(tag));
        changed.for_each(|(state, _)| apply(state, event.payload));
        moments.push(states);
        events.push((event.seq, numbers(event.payload)));
        Ok(())
    });
    scanned.map_err(|stopped| format!("F3: {}", stopped.0))?;
    for ((seq, numbers), before) in events.iter().zip(&moments) {
        if !numbers[1..].chunks(2).all(|seen| (0..).zip(before).any(|(tag, state)| seen == [tag, *state])) {
            return Err(format!(
                "F1: event {seq} has seen {:?}, but the states were {before:?}",
                &numbers[1..]
            ));
        }
    }
    let find = |id: u64| events.iter().find(|(_, numbers)| numbers[0] == id).map(|(seq, _)| *seq);
    answers.iter().try_for_each(|answer| {
        let (invariant, holds) = match answer {
            Answer::Stored { id, seq } => ("F3", find(*id) == Some(*seq)),
            Answer::Unstored { id } => ("F3", find(*id).is_none()),
            Answer::Seen { states, after, .. } => {
                let mut possible = (0..).zip(&moments).filter(|(seq, _)| after.contains(seq));
                ("F2", possible.any(|(_, moment)| states.iter().all(|(tag, state)| moment[*tag] == *state)))
            }
        };
        holds.then_some(()).ok_or_else(|| format!("{invariant}: {answer:?} does not follow from {moments:?}"))
    })
}
