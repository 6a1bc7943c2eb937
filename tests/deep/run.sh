#!/usr/bin/env bash
# Long tests on the real disk. They take too much time or space for the ordinary tests. Each one prints its
# result as a table row for tests/deep/README.md. The environment variables in parentheses change the
# settings of a test.
#
#   tests/deep/run.sh           all tests
#   tests/deep/run.sh kills     1,000 kills of a real writer (KILLS, KILLS_SEED)
#   tests/deep/run.sh sessions  200 kills of a session of the exchange, which continues after each one (KILLS, KILLS_SEED)
#   tests/deep/run.sh accounts  200 kills of the account service (KILLS)
#   tests/deep/run.sh server    100 kills of a server under load (KILLS)
#   tests/deep/run.sh backups   1,000 backups of a bus under load, each of which is restored (BACKUPS)
#   tests/deep/run.sh hostile   a server under attack, with 100,000 connections (CONNECTS)
#   tests/deep/run.sh salvages  10,000 corrupt directories, each salvaged and also searched byte by byte (SALVAGES)
#   tests/deep/run.sh bits      a flipped bit in each byte of 64 KiB of segments
#   tests/deep/run.sh large     a journal of 20 GiB that opens without reading all of it (GIB)
#   tests/deep/run.sh soak      half an hour of 50 clients that stall, reconnect or restart (SECONDS_LONG, CLIENTS)
#   tests/deep/run.sh full      full file systems of a few MiB; needs root and mount
#   tests/deep/run.sh years     a session of ten million commands, and two versions of an engine (COMMANDS); needs 2 GB
#                               of disk
#   tests/deep/run.sh cluster   half an hour of three nodes and three NATS servers that are killed and frozen
#                               (SECONDS_LONG, CHAOS_SEED); needs nats-server on the PATH, or in NATS_SERVER
#   tests/deep/run.sh replay    the replay check of ten million events (REPLAY_EVENTS); needs 2.5 GB of disk
set -euo pipefail
cd "$(dirname "$0")/../.."
. tests/kit/skip.sh

# tests_in TARGET ARGUMENT...: always selects the same packages, because each selection needs its own optimised build.
tests_in() {
    cargo test --quiet --release --locked --package=strandline-{cli,examples,exchange,tests} \
        --features strandline-examples/nats --test "$1" -- --nocapture "${@:2}" | some_test_passed
}

tests() {
    tests_in it "$@"
}

kills() {
    STRANDLINE_KILLS=${KILLS:-1000} STRANDLINE_KILLS_SEED=${KILLS_SEED:-1} \
        tests real_disk::kills::a_killed_writer_loses_nothing_acknowledged
}

sessions() {
    STRANDLINE_KILLS=${KILLS:-200} STRANDLINE_KILLS_SEED=${KILLS_SEED:-1} \
        tests program::a_session_that_is_killed_repeatedly_continues_with_the_same_events
    echo "${KILLS:-200} kills of the exchange: no answered command is lost, and the digests are those without kills"
}

accounts() {
    KILLS=${KILLS:-200} tests_in accounts
    echo 'the sum of all accounts never changed, and no acknowledged transfer is lost'
}

server() {
    STRANDLINE_KILLS=${KILLS:-100} \
        tests http::every_acknowledged_event_reaches_every_durable_subscriber_in_order
    echo "${KILLS:-100} kills of a server under load: the subscribers got every answered event in order, or a gap for it"
}

backups() {
    STRANDLINE_BACKUPS=${BACKUPS:-1000} tests real_disk::backups::every_backup_under_load_restores_a_complete_bus
}

hostile() {
    STRANDLINE_CONNECTS=${CONNECTS:-100000} \
        tests hostile::a_server_under_attack_limits_its_memory_and_serves_others
    echo "${CONNECTS:-100000} connections, and incomplete, oversized, endless and malformed requests: memory is limited, and other clients are served"
}

salvages() {
    STRANDLINE_SALVAGES=${SALVAGES:-10000} \
        tests --exact salvage::a_salvage_finds_what_a_search_of_every_byte_finds
}

