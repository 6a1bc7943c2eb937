# Check
set -eu
check_age() {
  age=$1
  shift
  newest=$(restic snapshots --no-lock --json --host shop --path "$COPY" "$@" latest | jq -er '.[0].time')
  if [ "$(date -d "$newest" +%s)" -lt "$(date -u -d "$age ago" +%s)" ]; then
    echo "the newest snapshot with $* is older than $age; read the log of the uploads" >&2
    exit 1
  fi
}
check_age '30 minutes' --tag quick --tag all
check_age '27 hours' --tag all
[ "${1:-all}" != quick ] || exit 0

trial=$(mktemp -d)
trap 'rm -rf "$trial"' EXIT
trap 'exit 1' HUP INT TERM
restic restore --no-lock --no-cache --host shop --path "$COPY" --tag quick --tag all latest --target "$trial/copy"
strandline restore "$trial/copy" --to "$trial/data"
restic check --no-lock --read-data
