#!/bin/bash
# Usage: deps/kubernetes.sh [cluster]
#
# Installs Helm from conda-forge into .cache/kubernetes. With `cluster`, it also installs the programs that
# tests/deploy/kubernetes/local.sh runs.
set -euo pipefail
cd "$(dirname "$0")/.."

# conda FOLDER PROGRAM PACKAGE... installs the packages, unless the folder has the program.
conda() {
  [[ ! -x .cache/$1/bin/$2 ]] || return 0
  if ! command -v micromamba >/dev/null; then
    echo "deps/kubernetes.sh: install micromamba first" >&2
    exit 1
  fi
  echo "Installing ${*:3} into .cache/$1"
  rm -rf ".cache/$1"
  micromamba create -q -y -p "$PWD/.cache/$1" -c conda-forge "${@:3}"
}

deps/install.sh kubernetes
conda kubernetes helm kubernetes-helm
if [[ ${1:-} == cluster ]]; then
  deps/install.sh kubernetes-cluster
  conda kubernetes-cluster kubelet kubernetes-{server,node,client}=1.34 etcd coredns
fi
