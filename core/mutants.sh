#!/usr/bin/env bash
# Changes the core one operator, condition or function at a time, and checks that one of its own tests notices.
#
#   core/mutants.sh [FILE...]     some of the files that core/mutants.toml names (default: all)
#
# Exits with 1 if core/mutants.survivors lacks a survivor, or, without FILE, lists one too many.
# Installs cargo-gamma, which builds all mutants into one program; a build for each would take a day. Its report is
# in target/mutants/report, and a second run there is much faster.
set -euo pipefail
cd "$(dirname "$0")/.."
. .ci/lib.sh

from_debian jq pgrep:procps
cargo install -q cargo-gamma@0.4.0 --locked --debug --root "$tools/gamma" --config profile.dev.debug=false
only=()
for file in "$@"; do only+=(--re "^$file:"); done

out=$target/mutants
rm -rf "$out/copy" "$out/report"
mkdir -p "$out/copy"
git ls-files -z Cargo.toml Cargo.lock core | tar -c --null -T - | tar -x -C "$out/copy"
cd "$out/copy"
# Otherwise, the tool would take the copy for ignored files of the outer repository.
git init -q "$out"
sed -i 's|^members = .*|members = ["core", "core/tests"]|; /^default-members/d; /^\[profile/,$d' Cargo.toml
printf '[profile.dev]\ndebug = false\nopt-level = 1\nincremental = false\n' >>Cargo.toml
edits=(
    # A `const fn` cannot choose a mutant at run time. Only those stay that constants need.
    -e '/const fn new\((event_type|stored: Stored|seq: Seq)|const fn stall_ms|^const fn join\(/!s/\bconst fn /fn /'
    # The tool hangs if a module exports a function of its own name.
    -e 's/use (judge|correct|look_up)::\{.*\b\1\};/use \1::*;/'
    # Correct code cannot show that an assertion is missing.
    -e 's|^.*\bfn assert_|// #[gamma::skip]\n&|'
)
find core/src -name '*.rs' ! -name seq.rs ! -name time.rs ! -path core/src/base/failure.rs -exec sed -i -E "${edits[@]}" {} +

# A test program needs about six seconds of processor time. The tool gives one that hangs 15 seconds, and then
# repeats it for over a minute. `ulimit` cannot set this limit, because it would also apply to the compiler.
while kill -0 $$ && sleep 2; do
    pgrep -f "^$out/cache/target/" | xargs -I {} prlimit --cpu=12 --pid {} || true
done &>/dev/null &

ulimit -c 0 -d 4000000
RUST_BACKTRACE=0 PROPTEST_CASES=32 PROPTEST_MAX_SHRINK_ITERS=0 "$tools/gamma/bin/cargo-gamma" gamma run \
    --config core/mutants.toml --cache-dir "$out/cache" --artifact-dir "$out/report" --jobs "$(nproc)" "${only[@]}"

# The report has a hang as a survivor with a reason.
jq -r '.files | to_entries[] | .key as $file | .value.mutants[]
    | (if .statusReason // "" | test("^(timed out|out of memory)") then "Killed" else .status end) as $status
    | "\($status) \(.id) \($file):\(.location.start.line) \(.description)"' "$out/report/gamma-report.json" |
    awk -v is_whole=$(($# == 0)) '
    NR == FNR { if (/^[0-9a-f]/) explained[$1] = $0; next }
    $1 ~ /^(CompileError|Ignored)$/ { next }
    { all++ }
    $1 == "Killed" { killed++; next }
    $1 ~ /^(Survived|NoCoverage)$/ && $2 in explained { delete explained[$2]; reasons++; next }
    { print "needs a test, or a reason in core/mutants.survivors: " $0; fails = 1 }
    END {
        if (is_whole) for (id in explained) { print "no survivor, so remove its reason: " explained[id]; fails = 1 }
        printf "%d mutants: %d make a test fail or hang, and %d have a reason\n", all, killed, reasons
        exit fails || !all
    }' core/mutants.survivors -
