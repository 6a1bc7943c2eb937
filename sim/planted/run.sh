#!/usr/bin/env bash
# Plants each bug of planted.tsv in a copy of the workspace, and runs the check that must find it.
#
#   sim/planted/run.sh [NAME | SEARCH]...      all bugs, the named ones, or those of a search such as bus or test
#
# Exits with 1 if a bug is not found, or is found by a different check than planted.tsv names. SEEDS (300) limits
# the smoke runs. FULL_SEEDS (40) limits the full runs, which follow if the smoke runs find nothing. The network
# and the cluster have eight times as many full runs. PLANTED_TARGET_DIR (target/planted) keeps the builds.
set -euo pipefail
cd "$(dirname "$0")/../.."

for word in "$@"; do
    grep -qP "^(\w+\t)?\Q$word\E[\t:]" sim/planted/planted.tsv ||
        { echo "sim/planted/planted.tsv has no bug or search '$word'" >&2 && exit 2; }
done
work=$(realpath -m "${PLANTED_TARGET_DIR:-target/planted}")
mkdir -p "$work"
exec {lock}>"$work/lock"
flock "$lock"
rm -rf "$work/copy"
mkdir "$work/copy"
# Without new modification times, cargo could reuse the bug of an earlier run.
git ls-files -z | tar -c --null -T - | tar -x -m -C "$work/copy"
cd "$work/copy"
# Inside another repository, `git apply` would skip the patches.
git init -q
out=$work/out

# Each build differs by a few lines, and runs for seconds. The assertions of the core are off, because they would
# find many a bug before the check that it is planted for.
export CARGO_TARGET_DIR=$work CARGO_INCREMENTAL=1
sed -i '/^\[profile.test.package\]/,/^$/d' Cargo.toml
printf '[profile.planted]\ninherits = "dev"\nopt-level = 1\ndebug-assertions = false\n' >>Cargo.toml
for macro in assert assert_eq; do
    sed -i "/^extern crate alloc;/a macro_rules! $macro { (\$(\$all:tt)*) => { debug_$macro!(\$(\$all)*) } }" core/src/lib.rs
done

# build SEARCH PROGRAM
build() {
    local features=(--no-default-features)
    [[ ! $1 =~ ^(network|store)$ ]] || features=()
    cargo build -q --locked --profile planted -p strandline-sim "${features[@]}" >"$out" 2>&1 &&
        cp "$work/planted/strandline-sim" "$2"
}

# Each of these functions sets `check` and `place` if it finds the bug.
simulate() {
    local mode=("--$1") full=${FULL_SEEDS:-40} run seeds smoke seed
    [ "$1" != sim ] || mode=()
    # These runs are short, because they are not repeated for each crash.
    if [[ $1 =~ ^(network|cluster)$ ]]; then full=$((full * 8)); fi
    build "$1" with-bug || return 0
    for run in "${SEEDS:-300} --smoke" "$full"; do
        read -r seeds smoke <<<"$run"
        timeout --foreground 900 ./with-bug "${mode[@]}" --seeds "$2..$(($2 + seeds))" ${smoke:+"$smoke"} --no-shrink \
            >"$out" 2>&1 && continue
        check=$(sed -n '/^violation of /{s///p;q}' "$out")
        seed=$(grep -oPm1 -e '--seed \K\d+' "$out") || return 0
        place="seed $seed${smoke:+ $smoke}"
        "./sound-$1" "${mode[@]}" --seed "$seed" ${smoke:+"$smoke"} --no-shrink &>/dev/null ||
            check+=', also without the bug'
        return
    done
}

run_test() {
    if ! timeout 1800 cargo test -q --locked -p "${1%%:*}" --tests -- "${1#*:}" >"$out" 2>&1 &&
        grep -q 'test result: FAILED' "$out"; then
        check='test' place=${1#*:}
    fi
}

run_threads() {
    if ! THREADS_TARGET_DIR=$work/threads timeout 1800 bash io/threads.sh "$1" >"$out" 2>&1 &&
        place=$(grep -oPm1 "^thread '\Kthread_tests::[^']*" "$out"); then
        check=threads
    fi
}

# Starts without a corpus, so that the fuzzer has to find the bug itself.
run_fuzzer() {
    rm -f "fuzz/corpus/$1"/*
    # From an empty input, the fuzzer would stay below the length of a script for too long.
    head -c 50 /dev/zero >"fuzz/corpus/$1/zeros"
    if ! CARGO_TARGET_DIR=$work/fuzz fuzz/run.sh 60 "$1" >"$out" 2>&1; then
        check=$(grep -aoPm1 '^violation of \K\w+' "$out") || return 0
        place="after $(awk '$NF == "FAULT" { runs = $2 } END { print runs }' "$out") inputs"
    fi
}

planted=0 found=0
while IFS=$'\t' read -r -u 3 name search checks _; do
    case $name in '#'* | '') continue ;; esac
    IFS=: read -r search detail <<<"$search"
    [[ $# = 0 || " $* " == *" $name "* || " $* " == *" $search "* ]] || continue
    [[ $search =~ ^(test|threads|fuzz)$ || -f sound-$search ]] || build "$search" "sound-$search" ||
        { cat "$out" && exit 2; }
    started=$SECONDS check='' place='' planted=$((planted + 1))
    git apply "sim/planted/$name.patch"
    case $search in
        test) run_test "$detail" ;;
        fuzz) run_fuzzer "$detail" ;;
        threads) run_threads "$detail" ;;
        *) simulate "$search" "${detail:-0}" ;;
    esac
    git apply --reverse "sim/planted/$name.patch"
    if [[ ",$checks," == *",$check,"* ]]; then
        found=$((found + 1))
    else
        tail -n 20 "$out" >&2
        check="NOT FOUND BY $checks, but by ${check:-nothing}"
    fi
    echo "$name: $check; $place; $((SECONDS - started)) s"
done 3<sim/planted/planted.tsv
echo "$found of $planted bugs found"
[ "$found" = "$planted" ]
