//! The commands that start `strandline-sim` and `strandline-exchange`.

use std::fs;
use std::process::Command;

use tempfile::TempDir;

use crate::program::{Ran, feed};

/// The binary in a directory of its own, and an empty directory `path` as its PATH.
struct Installed(TempDir);

impl Installed {
    fn new() -> Self {
        let root = tempfile::tempdir().unwrap();
        fs::create_dir(root.path().join("path")).unwrap();
        if cfg!(windows) {
            fs::copy(env!("CARGO_BIN_EXE_strandline"), root.path().join("strandline.exe")).unwrap();
            return Self(root);
        }
        // If this process wrote the copy, the child of another test could inherit it open and keep it busy.
        let copied = Command::new("cp").arg(env!("CARGO_BIN_EXE_strandline")).arg(root.path()).status();
        assert!(copied.unwrap().success());
        Self(root)
    }

    /// Adds a program that prints its place and its arguments, and exits with 7.
    fn add(&self, place: &str) {
        let script = format!("#!/bin/sh\nprintf '%s|' {place} \"$@\"; exit 7\n");
        let mut write = Command::new("sh");
        write.args(["-c", "cat >\"$0\" && chmod +x \"$0\""]).arg(self.0.path().join(place));
        feed(&mut write, script.as_bytes()).succeeds();
    }

    fn run(&self, arguments: &[&str]) -> Ran {
        let root = self.0.path();
        feed(Command::new(root.join("strandline")).args(arguments).env("PATH", root.join("path")), b"")
    }
}

#[test]
#[cfg_attr(windows, ignore = "its companions are scripts for `sh`")]
fn a_companion_gets_all_arguments_and_decides_the_exit_code() {
    let installed = Installed::new();
    for place in ["path/strandline-sim", "path/strandline-exchange", "strandline-exchange"] {
        installed.add(place);
    }
    for (arguments, expected) in [
        (&["sim", "--seed", "7"][..], "path/strandline-sim|--seed|7|"),
        (&["sim", "--help"], "path/strandline-sim|--help|"),
        (&["exchange", "run", "a b", "--deterministic"], "strandline-exchange|run|a b|--deterministic|"),
        (&["replay-check", "--", "-dir"], "strandline-exchange|replay-check|--|-dir|"),
        (&["decode"], "strandline-exchange|decode|"),
    ] {
        let ran = installed.run(arguments);
        assert_eq!((ran.code, ran.text()), (7, expected), "{ran:?}");
    }
}

#[test]
fn a_companion_is_found_with_the_suffix_of_programs() {
    let installed = Installed::new();
    let file = |name: &str| installed.0.path().join(format!("{name}{}", std::env::consts::EXE_SUFFIX));
    fs::hard_link(file("strandline"), file("path/strandline-sim")).unwrap();
    assert!(installed.run(&["sim", "--version"]).succeeds().text().starts_with("strandline "));
    let ran = installed.run(&["sim", "cat", "no such journal"]);
    assert!(ran.code == 2 && ran.err.starts_with("strandline-sim: no such journal"), "{ran:?}");
}

#[test]
fn without_its_companion_a_command_explains_how_to_install_it() {
    let installed = Installed::new();
    fs::write(installed.0.path().join("strandline-sim"), "not executable").unwrap();
    #[cfg(unix)]
    std::os::unix::fs::symlink("nowhere", installed.0.path().join("strandline-exchange")).unwrap();
    installed
        .run(&["sim"])
        .fails(2, &["needs the program strandline-sim", "cargo install --locked --path sim"]);
    for command in ["exchange", "replay-check", "decode"] {
        installed.run(&[command, "x"]).fails(2, &["strandline-exchange", "--path examples/exchange"]);
    }
}
