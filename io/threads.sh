#!/usr/bin/env bash
# Runs the threads of journals, event buses and sessions in the model checker shuttle. It tries thousands of
# interleavings of each scenario in io/src/thread_tests, on a disk in memory with failures, lack of space and
# panics.
#
#   io/threads.sh [TEST...]     all tests, or those whose names start with TEST, such as failures or session::closing
#
# STRANDLINE_THREADS_SEED (default 24301) selects the interleavings, and STRANDLINE_THREADS_TIMES (default 1)
# multiplies their number. The script builds in target/threads, because its flags would invalidate other
# builds.
set -euo pipefail
cd "$(dirname "$0")/.."

export CARGO_TARGET_DIR=${THREADS_TARGET_DIR:-target/threads}
# These tests run much longer than they compile.
export CARGO_PROFILE_DEV_OPT_LEVEL=1
export RUSTFLAGS="--cfg strandline_shuttle ${RUSTFLAGS:-}"
tests=("$@")
[ $# -gt 0 ] || tests=("")
. tests/kit/skip.sh
cargo test --quiet --locked -p strandline --lib -- "${tests[@]/#/thread_tests::}" --nocapture | some_test_passed
