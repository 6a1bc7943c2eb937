//! The event bus over a simulated network.

use std::thread;

use strandline_sim::Trace;
use strandline_sim::network::{NetworkScenario, NetworkStatistics, run_network};

use crate::IS_FULL;

fn run(seed: u64, smoke: bool) -> (NetworkStatistics, String) {
    let mut trace = Trace::silent();
    let scenario = NetworkScenario::from_seed(seed, smoke);
    let statistics =
        run_network(&scenario, &mut trace).unwrap_or_else(|broken| panic!("seed {seed}: {broken}"));
    (statistics, trace.hash())
}

#[test]
#[cfg_attr(not(feature = "slow"), ignore = "needs the feature `slow`")]
fn subscribers_get_every_event_or_a_gap_despite_faults() {
    let mut total = NetworkStatistics::default();
    for seed in 0..16 {
        [true, false].into_iter().for_each(|smoke| total.add(&run(seed, smoke).0));
    }
    // The run proves little without redeliveries, gaps, restarts and faults.
    let NetworkStatistics { events, deliveries, again, gaps, starts, faults, .. } = total;
    assert!(events > 4_000 && deliveries > 8_000, "{total}");
    assert!(again > 50 && gaps > 10 && starts > 50 && faults > 200, "{total}");
}

#[test]
fn a_seed_gives_the_same_run_after_other_runs() {
    let seeds = &[(3, true), (5, true), (1, false), (2, false)][..if IS_FULL { 4 } else { 2 }];
    let runs = |seeds: Vec<(u64, bool)>| {
        thread::spawn(move || seeds.into_iter().map(|(seed, smoke)| run(seed, smoke)).collect::<Vec<_>>())
    };
    let (there, back) = (runs(seeds.to_vec()), runs(seeds.iter().copied().rev().collect()));
    let (there, mut back) = (there.join().expect("no panic"), back.join().expect("no panic"));
    back.reverse();
    assert_eq!(there, back);
    let hashes: std::collections::BTreeSet<_> = there.iter().map(|(_, hash)| hash).collect();
    assert_eq!(hashes.len(), seeds.len(), "different seeds must give different runs");
}
