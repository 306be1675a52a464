#!/bin/bash
# Usage: deps/older_server.sh
#
# Builds kiwi-server 0.9 from this repository's history into .cache/kiwi-0.9, for `make test-upgrade`.
set -euo pipefail
cd "$(dirname "$0")/.."

commit=195153fe
folder=.cache/kiwi-0.9

[[ ! -x $folder/build/src/kiwi-server ]] || exit 0
if ! git cat-file -e "$commit^{commit}" 2>/dev/null; then
  echo "deps/older_server.sh: this clone lacks commit $commit; run git fetch --unshallow" >&2
  exit 1
fi
mkdir -p "$folder"
git archive "$commit" | tar -x -C "$folder"
make -C "$folder" programs
