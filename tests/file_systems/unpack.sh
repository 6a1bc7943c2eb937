#!/usr/bin/env bash
# unpack.sh FOLDER: unpacks Debian's emulator, its tools for file systems, and two kernels into a new folder.
# Installing the emulator instead could remove other packages, and would need root.
set -euo pipefail
root=$(realpath -m "$1")
work=$root.partial
rm -rf "$work"
mkdir -p "$work/root/lib/modules" "$work/lists/partial"
cd "$work"

# The lists of packages are private, so that the sources of this machine stay unchanged.
options=(-o "Dir::State::Lists=$work/lists" -o "Dir::Cache=$work" -o "APT::Sandbox::User=$(id -un)")
apt_get() { apt-get -qq "${options[@]}" "$@"; }

# A recent kernel is split into several packages.
download_kernel() {
  local packages
  mapfile -t packages < <(apt-cache "${options[@]}" depends --recurse --important linux-image-cloud-amd64 |
    grep -E '^linux-(image|binary|modules|base)-[0-9].*-cloud-amd64$')
  apt_get download "${packages[@]}"
}

apt_get update
tools=(qemu-system-{x86,common,data} seabios busybox-static e2fsprogs xfsprogs btrfs-progs kmod)
mapfile -t missing < <(apt_get install --simulate --no-install-recommends "${tools[@]}" | awk '$1 == "Inst" { print $2 }')
apt_get download "${tools[@]}" "${missing[@]}"
download_kernel

# shellcheck disable=SC2016
mirror=$(apt_get indextargets --format '$(REPO_URI)' 'Label: Debian' | sed -n 1p)
echo "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] $mirror trixie-backports main" >sources.list
options+=(-o "Dir::Etc::SourceList=$work/sources.list" -o Dir::Etc::SourceParts=-)
apt_get update
download_kernel

for package in *.deb; do dpkg-deb -x "$package" root; done
mv root/usr/lib/modules/* root/lib/modules/
for modules in root/lib/modules/*; do
  release=${modules##*/}
  [ ! -f "$modules/vmlinuz" ] || cp --remove-destination "$modules/vmlinuz" "root/boot/vmlinuz-$release"
done
mv root "$root"
rm -r "$work"
