# shellcheck shell=bash disable=SC2034,SC2154
# The parts of .ci/deep, and their sizes.

. .ci/released.sh

parts=()
declare -A commands summaries

# part GROUP/NAME SUMMARY COMMAND: the function SUMMARY makes one line from the output of the command.
part() { parts+=("$1") summaries[$1]=$2 commands[$1]=$3; }

last_line() { tail -n 1; }
table_row() { sed -nE 's/^\| .* \| (.*); [0-9.]+ s \|$/\1/p'; }
passed_test() { grep -q '^test result: ok. [1-9]' && echo passed; }
fuzzed() { awk '$NF == "ok" { print $2 " inputs, " $4 " edges; no finding" }'; }
counted() {
  awk '/^ +[0-9]+ (faults:|upgrades)/ { faults += $1 } /^ +[0-9]+ journal of/ { events = $1 }
    END { if (faults && events) print faults " faults or upgrades, " events " events; none lost, doubled or skipped" }'
}
interleavings() {
  awk '/ prioritised interleavings/ { sampled += 2 * $(NF - 4); scenarios++ }
    /: all [0-9]+ interleavings/ { all += $(NF - 1); small++ }
    END { if (scenarios && small) print sampled " interleavings of " scenarios " scenarios, and all " all " of " small " small ones; no violation" }'
}

sim() { cargo run --profile sim --locked -q -p strandline-sim -- "$@"; }

part sim/journal table_row 'sim --seeds 0..1000 --smoke'
part sim/journal_bytes table_row 'sim --seeds 1000..1024'
part sim/exhaustive table_row 'sim --exhaustive 4'
part sim/bus table_row 'sim --bus --seeds 0..100 --smoke'
part sim/bus_bytes table_row 'sim --bus --seeds 1000..1050'
part sim/session table_row 'sim --session --seeds 0..300 --smoke'
part sim/session_bytes table_row 'sim --session --seeds 1000..1010'
part sim/decisions table_row 'sim --decisions --seeds 0..1000 --smoke'
part sim/decisions_bytes table_row 'sim --decisions --seeds 1000..1030'
part sim/followers table_row 'sim --followers --seeds 2000..2300'
part sim/operator table_row 'sim --operator --seeds 1000..1200 --smoke'
part sim/erasure table_row 'sim --erasure --seeds 0..300 --smoke'
part sim/erasure_bytes table_row 'sim --erasure --seeds 300..310'
part sim/network table_row 'sim --network --seeds 0..600'
part sim/store table_row 'sim --store --seeds 0..300'
part sim/traces passed_test 'cargo test -p strandline-sim --test it -- --ignored debug_and_release'
part sim/model passed_test 'PROPTEST_CASES=20000 cargo test -p strandline-core-tests bus::model'

upgrade_from() { python3 cluster/tests/chaos upgrade --old "$tools/$1/bin"; }

part cluster/simulated table_row 'sim --cluster --seeds 0..2000'
part cluster/bus counted 'python3 cluster/tests/chaos chaos --seconds 300 --seed 2'
part cluster/upgrade counted "upgrade_from $released"
part cluster/session table_row 'SECONDS_LONG=300 tests/deep/run.sh cluster'

part threads/all interleavings 'STRANDLINE_THREADS_TIMES=2 io/threads.sh'

for name in kills sessions accounts server backups hostile salvages bits large full years replay; do
  part "disk/$name" table_row "tests/deep/run.sh $name"
done
part disk/soak table_row 'SECONDS_LONG=600 tests/deep/run.sh soak'

files() { python3 -B tests/file_systems "$@"; }

# Early write-back exposes unsynced files, but can hide a missing sync. So each kind of fault runs with and without it.
part files/cuts_old last_line 'files cuts --kernel old --early-write-back'
part files/cuts_recent last_line 'files cuts --kernel recent --seed 1'
part files/failures_old last_line 'files failures --kernel old --early-write-back'
part files/failures_recent last_line 'files failures --kernel recent --seed 1'
part files/full last_line 'files full'
part files/controls last_line 'files controls'

for name in $(basename -a fuzz/corpus/*/); do
  part "fuzz/$name" fuzzed "fuzz/run.sh $([ "$name" = operations ] && echo 300 || echo 120) $name"
done

part mutants/core last_line core/mutants.sh

while read -r name; do
  part "planted/$name" last_line "sim/planted/run.sh $name"
done < <(grep -oP '^\w+\t\K\w+' sim/planted/planted.tsv | sort -u)

# build_nodes COMMIT: builds the programs of a cluster in target/nodes/COMMIT.
build_nodes() {
  mkdir -p "$work/$1" "target/nodes/$1"
  # The commits share a build directory. New times keep cargo from taking one for the other.
  git archive "$1" | tar -x -m -C "$work/$1"
  cargo build -q --locked --manifest-path "$work/$1/Cargo.toml" --target-dir target/nodes/build \
    --package=strandline-{cli,examples} --features=strandline-{cli,examples}/nats --bin strandline --bin votes
  cp target/nodes/build/debug/{strandline,votes} "target/nodes/$1"
}

# prepare PART: installs and builds what the part needs.
prepare() {
  (flock 9 && from_debian g++ ip:iproute2 jq mkfs.ext4:e2fsprogs) 9>"$logs/packages.lock"
  [[ $1 =~ ^cluster/(bus|upgrade|session) ]] || return 0
  [ -n "${NATS_SERVER:-}" ] || work=$(mktemp -d -p "$work") install_nats
  [ "$1" != cluster/session ] || return 0
  (
    flock 9
    [ -f "target/nodes/$commit/votes" ] || build_nodes "$commit"
    [ "$1" != cluster/upgrade ] || build_released_programs
  ) 9>"$logs/nodes.lock"
  export STRANDLINE=target/nodes/$commit/strandline VOTES=target/nodes/$commit/votes PYTHONDONTWRITEBYTECODE=1
}
