# shellcheck shell=bash disable=SC2154
# The parts of .ci/release that install Strandline outside the checkout, in each way that a user can.
# They use the variables of lib.sh.

published=(strandline{-core,,-wire,-http,-cluster,-cli,-sim})

need_webhooks() {
  [ -z "${STRANDLINE_WEBHOOKS:-}" ] || return 0
  from_debian jq npm
  install_webhooks
}

# works PROGRAM: runs the demo, and records and reads back the webhooks.
works() (
  cd "$(mktemp -d -p "$work")" || exit
  [ "$("$1" --version)" = "strandline $version" ] || fail "$1 is not version $version"
  "$1" demo >demo.txt || fail "$(cat demo.txt)"
  tail -n 1 demo.txt
  "$1" record journal "$STRANDLINE_WEBHOOKS"
  "$1" cat journal --output payload | cmp - "$STRANDLINE_WEBHOOKS"
)

# The builds from source share their dependencies. Optimising them would take longer than their short runs.
plain_cargo() {
  RUSTFLAGS='-C opt-level=0 -C debuginfo=0' CARGO_INCREMENTAL=0 CARGO_TARGET_DIR=$target/installs cargo "$@"
}

# new_workspace FOLDER: starts a workspace with the manifest on standard input, and our versions of dependencies.
new_workspace() {
  mkdir -p "$1"
  cp Cargo.lock "$1"
  # With other profiles, cargo would compile the shared dependencies again.
  { cat && sed -n '/^\[profile\.dev/,/^$/p' Cargo.toml; } >"$1/Cargo.toml"
}

check_crates() (
  cargo package -q --locked --allow-dirty --no-verify --target-dir "$work" "${published[@]/#/--package=}"
  # The patches stand in for the registry.
  {
    printf '[workspace]\nresolver = "3"\nmembers = ["strandline-*"]\n[patch.crates-io]\n'
    for crate in "${published[@]}"; do echo "$crate.path = '$crate-$version'"; done
  } | new_workspace "$work/crates"
  cd "$work/crates" || exit
  for crate in "${published[@]}"; do
    # All archives have the same times. With these, cargo would take the last build for this one.
    tar -x -m -f "$work/package/$crate-$version.crate"
    ls "$crate-$version"/{README.md,LICENSE-APACHE,LICENSE-MIT} >/dev/null
  done
  # One at a time, because a crate could otherwise rely on a feature that only a different crate enables.
  for crate in "${published[@]}"; do plain_cargo check -q --package "$crate"; done
  plain_cargo test -q --workspace --all-features --doc
  plain_cargo install -q --locked --debug --path "strandline-cli-$version" --root "$work/from-crates"
)

crates() {
  need_webhooks
  check_crates
  works "$work/from-crates/bin/strandline"
}

# Checks the last commit, and not the files of the checkout.
git_url() {
  local url=file://$PWD
  need_webhooks
  # Cargo would reuse the build of an earlier commit at the same URL.
  rm -rf "$target"/installs/debug/.fingerprint/strandline*
  (cd "$work" && plain_cargo install -q --git "$url" strandline-cli --locked --debug --root "$work/from-git")
  works "$work/from-git/bin/strandline"

  new_workspace "$work/user" <<END
package = { name = "user", edition = "2024" }
bin = [{ name = "user", path = "main.rs" }]
dependencies.strandline.git = "$url"
END
  cp packaging/user.rs "$work/user/main.rs"
  (cd "$work/user" && plain_cargo run -q <"$STRANDLINE_WEBHOOKS") | cmp - "$STRANDLINE_WEBHOOKS"
  echo "a program with the library has read back its events"
}

need_packages() {
  need_webhooks
  [ ! -d "$work/packages" ] || return 0
  packaging/build
  cp -r "$target/packages" "$work"
  (cd "$work/packages" && sha256sum --check SHA256SUMS)
}

# check_manual FOLDER
check_manual() {
  from_debian chromium
  python3 -B tests/manual.py "$1"
}

manual() {
  build_manual "$work/manual"
  check_manual "$work/manual"
}

