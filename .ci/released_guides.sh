# shellcheck shell=bash disable=SC2154
# Runs the guides and examples of the release, with the tests that it had for them, against the current code.

upgrade_steps=tests/releases/steps.patch

# Fails unless each file of the patch follows a quotation from the upgrade guide.
check_steps() {
  local guide line step=''
  guide=$(tr -s '[:space:]' ' ' <docs/upgrading.md)
  while IFS= read -r line; do
    case $line in
      'Step: '*) step=${line#Step: } ;;
      'diff '*)
        [[ -n $step && $guide == *"$step"* ]] ||
          fail "$upgrade_steps: '$line' has no step; add a line 'Step: WORDS' before it that quotes docs/upgrading.md"
        step=''
        ;;
    esac
  done <"$upgrade_steps"
}

# assemble_workspace FOLDER: the release goes into a subfolder. With the same relative paths as in the checkout, cargo
# would take its packages for the current ones.
assemble_workspace() {
  local release=$1/release
  rm -rf "$1"
  extract_release "$release" {.,io,http,sim,python}/README.md docs examples {core,io,http,sim}/examples \
    packaging/off-site python/{tests,deployments} tests/{guides,kit}
  git -C "$release" init -q
  git -C "$release" apply --allow-empty "$PWD/$upgrade_steps"
  git -C "$release" add --all

  cp tests/releases/programs/{Cargo.toml,*.rs} Cargo.lock "$1"
  cp tests/releases/programs/test_programs.py "$release/python/tests"
  cp cli/src/main.rs "$1/current_command.rs"
  # shellcheck disable=SC2016
  sed -n '\|^// src/model.rs$|,/^```$/p' "$release/docs/event-sourcing.md" | head -n -1 >"$1/model.rs"
  git show "$released:Cargo.toml" | sed -n '/^\[workspace\.package]/,$p' |
    sed -E 's#path = "(examples|tests)/#path = "release/\1/#; t; s#path = "(\w+)", version = "[^"]*"#path = "'"$PWD"'/\1"#' \
      >>"$1/Cargo.toml"
}

released_guides() {
  local folder=$target/released-guides
  check_steps
  assemble_workspace "$folder"
  [ -n "${NATS_SERVER:-}" ] || install_nats
  from_debian jq restic
  install_module python/tests/requirements.txt

  # With the profile `dev`, this shares its dependencies with the other parts.
  step cargo test -q --no-fail-fast --profile dev --manifest-path "$folder/Cargo.toml" --target-dir "$target" \
    --package={released-programs,strandline-{examples,guides}} --features=strandline-{examples,guides}/nats

  local -x PATH=$work/module/bin:$target/debug/examples:$target/debug:$PATH
  (
    cd "$folder/release/python" || exit
    step python_tests tests/test_{programs,guide,start,grow,shop_guides,followers_guide,erasure_guide,recipes,read_model,move}.py
    step python_tests deployments/test_off_site.py -k 'timers or lost_machine'
  )
}
