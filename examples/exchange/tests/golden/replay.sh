#!/usr/bin/env bash
# Records the sessions of sessions.txt with an optimised build, and compares the digest of each replay with the golden one.
# The tests do the same with the debug build.
set -euo pipefail
cd "$(dirname "$0")/../../../.."

cargo build --profile sim --locked -q -p strandline-exchange
exchange=${CARGO_TARGET_DIR:-target}/sim/strandline-exchange
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

grep -v '^#' examples/exchange/tests/golden/sessions.txt | while read -r seed commands events sha256; do
  "$exchange" run "$work/$seed" --deterministic --seed "$seed" --commands "$commands" >/dev/null
  found=$(TZ=Asia/Kathmandu LC_ALL=tr_TR.UTF-8 "$exchange" replay-check "$work/$seed" --json)
  wanted=$(printf '{"verdict":"same","commands":%s,"events":%s,"sha256":"%s"}' "$commands" "$events" "$sha256")
  if [ "$found" != "$wanted" ]; then
    printf 'seed %s\nfound  %s\nwanted %s\n' "$seed" "$found" "$wanted"
    exit 1
  fi
  printf 'seed %s: %s\n' "$seed" "$sha256"
done
