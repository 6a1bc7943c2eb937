//! Backups, restores and salvages that crash at every step.

use strandline_sim::operator::{OperatorScenario, explore_operator};
use strandline_sim::{Options, Trace};

use crate::IS_FULL;

#[test]
fn the_operator_loses_nothing_and_equal_seeds_give_equal_traces() {
    let run = |seed| {
        let mut trace = Trace::silent();
        let statistics =
            explore_operator(&OperatorScenario::from_seed(seed, true), Options::smoke(), &mut trace);
        assert!(statistics.unwrap().crashes > 100);
        trace.hash()
    };
    let hashes: Vec<_> = (0..if IS_FULL { 3 } else { 2 }).map(run).collect();
    assert_eq!(hashes[1], run(1));
    assert_ne!(hashes[0], hashes[1]);
}
