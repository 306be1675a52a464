#!/bin/bash
# Prepares a Debian host for the preset arm64: installs qemu-user, and provides a cross compiler in .cache/g++-arm64
# and the arm64 builds of Kiwi's libraries in .cache/arm64. Run a program with `qemu-aarch64 -L .cache/arm64 PROGRAM`.
#
# The libraries are only unpacked, because installing them would replace some of the host's packages. They stay in the
# user's cache folder, under a hash of this script, their list and the host's release, for other checkouts.
set -euo pipefail
cd "$(dirname "$0")/.."

source /etc/os-release
if [[ $ID != debian ]]; then
  echo "deps/arm64.sh: the cross build needs Debian, from which it takes the libraries; use a container" >&2
  exit 1
fi
deps/install.sh build arm64
deps/conda.sh g++-arm64 'gxx_impl_linux-aarch64>=15'

mapfile -t libraries < <(deps/install.sh --list build | grep -e '-dev$' | grep -vx -e dpkg-dev -e 'liblua.*')
key=$(cat deps/arm64.sh /etc/os-release - <<<"${libraries[*]}" | sha256sum | cut -c-16)
readonly cache=${XDG_CACHE_HOME:-$HOME/.cache}/kiwi
readonly sysroot=$cache/arm64-$key
readonly work=$sysroot.partial

mkdir -p .cache "$cache"
exec 9>"$sysroot.lock"
flock 9
if [[ ! -d $sysroot ]]; then
  echo "Unpacking the libraries for arm64"
  rm -rf "$work"
  mkdir -p "$work/tree/usr/lib"
  ln -s usr/lib "$work/tree/lib"
  ARCHITECTURE=arm64 deps/debian_apt.sh "$work" deb "$VERSION_CODENAME" \
    install -y --download-only --no-install-recommends libc6-dev "${libraries[@]}" >/dev/null
  for package in "$work"/archives/*.deb; do
    dpkg-deb --fsys-tarfile "$package" | tar -x --keep-directory-symlink -C "$work/tree"
  done
  # An absolute link would lead to the host's files.
  find "$work/tree/usr/lib" -lname '/*' | while read -r link; do
    ln -sfnr "$work/tree$(readlink "$link")" "$link"
  done
  mv "$work/tree" "$sysroot"
  rm -rf "$work"
fi
ln -sfn "$sysroot" .cache/arm64
