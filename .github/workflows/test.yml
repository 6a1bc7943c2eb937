# The scripts of .ci do the work, so that every check also runs without GitHub.
name: test

on:
  push:
    branches: [main]
  pull_request:
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

env:
  # A newer Clippy would fail a change for lints that did not exist when the code was written.
  RUSTUP_TOOLCHAIN: 1.100.1

defaults:
  run:
    shell: bash

jobs:
  test:
    name: ${{ matrix.script }} on ${{ matrix.os }}
    runs-on: ${{ matrix.os }}
    container: ${{ matrix.container }}
    timeout-minutes: 120
    strategy:
      fail-fast: false
      matrix:
        include:
          - { os: ubuntu-24.04, script: .ci/run }
          # The test of file systems unpacks packages of Debian 12. The parts of one job share their builds.
          - os: ubuntu-24.04
            container: rust:bookworm
            script: .ci/release dependencies workflow macos windows wine arm bench doc_links manual
          - os: ubuntu-24.04
            container: rust:bookworm
            script: .ci/release replay simulations fuzz cargo_fuzz dcb accounts file_systems
          - os: ubuntu-24.04
            container: rust:bookworm
            script: .ci/release programs released_guides workers nodes proxies
          - os: ubuntu-24.04
            container: rust:bookworm
            script: .ci/release guides crates git_url archive debian wheel sdist
          - { os: macos-latest, script: .ci/test }
          - { os: windows-latest, script: .ci/test }
    steps:
      - uses: actions/checkout@v5
        with:
          # .ci/release builds the last release, and cargo cannot install from a shallow clone.
          fetch-depth: 0
          persist-credentials: false
      - if: runner.os == 'Linux'
        uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      # One test runs the command as the first process of a namespace, as in a container.
      - if: matrix.script == '.ci/run'
        run: sudo sysctl -w kernel.apparmor_restrict_unprivileged_userns=0
      - if: matrix.container
        run: git config --global --add safe.directory "$PWD"
      # The tools and the programs of the last release change only with the scripts.
      - if: matrix.container
        uses: actions/cache@v4
        with:
          key: release-${{ strategy.job-index }}-${{ hashFiles('.ci/*') }}
          path: target/tools
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --component clippy,rustfmt
      - run: ${{ matrix.script }}
