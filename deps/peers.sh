#!/bin/bash
# Usage: deps/peers.sh [OTHER_PEER...]
#
# Installs current Valkey and Redis from conda-forge into .cache/peers, for `make bench` and several suites.
# Another peer is kvrocks, seaweedfs, or a name with a version, such as redis-7.0.
#
# Without micromamba, or if an installation fails, the benchmark uses an installed server or the reference server.
set -euo pipefail
cd "$(dirname "$0")/.."

# Each peer gets its own folder, because both packages contain a redis-server.
for peer in valkey redis "$@"; do
  IFS=- read -r name version <<<"$peer"
  [[ $name == kvrocks || $name == seaweedfs ]] || name+=-server
  # A suite of `make verify` has no substitute.
  deps/conda.sh "peers/$peer" "$name${version:+=$version}" || [[ ! ${SUITE:-} ]]
done