archive() {
  need_packages
  mkdir "$work/from-archive"
  tar -x -f "$work"/packages/*-linux.tar.gz -C "$work/from-archive" --strip-components=1
  works "$work/from-archive/strandline"
  cmp packaging/alerts.yml "$work/from-archive/alerts.yml"
  diff -r packaging/off-site "$work/from-archive/off-site"
  check_manual "$work/from-archive/manual"
  # The features `nats` and `tls` are included, and a missing simulator is explained.
  "$work/from-archive/strandline" serve --help | grep -e --servers >/dev/null
  { PATH='' "$work/from-archive/strandline" sim 2>&1 || true; } | grep -F 'cargo install'
}

wheel() {
  local bin=$work/from-wheel/bin
  need_packages
  new_venv "$work/from-wheel"
  # /usr/bin can have Rust too, so the PATH has only the environment and the tools of `works`.
  for tool in cat cmp mktemp tail; do ln -s "$(command -v "$tool")" "$bin"; done
  PATH=$bin pip install -q --disable-pip-version-check --no-index --find-links "$work/packages" strandline
  PATH=$bin works strandline
  PATH=$bin pip install -q --disable-pip-version-check -c python/tests/requirements.txt 'strandline[eventsourcing,pydantic]' pytest
  PATH=$bin python_tests python/tests/test_{guide,command}.py
}

# Builds the module from its source distribution alone.
sdist() {
  need_packages
  new_venv "$work/from-sdist"
  local -x PATH=$work/from-sdist/bin:$PATH MATURIN_PEP517_ARGS='--locked --profile dev'
  CARGO_TARGET_DIR=$target/python pip install -q --disable-pip-version-check --no-cache-dir \
    -c python/tests/requirements.txt "$work/packages/strandline-$version.tar.gz[eventsourcing,pydantic]" pytest
  python_tests python/tests/test_guide.py
}

# service_works ROOT [RUNNER...]: runs the command of the unit below ROOT, publishes the webhooks, and stops it.
service_works() (
  local root=$1 command flags address server
  read -ra command < <(sed -n "/^ExecStart=/{s/^[^=]*=//; s/\$STRANDLINE_FLAGS//; p}" "$root"/usr/lib/systemd/system/strandline.service)
  # Another program may have the default port.
  read -ra flags < <(sed -n 's/^STRANDLINE_FLAGS="\(.*127\.0\.0\.1:\)7878"/\10/p' "$root/etc/default/strandline")
  mkfifo "$work/address"
  "${@:2}" "${command[@]/#\//$root/}" "${flags[@]}" >"$work/address" &
  server=$!
  trap 'kill "$server" 2>/dev/null' EXIT
  read -r _ _ address <"$work/address"
  "$root/usr/bin/strandline" pub "$address" "$STRANDLINE_WEBHOOKS"
  kill -TERM "$server"
  wait "$server" || fail "the service has not stopped cleanly"
  trap - EXIT
)

# bus_has_webhooks PROGRAM DIRECTORY
bus_has_webhooks() { "$1" cat "$2" --output payload | cmp - "$STRANDLINE_WEBHOOKS"; }

# True if an installation can neither fail for lack of rights nor touch anything that is not its own.
may_install() {
  [ "$EUID" = 0 ] && ! dpkg -s strandline &>/dev/null && ! getent passwd strandline >/dev/null &&
    ! getent group strandline >/dev/null && [ ! -e /var/lib/strandline ] && [ ! -e /usr/bin/strandline ] &&
    [ ! -e /etc/default/strandline ] && ! systemctl cat strandline.service &>/dev/null
}

install_and_purge() (
  # `may_install` has shown that the data and the user can only be those of this check.
  trap 'dpkg --purge strandline &>/dev/null; rm -rf /var/lib/strandline; userdel strandline' EXIT
  dpkg -i "$1"
  systemd-analyze verify --man=no strandline.service 2>&1 | { ! grep .; } || fail "systemd objects to the unit"
  works /usr/bin/strandline
  service_works '' setpriv --reuid=strandline --regid=strandline --clear-groups --no-new-privs
  # An upgrade runs other branches of the scripts than the first installation.
  dpkg -i "$1"
  dpkg --purge strandline
  [ ! -e /usr/bin/strandline ] || fail "the purge has left the program"
  bus_has_webhooks "$work/from-debian/usr/bin/strandline" /var/lib/strandline/bus
)

debian() {
  local root=$work/from-debian
  need_packages
  dpkg-deb --extract "$work"/packages/*.deb "$root"
  ls "$root"/usr/share/{man/man1/strandline{,-serve}.1.gz,bash-completion/completions/strandline} >/dev/null
  cmp packaging/alerts.yml "$root/usr/share/strandline/alerts.yml"
  diff -r packaging/off-site "$root/usr/share/doc/strandline/off-site"
  check_manual "$root/usr/share/doc/strandline/manual"
  if may_install; then
    from_debian adduser setpriv:util-linux systemd-analyze:systemd
    install_and_purge "$work"/packages/*.deb
  else
    works "$root/usr/bin/strandline"
    mkdir -p "$root/var/lib/strandline"
    service_works "$root"
    bus_has_webhooks "$root/usr/bin/strandline" "$root/var/lib/strandline/bus"
    echo "ONLY UNPACKED: dpkg -i and the purge need root, and a machine without Strandline's package, user and data"
  fi
}
