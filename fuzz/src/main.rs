//! Runs libFuzzer on the target that the variable `FUZZ_TARGET` names. `run.sh` builds and starts it.
//!
//! All targets share one program, so that the build links only once.

#![no_main]

use std::sync::LazyLock;

static TARGET: LazyLock<String> =
    LazyLock::new(|| std::env::var("FUZZ_TARGET").expect("FUZZ_TARGET is not set; use fuzz/run.sh"));

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| strandline_fuzz::run(&TARGET, bytes));
