#!/usr/bin/env bash
# Kills the command for Windows under Wine while it writes, and moves its directories to Linux and back.
#
#   tests/wine/run.sh LINUX_PROGRAM WINDOWS_PROGRAM
#
# KILLS (50) is the number of kills. Half of them hit `record`, and half `serve` with two publishers.
set -euo pipefail
wine=$(realpath "$(dirname "$0")/../../.ci/wine") program=$(realpath "$1") exe=$(realpath "$2")
work=$(mktemp -d)
trap 'jobs -p | xargs -r kill -9 2>/dev/null; rm -rf "$work"' EXIT
cd "$work"

fail() {
  echo "$*" >&2
  exit 1
}

linux() { "$program" "$@"; }
windows() { "$wine" "$exe" "$@"; }

# Prints events without end. The first one of a writer is {"writer":"NAME","n":1}.
events() { awk -v name="$1" 'BEGIN { for (n = 1; ; n++) printf "{\"writer\":\"%s\",\"n\":%d}\n", name, n }'; }

# await PROCESS FILE LINES: waits until a process has printed this many lines.
await() {
  local start=$SECONDS
  until [ "$(wc -l <"$2")" -ge "$3" ]; do
    kill -0 "$1" 2>/dev/null || fail "the process has ended before $2 had $3 lines: $(cat log)"
    [ $((SECONDS - start)) -lt 120 ] || fail "$2 has too few lines: $(cat log)"
    sleep 0.01
  done
}

kill_now() {
  kill -9 "$@" || fail "a process has ended before its kill: $(cat log)"
  wait "$@" 2>/dev/null || true
}

# promise DIRECTORY WRITER: notes each complete line of the writer's acknowledgements as "NUMBER WRITER N".
promise() { head -n "$(wc -l <"$2.acks")" "$2.acks" | awk -v name="$2" '{ print $1, name, NR }' >>"$1.promised"; }

# kill_record WRITER LINES PROGRAM...
kill_record() {
  : >"$1.acks"
  "${@:3}" record ledger --ack --segment-size 64KiB --wait 10s < <(events "$1") >"$1.acks" 2>log &
  local writer=$!
  await $writer "$1.acks" "$2"
  kill_now $writer
  promise ledger "$1"
}

# kill_serve WRITER LINES PROGRAM...
kill_serve() {
  local publishers=() name
  : >url
  "${@:3}" serve bus --listen 127.0.0.1:0 >url 2>log &
  local server=$!
  await $server url 1
  for name in "$1"-{a,b}; do
    : >"$name.acks"
    "$program" pub "$(grep -o 'http://[0-9.:]*' url)" --ack < <(events "$name") >"$name.acks" 2>>log &
    publishers+=($!)
  done
  await $server "$1-a.acks" "$2"
  kill_now $server "${publishers[@]}"
  for name in "$1"-{a,b}; do promise bus "$name"; done
}

# check SYSTEM DIRECTORY PROMISED: the directory must be sound, and have each promised event under its number.
check() {
  "$1" verify "$2" >log 2>&1 || fail "$1: $2 is not sound: $(cat log)"
  "$1" cat "$2" | jq -r '"\(.sequence) \(.data.writer) \(.data.n)"' | sort >found
  local lost
  lost=$(sort "$3" | comm -23 - found | head -n 3)
  [ -z "$lost" ] || fail "$1: $2 has lost acknowledged events, such as: $lost"
  echo "$1 finds all $(wc -l <"$3") acknowledged events among the $(wc -l <found) of $2"
}

# Wine's server ends with its last program, and a program that starts at that moment can fail without a message.
: >idle.acks
"$wine" "$exe" record idle --ack < <(while echo 1; do sleep 1; done) >idle.acks 2>log &
await $! idle.acks 1

for round in $(seq $((${KILLS:-50} / 2))); do
  # Other counts end at other places of a segment.
  lines=$((round * 137 % 1000 + 1))
  kill_record "record-$round" $lines "$wine" "$exe"
  kill_serve "serve-$round" $lines "$wine" "$exe"
  # Each system has to recover what a kill on the other one has left.
  if [ $((round % 5)) = 1 ]; then
    kill_record "linux-record-$round" $lines "$program"
    kill_serve "linux-serve-$round" $lines "$program"
  fi
done
echo "${KILLS:-50} kills under Wine"

for directory in ledger bus; do
  check linux $directory $directory.promised
  check windows $directory $directory.promised
done
for systems in linux:windows windows:linux; do
  from=${systems%:*} to=${systems#*:}
  "$from" backup bus --to "backup-of-$from" >/dev/null
  "$to" restore "backup-of-$from" --to "restored-on-$to" >/dev/null
  check "$from" "restored-on-$to" bus.promised
done

# refuses SYSTEM PROGRAM...: the system must not write while this program does.
refuses() {
  : >held.acks
  "${@:2}" record shared --ack < <(while echo 1; do sleep 0.2; done) >held.acks 2>log &
  local writer=$!
  await $writer held.acks 1
  for link in 'none' 'a hard link'; do
    [ "$link" = none ] || ln shared/.lock "linked-$1"
    # A check of the lock must not release it.
    "$1" verify shared >/dev/null 2>&1
    if echo 2 | "$1" record shared 2>refusal || ! grep -q 'already open for writing' refusal; then
      fail "$1 is not refused next to a writer of the other system (links: $link): $(cat refusal)"
    fi
  done
  kill_now $writer
  echo 3 | "$1" record shared --wait 10s >log 2>&1 || fail "$1 is still refused after the kill: $(cat log)"
  echo "$1 is refused next to a writer of the other system"
}
refuses windows "$program"
refuses linux "$wine" "$exe"
