#!/bin/bash
# Installs Helm, etcd and the Kubernetes control plane from conda-forge into .cache/kubernetes, for the chart's tests.
set -euo pipefail
cd "$(dirname "$0")/.."

deps/install.sh kubernetes
folder=$PWD/.cache/kubernetes
[[ ! -x $folder/bin/helm ]] || exit 0
if ! command -v micromamba >/dev/null; then
  echo "deps/kubernetes.sh: install micromamba first" >&2
  exit 1
fi
echo "Installing Kubernetes into .cache/kubernetes"
rm -rf "$folder"
micromamba create -q -y -p "$folder" -c conda-forge kubernetes-server kubernetes-helm etcd
