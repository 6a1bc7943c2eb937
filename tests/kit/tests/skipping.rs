//! A missing tool is a failure in CI, and is reported elsewhere.

use std::env;
use std::process::Command;

use strandline_testkit::{assert_one_test_passes, need};

fn this_binary(test: &str) -> Command {
    let mut command = Command::new(env::current_exe().expect("the test binary has a path"));
    command.args(["--exact", test]);
    command
}

#[test]
fn a_missing_tool_fails_in_ci_and_is_reported_elsewhere() {
    const NAME: &str = "a_missing_tool_fails_in_ci_and_is_reported_elsewhere";
    const CHILD: &str = "STRANDLINE_SKIP_TEST";
    if env::var_os(CHILD).is_some() {
        panic!("found {}", need!(Browser).display());
    }
    let empty = tempfile::tempdir().unwrap();
    let mut script = Command::new("/bin/sh");
    script.args(["-c", ". ./skip.sh; skip \"$0\" 'chromium is missing'", NAME]);
    for mut command in [this_binary(NAME), script] {
        for (ci, passes) in [("", true), ("false", true), ("true", false), ("1", false)] {
            let output = command.env(CHILD, "1").env("CI", ci).env("PATH", empty.path()).output().unwrap();
            let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
            assert_eq!(output.status.success(), passes, "{text}");
            assert_eq!(text.contains(&format!("SKIPPED {NAME}: chromium is missing")), passes, "{text}");
            assert_eq!(text.contains("no test may be skipped"), !passes, "{text}");
        }
    }
}

#[test]
#[should_panic(expected = "0 passed")]
fn a_child_that_runs_no_test_does_not_pass() {
    assert_one_test_passes(&mut this_binary("no_such_test"));
}
