#!/bin/bash
# Provides go-redis and its two dependencies as a GOPATH in .cache/go, and a compiler in .cache/go/tools, for `make verify SUITE=applications`.
# The sources come from Debian sid, because no stable release has version 9. Debian 12's Go is too old for them.
set -euo pipefail
cd "$(dirname "$0")/.."

fetch() {
  local -r package=$1 folder=$PWD/.cache/go/src/$2
  [[ ! -d $folder ]] || return 0
  mkdir -p "$(dirname "$folder")"
  deps/debian_source.sh sid "$package" "$folder.partial" >/dev/null
  mv "$folder.partial" "$folder"
}

fetch golang-github-redis-go-redis github.com/redis/go-redis/v9
fetch golang-github-cespare-xxhash github.com/cespare/xxhash/v2
fetch golang-github-dgryski-go-rendezvous github.com/dgryski/go-rendezvous
deps/conda.sh go/tools go-nocgo
