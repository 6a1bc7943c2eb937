#!/usr/bin/env bash
# Tests the server with clients from other projects: curl, `requests`, and the CloudEvents and EventSource
# libraries for Python and node. The script installs the libraries in a temporary directory. A missing client is a
# failure in CI, and is reported as skipped elsewhere.
#
# run.sh [STRANDLINE_BINARY]     builds a release binary if none is given
set -euo pipefail
strandline=${1:+$(realpath "$1")}
cd "$(dirname "$0")/../../.."
here=http/tests/foreign
if [ -z "$strandline" ]; then
  cargo build --release --locked -q -p strandline-cli
  strandline=$(realpath "${CARGO_TARGET_DIR:-target}/release/strandline")
fi

# The limit for each client, in seconds. It only turns a hang into a failure.
patience=600
work=$(mktemp -d)
servers=()
stop_servers() {
  for pid in "${servers[@]}"; do kill "$pid" 2>/dev/null || true; done
  for pid in "${servers[@]}"; do wait "$pid" || echo "a server ended with status $?"; done
  servers=()
}
clean_up() {
  local status=$?
  stop_servers >/dev/null
  [ "$status" = 0 ] || cat "$work/servers.txt" 2>/dev/null || true
  rm -rf "$work"
}
trap clean_up EXIT
trap 'exit 1' INT TERM

# serve DIRECTORY [FLAG...]: starts a server and sets `address`.
serve() {
  local directory=$1
  shift
  mkfifo "$work/output"
  "$strandline" serve "$work/$directory" --listen 127.0.0.1:0 "$@" >"$work/output" 2>>"$work/servers.txt" &
  servers+=($!)
  read -r _ _ address <"$work/output" || { echo "$strandline did not start to serve"; exit 1; }
  rm "$work/output"
}

. tests/kit/skip.sh

run_curl() {
  command -v curl >/dev/null || { skip curl 'it is not installed'; return; }
  printf '0123456789abcdef\n' >"$work/token"
  serve guarded --token-file "$work/token"
  local guarded=$address
  serve small --max-connections 1
  local small=$address
  serve curl
  timeout --foreground "$patience" bash "$here/curl.sh" "$address" "$guarded" "$(cat "$work/token")" "$small" \
    "$(cat "$work/curl/server.secret")"
}

run_python() {
  command -v python3 >/dev/null || { skip Python 'it is not installed'; return; }
  if ! { python3 -m venv "$work/python" && timeout 180 "$work/python/bin/pip" install -q --no-cache-dir --retries 2 \
    --timeout 10 --disable-pip-version-check cloudevents==2.2.0 requests==2.34.2; } >"$work/installed.txt" 2>&1; then
    skip Python "cloudevents 2.2.0 and requests 2.34.2 cannot be installed: $(grep -m 1 -i error "$work/installed.txt" || echo 'it took too long')"
    return
  fi
  serve python
  timeout --foreground "$patience" "$work/python/bin/python" -B "$here/cloud_events.py" "$address"
  serve requests
  timeout --foreground "$patience" "$work/python/bin/python" -B "$here/with_requests.py" "$address"
}

run_node() {
  if ! command -v node >/dev/null || ! command -v npm >/dev/null; then
    skip node 'node or npm is not installed'
    return
  fi
  local version
  version=$(node -p 'process.versions.node')
  if [ "${version%%.*}" -lt 26 ]; then
    skip node "the test needs Node.js 26, and this is $version"
    return
  fi
  mkdir "$work/node"
  if ! timeout 180 npm install --prefix "$work/node" --cache "$work/npm" --ignore-scripts --no-audit --no-fund \
    --no-update-notifier --fetch-retries 2 --fetch-timeout 10000 eventsource@5.1.9 cloudevents@10.0.0 \
    >"$work/installed.txt" 2>&1; then
    skip node "eventsource 5.1.9 and cloudevents 10.0.0 cannot be installed: $(grep -m 1 -i error "$work/installed.txt" || echo 'it took too long')"
    return
  fi
  # node looks for modules in the directory of the script.
  cp "$here"/*.mjs "$work/node"
  serve node
  timeout --foreground "$patience" node "$work/node/cloud_events.mjs" "$address"
  timeout --foreground "$patience" node "$work/node/event_source.mjs" "$strandline" "$work/followed"
}

run_curl
run_python
run_node
stop_servers >"$work/ended.txt"
! grep . "$work/ended.txt"
