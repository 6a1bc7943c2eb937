# shellcheck shell=bash disable=SC2034
# The simulations of .ci/run and .ci/release.

# These tests of the simulator take minutes unless all crates are optimised.
long_tests=(short_sequences_of_operations_survive_crashes subscribers_get_every_event_or_a_gap_despite_faults)

# simulate PROGRAM few|many: runs each mode with a range of seeds, and most modes also with the seed of the commit.
simulate() {
  local simulator=$1 amount=$2 commit
  # The seed of a commit is the first 16 hex digits of its hash. Without a repository, the seed is fixed.
  commit=$(git rev-parse HEAD 2>/dev/null || echo 0123456789abcdef)

  sim_range 8 16 --smoke
  sim --commit "$commit" --smoke
  sim_range 2 16 --bus --smoke
  sim --bus --commit "$commit" --smoke
  sim_range 3 24 --session --smoke
  sim --session --commit "$commit" --smoke
  sim_range 20 60 --decisions --smoke
  sim --decisions --commit "$commit"
  sim --followers --seeds 0..100 --smoke
  sim --followers --commit "$commit" --smoke
  sim_range 6 24 --operator --smoke
  # This seed accepts lost events after an interrupted split.
  sim --operator --seeds 1126..1127 --smoke
  sim_range 4 10 --erasure --smoke
  sim --erasure --seeds 0..1
  # With this seed, another program on Windows has an abandoned file open.
  sim --erasure --seeds 63..64 --smoke
  sim_range 100 200 --cluster
  sim --cluster --commit "$commit"
  # With this seed, a report of an earlier process arrives while its node restores a deleted log.
  sim --cluster --seeds 1100..1101
  # With this seed, all nodes meet the backup of an earlier log, which has an event that none of them has stored.
  sim --cluster --seeds 1749275926495751146..1749275926495751147
  sim_range 3 60 --network
  sim --network --commit "$commit"
  sim_range 4 24 --store --smoke
  sim --store --commit "$commit" --smoke
  # With this seed, the only node that knows a position is full, and may have stored the events of the call.
  sim --store --seeds 271..272
}

sim() { step "$simulator" "$@"; }

# sim_range FEW MANY FLAG...: FEW and MANY are the numbers of seeds for the two amounts.
sim_range() {
  local -A seeds=([few]=$1 [many]=$2)
  sim "${@:3}" --seeds "0..${seeds[$amount]}"
}
