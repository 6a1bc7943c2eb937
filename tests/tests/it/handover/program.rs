//! The handover in the ready-made check program, and its modes for an engine with an empty state.

use std::process::Command;

use serde_json::{Value, json};

use super::*;

/// Runs the check of a version, and returns all that it prints.
#[track_caller]
fn run(version: u8, place: &Place, flags: &[&str], code: i32) -> String {
    let mut program = Command::new(env!("CARGO_BIN_EXE_strandline-shop"));
    let output = program.env("VERSION", version.to_string()).arg(&place.path).args(flags).output().unwrap();
    let printed = text(&[output.stdout, output.stderr].concat());
    assert_eq!(output.status.code(), Some(code), "{printed}");
    printed
}

#[test]
fn the_program_shows_a_plan_and_acts_only_on_a_confirmed_boundary() {
    let place = Place::with(&["sell", "report", "sell"]);
    assert!(run(CORRECTED, &place, &[], 2).contains("--plan-handover"));
    let plan = run(CORRECTED, &place, &["--plan-handover"], 0);
    for part in [
        "differing commands: 1\n",
        "the engine emits `items sorted`; caused by command 2, `report`",
        "  command 3: `sell`; the new engine emits `sale 3`\n",
        "  event 3: `sale 3`\n",
        "computes the state again from the setup, so the state may differ from earlier answers",
        "run again with: --hand-over --boundary 3:3\n",
    ] {
        assert!(plan.contains(part), "{part}: {plan}");
    }
    assert!(run(FAULTY, &place, &["--plan-handover"], 0).ends_with("another `Engine::ID` can get it.\n"));
    run(CORRECTED, &place, &["--hand-over"], 2);
    run(CORRECTED, &place, &["--boundary", "3:3"], 2);
    run(CORRECTED, &place, &["--hand-over", "--boundary", "3"], 2);
    run(CORRECTED, &place, &[], 2);

    run(CORRECTED, &place, &["--hand-over", "--boundary", "3:3"], 0);
    let line = "handover  from `shop/1` to `shop/2` after command 3 and event 3; differing commands: 1\n";
    for (version, code) in [(CORRECTED, 0), (CHANGED, 1), (FAULTY, 2)] {
        assert!(run(version, &place, &[], code).starts_with(line));
    }
    for (version, code, verdict) in [(CORRECTED, 0, "same"), (CHANGED, 1, "differs_before_handover")] {
        let document: Value = serde_json::from_str(&run(version, &place, &["--json"], code)).unwrap();
        let handover = json!({"from": "shop/1", "to": "shop/2", "command": 3, "event": 3, "differing": 1});
        assert_eq!((&document["verdict"], &document["handovers"]), (&json!(verdict), &json!([handover])));
    }
}

#[test]
fn a_plan_lists_all_differences_on_request_and_as_json() {
    let place = Place::with(&["report"; 12]);
    let short = run(CORRECTED, &place, &["--plan-handover"], 0);
    assert!(short.contains("  and 2 more, which --all-differences lists\n"), "{short}");
    let long = run(CORRECTED, &place, &["--plan-handover", "--all-differences"], 0);
    assert_eq!([&short, &long].map(|plan| plan.matches("caused by command").count()), [10, 12]);

    for flags in [&["--json", "--plan-handover"][..], &["--json", "--hand-over", "--boundary", "12:12"]] {
        let mut plan: Value = serde_json::from_str(&run(CORRECTED, &place, flags, 0)).unwrap();
        let differences = plan.as_object_mut().unwrap().remove("differences").unwrap();
        assert_eq!(differences.as_array().unwrap().len(), 12);
        assert_eq!(differences[11]["command"], 12);
        assert_eq!(differences[11]["replayed"], "aXRlbXMgc29ydGVk");
        let expected = json!({
            "handed_over": flags.contains(&"--hand-over"), "boundary": "12:12", "ends": "12:12", "closed": true,
            "doubt": null, "snapshot": null, "snapshot_differs": null, "emitted": 12, "appends": 0,
            "panics_at": null, "differing": 12,
        });
        assert_eq!(plan, expected);
    }
}

#[test]
fn last_events_that_disagree_need_a_second_flag() {
    let place = Place::killed_after(&["sell", "report"]);
    assert!(run(CORRECTED, &place, &["--plan-handover"], 0).ends_with("--boundary 2:2 --accept-doubt\n"));
    assert!(run(CORRECTED, &place, &["--hand-over", "--boundary", "2:2"], 2).contains("--accept-doubt"));
    run(CORRECTED, &place, &["--hand-over", "--boundary", "2:2", "--accept-doubt"], 0);
    run(CORRECTED, &place, &[], 0);
}

#[test]
fn an_audit_after_a_handover_from_a_snapshot_names_what_it_leaves_out() {
    let place = Place::with_snapshot(true);
    place.hand_over::<CORRECTED>(at(62, 62)).unwrap();
    let archive = place.path.to_str().unwrap();
    let audit = run(CORRECTED, &place, &["--archive", archive], 0);
    assert!(audit.contains("because a handover began with a snapshot"), "{audit}");

    fs::remove_file(place.path.join("events-00000000000000000001.seg.old")).unwrap();
    assert!(run(CORRECTED, &place, &["--archive", archive], 2).contains("`.old` files"));
}

#[test]
fn the_states_of_an_engine_with_another_id_can_be_printed() {
    let place = Place::with(&["sell", "settle"]);
    let state = run(WITH_FEE, &place, &["--state", "2"], 0);
    assert!(state.contains("event: 666565\n") && state.contains("warning: engine `shop/1`"), "{state}");
}

#[test]
fn only_a_run_that_never_saves_anything_is_an_error() {
    let sometimes_empty = Place::with(&["reset", "reset", "sell", "reset"]);
    let always_empty = Place::with(&["reset", "reset"]);
    for flags in [&["--restore-every", "1"][..], &["--states", "1", "--until", "1"], &["--state", "1"]] {
        run(FAULTY, &sometimes_empty, flags, 0);
        assert!(run(FAULTY, &always_empty, flags, 2).contains("the engine does not save its state"));
    }
}
