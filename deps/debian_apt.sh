#!/bin/bash
# Usage: deps/debian_apt.sh FOLDER deb|deb-src RELEASE ARGUMENT...
#
# Runs `apt-get ARGUMENT...` in FOLDER against a release of Debian, whichever system the host runs. The state of apt is
# private and empty, so the script needs no root, and the host's packages neither count nor change. It tries the mirrors
# of deps/mirrors.sh in turn. ARCHITECTURE replaces the host's architecture.
#
# Debian also signs a release with the key of the previous one, and apt needs only one known signature. So the keyring
# of Ubuntu 24.04, which ends with Debian 12, verifies Debian 13. DEBIAN_KEYRING names another keyring.
set -euo pipefail

die() {
  echo "deps/debian_apt.sh: $*" >&2
  exit 1
}

work=$(realpath "$1")
readonly work type=$2 release=$3
shift 3
readonly keyring=${DEBIAN_KEYRING:-/usr/share/keyrings/debian-archive-keyring.gpg}
command -v apt-get >/dev/null || die "this system has no apt"
[[ -f $keyring ]] || die "$keyring is missing; install the package debian-archive-keyring"
architecture=${ARCHITECTURE:-$(dpkg --print-architecture)}

mkdir -p "$work/lists/partial" "$work/archives/partial"
touch "$work/status"
cat >"$work/apt.conf" <<END
Dir::Etc::SourceList "$work/sources.list";
Dir::Etc::SourceParts "-";
Dir::State "$work";
Dir::State::Lists "$work/lists";
Dir::State::Status "$work/status";
Dir::Cache "$work";
Dir::Cache::Archives "$work/archives";
APT::Architecture "$architecture";
APT::Default-Release "";
Acquire::Languages "none";
Acquire::Retries "3";
#clear APT::Update;
END
apt=(env -C "$work" apt-get -q -c "$work/apt.conf")
for mirror in $("$(dirname "$0")/mirrors.sh"); do
  echo "$type [arch=$architecture signed-by=$keyring] $mirror $release main" >"$work/sources.list"
  if "${apt[@]}" update --error-on=any && "${apt[@]}" "$@"; then exit 0; fi
done
die "apt-get $1 failed with every mirror of Debian $release. If apt reports a missing key, update the package" \
  "debian-archive-keyring, or set DEBIAN_KEYRING to a file with the keys from https://ftp-master.debian.org/keys.html."
