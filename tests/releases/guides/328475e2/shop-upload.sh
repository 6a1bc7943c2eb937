# Upload
set -eu
verify=${1:-all}
test -e "$COPY/backup-source" || { echo "$COPY is missing; recover this machine first" >&2; exit 1; }
exec 9>"$COPY.lock" && flock 9
strandline backup "$DATA" --to "$COPY" --verify "$verify"
cd "$COPY"
restic unlock
restic backup --host shop --tag "$verify" .
if [ "$verify" = all ]; then
  restic forget --host shop --path "$COPY" --tag quick --keep-within 1h
  restic forget --host shop --path "$COPY" --tag all --keep-daily 30 --keep-monthly 12 --prune
fi
