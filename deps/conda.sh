#!/bin/bash
# Usage: deps/conda.sh FOLDER PACKAGE...
#
# Installs packages of conda-forge into .cache/FOLDER with micromamba, unless an earlier call has completed that.
# Remove the folder to get newer versions.
set -euo pipefail
cd "$(dirname "$0")/.."

readonly folder=$PWD/.cache/$1 packages=${*:2}
[[ $(cat "$folder/.packages" 2>/dev/null) != "$packages" ]] || exit 0
if ! command -v micromamba >/dev/null; then
  echo "deps/conda.sh: cannot install $packages without micromamba (https://mamba.readthedocs.io)" >&2
  exit 1
fi
echo "Installing $packages into .cache/$1"
rm -rf "$folder"
micromamba create -q -y -p "$folder" -c conda-forge "${@:2}"
echo "$packages" >"$folder/.packages"
