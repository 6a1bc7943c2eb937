# shellcheck shell=bash disable=SC2154
# The release whose programs must keep working. It is built from the history once, and then kept with the tools.

released=d448f9c3
# Its programs are in bin/, and its Python module is in python/.
export STRANDLINE_RELEASE=$tools/$released

# extract_release FOLDER [PATH...]: the files get new times, so that cargo does not take an earlier build for theirs.
extract_release() {
  mkdir -p "$1"
  git archive "$released" "${@:2}" | tar -x -m -C "$1"
}

# The examples are the release's clients in Rust.
build_released_programs() {
  [ ! -d "$STRANDLINE_RELEASE/bin" ] || return 0
  local source=$work/released-programs
  extract_release "$source"
  CARGO_INCREMENTAL=0 cargo build -q --locked --manifest-path "$source/Cargo.toml" --target-dir "$source/target" \
    --package=strandline-{cli,examples} --features=strandline-{cli,examples}/nats --bin={strandline,accounts,votes}
  install -D -t "$source/bin" "$source"/target/debug/{strandline,accounts,votes}
  keep_released "$source/bin"
}

# Needs the pip of a virtual environment on the PATH.
build_released_module() {
  [ ! -d "$STRANDLINE_RELEASE/python" ] || return 0
  local source=$work/released-module
  extract_release "$source"
  CARGO_INCREMENTAL=0 CARGO_TARGET_DIR=$source/target MATURIN_PEP517_ARGS='--locked --profile dev' \
    pip install -q --target "$source/installed/python" "$source/python"
  keep_released "$source/installed/python"
}

# keep_released FOLDER: the folder gets its name last, so that an interrupted copy does not count as a build.
keep_released() {
  local partial=$STRANDLINE_RELEASE/partial
  mkdir -p "$STRANDLINE_RELEASE"
  rm -rf "$partial"
  mv "$1" "$partial"
  mv "$partial" "$STRANDLINE_RELEASE/${1##*/}"
}
