#!/bin/bash
# Usage: utils/minimal_root.sh RELEASE FOLDER [PACKAGE,...]
#
# Creates a minimal Debian system in FOLDER from the host's mirror (or MIRROR), with the host's apt settings and local
# certificate authorities.
# It needs root and the group `fresh` of deps/packages.txt.
set -euo pipefail
readonly release=$1 root=$2
packages=${3:-}

mirror=${MIRROR:-$("$(dirname "$0")/../deps/mirrors.sh" | sed -n 1p)}
if [[ ! $mirror =~ ^(https?|ftp): ]]; then
  echo "utils/minimal_root.sh: debootstrap cannot use apt's mirror '$mirror'; set MIRROR to a URL" >&2
  exit 1
fi
[[ $mirror != https:* ]] || packages+=${packages:+,}ca-certificates
eval "$(apt-config shell http_proxy Acquire::http::Proxy https_proxy Acquire::https::Proxy)"
export http_proxy https_proxy

# The namespace takes debootstrap's mounts with it, even after a failure.
unshare --mount debootstrap --variant=minbase --force-check-gpg ${packages:+"--include=$packages"} \
  "$release" "$root" "$mirror"
apt-config dump Acquire::http Acquire::https Acquire::Check-Date Acquire::Check-Valid-Until \
  >"$root/etc/apt/apt.conf.d/90host"
[[ ! -d /usr/local/share/ca-certificates ]] || cp -r --parents /usr/local/share/ca-certificates "$root"
[[ ! -x $root/usr/sbin/update-ca-certificates ]] || chroot "$root" update-ca-certificates
cp /etc/hosts "$root/etc/hosts"
rm -f "$root"/var/cache/apt/archives/*.deb
