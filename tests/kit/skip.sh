# shellcheck shell=sh
# skip TEST REASON: reports that a test cannot run. In CI, that ends the script with a failure.
skip() {
  case ${CI:-} in
    '' | 0 | false) printf 'SKIPPED %s: %s\n' "$1" "$2" ;;
    *)
      printf '%s: %s; no test may be skipped while the variable CI is set\n' "$1" "$2" >&2
      exit 1
      ;;
  esac
}
