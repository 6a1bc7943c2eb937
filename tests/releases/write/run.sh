#!/usr/bin/env bash
# Builds a release from the history, and lets it write tests/releases/data/RELEASE.
#
#   tests/releases/write/run.sh COMMIT      all but 249e39d need curl, nats-server and the ports 24001 to 24009;
#                                           from fcdb7779 on, also Python 3.11
#   tests/releases/write/run.sh COMMIT PROGRAM      only the directories of write/PROGRAM.rs
#   tests/releases/write/run.sh COMMIT --commands   only directories that need no program in Rust and no NATS
#   tests/releases/write/run.sh COMMIT --store      those, and the stores of a server and a cluster; needs NATS_SERVER;
#                                                   from 328475e2 on, also erasures, a summary and followers;
#                                                   from d448f9c3 on, also handovers and a takeover
#   tests/releases/write/run.sh COMMIT --erased     only erased directories
#   tests/releases/write/run.sh COMMIT --dropped    only a trimmed bus with its ids, its positions and a pending gap
#   tests/releases/write/run.sh COMMIT --delayed    only a store with a request id, a delay and a count of attempts
#
# With the last five, BUILT can name a folder that has the release's programs in bin/, and its module in python/.
set -euo pipefail
release=$1
program=${2:-}
here=$(cd "$(dirname "$0")" && pwd)
data=$here/../data/$release
[ ! -e "$data" ] || { echo "$data exists, and the data of a release never changes" >&2; exit 2; }
work=$(mktemp -d)
trap 'jobs -p | xargs -r kill; wait; rm -rf "$work"' EXIT
export CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-$work/target}
PATH=${BUILT:+$BUILT/bin:}$CARGO_TARGET_DIR/debug:$work/python/bin:$PATH

has_batches() { git -C "$here" merge-base --is-ancestor 648618e7 "$release"; }
has_tags() { git -C "$here" merge-base --is-ancestor fcdb7779 "$release"; }
has_disorder() { git -C "$here" merge-base --is-ancestor 994045b2 "$release"; }
has_followers() { git -C "$here" merge-base --is-ancestor 328475e2 "$release"; }
has_rosters() { git -C "$here" merge-base --is-ancestor d448f9c3 "$release"; }

install_module() {
  python3 -m venv "$work/python"
  CARGO_TARGET_DIR=$CARGO_TARGET_DIR/python MATURIN_PEP517_ARGS='--locked --profile dev' \
    "$work/python/bin/pip" install -q -c python/tests/requirements.txt './python[eventsourcing]'
}

build() (
  mkdir -p "$work/source/cli/src/bin"
  git -C "$here/../../.." archive "$release" | tar -x -m -C "$work/source"
  cd "$work/source"
  if [[ $program == --* ]]; then
    install_module
    if has_rosters; then cp "$here/handover.rs" cli/src/bin; fi
    cargo build -q --locked --package=strandline-{cli,exchange} --features strandline-cli/nats
  elif [ "$release" = 249e39d ] || [ -n "$program" ]; then
    cp "$here/${program:-$release}.rs" cli/src/bin/write-release.rs
    cargo build -q --locked -p strandline-cli
  else
    install -D "$here/25d379c.rs" examples/src/bin/write-release.rs
    if has_batches; then cp "$here"/{batches,indexed}.rs examples/src/bin; fi
    if has_tags; then
      cp "$here"/{positions,tagged}.rs examples/src/bin
      install_module
    fi
    sed -i -e '/^tokio\./d' -e '/^\[dependencies]/a strandline-exchange.workspace = true\ntokio.workspace = true' \
      examples/Cargo.toml
    cargo build -q --package=strandline-{cli,examples,exchange,sim} --features strandline-cli/nats,strandline-examples/nats
  fi
)

# start COMMAND...: starts a server, and sets `server` and `address`.
start() {
  mkfifo "$work/line"
  "$@" --listen 127.0.0.1:0 >"$work/line" &
  server=$!
  read -r _ _ address <"$work/line"
  rm "$work/line"
}

