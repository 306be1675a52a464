#!/bin/bash
# Usage: deps/debian_source.sh RELEASE PACKAGE FOLDER
#
# Unpacks a source package of a Debian release into FOLDER, whichever release the host runs. A private apt state fetches
# it from the first of the host's mirrors that has it, and verifies it with Debian's keys.
set -euo pipefail

readonly release=$1 package=$2 folder=$3
readonly keyring=/usr/share/keyrings/debian-archive-keyring.gpg
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

mkdir -p "$work/lists/partial"
cat >"$work/apt.conf" <<END
Dir::Etc::SourceList "$work/sources.list";
Dir::Etc::SourceParts "-";
Dir::State::Lists "$work/lists";
Dir::Cache "$work";
APT::Default-Release "";
Acquire::Retries "3";
#clear APT::Update;
END
apt=(env -C "$work" apt-get -q -c "$work/apt.conf")
for mirror in $("$(dirname "$0")/mirrors.sh"); do
  echo "deb-src [signed-by=$keyring] $mirror $release main" >"$work/sources.list"
  if "${apt[@]}" update --error-on=any && "${apt[@]}" source "$package"; then
    rm -rf "$folder"
    mv "$work/$package"-*/ "$folder"
    exit 0
  fi
done
echo "No archive that apt is configured for delivered the source package $package of Debian $release." \
  "Is debian-archive-keyring up to date?" >&2
exit 1
