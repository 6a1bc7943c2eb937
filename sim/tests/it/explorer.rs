//! The explorer accepts the correct journal, finds a deliberate bug, and repeats the same run for the same
//! seed.

use strandline_core::base::{RecoveryPolicy, SyncPolicy};
use strandline_core::storage::FramingKind;
use strandline_sim::{
    Check, Options, Script, Settings, Statistics, SwarmFaults, Trace, Violation, exhaust, explore, shrink,
    small_scopes,
};

use crate::IS_FULL;

/// Returns settings with small segments for one framing, version and sync policy.
fn settings(framing: FramingKind, version: u8, sync: SyncPolicy) -> Settings {
    Settings {
        framing,
        version,
        sync,
        recovery: RecoveryPolicy::Standard,
        segment_bytes: 256,
        reserve_bytes: 128,
        commit_bytes_max: 200,
        tail_bytes_max: 100,
        faults: SwarmFaults::default(),
        ..Settings::from_seed(7, true)
    }
}

fn explore_script(
    settings: &Settings,
    script: &str,
    options: Options,
) -> (Result<Statistics, Box<Violation>>, String) {
    let mut trace = Trace::silent();
    let script = script.parse().expect("a valid script");
    let result = explore(settings, &script, options, &mut trace);
    (result, trace.hash())
}

#[test]
fn random_scripts_survive_crashes() {
    let mut total = Statistics::default();
    let seeds = if IS_FULL { 100 } else { 12 };
    for seed in 0..seeds {
        let settings = Settings::from_seed(seed, true);
        let script = Script::generate(&settings);
        match explore(&settings, &script, Options::smoke(), &mut Trace::silent()) {
            Ok(statistics) => total.add(&statistics),
            Err(violation) => panic!("{violation}"),
        }
    }
    assert!(total.states > 100 * seeds && total.openings > 3 * total.states / 2, "{total}");
}

#[test]
fn a_journal_with_several_segments_survives_a_crash_at_every_byte() {
    let script = "append:9,70 drain append:120 drain tick:60 trim:2 append:3,80 sync drain reopen append:1";
    for framing in [FramingKind::Record, FramingKind::Event] {
        for version in [1, 2] {
            for sync in [SyncPolicy::Always, SyncPolicy::Interval { ms: 20 }, SyncPolicy::Never] {
                if !IS_FULL && (framing, version, sync) != (FramingKind::Record, 2, SyncPolicy::Always) {
                    continue;
                }
                let settings = settings(framing, version, sync);
                let options = Options { random_subsets: 1, deeper_every: 64, ..Options::default() };
                let (result, _) = explore_script(&settings, script, options);
                let statistics = result.unwrap_or_else(|violation| panic!("{violation}"));
                assert!(statistics.states > 500, "{framing:?} {version} {sync:?}: {statistics}");
            }
        }
    }
}

#[test]
fn the_first_tagged_event_survives_a_crash_at_every_byte() {
    let scripts = [
        "append:9,5 drain append:3,20 drain append:9 drain reopen append:1,1",
        "append:9,5 drain space:40 append:3,20 drain space-back append:9,2 drain append:4 drain",
        // Conditions meet tagged events that are not written yet.
        "append:1,1 append:1,1 append:1 append:1,1,1 step append:1,1 append:1 append:1",
    ];
    let has_late_tags = |settings: &Settings| settings.to_string().contains("from submission 2 on");
    for version in [2, 3] {
        let base = settings(FramingKind::Event, version, SyncPolicy::Always);
        let seeds =
            (0..).map(|seed| Settings { seed, reserve_bytes: 0, segment_bytes: 1_024, ..base.clone() });
        for settings in seeds.filter(has_late_tags).take(if IS_FULL { 4 } else { 1 }) {
            for script in scripts {
                let options = Options { random_subsets: 1, deeper_every: 64, ..Options::default() };
                let (result, _) = explore_script(&settings, script, options);
                let statistics = result.unwrap_or_else(|violation| panic!("{violation}"));
                assert!(statistics.states > 500, "{settings}: {statistics}");
            }
        }
    }
}

#[test]
#[cfg_attr(not(feature = "slow"), ignore = "needs the feature `slow`")]
fn short_sequences_of_operations_survive_crashes() {
    let scopes = small_scopes();
    let chosen = scopes.iter().filter(|scope| scope.version == 2 && scope.sync == SyncPolicy::Always);
    let mut sequences = 0;
    for scope in chosen {
        let statistics = exhaust(scope, 3, &mut |_, all| sequences = all);
        let statistics = statistics.unwrap_or_else(|violation| panic!("{violation}"));
        assert!(statistics.states > 20_000, "{statistics}");
    }
    assert_eq!(sequences, 400, "1 + 7 + 7 * 7 + 7 * 7 * 7 sequences");
    for scope in &scopes {
        let statistics = exhaust(scope, 2, &mut |_, _| {}).unwrap_or_else(|violation| panic!("{violation}"));
        assert!(statistics.states > 500, "{statistics}");
    }
}

#[test]
#[cfg_attr(not(feature = "slow"), ignore = "needs the feature `slow`")]
fn a_journal_survives_crashes_while_large_commits_pause_its_preallocation() {
    // The large sectors keep the number of states small.
    let settings = Settings {
        sector_bytes: 1 << 18,
        segment_bytes: 1 << 21,
        commit_bytes_max: 1 << 21,
        ..settings(FramingKind::Record, 2, SyncPolicy::Always)
    };
    let script = "append:9 drain append:600000,600000 drain append:9 drain append:9 drain append:9 drain";
    let (result, _) = explore_script(&settings, script, Options { deeper_every: 0, ..Options::smoke() });
    let statistics = result.unwrap_or_else(|violation| panic!("{violation}"));
    assert!(statistics.states > 50, "{statistics}");
}