stop() {
  kill "$1" "$server"
  wait "$server" || true
}

# events FIRST LAST: prints CloudEvents, whose types alternate.
events() {
  for n in $(seq "$1" "$2"); do
    printf '{"specversion":"1.0","id":"%s","source":"/shop","type":"t%s","data":{"n":%s}}\n' "$n" $((n % 2)) "$n"
  done
}

# Gives two tags to the events of the type t1, if the release has tags.
tag() {
  if has_tags; then sed 's/"type":"t1"/&,"strandlinetags":"odd room:Main~20Hall"/'; else cat; fi
}

# subscribe NAME COUNT [FLAG...]: acknowledges the first events.
subscribe() { strandline sub "$address" --durable "$1" --after 0 --limit "${@:2}"; }

# The subscriber `late` loses the events 3 to 10.
killed_bus() {
  start strandline serve bus --max-size 1MiB
  events 1 10 | strandline pub "$address"
  subscribe late 2
  subscribe billing 10
  subscribe even 5 --type t0
  sleep 4
  events 11 20 | strandline pub "$address"
  stop -TERM
  strandline compact bus --max-age 3s
  start strandline serve bus --max-size 1MiB
  strandline sub "$address" --durable billing --limit 5
  [ "$release" = 249e39d ] || strandline backup bus --to bus-backup
  events 21 24 | strandline pub "$address"
  stop -KILL
}

