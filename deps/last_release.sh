#!/bin/bash
# Builds the last release in .cache/last-release, from the commit that added the newest golden files.
set -euo pipefail
cd "$(dirname "$0")/.."

if [[ $(git rev-parse --is-shallow-repository) != false ]]; then
  echo "deps/last_release.sh: this needs a clone with the whole history" >&2
  exit 1
fi
readonly folder=.cache/last-release
commit=$(git log -1 --diff-filter=A --format=%H -- "$(printf '%s\n' tests/golden/* | sort -V | tail -n 1)")
if [[ ! -e $folder/$commit ]]; then
  rm -rf "$folder"
  git archive --prefix="$folder/" "$commit" | tar -x
  touch "$folder/$commit"
fi
make -C "$folder" configure-server
ninja -j"${JOBS:-$(utils/processors.sh)}" -C "$folder/build" kiwi-server kiwi-ctl
