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

# Copies the output of `cargo test`, and fails if no test has passed. Cargo succeeds if a name matches no test.
some_test_passed() {
  awk '{ print; fflush() } /^test result: ok. [1-9]/ { passed = 1 }
    END { if (!passed) print "no test has passed; check the names of the tests"; exit !passed }'
}
