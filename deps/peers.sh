#!/bin/bash
# Usage: deps/peers.sh [OTHER_PEER...]
#
# Installs current Valkey and Redis from conda-forge into .cache/peers, for `make bench` and several suites.
# Another peer is kvrocks, seaweedfs, or a name with a version, such as redis-7.0.
#
# Without micromamba, or if an installation fails, the benchmark uses an installed server or the reference server.
# Remove .cache/peers to get newer versions.
set -euo pipefail
cd "$(dirname "$0")/.."

required=0
[[ ! ${SUITE:-} ]] || required=1  # A suite of `make verify` has no substitute.

if ! command -v micromamba >/dev/null; then
  echo "deps/peers.sh: micromamba is not installed, so Valkey and Redis are not fetched" >&2
  exit "$required"
fi

# Each peer gets its own folder, because both packages contain a redis-server.
for peer in valkey redis "$@"; do
  folder=$PWD/.cache/peers/$peer
  IFS=- read -r name version <<<"$peer"
  program=$name-server
  [[ $name != kvrocks && $name != seaweedfs ]] || program=$name
  package=$program${version:+=$version}
  [[ $name != seaweedfs ]] || program=weed
  [[ ! -x $folder/bin/$program ]] || continue
  echo "Installing $package into .cache/peers/$peer"
  rm -rf "$folder"
  micromamba create -q -y -p "$folder" -c conda-forge "$package" ||
    { echo "deps/peers.sh: cannot install $package" >&2 && ((!required)); }
done
