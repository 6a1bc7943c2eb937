# Reads docs/proof.tsv, and prints docs/proof.md with a new text between each <!-- GROUP --> and <!-- end -->.
BEGIN { FS = "\t" }

NR == FNR {
  if (FNR == 1) next
  split($1, name, "/")
  text[name[1]] = text[name[1]] "| `" $5 "` | " ($2 == "passed" ? $6 : "**" $2 "**") " |\n"
  parts++
  if ($2 != "passed") next
  if (!count[$3]++) commits[++distinct] = $3
  if (count[$3] > most) most = count[main = $3]
  names[$3] = names[$3] ", `" $1 "`"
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
  if (main) printf "%d of them ran on %s.\n", most, main
  for (i = 1; i <= distinct; i++)
    if (commits[i] != main) printf "These ran on %s: %s.\n", commits[i], substr(names[commits[i]], 3)
}
