#!/bin/bash
# Builds earlier versions from the history: deps/releases.sh [all | VERSION...]. The default is the last release.
# Each goes to .cache/releases/VERSION, without optimisation, because compiling takes longer than its tests.
# The compiler is Debian's, as it was for their users, unless CXX names another.
set -euo pipefail
cd "$(dirname "$0")/.."

if [[ $(git rev-parse --is-shallow-repository) != false ]]; then
  echo "deps/releases.sh: this needs a clone with the whole history" >&2
  exit 1
fi
# Each release with the commit that closed it, oldest first. Any other argument is taken for a commit.
readonly releases='0.9 122172dd
0.10 2a420090
0.11 ba240dc8
0.12 e69d0f55
0.13 2b7e84ab'
last=$(tail -n 1 <<<"$releases" | cut -d ' ' -f 1)
[[ $* != all ]] || set -- $(cut -d ' ' -f 1 <<<"$releases")
deps/install.sh build releases
deps/toolchain.sh cmake
PATH=$PWD/.cache/bin:$PATH

for version in "${@:-$last}"; do
  commit=$(awk -v version="$version" '$1 "" == version {print $2}' <<<"$releases")
  commit=$(git rev-parse --verify "${commit:-$version}^{commit}")
  folder=.cache/releases/$version
  [[ ! -e $folder/$commit ]] || continue
  rm -rf "$folder"
  mkdir -p "$folder"
  git archive "$commit" | tar -x -C "$folder"
  CXX=${CXX:-/usr/bin/g++} cmake --log-level=ERROR -G Ninja -S "$folder" -B "$folder/build" -DBUILD_TESTING=OFF -DCMAKE_BUILD_TYPE=None \
    -DCMAKE_CXX_FLAGS="-O0 -DNDEBUG -w ${CXXFLAGS:-}" >/dev/null
  # Only the last release shares a cluster with this build, which its kiwi-ctl may then have to manage.
  ninja -j"${JOBS:-$(utils/processors.sh)}" -C "$folder/build" kiwi-server $([[ $version != "$last" ]] || echo kiwi-ctl)
  touch "$folder/$commit"
done
