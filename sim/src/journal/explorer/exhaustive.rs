//! Runs every short sequence of operations, and crashes each one at every step of its last operation.
//!
//! The earlier operations need no crashes, because a shorter sequence has already crashed them. All sequences
//! of a run share the set of visited states, so that each state is checked only once.

use std::iter;

use strandline_core::base::SyncPolicy;
use strandline_core::storage::FramingKind;
use strandline_core::{EventFraming, RecordFraming};

use super::crash::Crashes;
use super::machine::shared_buffer;
use super::{Options, Statistics, run_script};
use crate::disk::Detail;
use crate::journal::workload::{Operation, Script, Settings, SimFraming};
use crate::trace::Trace;
use crate::violation::Violation;

/// The maximum segment size, in bytes. Larger segments add steps, but no new edge cases.
const SEGMENT_BYTES_MAX: u64 = 256;

/// A pause in milliseconds. It is longer than any sync interval, and long enough for an idle journal to write
/// a mark, which states the durable records.
const TICK_MS: u32 = 120;

/// The number of operations to choose from.
const CHOICES: usize = 7;

/// Returns settings with small segments for each combination of framing, version and kind of sync policy.
#[must_use]
pub fn small_scopes() -> Vec<Settings> {
    let kind = |settings: &Settings| match settings.sync {
        SyncPolicy::Always => 0,
        SyncPolicy::Interval { .. } => 1,
        _ => 2,
    };
    let mut scopes: Vec<Settings> = Vec::new();
    // There are two framings, three versions and three policies. A few dozen seeds cover each combination.
    let mut seeds = (0..).map(|seed| Settings::from_seed(seed, true));
    while scopes.len() < 2 * 3 * 3 {
        let Some(settings) = seeds.next() else { break };
        let is_known = scopes.iter().any(|known| {
            (known.framing, known.version, kind(known))
                == (settings.framing, settings.version, kind(&settings))
        });
        if settings.segment_bytes <= SEGMENT_BYTES_MAX && !is_known {
            scopes.push(settings);
        }
    }
    scopes
}

/// Runs every sequence of up to `length` operations, and crashes each one at every byte and call. The
/// operations are append, commit, start a new segment, trim, let time pass, reopen after a close, and reopen
/// after a kill. Calls `progress` with the number of completed sequences and their total.
///
/// # Errors
/// Returns the first violation.
pub fn exhaust(
    settings: &Settings,
    length: usize,
    progress: &mut dyn FnMut(u64, u64),
) -> Result<Statistics, Box<Violation>> {
    match settings.framing {
        FramingKind::Record => exhaust_as::<RecordFraming>(settings, length, progress),
        FramingKind::Event => exhaust_as::<EventFraming>(settings, length, progress),
    }
}

fn exhaust_as<F: SimFraming>(
    settings: &Settings,
    length: usize,
    progress: &mut dyn FnMut(u64, u64),
) -> Result<Statistics, Box<Violation>> {
    let options = Options {
        detail: Detail::EveryStep,
        random_subsets: 1,
        deeper_every: 0,
        depth_max: 1,
        faults_every: 0,
        canary: false,
    };
    let mut crashes = Crashes::<F>::new(settings, options, shared_buffer());
    let all = sequences(length).count() as u64;
    for (sequence, done) in sequences(length).zip(0..) {
        progress(done, all);
        let (script, last) = script(settings, &sequence);
        run_script(&mut crashes, &script, last, &mut Trace::silent())?;
    }
    progress(all, all);
    Ok(crashes.statistics)
}

/// Returns every sequence of choices, shorter ones first.
fn sequences(length: usize) -> impl Iterator<Item = Vec<usize>> {
    (0..=length).flat_map(|length| {
        let first = Some(vec![0; length]);
        iter::successors(first, |sequence| {
            let mut next = sequence.clone();
            let turned = next.iter().rposition(|choice| choice + 1 < CHOICES)?;
            next[turned] += 1;
            next[turned + 1..].fill(0);
            Some(next)
        })
    })
}

/// Returns the script of a sequence, and the index at which its last choice begins.
fn script(settings: &Settings, sequence: &[usize]) -> (Script, usize) {
    let whole_segment = u32::try_from(settings.segment_bytes).unwrap_or(u32::MAX);
    let operations = |choice: &usize| match choice {
        0 => vec![Operation::Append(vec![9])],
        1 => vec![Operation::Drain],
        // A record that fills a segment does not fit after another record, so the journal rotates.
        2 => vec![Operation::Append(vec![whole_segment]), Operation::Drain],
        3 => vec![Operation::Trim(1)],
        4 => vec![Operation::Tick(TICK_MS), Operation::Drain],
        5 => vec![Operation::Reopen],
        _ => vec![Operation::Kill],
    };
    let before = sequence.split_last().map_or(0, |(_, before)| before.iter().flat_map(operations).count());
    (Script { operations: sequence.iter().flat_map(operations).collect() }, before)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_sequence_is_distinct() {
        let all: Vec<Vec<usize>> = sequences(3).collect();
        assert_eq!(all.len(), 1 + CHOICES + CHOICES.pow(2) + CHOICES.pow(3));
        let once: std::collections::BTreeSet<&Vec<usize>> = all.iter().collect();
        assert_eq!(once.len(), all.len());
    }

    #[test]
    fn the_scopes_cover_every_framing_version_and_policy() {
        let scopes = small_scopes();
        assert_eq!(scopes.len(), 18);
        assert!(
            scopes.iter().all(|scope| *scope == Settings::from_seed(scope.seed, true)),
            "a seed reproduces each scope"
        );
    }

    #[test]
    fn a_script_reports_where_its_last_choice_begins() {
        let settings = Settings::from_seed(0, true);
        let (of_two, last) = script(&settings, &[2, 0]);
        assert_eq!((of_two.operations.len(), last), (3, 2));
        assert_eq!(script(&settings, &[]), (Script::default(), 0));
    }
}
