#!/usr/bin/env bash
# Runs the fuzz targets: fuzz/run.sh [SECONDS] [TARGET...]. By default, runs each target for 60 seconds.
# Needs stable Rust and a C++ compiler.
# Prints an input that reveals a fault, saves it in fuzz/artifacts/<target>/, and then exits with 1.
# With FOUND=FOLDER, also saves the inputs that reach new code, in FOLDER/<target>/.
set -euo pipefail
[[ -z "${FOUND:-}" ]] || FOUND=$(realpath -m "$FOUND")
build=$(realpath -m "${CARGO_TARGET_DIR:-$(dirname "$0")/target}")
cd "$(dirname "$0")"

refuse() {
    echo "fuzz/run.sh: $*" >&2
    exit 2
}

seconds=60
if [[ "${1:-}" =~ ^[0-9]+$ ]]; then
    seconds=$((10#$1))
    shift
fi
((seconds > 0)) || refuse "SECONDS must be at least 1"
# A test checks that the corpus has one folder for each target.
mapfile -t all < <(basename -a corpus/*/)
targets=("${@:-${all[@]}}")
for target in "${targets[@]}"; do
    [[ " ${all[*]} " == *" $target "* ]] || refuse "$target is not a target; choose from: ${all[*]}"
done

# With --target, build scripts and macros do not get these flags. They could not be linked without libFuzzer.
host=$(rustc -vV | sed -n 's/^host: //p')
coverage=(-Cpasses=sancov-module -Cllvm-args=-sanitizer-coverage-{level=3,inline-8bit-counters,pc-table,trace-compares})
profile=dev
((seconds <= 60)) || profile=long
RUSTFLAGS="${coverage[*]}" cargo build --bin strandline-fuzz --profile "$profile" --locked --target "$host" \
    --target-dir "$build" || exit 1

scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
# The fuzzer adds new inputs to its first folder. This is a temporary one, so that the corpus does not change.
found=${FOUND:-$scratch}
log=$scratch/log

# Fuzzes $target. libFuzzer counts the loading of the corpus in its own time limit, so the time is kept here.
fuzz() {
    local words=()
    [[ ! -f "dictionaries/$target" ]] || words=("-dict=dictionaries/$target")
    rm -f "$scratch/stop"
    FUZZ_TARGET=$target "$build/$host/${profile/dev/debug}/strandline-fuzz" "$found/$target" "corpus/$target" "${words[@]}" \
        -max_len=4096 -timeout=60 -report_slow_units=60 -rss_limit_mb=1024 \
        -artifact_prefix="artifacts/$target/" -stop_file="$scratch/stop" 2>&1 | tee "$log" | {
        # The fuzzer prints INITED after the corpus. If it ends early, so does its output.
        grep -aq INITED && timeout --foreground "$seconds" cat
        echo stop >"$scratch/stop"
        cat
    } >/dev/null
}

# Prints the end of the log, and commands that repeat the finding on another machine.
report() {
    local input
    printf '\n== %s: %s\n' "$target" "$result"
    sed '/^#[0-9]/d; /NEW_FUNC/d' "$log" | tail -n 100
    input=$(sed -n 's/.*Test unit written to //p' "$log" | tail -n 1)
    [[ -f "$input" ]] || return 0
    printf '\nThe input is in fuzz/%s. To repeat the finding:\n' "$input"
    printf "  echo '%s' | base64 -d >fuzz/corpus/%s/finding\n" "$(base64 <"$input" | tr -d '\n')" "$target"
    printf '  fuzz/run.sh 1 %s\n\n' "$target"
}

row() { printf '%-18s %10s %8s %7s  %s\n' "$@"; }

status=0
row target runs runs/s edges result
for target in "${targets[@]}"; do
    mkdir -p "$found/$target" "artifacts/$target"
    result=ok
    fuzz || result=FAULT
    # A line of statistics looks like "#1234 DONE cov: 1 ft: 2 corp: ...". Runs of the corpus do not count.
    read -r runs edges < <(awk '/^#[0-9]+.* cov: / {
        if ($2 == "INITED") loaded = substr($1, 2)
        if (loaded) runs = substr($1, 2) - loaded
        edges = $4
    } END { printf "%.0f %d\n", runs, edges }' "$log")
    if [[ $result == ok ]] && ((runs == 0 || edges == 0)); then
        result="NOT FUZZED"
    fi
    if [[ $result != ok ]]; then
        status=1
        report >&2
    fi
    row "$target" "$runs" $((runs / seconds)) "$edges" "$result"
done
exit $status
