# Reads tests/deep/results.tsv, and prints a page with a new text between each <!-- GROUP --> and <!-- end -->.
BEGIN { FS = "\t" }

# Rounds the durations that Rust has printed, such as 101.380712ms, and removes repeated spaces.
function readable(result,    finished, number, unit) {
  while (match(result, /[0-9]+\.[0-9]+(ns|µs|ms|s)/)) {
    unit = substr(result, RSTART, RLENGTH)
    number = unit + 0
    sub(/^[0-9.]+/, "", unit)
    number = sprintf(number < 10 ? "%.1f" : "%.0f", number)
    finished = finished substr(result, 1, RSTART - 1) number " " unit
    result = substr(result, RSTART + RLENGTH)
  }
  finished = finished result
  gsub(/  +/, " ", finished)
  return finished
}

NR == FNR {
  if (FNR == 1) next
  split($1, name, "/")
  text[name[1]] = text[name[1]] "| `" $5 "` | " ($2 == "passed" ? readable($6) : "**" $2 "**") " |\n"
  parts++
  if ($2 != "passed") next
  if (!count[$3]++) commits[++distinct] = $3
  seconds += $4
  passed++
  next
}

$0 == "<!-- end -->" { is_old = 0; print; next }
!is_old { print }
/^<!-- [a-z]+ -->$/ {
  is_old = 1
  group = substr($0, 6, length($0) - 9)
  if (group != "commit") { printf "| command | result |\n|---|---|\n%s\n", text[group]; next }
  printf "**%d of %d parts have passed.** Their times add up to %.1f hours, and two run at a time.\n", passed, parts, seconds / 3600
  for (i = 1; i <= distinct; i++)
    printf "%d ran on commit %s.\n", count[commits[i]], commits[i]
}
