#!/usr/bin/env bash
# run.sh NATIVE ARM: runs the programs of the folder ARM under qemu-user, and compares them with those of the folder
# NATIVE. `.ci/release arm` builds both. Emulation on x86-64 does not show the weaker order of memory on Arm.
set -euo pipefail
native_programs=$(realpath "$1")
arm_programs=$(realpath "$2")
repository=$(realpath "$(dirname "$0")/../..")
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"

native() { "$native_programs/$1" "${@:2}"; }
arm() { qemu-aarch64-static -cpu neoverse-n1 -L /usr/aarch64-linux-gnu "$arm_programs/$1" "${@:2}"; }

fail() {
  echo "$*" >&2
  exit 1
}

# agree PROGRAM ARGUMENT...: requires the same output and exit code on both machines, and leaves the output in arm.txt.
agree() {
  for machine in native arm; do
    "$machine" "$@" >"$machine.txt" 2>&1 || echo "exit code $?" >>"$machine.txt"
  done
  diff native.txt arm.txt || fail "Arm and x86-64 disagree on: $*"
}

# succeeds PROGRAM ARGUMENT...: the same for a command that must not fail.
succeeds() {
  agree "$@"
  ! grep '^exit code' arm.txt || fail "this has failed: $*: $(cat arm.txt)"
}

# Some of the pinned directories are torn or have lost events, so their commands may fail.
open_pinned_data() {
  local directories=0 appends=0
  for directory in "$repository"/tests/releases/data/*/*/; do
    rm -rf pinned twin
    cp -R "$directory" pinned
    local journals
    mapfile -t journals < <(find pinned -maxdepth 1 -name '*.seg' -printf '%f\n' | sed 's/-[0-9]*.seg//' | sort -u)
    [ ${#journals[@]} -gt 0 ] || continue
    local check=agree
    [ ! -f "${directory%/}.txt" ] || check=succeeds
    for journal in "${journals[@]}"; do "$check" strandline cat pinned --journal "$journal"; done
    directories=$((directories + 1))

    # A node, a session or a backup refuses the append, and must do so on both machines.
    cp -R pinned twin
    if ! echo 1 | native strandline record twin --ack >native.txt 2>/dev/null; then
      ! echo 1 | arm strandline record pinned >/dev/null 2>&1 || fail "only Arm has appended to $directory"
      continue
    fi
    echo 1 | arm strandline record pinned --ack 2>/dev/null | cmp - native.txt
    "$check" strandline cat pinned --journal event-journal
    appends=$((appends + 1))
  done
  [ "$appends" -gt 0 ] || fail "no pinned directory has taken an event"
  echo "read $directories pinned directories, and appended to $appends"
}

events() {
  for n in $(seq "$1" "$2"); do
    printf '{"specversion":"1.0","id":"%s","source":"/s","type":"t","strandlinetags":"k:%s"}\n' "$n" $((n % 5))
  done
}

share_index_files() {
  events 1 2000 | arm strandline record indexed --segment-size 80KiB --verify quick
  events 2001 4000 | native strandline record indexed --segment-size 80KiB --verify quick
  compgen -G 'indexed/*.index' >/dev/null || fail "the journal has no index files"
  succeeds strandline cat indexed --verify quick --tag k:2 -o payload
  events 1 4000 | grep k:2 | cmp - arm.txt
}

replay_golden_session() {
  local seed commands digest
  read -r seed commands _ digest < <(grep -v '^#' "$repository/examples/exchange/tests/golden/sessions.txt")
  arm strandline-exchange run session --deterministic --seed "$seed" --commands "$commands"
  succeeds strandline-exchange replay-check session
  grep -F "$digest" arm.txt
}

repeat_trace() {
  # The other lines include the duration.
  native strandline-sim --seed 7 --smoke | grep '^trace' >native.txt
  arm strandline-sim --seed 7 --smoke | grep -Fxf native.txt
}

open_pinned_data
share_index_files
replay_golden_session
repeat_trace
echo "Arm and x86-64 agree"