#[test]
fn a_journal_survives_disk_faults() {
    let scripts = [
        "append:9,70 drain space:30 append:100 drain space-back append:5 drain read",
        "append:9 drain fail-sync:prefix:1 append:70 drain append:5 drain power-loss:none append:3 drain",
        "append:9 drain fail-write append:30 drain append:5 drain",
        "append:100 drain append:100 drain append:100 drain fail-remove trim:2 append:5 drain tick:2000 drain",
        "short:5 append:100 drain append:7 drain fail-directory-sync:none append:200 drain append:200 drain",
    ];
    for script in scripts {
        let settings = settings(FramingKind::Record, 2, SyncPolicy::Always);
        let (result, _) = explore_script(&settings, script, Options::smoke());
        assert!(result.is_ok(), "{}", result.unwrap_err());
    }
}

#[test]
fn corruption_and_lost_writes_are_detected() {
    let scripts = [
        "append:9,70 drain rot:1 append:100 drain append:30 drain rot:2 tick:60 drain rot:3 forge:nothing forge:salt",
        "append:9 drain forge:ahead forge:offset append:3,3 drain reopen forge:offset forge:nothing rot:4",
        "append:9 drain lose-write append:30 drain append:5 drain power-loss:all append:3 drain",
        "append:9,40 drain misdirect-write:1 append:100 drain append:5 drain power-loss:all append:3 drain",
        "fail-read append:9 drain read fail-read kill fail-sync:none power-loss:none append:30 drain fail-write kill",
    ];
    for framing in [FramingKind::Event, FramingKind::Record].into_iter().take(if IS_FULL { 2 } else { 1 }) {
        for script in scripts {
            let settings = settings(framing, 2, SyncPolicy::Always);
            let (result, _) = explore_script(&settings, script, Options::smoke());
            assert!(result.is_ok(), "{}", result.unwrap_err());
        }
    }
}

#[test]
fn a_disk_that_never_syncs_causes_a_violation() {
    for seed in [0, 2, 5] {
        let settings = Settings::from_seed(seed, true);
        let script = Script::generate(&settings);
        let options = Options { canary: true, ..Options::smoke() };
        let violation = explore(&settings, &script, options, &mut Trace::silent()).unwrap_err();
        let caught =
            [Check::AcknowledgedIsRecovered, Check::NeverRefusedAfterPlainCrash, Check::NumbersNeverRestart];
        assert!(caught.contains(&violation.broken.check), "{violation}");
    }
}

#[test]
fn a_failing_script_shrinks_and_replays_from_its_text() {
    let settings = settings(FramingKind::Record, 2, SyncPolicy::Always);
    let options = Options { canary: true, ..Options::smoke() };
    let long = "tick:5 append:30,40 drain read clock:7 append:1 sync drain";
    let violation = explore_script(&settings, long, options).0.unwrap_err();
    let shortest = shrink(*violation.clone(), options);
    assert_eq!(shortest.broken.check, violation.broken.check);
    assert!(shortest.script.operations.len() < violation.script.operations.len(), "{shortest}");
    let (replayed, _) = explore_script(&settings, &shortest.script.to_string(), options);
    assert_eq!(*replayed.unwrap_err(), shortest);
    assert!(shortest.replay().contains(&format!("--seed 7 --script \"{}\"", shortest.script)));
}

#[test]
fn the_same_seed_gives_the_same_trace() {
    for seed in [3, 11, 2_026] {
        let settings = Settings::from_seed(seed, true);
        let script = Script::generate(&settings).to_string();
        let (first, second) = (
            explore_script(&settings, &script, Options::smoke()),
            explore_script(&settings, &script, Options::smoke()),
        );
        assert_eq!(first, second);
    }
    let other = explore_script(&Settings::from_seed(3, true), "append:1", Options::smoke()).1;
    assert_ne!(other, explore_script(&Settings::from_seed(3, true), "append:2", Options::smoke()).1);
}

/// A recorded seed must give the same run in every build profile and on every machine, so these hashes are
/// constant. If one of them changes, every recorded seed stands for a different run.
#[test]
fn a_seed_gives_the_same_settings_and_script_on_every_machine() {
    let meaning = |seed| {
        let settings = Settings::from_seed(seed, false);
        let mut trace = Trace::silent();
        trace.line(&settings.to_string());
        trace.line(&Script::generate(&settings).to_string());
        trace.hash()
    };
    assert_eq!(meaning(1), "e5ba13ffe0b98a78c4cde31a895c8e2bcc0b8f6f6eb3229a5e804289ac1fc872");
    assert_eq!(meaning(u64::MAX), "3aa47494e155e0542c330de3b3ffc3c1d804b94c907f7f60d3f3aea8d33ed43b");
}

#[test]
#[ignore = "builds the command in two profiles"]
fn debug_and_release_give_the_same_trace() {
    let last_line = |profile: &[&str]| {
        let mut command = std::process::Command::new(env!("CARGO"));
        command.args(["run", "--quiet", "-p", "strandline-sim", "--no-default-features"]).args(profile);
        let output = command.args(["--", "--seeds", "0..40", "--smoke"]).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap().lines().last().unwrap().to_owned()
    };
    let debug = last_line(&[]);
    assert!(debug.starts_with("trace "), "{debug}");
    assert_eq!(debug, last_line(&["--release"]));
}