bits() {
    tests --ignored every_byte_of_64_kib
    echo 'a flipped bit in each byte of 64 KiB of segments gets the expected verdict'
}

large() {
    STRANDLINE_LARGE_GIB=${GIB:-20} tests large_journal::a_journal_opens_after_verifying_only_its_tail
}

soak() {
    STRANDLINE_SOAK_SECONDS=${SECONDS_LONG:-1800} STRANDLINE_SOAK_CLIENTS=${CLIENTS:-50} \
        tests --exact soak::many_clients_miss_no_event_and_the_memory_of_the_server_stays_constant
}

mounted=''
work=''
clean() {
    [ -z "$mounted" ] || umount "$mounted"
    [ -z "$work" ] || rm -rf "$work"
}
trap clean EXIT

# Mounts a small file system with the given options of `mount`, and runs the test that fills it.
on_small() {
    local name=$1
    shift
    mkdir -p "$work/mount"
    if ! mount "$@" "$work/mount"; then
        skip "$name" 'cannot be mounted here'
        return
    fi
    mounted=$work/mount
    echo "on $name"
    STRANDLINE_SMALL_DISK=$mounted tests --ignored --exact \
        real_disk::full_disk::a_journal_continues_after_its_file_system_was_full
    umount "$mounted"
    mounted=''
}

full() {
    if [ "$(id -u)" -ne 0 ]; then
        skip 'small file systems' 'mounting them needs root'
        return
    fi
    work=$(mktemp -d)
    on_small tmpfs -t tmpfs -o size=4m none
    if command -v mkfs.ext4 >/dev/null; then
        truncate -s 8M "$work/image"
        mkfs.ext4 -q -b 1024 "$work/image"
        on_small ext4 -o loop "$work/image"
    else
        skip 'ext4' 'mkfs.ext4 is not installed'
    fi
}

cluster() {
    if ! command -v "${NATS_SERVER:-nats-server}" >/dev/null; then
        skip 'three nodes' 'nats-server is not installed'
        return
    fi
    STRANDLINE_CHAOS_SECONDS=${SECONDS_LONG:-1800} STRANDLINE_CHAOS_SEED=${CHAOS_SEED:-1} \
        tests_in votes
}

replay() {
    STRANDLINE_REPLAY_EVENTS=${REPLAY_EVENTS:-10000000} tests --ignored --exact \
        long_session::a_replay_check_of_ten_times_as_many_events_needs_no_more_memory
}

years() {
    export STRANDLINE_YEARS_COMMANDS=${COMMANDS:-10000000} STRANDLINE_YEARS_ACCOUNTS=1000000
    export STRANDLINE_YEARS_COMPARED=1000000
    local module=long_running_session
    # One after the other, because they measure times.
    tests --exact $module::a_killed_session_opens_from_its_snapshot_and_its_whole_history_can_be_checked
    tests --ignored --exact $module::compare_names_the_first_command_after_which_two_versions_differ
}

# Runs a test, and prints a table row with the lines that the test itself printed.
row() {
    local started=$SECONDS output result
    output=$(mktemp)
    "$1" > >(tee "$output")
    wait $!
    result=$(sed -E '/^(running |test |[.i]* *$|successes:|failures:)|\{/d; s/^\.+//' "$output" | paste -sd ';' | sed 's/;/; /g')
    rm "$output"
    printf '| `tests/deep/run.sh %s` | %s; %s s |\n' "$1" "${result:-passed}" $((SECONDS - started))
}

case ${1:-all} in
    kills | sessions | accounts | server | backups | hostile | salvages | bits | large | soak | full | years | cluster | replay)
        row "$1"
        ;;
    all)
        for test in kills sessions accounts server backups hostile salvages bits large soak full years cluster replay; do
            row "$test"
        done
        ;;
    *)
        sed -n 's/^# \{0,1\}//p' "$0" >&2
        exit 2
        ;;
esac
