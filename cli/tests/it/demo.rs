use std::io::{BufRead, BufReader, Read};
use std::process::{Command, Stdio};

use serde_json::Value;

use crate::http::serve;
use crate::program::{Place, Ran, Running, feed, program};

/// Runs the demo. Its temporary files are in an otherwise empty directory.
fn demo(place: &Place, flags: &[&str]) -> Ran {
    std::fs::create_dir_all(&place.journal).unwrap();
    let variable = if cfg!(windows) { "TMP" } else { "TMPDIR" };
    feed(program("demo").args(flags).env(variable, &place.journal), b"")
}

#[test]
fn the_demo_passes_all_steps_and_removes_its_files() {
    let place = Place::new();
    let ran = demo(&place, &[]);
    let text = ran.succeeds().text();
    for statement in [
        if cfg!(windows) { "context: killed with TerminateProcess" } else { "context: killed with SIGKILL" },
        "server: stopped in the middle of a write",
        "bytes of an incomplete one",
        "sends it again, and it is published once",
        "none is missing or repeated, and every byte is unchanged",
        "receives a gap instead of the",
        "both journals are sound; every check passed",
    ] {
        assert_eq!(text.matches(statement).count(), 1, "{statement:?} in {text}");
    }
    assert_eq!(std::fs::read_dir(&place.journal).unwrap().count(), 0);
    // Only Linux lists its processes in /proc.
    for process in text.split("(process ").skip(1).filter(|_| cfg!(target_os = "linux")) {
        let id = process.split(')').next().unwrap();
        let command_line = std::fs::read(format!("/proc/{id}/cmdline")).unwrap_or_default();
        let command_line = String::from_utf8_lossy(&command_line);
        assert!(!command_line.contains("demo-"), "process {id} still runs: {command_line}");
    }
}

#[test]
fn a_subscriber_of_the_demo_ends_with_its_input() {
    let place = Place::new();
    let (_server, address) = serve(&place, "127.0.0.1:0", &[]);
    let subscriber = Running::start(program("demo-sub").arg(&address).args(["--after", "0"]));
    feed(program("pub").arg(&address), b"1\n").succeeds();
    assert!(subscriber.line().starts_with("{\"sequence\":1,"));
    assert_eq!(subscriber.wait().2, "");
}

#[test]
fn the_bus_of_the_demo_can_be_kept() {
    let place = Place::new();
    let bus = place.journal.join("kept");
    let ran = demo(&place, &["--keep", bus.to_str().unwrap()]);
    assert_eq!((ran.code, ran.err.contains("the bus is in")), (0, true), "{ran:?}");
    let listed = feed(program("subscriptions").arg(&bus).arg("--json"), b"").succeeds().json().remove(0);
    let lag = |n: usize| listed["subscriptions"][n]["lag_events"].clone();
    assert_eq!(listed["subscriptions"].as_array().unwrap().len(), 2);
    assert!([lag(0), lag(1)].contains(&Value::from(0)), "audit has received everything: {listed}");
    feed(program("demo").args(["--keep", bus.to_str().unwrap()]), b"").fails(2, &["already exists"]);
}

#[test]
fn a_demo_that_fails_prints_one_error() {
    let place = Place::new();
    std::fs::create_dir_all(&place.journal).unwrap();
    // The server cannot create its directory below a file, so it exits at once.
    let file = place.path("file");
    std::fs::write(&file, "").unwrap();
    let ran = demo(&place, &["--keep", file.join("below").to_str().unwrap()]);
    assert_eq!(ran.code, 1, "{ran:?}");
    assert!(ran.err.contains("ended before the bus was open"), "{ran:?}");
    assert_eq!(place.files().into_keys().collect::<Vec<_>>(), ["file"]);
}

#[test]
#[cfg_attr(windows, ignore = "needs `sh`, and a test cannot send Ctrl-C to one process")]
fn a_demo_that_is_interrupted_or_loses_its_reader_removes_its_files() {
    let place = Place::new();
    std::fs::create_dir_all(&place.journal).unwrap();
    let mut shell = Command::new("sh");
    shell.args(["-c", "\"$0\" demo | head -1"]).arg(env!("CARGO_BIN_EXE_strandline"));
    let ran = feed(shell.env("TMPDIR", &place.journal), b"");
    assert_eq!((ran.code, ran.lines().len(), &*ran.err), (0, 1, ""), "{ran:?}");
    assert_eq!(std::fs::read_dir(&place.journal).unwrap().count(), 0);

    let mut demo = program("demo");
    let mut demo =
        demo.env("TMPDIR", &place.journal).stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
    let mut out = BufReader::new(demo.stdout.take().unwrap());
    out.read_line(&mut String::new()).unwrap();
    assert!(strandline_testkit::signal("-TERM", demo.id()));
    out.read_to_string(&mut String::new()).unwrap();
    // The demo may have finished before the signal.
    assert!(matches!(demo.wait().unwrap().code(), Some(0 | 1)));
    assert_eq!(std::fs::read_dir(&place.journal).unwrap().count(), 0);
}

#[test]
fn completions_offer_the_demo_but_not_the_commands_of_its_processes() {
    let completions = feed(program("completions").arg("fish"), b"");
    let text = completions.succeeds().text();
    assert!(
        text.contains("-a \"demo\"") && text.contains("-l keep") && text.contains("-l version"),
        "{text}"
    );
    assert!(!text.contains("demo-s"), "{text}");
}
