//! Runs several instances of several named followers, and their operator, on a real journal with virtual time.
//!
//! The faults come first. Then they end, and each name must catch up, rest, and pass to another instance.
//!
//! | invariant | meaning |
//! |---|---|
//! | W1 | a checkpoint passes only handled matches, and only an operator moves it back |
//! | W2 | a checkpoint comes with exactly the events that the handler returns for the matches that it passes |
//! | W3 | only an instance with `checkpoint_every`, or an operator of its name, splits an atomic batch; the checkpoints before a visible event of the same batch have version 2 |
//! | W4 | the handler gets no event of a follower |
//! | W5 | idle followers append nothing |
//! | W6 | without faults, each name catches up, even if its handler is slower than the patience, an event always fails, or its time is stray |
//! | W7 | an instance fails only if its name needs an operator, and then with the right cause |
//! | W8 | a takeover waits for the patience, unless a lock shows that the holder is dead, and the time of a frozen store does not count |
//! | W9 | after a clean close, another instance works at once |
//! | W10 | a trim strands only the names that its plan has reported |
//! | W11 | only an operator continues a retired or renumbered name, and no name starts as a new one twice |
//! | W12 | `wait_caught_up` never succeeds early |
//! | W13 | the list has every name, except in [two cases after a raw trim](log::Log::has_lost_its_list) |
//! | W14 | with `checkpoint_every`, a checkpoint passes at most that many matches, and a failed event is the first pending one |
//! | W15 | each name catches up, even if every few calls of its handler fail; no instance then repeats a successful call |
//! | W16 | an instance that has reached its store outlasts a wrong server for 15 minutes; any other one ends at once |
//! | W17 | a closed instance ends within `CLOSING_MS` of its close or its last call of the handler, unless it is stalled |
//! | W18 | after its next checkpoint, a holder handles no page that it has read before the notice of an erasure, and a parallel one stores no result for the erased event from before it |
//! | W19 | while it holds its name, an instance repeats a successful call only if the store has refused returned events, or the event was erased |
//! | W20 | a run ends with an error if a returned event matches its query, unless that names the type |
//! | W21 | the next process that locks a directory takes over at once from a holder that had locked it |
//! | W22 | selections and conditions match bookkeeping only by its type, and the last visible event ends its batch |
//! | W23 | a parallel instance keeps to its limit and its window, and starts an event only when the returned events of the earlier ones with its key are stored |
//! | W24 | the handler gets no event before its delay has passed, and an event that is not due is neither lag nor a reason for a takeover |
//! | W25 | an event is set aside only after all its attempts |

mod handler;
mod host;
mod log;
mod oracle;
mod programs;
mod readers;
mod script;
mod world;

use std::collections::BTreeMap;
use std::fmt;
use std::rc::Rc;

use crate::journal::explorer::guarded;
use crate::{Broken, BrokenPromise, Trace};
use world::World;

/// How often the runs have reached each situation.
#[derive(Debug, Default)]
pub(crate) struct Reach(BTreeMap<&'static str, u64>);

impl Reach {
    pub(crate) fn add(&mut self, other: &Self) {
        for (situation, count) in &other.0 {
            *self.0.entry(situation).or_default() += count;
        }
    }
}

impl fmt::Display for Reach {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let counts = self.0.iter().map(|(situation, count)| format!("{count} {situation}"));
        f.write_str(&Vec::from_iter(counts).join(", "))
    }
}

/// Runs one seed.
pub(crate) fn run_followers(seed: u64, is_smoke: bool, trace: &mut Trace) -> Result<Reach, BrokenPromise> {
    let world = Rc::new(World::new(seed));
    trace.line(&format!("seed {seed}: {:?}", world.scenario));
    let steps = if is_smoke { 60 } else { 250 };
    let result = guarded(|| {
        world.run(script::play(world.clone(), steps));
        Ok(())
    });
    for line in world.lines.take() {
        trace.line(&line);
    }
    result.map_err(|Broken { detail, .. }| BrokenPromise { promised: 0, crashes: Vec::new(), detail })?;
    let reach = world.reach.take();
    trace.line(&reach.to_string());
    Ok(reach)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SITUATIONS: &str = "crashes, stalls, closes, interrupts, partitions, freezes, full disks, lost answers, \
        late appends, restores, imports, raw trims, planned trims, renewals, reported names, moves, retirements, \
        handler errors, invalid events, oversized events, slow calls, split pages, returned events, takeovers, \
        handovers, stranded runs, renumbered runs, retired runs, successful waits, expired waits, lists, \
        split batches, inherited splits, kept splits, moves into a batch, failures with the option, refused groups, \
        divided groups, renewals in divided groups, periodic failures, wrong servers, outlasted wrong servers, \
        refused starts, lasting wrong servers, silences, abandoned calls, expired closes, erasures, \
        self-matching runs, lost locks, immediate takeovers, readers, overlapping calls, calls after their key, \
        unknown keys, erased calls, delayed calls, stray calls, sightings, events set aside";

    #[test]
    fn followers_keep_their_promises_under_every_fault() {
        let mut total = Reach::default();
        for seed in 0..48 {
            let reach = run_followers(seed, true, &mut Trace::silent());
            total.add(&reach.unwrap_or_else(|broken| panic!("seed {seed}: {broken}")));
        }
        for situation in SITUATIONS.split(", ") {
            assert!(total.0.contains_key(situation), "no run has {situation}: {total}");
        }
    }

    #[test]
    fn a_seed_determines_the_trace() {
        let hash = |seed| {
            let mut trace = Trace::silent();
            run_followers(seed, true, &mut trace).unwrap();
            trace.hash()
        };
        assert_eq!(hash(1), hash(1));
        assert_ne!(hash(1), hash(2));
    }
}