cluster() {
  local servers=127.0.0.1:24001,127.0.0.1:24002,127.0.0.1:24003
  local node=(--servers "$servers" --node a --monitors '127.0.0.1:24004,127.0.0.1:24005,127.0.0.1:24006')
  for n in 1 2 3; do
    cat >"$work/$n.conf" <<END
server_name: n$n, listen: 127.0.0.1:2400$n, http: 127.0.0.1:2400$((n + 3))
jetstream { store_dir: $work/nats$n, sync_interval: always }
cluster { name: c, listen: 127.0.0.1:2400$((n + 6)), routes: [nats://127.0.0.1:24007, nats://127.0.0.1:24008] }
END
    "${NATS_SERVER:-nats-server}" -c "$work/$n.conf" 2>/dev/null &
  done
  sleep 5
  start strandline serve node-bus --max-size 1MiB "${node[@]}"
  if has_batches; then
    events 1 3 | tag | strandline pub "$address"
    curl -fsS "$address/v1/events?atomic=true" -H 'Content-Type: application/cloudevents-batch+json' \
      -d "[$(events 4 6 | tag | paste -sd ,)]"
  else
    events 1 6 | strandline pub "$address"
  fi
  subscribe even 2 --type t0
  subscribe removed 1
  strandline subscriptions node-bus --remove removed
  stop -TERM
  if [ -e node-bus/cluster-membership ]; then
    cp -r node-bus alone-bus
    strandline subscriptions alone-bus --remove even
  fi
  start votes serve node-votes "${node[@]}"
  exec 3<>"/dev/tcp/${address/://}"
  printf 'a 1 tea\nb 1 tea\na 2 milk\n' >&3
  head -n 3 <&3
  stop -KILL
  write-release "$servers"
  # Most of these files is preallocated zeros, which the killed bus has too.
  rm -f node-votes/*.spare
  truncate -s '<4096' node-votes/*.seg
}

# Prints a command and its output.
show() {
  echo "\$ $*"
  "$@"
}

# Prints the contents of a directory as the release reads them.
describe() {
  local exchange=strandline-exchange
  [ "$release" != 249e39d ] || exchange=strandline
  for journal in $(find "$1" -name '*.seg' -printf '%f\n' | sed 's/-[0-9]*.seg//' | sort -u); do
    show strandline cat "$1" --journal "$journal"
  done
  [[ $1 != *bus* ]] || show strandline subscriptions "$1" --json
  [[ $1 != session* ]] || show "$exchange" replay-check "$1" --json
  [[ $release = 249e39d || $1 != session ]] || show "$exchange" replay-check "$1" --json --archive "$1"
}

# Writes the directories that need the command line.
others() {
  events 1 60 | strandline record recorded --segment-size 4KiB
  killed_bus
  if [ "$release" = 249e39d ]; then
    strandline exchange run session --commands 250 --in-turn
  else
    strandline backup session --to session-backup
    cluster
  fi
}

# Writes a copy of `recorded` that has lost its first event.
salvaged() {
  cp -r recorded "$work/corrupt"
  printf xx | dd of="$work/corrupt/event-journal-00000000000000000001.seg" bs=1 seek=110 conv=notrunc status=none
  strandline salvage "$work/corrupt" --to salvaged || [ $? = 1 ]
}

# write_with MODULE: calls the function `write` of a Python module in this folder.
write_with() { PYTHONPATH=$here:$here/../../../python/tests${BUILT:+:$BUILT/python} python3 -B -c "import $1; $1.write()"; }

# Writes atomic batches, side files, and the manifests and records that only a repair leaves.
since_batches() {
  batches
  indexed
  start strandline serve indexed-bus --max-size 100MiB
  until compgen -G 'indexed-bus/*.ids'; do sleep 1; done
  stop -TERM
  strandline restore bus-backup --to restored-bus
  start strandline serve restored-bus
  events 31 34 | strandline pub "$address"
  strandline sub "$address" --durable billing --after 20 --limit 2
  stop -TERM
  salvaged
  strandline-exchange run session-withdrawn --commands 250 --snapshot-every 70 --deterministic
  strandline-exchange replay-check session-withdrawn --withdraw-snapshot | grep withdrew
}

# lose END DIRECTORY: writes a bus that has continued without the segment at its `head` or its `tail`.
lose() {
  events 1 60 | strandline record "$2" --segment-size 4KiB
  start strandline serve "$2" --max-size 1MiB
  stop -TERM
  rm "$(printf '%s\n' "$2"/event-journal-*.seg | "$1" -n 1)"
  start strandline serve "$2"
  events 61 62 | strandline pub "$address"
  stop -TERM
}

# Writes tags with their index, manifests of version 2, positions, and the directories of the Python module.
since_tags() {
  tagged
  lose head lost-oldest
  lose tail lost-newest
  for directory in bus restored-bus; do
    # Opening would recover the killed bus.
    cp -r "$directory" "$work"
    positions "$work/$directory" >"$directory.positions"
  done
  write_with dog_school
}

# Writes a manifest of version 3, and events with the member `disorder`.
since_disorder() {
  cp -r salvaged lost-accepted
  strandline accept-loss lost-accepted
  write_with ledger
}

# Writes what the commands and the Python module can write alone. The backups have manifests of version 4.
with_commands() {
  events 1 60 | strandline record recorded --segment-size 4KiB
  killed_bus
  strandline-exchange run session --commands 250 --snapshot-every 70 --deterministic
  strandline backup session --to session-backup
  salvaged
  write_with dog_school
  since_disorder
}

# Writes an index of version 3, and the stores of a server and of a cluster.
with_store() {
  # A segment gets an index only if it is large enough. Small commits fill it, however the input arrives.
  for first in $(seq 1 20 600); do
    events "$first" $((first + 19)) | tag | strandline record indexed-store --segment-size 72KiB
  done
  start strandline serve indexed-store --max-size none
  until compgen -G 'indexed-store/*.index'; do sleep 1; done
  stop -TERM
  write_with store
}

# Writes segments of versions 5 and 6, and manifests of version 5. A torn copy in the backup is not reached.
erased() {
  events 1 4 | strandline record version-5
  start strandline serve version-6-bus --max-size none
  events 1 4 | tag | strandline pub "$address"
  subscribe billing 2
  stop -TERM
  strandline backup version-6-bus --to version-6-bus-backup
  echo torn >version-6-bus-backup/event-journal-00000000000000000001.seg.torn-58
  for directory in version-5 version-6-bus; do
    echo 5 | strandline record "$directory"
    strandline erase "$directory" --event 3,5 --yes
    events 6 6 | strandline record "$directory"
  done
  strandline backup version-6-bus --to version-6-bus-backup || [ $? = 1 ]
}

# Adds small segments to `indexed-store` until it has a summary. Each has its own tag, source and type.
summarised() {
  local event='{"specversion":"1.0","id":"1","source":"/part/N","type":"part-N","strandlinetags":"part:N","data":"%2100s"}'
  for part in $(seq 2 16); do
    # shellcheck disable=SC2059
    printf "${event//N/$part}\n" '' | strandline record indexed-store --segment-size 4KiB
  done
  start strandline serve indexed-store --max-size none
  until compgen -G 'indexed-store/*.summary-1'; do sleep 1; done
  stop -TERM
}

# Writes erasures, a summary, checkpoints, and the lineage of a node that was restored to an earlier point.
since_followers() {
  erased
  summarised
  write_with followers
  write_with erased_cluster
  strandline restore cluster-copy --to rewound-node --until 1
}

# Writes a bus with tags and the default size limit. Saves a page of its events, because that has their ids.
default_bus() {
  # A directory that began as a plain journal would get no limit.
  start strandline serve default-bus
  stop -TERM
  echo 1 | strandline record default-bus
  start strandline serve default-bus
  events 2 3 | tag | strandline pub "$address"
  echo 4 | strandline pub "$address"
  curl -fsS "$address/v1/events?after=0" -H 'Accept: application/cloudevents-batch+json' >default-bus.page
  stop -TERM
}

# Writes handovers, a checkpoint of version 2, a closed log, a default bus, and a backup that a writer has continued.
since_rosters() {
  handover
  write_with inside_batch
  write_with takeover
  default_bus
  strandline backup recorded --to backup-continued
  events 61 62 | strandline record backup-continued
}

# Writes a bus whose subscriber `late` has not acknowledged the gap after 0. Saves its generated ids and its positions.
dropped() {
  start strandline serve dropped-bus --max-size 1MiB
  stop -TERM
  seq 6 | strandline record dropped-bus
  strandline compact dropped-bus --through 3
  start strandline serve dropped-bus
  curl -fs --max-time 2 "$address/v1/events?subscription=late&last_sequence=0" || [ $? = 28 ]
  curl -fsS "$address/v1/events" -H 'Accept: application/cloudevents-batch+json' >dropped-bus.page
  stop -TERM
  PYTHONPATH=${BUILT:+$BUILT/python} python3 -B >dropped-bus.positions <<END
import strandline
with strandline.open("dropped-bus") as journal:
    for event in journal.select(after=3):
        print(event.position)
END
}

# Removes the end of the last record of both journals.
tear() {
  for journal in event-journal records; do
    truncate -s -3 "$(printf '%s\n' "$1/$journal"-*.seg | tail -n 1)"
  done
}

[ -n "${BUILT:-}" ] || build
mkdir "$work/data"
cd "$work/data"
case $program in
  --erased) erased >/dev/null ;;
  --dropped) dropped >/dev/null ;;
  --delayed) write_with delayed ;;
  --*) with_commands >/dev/null ;;
  *) write-release ;;
esac
[ "$program" != --store ] || with_store >/dev/null
if [ "$program" = --store ] && has_followers; then since_followers >/dev/null; fi
if [ "$program" = --store ] && has_rosters; then since_rosters >/dev/null; fi
[ -n "$program" ] || others >/dev/null
if [ -z "$program" ] && has_batches; then since_batches >/dev/null; fi
if [ -z "$program" ] && has_tags; then since_tags >/dev/null; fi
if [ -z "$program" ] && has_disorder; then since_disorder >/dev/null; fi
[ ! -d torn-batch ] || tear torn-batch
for directory in */; do
  # `cat` fails on a torn tail, and on a lost event.
  [[ $directory == @(torn-batch|salvaged|lost-*)/ ]] || describe "${directory%/}" >"${directory%/}.txt"
done
find . \( -name .lock -o -type s \) -delete
find . -type f -printf '%P\n' | sort | xargs sha256sum >../SHA256SUMS
mv ../SHA256SUMS .
mkdir -p "$data"
cp -r . "$data"
