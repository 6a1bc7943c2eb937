# shellcheck shell=bash disable=SC2034
# The parts that .ci/run and .ci/release share.

# A test that cannot run is a failure: see tests/kit.
export CI=true
export CARGO_TERM_COLOR=never RUST_BACKTRACE=1
target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

fail() {
  echo "$*" >&2
  exit 1
}

step() {
  printf '\n== %s\n' "$*"
  local start=$SECONDS
  "$@"
  printf -- '-- %s s\n' $((SECONDS - start))
}
