//! The store over a simulated network.

use std::process::Command;

/// Runs short scenarios, and returns the line of each seed, followed by the hash of all traces.
fn run(seeds: &str) -> Vec<String> {
    let flags = ["--store", "--smoke", "--seeds", seeds];
    let output = Command::new(env!("CARGO_BIN_EXE_strandline-sim")).args(flags).output().unwrap();
    let stdout = String::from_utf8(output.stdout).unwrap();
    assert!(output.status.success(), "{stdout}");
    stdout.lines().map(str::to_string).collect()
}

/// Returns the sum of one count over all seeds.
fn total(lines: &[String], name: &str) -> u64 {
    let counts = lines.iter().flat_map(|line| line.split([',', ':']));
    counts.filter_map(|count| count.strip_suffix(name)?.trim().parse::<u64>().ok()).sum()
}

#[test]
fn calls_take_effect_once_in_each_place_and_equal_seeds_give_equal_traces() {
    let lines = run("4..8");
    // The run proves little without these.
    for name in [
        "shared appends",
        "refusals",
        "stale positions",
        "long selections",
        "lost or late messages",
        "changes of node",
        "requests without a route",
        "appends at an unfit node",
        "restores",
        "replacements",
    ] {
        assert!(total(&lines, name) > 0, "no {name} in {lines:?}");
    }
    assert_eq!(run("4..8"), lines);
}

#[test]
fn one_lost_answer_after_quick_failures_does_not_use_up_the_timeout() {
    run("13..14");
}

#[test]
fn an_answer_that_breaks_off_does_not_use_up_the_timeout() {
    run("54..55");
}

#[test]
fn a_second_restore_of_one_backup_leaves_the_history_of_the_first() {
    run("101..102");
}
