# shellcheck shell=bash disable=SC2154
# The short loop of .ci/run, for use after each edit.

check_format() {
  step cargo fmt --all --check
  for workspace in bench fuzz python tests/dcb; do step cargo fmt --manifest-path "$workspace/Cargo.toml" --check; done
}

# The package of this test would need all crates, but the test itself only reads their source.
check_layers() {
  CARGO_MANIFEST_DIR=$PWD/tests rustc --edition 2024 --test tests/tests/it/layers.rs -o "$work/layers"
  "$work/layers" -q
}

# package_of CRATE: prints the package of the workspace that has this folder or name.
package_of() {
  local folder=${1%/} found
  found=$(cargo tree --workspace --locked --depth 0 --prefix none |
    awk -v name="$folder" -v path="($(pwd -P)/$folder)" '$1 == name || index($0, path) { print $1; exit }')
  [ -n "$found" ] || fail "the workspace has no crate '$1'; name a folder such as core, io or cli. For Python, run: .ci/run python"
  echo "$found"
}

quick() {
  local crate package packages=()
  for crate in "${@:-core}"; do
    package=$(package_of "$crate")
    packages+=("$package")
    [ "$package" != strandline-core ] || packages+=(strandline-core-tests)
  done

  # Nothing is installed, so a test that lacks its tool prints SKIPPED.
  export CI=false CARGO_INCREMENTAL=1
  # With many units, an edit compiles only its own part of these optimised crates again.
  local units=(--config=profile.test.package.strandline-{core,sim}.codegen-units=256)
  check_format
  step check_layers
  step cargo clippy -q --locked "${packages[@]/#/--package=}" --all-targets -- -D warnings
  step cargo test -q --locked "${packages[@]/#/--package=}" "${units[@]}"
  printf '\nquick checks of %s passed in %s s\n' "${packages[*]}" "$SECONDS"
}
