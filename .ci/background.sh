# shellcheck shell=bash disable=SC2154
# Runs functions of .ci/run in the background, and ends them if the script fails.

# The process of each function that runs in the background.
declare -A running=()
# The process whose failure would end the script now.
awaited=$$

# start FUNCTION: runs it in the background. It gets a process group, so that a failure can end all its processes.
start() {
  set -m
  "$1" >"$work/$1.log" 2>&1 </dev/null &
  running[$1]=$!
  set +m
}

# start_idle FUNCTION: the same with the lowest priority, for work without timeouts. It uses the time in which the
# other checks wait.
start_idle() {
  start "$1"
  renice -n 19 -g "${running[$1]}" >/dev/null
}

# finish FUNCTION: waits for it, and prints its output.
finish() {
  local status=0
  awaited=${running[$1]}
  wait "$awaited" || status=$?
  cat "$work/$1.log"
  [ "$status" = 0 ] || fail "the last step above has failed"
  unset "running[$1]"
  awaited=$$
}

end_background() {
  for process in "${running[@]}"; do
    kill -- "-$process" 2>/dev/null || true
  done
}
