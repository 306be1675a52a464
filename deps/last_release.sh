#!/bin/bash
# Builds the last release in .cache/last-release, from the commit that added its golden files.
# Those of the current version do not count, because an upgrade from a version to itself would test nothing.
set -euo pipefail
cd "$(dirname "$0")/.."

if [[ $(git rev-parse --is-shallow-repository) != false ]]; then
  echo "deps/last_release.sh: this needs a clone with the whole history" >&2
  exit 1
fi
readonly folder=.cache/last-release
version=$(sed -nE 's/^project\(.* VERSION ([0-9.]+).*/\1/p' CMakeLists.txt)
golden=$(printf '%s\n' tests/golden/* | grep -vxF "tests/golden/$version" | sort -V | tail -n 1)
commit=$(git log -1 --diff-filter=A --format=%H -- "$golden")
if [[ ! -e $folder/$commit ]]; then
  rm -rf "$folder"
  git archive --prefix="$folder/" "$commit" | tar -x
  touch "$folder/$commit"
fi
make -C "$folder" configure-server
ninja -j"${JOBS:-$(utils/processors.sh)}" -C "$folder/build" kiwi-server kiwi-ctl
