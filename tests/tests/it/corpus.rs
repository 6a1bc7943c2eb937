//! Runs the fuzz targets on their saved inputs, without a fuzzer, so that fixed bugs stay fixed.

use std::fs;
use std::path::{Path, PathBuf};

use strandline_tests::fuzzing::{TARGETS, run};

/// Returns the sorted paths in a folder of the corpus.
fn paths(folder: &str) -> Vec<PathBuf> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../fuzz/corpus").join(folder);
    let mut paths: Vec<_> = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()).collect();
    paths.sort();
    paths
}

fn replay(target: &str) {
    let paths = paths(target);
    assert!(!paths.is_empty(), "{target} has no corpus");
    for path in &paths {
        let bytes = fs::read(path).unwrap();
        assert!(
            std::panic::catch_unwind(|| run(target, &bytes)).is_ok(),
            "{}: Strandline broke a promise for this input; fuzz/README.md explains how to repeat it",
            path.display()
        );
    }
}

/// Defines one test for each target, so that they run in parallel.
macro_rules! targets {
    ($($(#[$attribute:meta])? $target:ident)*) => {
        const TESTED: &[&str] = &[$(stringify!($target)),*];
        $(
            #[test]
            $(#[$attribute])?
            fn $target() {
                replay(stringify!($target));
            }
        )*
    };
}

targets! {
    access answer_frames checkpoints content exchange_messages forms frames http import journal_bytes
    journal_pieces lines
    #[cfg_attr(not(feature = "slow"), ignore = "needs the feature `slow`")]
    operations
    records salvage side_files store words
}

#[test]
fn each_target_has_a_program_for_cargo_fuzz() {
    let fuzz = Path::new(env!("CARGO_MANIFEST_DIR")).join("../fuzz");
    let manifest = fs::read_to_string(fuzz.join("Cargo.toml")).unwrap();
    for name in TARGETS.map(|target| target.name) {
        let path = format!("fuzz_targets/{name}.rs");
        assert!(
            manifest.contains(&format!(r#"name = "{name}", path = "{path}""#)),
            "{name} is not in fuzz/Cargo.toml"
        );
        assert!(
            fs::read_to_string(fuzz.join(&path)).unwrap().contains(&format!(r#"run("{name}", "#)),
            "{path}"
        );
    }
}

#[test]
fn each_target_has_one_folder_and_one_test() {
    let names = TARGETS.map(|target| target.name);
    assert_eq!(TESTED, names);
    let folders = paths("");
    assert_eq!(folders.iter().map(|folder| folder.file_name().unwrap()).collect::<Vec<_>>(), names);
}
